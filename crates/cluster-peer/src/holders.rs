//! Asks other peers what they hold. A peer drops its own copy of a pin only when enough others have read and hashed
//! theirs.

use cluster_component::component::{IpfsConnector, PeerMonitor, StateRead};
use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::{PinTracker as TrackerRpc, Rpc, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::leaving::Report;
use cluster_types::integrity::ConfirmRequest;
use cluster_types::{Cid, Holding, PeerId, PinProgress, TrackerStatus};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// Asks another peer whether it has pinned these CIDs. There is one report for each, in the same order.
pub type AskPeer = Arc<dyn Fn(PeerId, Vec<Cid>) -> BoxFuture<'static, Vec<Report>> + Send + Sync>;

/// The timeout for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// The timeout for the ID of this peer's daemon.
const DAEMON_MAX: Duration = Duration::from_secs(5);

/// The bytes of the CIDs in one request. Requests that any peer can send are limited to 4 KiB.
const QUESTION_BYTES_MAX: usize = 3_500;

/// The bytes that a CID needs in a request in addition to its text: its length, and the version of its pin.
const CID_HEAD_BYTES: usize = 8;

/// What this peer needs to ask others for their copies.
#[derive(Clone)]
#[allow(missing_debug_implementations)] // Its fields are trait objects that need not implement `Debug`.
pub struct Holders {
    /// Calls the other peers.
    pub rpc: Rpc,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The pinset.
    pub state: Arc<dyn StateRead>,
    /// Knows which daemon each peer uses.
    pub monitor: Arc<dyn PeerMonitor>,
    /// The daemon of this peer.
    pub connector: Arc<dyn IpfsConnector>,
}

impl Holders {
    /// Asks the other peers to confirm their copies: [`Report::Holds`] means that the peer has read and hashed its copy
    /// for this question, and that its daemon is neither this peer's nor that of another holder that counts. Peers of the
    /// reference and of earlier versions cannot check, and are taken at their word. A repeated question causes no
    /// further reading until the pin changes.
    #[must_use]
    pub fn confirm(&self) -> AskPeer {
        self.confirm_for(0)
    }

    /// As [`confirm`](Self::confirm), but checks that were made for another occasion do not count.
    pub(crate) fn confirm_for(&self, occasion: u64) -> AskPeer {
        let this = self.clone();
        Arc::new(move |peer, cids| this.clone().confirm_at(peer, cids, occasion).boxed())
    }

    async fn confirm_at(self, peer: PeerId, cids: Vec<Cid>, occasion: u64) -> Vec<Report> {
        let mut reports = Vec::with_capacity(cids.len());
        let mut daemon = None;
        for cids in questions(cids.clone()) {
            let versions = blocking(|| cids.iter().map(|cid| version_of(&*self.state, cid)).collect());
            let request = ConfirmRequest { by: self.rpc.me(), occasion, cids, versions };
            let (answers, named) = confirm(&self.rpc, &*self.clock, peer, request).await;
            reports.extend(answers);
            daemon = named.or(daemon);
        }
        if !reports.is_empty() {
            count_daemons_once(&self, peer, daemon, &cids, &mut reports).await;
        }
        reports
    }
}

/// Asks the other peers only for the status of their copies. No bytes are read, so no copy can be given up for these
/// reports.
#[must_use]
pub fn ask_status_by_rpc(rpc: Rpc, clock: Arc<dyn Clock>) -> AskPeer {
    Arc::new(move |peer, cids| {
        let (rpc, clock) = (rpc.clone(), Arc::clone(&clock));
        async move {
            let mut reports = Vec::with_capacity(cids.len());
            for question in questions(cids) {
                reports.extend(ask(&rpc, &*clock, peer, question).await);
            }
            reports
        }
        .boxed()
    })
}

/// A number that changes when this peer learns that a pin was moved or made again.
fn version_of(state: &dyn StateRead, cid: &Cid) -> u32 {
    let pin = state.get(cid).ok().flatten();
    let mut hasher = DefaultHasher::new();
    pin.map(|pin| (pin.timestamp.unix_nanos(), pin.allocations)).hash(&mut hasher);
    hasher.finish() as u32
}

/// Returns the reports of a peer, and the ID of its daemon if it has named it.
async fn confirm(rpc: &Rpc, clock: &dyn Clock, peer: PeerId, request: ConfirmRequest) -> (Vec<Report>, Option<PeerId>) {
    let cids = request.cids.clone();
    match in_time(clock, ANSWER_MAX, rpc.call::<TrackerRpc::Confirm>(Target::Peer(peer), request)).await {
        Some(Ok(answer)) if answer.copies.iter().map(|copy| &copy.cid).eq(&cids) => {
            let report =
                |copy: Holding| if answer.checking.contains(&copy.cid) { Report::Checking } else { report(copy) };
            (answer.copies.into_iter().map(report).collect(), answer.daemon)
        }
        // After any other error, such as that of a busy peer, its word must not count.
        Some(Err(error)) if error.is_unknown_call() => (ask(rpc, clock, peer, cids).await, None),
        Some(Ok(_) | Err(_)) | None => (vec![Report::Silent; cids.len()], None),
    }
}

/// Changes the reports of a peer whose daemon is also that of this peer, or of another holder.
async fn count_daemons_once(
    Holders { rpc, clock, state, monitor, connector }: &Holders,
    peer: PeerId,
    named: Option<PeerId>,
    cids: &[Cid],
    reports: &mut [Report],
) {
    let me = rpc.me();
    let daemon_of = |peer: &PeerId| monitor.latest_ping(peer).ipfs_id;
    let Some(daemon) = named.or_else(|| daemon_of(&peer)) else { return };
    if peer != me {
        let own = in_time(&**clock, DAEMON_MAX, connector.id()).await.and_then(|id| id.ok()?.id);
        if own.or_else(|| daemon_of(&me)) == Some(daemon) {
            for report in reports {
                *report = Report::SharesDaemon { is_pinned: *report == Report::Holds };
            }
            return;
        }
    }
    // Of the holders with one daemon, the one with the lowest ID counts.
    let is_twin = |other: &PeerId| *other < peer && *other != me && daemon_of(other) == Some(daemon);
    if !monitor.senders("ping").iter().any(is_twin) {
        return;
    }
    for (cid, report) in cids.iter().zip(reports).filter(|(_, report)| **report == Report::Holds) {
        let pin = state.get(cid).ok().flatten().filter(|pin| pin.options.replication_factor_min > 1);
        if let Some(twin) = pin.and_then(|pin| pin.allocations.into_iter().find(is_twin)) {
            *report = lacks(format!("it uses the same IPFS daemon as {twin}, so they have one copy"), None);
        }
    }
}

/// Divides CIDs into groups that fit into a request.
fn questions(cids: Vec<Cid>) -> Vec<Vec<Cid>> {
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

async fn ask(rpc: &Rpc, clock: &dyn Clock, peer: PeerId, cids: Vec<Cid>) -> Vec<Report> {
    let asking = rpc.call::<TrackerRpc::Holds>(Target::Peer(peer), cids.clone());
    match in_time(clock, ANSWER_MAX, asking).await {
        Some(Ok(answers)) if answers.iter().map(|answer| &answer.cid).eq(&cids) => {
            answers.into_iter().map(report).collect()
        }
        // A peer that does not know the call, or a CID that is too long for it.
        Some(Ok(_)) => join_all(cids.iter().map(|cid| ask_for_status(rpc, clock, peer, *cid))).await,
        Some(Err(error)) if error.kind != RpcErrorKind::Unreachable => {
            join_all(cids.iter().map(|cid| ask_for_status(rpc, clock, peer, *cid))).await
        }
        Some(Err(_)) | None => vec![Report::Silent; cids.len()],
    }
}

fn report(holding: Holding) -> Report {
    match holding.status {
        TrackerStatus::PINNED => Report::Holds,
        _ => lacks(holding.error, holding.progress),
    }
}

fn lacks(error: String, progress: Option<PinProgress>) -> Report {
    Report::Lacks { error, fetched: progress.map_or(0, |progress| progress.bytes) }
}

/// Peers of the reference, and earlier versions, answer only peers that they trust, and one CID at a time.
async fn ask_for_status(rpc: &Rpc, clock: &dyn Clock, peer: PeerId, cid: Cid) -> Report {
    let asking = rpc.call::<TrackerRpc::Status>(Target::Peer(peer), cid);
    match in_time(clock, ANSWER_MAX, asking).await {
        Some(Ok(info)) if info.status.status == TrackerStatus::PINNED => Report::Holds,
        Some(Ok(info)) => lacks(info.status.error, info.status.progress),
        Some(Err(error)) if error.kind == RpcErrorKind::Unauthorized => Report::Refuses,
        Some(Err(_)) | None => Report::Silent,
    }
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
