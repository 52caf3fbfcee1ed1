//! The wait of `pin add` and `pin update` for the content. Kubo answers when it has the content, and the reference when the pin is in the pinset.

use super::pins::Pins;
use super::service::{Answer, Proxy, ProxyRequest};
use cluster_component::ports::sleep;
use cluster_component::rpc::{Cluster, Target};
use cluster_types::{Cid, PinInfoShort, TrackerStatus};
use http::StatusCode;
use std::time::Duration;

/// The pauses between two questions. They double, because each question goes to every peer that holds the pin.
const PAUSE_FIRST: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Answers with `cids`. If the proxy behaves like Kubo, it first waits for the content of the `new` pins. The pins stay in the
/// pinset, however the wait ends.
pub(super) async fn answer(proxy: &Proxy, request: &ProxyRequest, cids: &[Cid], new: &[Cid]) -> Answer {
    if proxy.is_like_kubo {
        for cid in new {
            if let Err(error) = until_pinned(proxy, *cid).await {
                return request.error(StatusCode::INTERNAL_SERVER_ERROR, request.wording.of_daemon(&error));
            }
        }
    }
    Pins::answer(request, cids.to_vec())
}

/// Waits until one peer has the whole content.
async fn until_pinned(proxy: &Proxy, cid: Cid) -> Result<(), String> {
    let (mut pause, mut was_tracked) = (PAUSE_FIRST, false);
    loop {
        sleep(&*proxy.clock, pause).await;
        // This peer is asked first, because the question to all takes long if one of them is down.
        let here = proxy.rpc.call::<Cluster::StatusLocal>(Target::Local, cid).await;
        if here.is_ok_and(|here| here.status.status == TrackerStatus::PINNED) {
            return Ok(());
        }
        let all = proxy.rpc.call::<Cluster::Status>(Target::Local, cid).await.map_err(|error| error.message)?;
        let peers: Vec<PinInfoShort> = all.peer_map.into_values().collect();
        was_tracked |= peers.iter().any(|peer| peer.status != TrackerStatus::UNPINNED);
        match outcome(&peers, was_tracked) {
            Some(Ok(())) => return Ok(()),
            // At first, a peer can still report the error of an earlier attempt.
            Some(Err(error)) if pause == PAUSE_MAX => return Err(error),
            _ => pause = (pause * 2).min(PAUSE_MAX),
        }
    }
}

/// The result of a pin, or `None` while a peer can still get the content. With batching, no peer knows a new pin at first:
/// `was_tracked` is whether one has known it.
fn outcome(peers: &[PinInfoShort], was_tracked: bool) -> Option<Result<(), String>> {
    let with = |status: TrackerStatus| peers.iter().find(|peer| peer.status == status);
    if with(TrackerStatus::PINNED).or(with(TrackerStatus::SHARDED)).is_some() {
        return Some(Ok(()));
    }
    if with(TrackerStatus::PINNING).or(with(TrackerStatus::PIN_QUEUED)).is_some() {
        return None;
    }
    let is_removed = was_tracked && peers.iter().all(|peer| peer.status == TrackerStatus::UNPINNED);
    let removed = || is_removed.then(|| "the pin was removed before a peer had its content".to_owned());
    with(TrackerStatus::PIN_ERROR).map(|peer| peer.error.clone()).or_else(removed).map(Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_fails_only_when_no_peer_is_still_fetching_it() {
        let of = |statuses: &[TrackerStatus], was_tracked: bool| {
            let peer =
                |status: &TrackerStatus| PinInfoShort { status: *status, error: "full".into(), ..Default::default() };
            outcome(&statuses.iter().map(peer).collect::<Vec<_>>(), was_tracked)
        };

        assert_eq!(of(&[TrackerStatus::PIN_ERROR, TrackerStatus::PINNED], true), Some(Ok(())));
        assert_eq!(of(&[TrackerStatus::PIN_ERROR, TrackerStatus::PINNING], true), None);
        assert_eq!(of(&[TrackerStatus::REMOTE, TrackerStatus::CLUSTER_ERROR], true), None);
        assert_eq!(of(&[TrackerStatus::REMOTE, TrackerStatus::PIN_ERROR], true), Some(Err("full".into())));
        assert_eq!(of(&[TrackerStatus::UNPINNED], false), None);
        assert!(matches!(of(&[TrackerStatus::UNPINNED], true), Some(Err(_))));
    }
}
