//! Asks other peers what they hold. A peer drops its own copy of a pin only when enough others have confirmed that they
//! have one.

use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::{PinTracker as TrackerRpc, Rpc, RpcErrorKind, Target};
use cluster_core::pinset::leaving::Report;
use cluster_types::{Cid, Holding, PeerId, PinProgress, TrackerStatus};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use std::sync::Arc;
use std::time::Duration;

/// Asks another peer whether it has pinned these CIDs. There is one report for each, in the same order.
pub type AskPeer = Arc<dyn Fn(PeerId, Vec<Cid>) -> BoxFuture<'static, Vec<Report>> + Send + Sync>;

/// The timeout for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// The bytes of the CIDs in one request. Requests that any peer can send are limited to 4 KiB.
const QUESTION_BYTES_MAX: usize = 3_500;

/// The bytes that a CID needs in a request in addition to its own.
const CID_HEAD_BYTES: usize = 3;

/// Asks the other peers by RPC.
#[must_use]
pub fn ask_by_rpc(rpc: Rpc, clock: Arc<dyn Clock>) -> AskPeer {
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

/// Divides CIDs into groups that fit into a request.
fn questions(cids: Vec<Cid>) -> Vec<Vec<Cid>> {
    let (mut groups, mut bytes) = (Vec::<Vec<Cid>>::new(), usize::MAX);
    for cid in cids {
        let size = cid.encoded_len() + CID_HEAD_BYTES;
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
        assert!(groups.len() < 20, "{}", groups.len());
        let bytes = |group: &Vec<Cid>| group.iter().map(|cid| cid.to_bytes().len() + CID_HEAD_BYTES).sum::<usize>();
        assert!(groups.iter().all(|group| bytes(group) <= QUESTION_BYTES_MAX && !group.is_empty()));
    }
}
