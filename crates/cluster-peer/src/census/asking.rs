//! The calls with which one peer is asked about its copies, also one of the reference or of an earlier version.

use super::versions::Versions;
use super::{CALL_TIMEOUT, CALLS_AT_ONCE, Census, Question};
use crate::placement::is_voter;
use cluster_component::ports::in_time;
use cluster_component::rpc::{PinTracker as TrackerRpc, Rpc, RpcError, RpcErrorKind, Target, UnaryMethod};
use cluster_component::tasks::blocking;
use cluster_types::copies::{CopyState, Counting, PeerCopy, Reason};
use cluster_types::integrity::ConfirmRequest;
use cluster_types::{Cid, Holding, PeerId, PinInfo, PinInfoShort};
use futures::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

/// The timeout for an answer that no plan or report waits for.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// The timeout for the ID of this peer's daemon.
const DAEMON_MAX: Duration = Duration::from_secs(5);

/// How many pins one call for details asks about. The peer asks its daemon about each that it holds.
const PINS_AT_ONCE: usize = 256;

/// The bytes of the CIDs in one request. Requests that any peer can send are limited to 4 KiB.
const QUESTION_BYTES_MAX: usize = 3_500;

/// The bytes that a CID needs in a request in addition to its text: its length, and the version of its pin.
const CID_HEAD_BYTES: usize = 8;

/// A copy for each CID, or the state that all of them get without an answer.
type Answer = Result<Vec<PeerCopy>, CopyState>;

impl Census {
    /// Returns a copy for each CID, in the same order. A peer that leaves one call without an answer gets no more.
    pub(super) async fn ask(&self, question: Question, peer: PeerId, cids: Vec<Cid>) -> Vec<PeerCopy> {
        let total = cids.len();
        let groups = match question {
            Question::Details => cids.chunks(PINS_AT_ONCE).map(<[Cid]>::to_vec).collect(),
            Question::Status | Question::Confirm(_) => questions(cids),
        };
        let mut copies = Vec::with_capacity(total);
        for cids in groups {
            match self.ask_group(question, peer, cids).await {
                Ok(answer) => copies.extend(answer),
                Err(state) => {
                    copies.resize(total, PeerCopy::new(peer, state));
                    break;
                }
            }
        }
        self.name_daemons(question, peer, &mut copies).await;
        copies
    }

    async fn ask_group(&self, question: Question, peer: PeerId, cids: Vec<Cid>) -> Answer {
        let (rpc, timeout) = match question {
            // Peers that do not answer lose their pins, so each gets the whole timeout.
            Question::Details => (self.rpc.patient(), CALL_TIMEOUT),
            Question::Status | Question::Confirm(_) => (self.rpc.clone(), ANSWER_MAX),
        };
        let versions = in_time(&*self.clock, timeout, self.versions(&rpc, peer, &cids)).await;
        let Some(Ok(mut versions)) = versions else { return Err(CopyState::Silent) };
        let mut details = None;
        // Only the details show the version at a peer that cannot name it. If it refuses them, its word does not count.
        if question == Question::Details || !versions.iter().all(|versions| versions.are_known()) {
            let limit = (question == Question::Details).then_some(CALL_TIMEOUT);
            let infos =
                in_time(&*self.clock, limit, self.details(&rpc, peer, &cids)).await.ok_or(CopyState::Silent)??;
            details = Some(self.read_details(peer, infos, &mut versions));
        }
        let are_unnamed = self.are_unnamed_at_volunteer(peer, &cids);
        let mut copies = match (question, details) {
            (Question::Confirm(occasion), _) => self.confirmations(peer, cids, &versions, occasion).await?,
            (_, Some(copies)) => copies,
            (_, None) => self.statuses(peer, cids).await?,
        };
        for (copy, versions) in copies.iter_mut().zip(versions) {
            copy.state = versions.translate(copy.state);
        }
        for (copy, is_unnamed) in copies.iter_mut().zip(are_unnamed) {
            if is_unnamed && copy.state.counts(Counting::Readable) {
                copy.state = CopyState::Volunteered;
            }
        }
        Ok(copies)
    }

    /// Whether another peer is a follower, or is not trusted: the followers of the reference show only that.
    pub(crate) fn is_volunteer(&self, peer: &PeerId) -> bool {
        *peer != self.rpc.me() && !is_voter(&*self.consensus, &*self.monitor, peer)
    }

    /// Whether each pin lacks this peer in its allocations. Empty unless it is a volunteer.
    fn are_unnamed_at_volunteer(&self, peer: PeerId, cids: &[Cid]) -> Vec<bool> {
        if !self.is_volunteer(&peer) {
            return Vec::new();
        }
        let is_unnamed = |cid| !matches!(self.state.get(cid), Ok(Some(pin)) if pin.allocations.contains(&peer));
        blocking(|| cids.iter().map(is_unnamed).collect())
    }

    /// Whether a peer that cannot name its requests has the same pins as this one. The reference gives each change a new time, which its
    /// status shows. The error says why it does not show them.
    pub(crate) async fn has_pins_of_same_time(&self, peer: PeerId, cids: &[Cid]) -> Result<Vec<bool>, CopyState> {
        let is_same = |info: &PinInfo| {
            let has_pin = CopyState::of(info.status.status, &info.status.error) != CopyState::Unpinned;
            let theirs = has_pin.then(|| info.created.unix_secs());
            self.state.get(&info.cid).is_ok_and(|own| own.map(|pin| pin.timestamp.unix_secs()) == theirs)
        };
        let mut same = Vec::new();
        for cids in cids.chunks(PINS_AT_ONCE) {
            let infos = self.details(&self.rpc, peer, cids).await?;
            blocking(|| same.extend(infos.iter().map(is_same)));
        }
        Ok(same)
    }

    async fn name_daemons(&self, question: Question, peer: PeerId, copies: &mut [PeerCopy]) {
        let me = self.rpc.me();
        let daemon_of = |peer: &PeerId| self.monitor.latest_ping(peer).ipfs_id;
        let Some(daemon) = copies.iter().find_map(|copy| copy.said.ipfs_peer_id).or_else(|| daemon_of(&peer)) else {
            return;
        };
        // Before a copy is given up, the ID in a ping can be too old.
        let own = match question {
            Question::Confirm(_) => {
                in_time(&*self.clock, DAEMON_MAX, self.connector.id()).await.and_then(|id| id.ok()?.id)
            }
            Question::Status | Question::Details => None,
        };
        let is_shared = peer != me && own.or_else(|| daemon_of(&me)) == Some(daemon);
        for copy in copies {
            copy.said.ipfs_peer_id = Some(daemon);
            copy.is_shared = is_shared;
        }
    }

    async fn details(&self, rpc: &Rpc, peer: PeerId, cids: &[Cid]) -> Result<Vec<PinInfo>, CopyState> {
        match self.call::<TrackerRpc::Statuses>(rpc, peer, cids.to_vec()).await? {
            Ok(infos) if infos.iter().map(|info| &info.cid).eq(cids) => Ok(infos),
            Err(error) if error.kind == RpcErrorKind::Unreachable => Err(CopyState::Silent),
            Ok(_) | Err(_) => self.one_by_one(rpc, peer, cids.to_vec()).await,
        }
    }

    /// Also completes the versions that the peer could not name.
    fn read_details(&self, peer: PeerId, infos: Vec<PinInfo>, versions: &mut [Versions]) -> Vec<PeerCopy> {
        for (versions, info) in versions.iter_mut().zip(&infos).filter(|(versions, _)| !versions.are_known()) {
            if let Ok(Some(pin)) = blocking(|| self.state.get(&info.cid)) {
                *versions = versions.or_by(info, &pin);
            }
        }
        infos.into_iter().map(|info| PeerCopy::of(peer, info.status)).collect()
    }

    async fn statuses(&self, peer: PeerId, cids: Vec<Cid>) -> Answer {
        match self.call::<TrackerRpc::Holds>(&self.rpc, peer, cids.clone()).await? {
            Ok(held) if held.iter().map(|holding| &holding.cid).eq(&cids) => {
                Ok(held.into_iter().map(|holding| copy_of(peer, holding)).collect())
            }
            Err(error) if error.kind == RpcErrorKind::Unreachable => Err(CopyState::Silent),
            // A peer that does not know the call, or a CID that is too long for it.
            Ok(_) | Err(_) => {
                let infos = self.one_by_one(&self.rpc, peer, cids).await?;
                Ok(infos.into_iter().map(|info| PeerCopy::of(peer, info.status)).collect())
            }
        }
    }

    async fn confirmations(&self, peer: PeerId, cids: Vec<Cid>, versions: &[Versions], occasion: u64) -> Answer {
        let versions = versions.iter().map(|versions| versions.own.digest as u32).collect();
        let request = ConfirmRequest { by: self.rpc.me(), occasion, cids: cids.clone(), versions };
        let mut copies = match self.call::<TrackerRpc::Confirm>(&self.rpc, peer, request).await? {
            Ok(answer) if answer.copies.iter().map(|holding| &holding.cid).eq(&cids) => {
                let copy = |holding: Holding| {
                    let is_checking = answer.checking.contains(&holding.cid);
                    let mut copy = copy_of(peer, holding);
                    copy.said.ipfs_peer_id = answer.daemon;
                    PeerCopy { state: if is_checking { CopyState::Checking } else { copy.state }, ..copy }
                };
                answer.copies.into_iter().map(copy).collect()
            }
            Err(error) if error.is_unknown_call() && self.has_reported_damage(&peer) => {
                return Err(CopyState::Damaged(Reason::Other));
            }
            // After any other error, such as that of a busy peer, its word must not count.
            Err(error) if error.is_unknown_call() => self.statuses(peer, cids).await?,
            Ok(_) | Err(_) => return Err(CopyState::Silent),
        };
        for copy in copies.iter_mut().filter(|copy| copy.state == CopyState::Whole) {
            copy.state = CopyState::Confirmed;
        }
        Ok(copies)
    }

    /// Peers of the reference, and earlier versions, answer only peers that they trust, and one CID at a time.
    async fn one_by_one(&self, rpc: &Rpc, peer: PeerId, cids: Vec<Cid>) -> Result<Vec<PinInfo>, CopyState> {
        let ask = |cid: Cid| async move {
            match self.call::<TrackerRpc::Status>(rpc, peer, cid).await? {
                Ok(info) => Ok(info),
                Err(error) if error.kind == RpcErrorKind::Unauthorized => Err(CopyState::Refuses),
                Err(_) => Err(CopyState::Silent),
            }
        };
        stream::iter(cids).map(ask).buffered(CALLS_AT_ONCE).try_collect().await
    }

    async fn call<M: UnaryMethod>(
        &self,
        rpc: &Rpc,
        peer: PeerId,
        request: M::Req,
    ) -> Result<Result<M::Resp, RpcError>, CopyState> {
        in_time(&*self.clock, ANSWER_MAX, rpc.call::<M>(Target::Peer(peer), request)).await.ok_or(CopyState::Silent)
    }
}

fn copy_of(peer: PeerId, Holding { status, error, progress, .. }: Holding) -> PeerCopy {
    PeerCopy::of(peer, PinInfoShort { status, error, progress, ..PinInfoShort::default() })
}

/// Divides CIDs into groups that fit into a request.
pub(super) fn questions(cids: Vec<Cid>) -> Vec<Vec<Cid>> {
    let (mut groups, mut bytes) = (Vec::<Vec<Cid>>::new(), usize::MAX);
    for cid in cids {
        let size = cid.to_string().len() + CID_HEAD_BYTES;
        if bytes.saturating_add(size) > QUESTION_BYTES_MAX {
            groups.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        groups.last_mut().into_iter().for_each(|group| group.push(cid));
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::msgpack::Pack;

    #[test]
    fn a_request_stays_below_the_limit_for_open_calls() {
        let cid = |number: u32, length: usize| {
            // Version 1, raw, and an identity hash.
            let head = [1, 0x55, 0, u8::try_from(length).expect("it is short")];
            let bytes = [&head[..], &number.to_be_bytes(), &vec![0; length - 4]].concat();
            Cid::from_bytes(&bytes).expect("a CID")
        };
        let cids: Vec<Cid> = (0..1_000).map(|number| cid(number, if number % 9 == 0 { 64 } else { 32 })).collect();

        let groups = questions(cids.clone());

        assert_eq!(groups.concat(), cids);
        assert!(groups.len() < 25, "{}", groups.len());
        let request = |cids: &Vec<Cid>| ConfirmRequest {
            by: PeerId::random(),
            occasion: u64::MAX,
            cids: cids.clone(),
            versions: vec![u32::MAX; cids.len()],
        };
        assert!(groups.iter().all(|group| request(group).to_msgpack().len() < 4_000 && !group.is_empty()));
    }
}
