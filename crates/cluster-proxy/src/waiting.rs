//! The wait of `pin add` and `pin update` for the content. Kubo answers when it has the content, and the reference when
//! the pin is in the pinset.

use super::pins::Pins;
use super::request::{Answer, ProxyRequest};
use super::service::Proxy;
use bytes::Bytes;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster, Target};
use cluster_http::server::chunked;
use cluster_types::{Cid, PinInfoShort, PinProgress, TrackerStatus};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt, stream};
use http::header::TRAILER;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// The pauses between two questions. They double, because each question goes to every peer that holds the pin.
const PAUSE_FIRST: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time between two lines of progress, as in Kubo.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Answers with `cids`. If the proxy behaves like Kubo, it first waits for the content of the `new` pins, and can
/// report their progress meanwhile. The pins stay in the pinset, however the wait ends.
pub(super) async fn answer(
    proxy: &Arc<Proxy>,
    request: &ProxyRequest,
    cids: &[Cid],
    new: &[Cid],
    shows_progress: bool,
) -> Answer {
    let pins = Pins::new(request, cids);
    if !proxy.is_like_kubo {
        return request.object(&pins);
    }
    let (fetched, wording) = (Arc::<Mutex<PinProgress>>::default(), request.wording);
    let pinned = until_all_pinned(Arc::clone(proxy), new.to_vec(), Arc::clone(&fetched));
    let pinned = pinned.map_err(move |error| wording.of_daemon(&error));
    let failure = |error: String| request.error(StatusCode::INTERNAL_SERVER_ERROR, error);
    if !shows_progress {
        return pinned.await.map_or_else(failure, |()| request.object(&pins));
    }
    let mut lines =
        progress_lines(Arc::clone(proxy), pinned.boxed(), fetched).chain(stream::iter([Ok(line(&pins))])).boxed();
    // An error before the first line still has a status.
    let first = match lines.next().await {
        Some(Err(error)) => return failure(error),
        first => stream::iter(first),
    };
    let lines = request.until_timeout(first.chain(lines), String::from);
    let mut response = request.answer(StatusCode::OK, chunked(lines, request.ending()));
    response.headers_mut().insert("x-chunked-output", HeaderValue::from_static("1"));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// A line of progress. As in Kubo, zeros are left out.
#[derive(Serialize)]
struct Fetched {
    #[serde(rename = "Progress", skip_serializing_if = "Option::is_none")]
    blocks: Option<u64>,
    #[serde(rename = "Bytes", skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
}

/// Reports what is `fetched` at regular intervals until `pinned` ends, and then once more if there is anything.
fn progress_lines(
    proxy: Arc<Proxy>,
    pinned: BoxFuture<'static, Result<(), String>>,
    fetched: Arc<Mutex<PinProgress>>,
) -> impl Stream<Item = Result<Bytes, String>> {
    stream::try_unfold(Some(pinned), move |pinned| {
        let (proxy, fetched) = (Arc::clone(&proxy), Arc::clone(&fetched));
        async move {
            let Some(mut pinned) = pinned else { return Ok(None) };
            let is_done = in_time(&*proxy.clock, PROGRESS_EVERY, &mut pinned).await.transpose()?.is_some();
            let PinProgress { blocks, bytes } = *fetched.lock();
            let report = Fetched { blocks: (blocks > 0).then_some(blocks), bytes: (bytes > 0).then_some(bytes) };
            Ok((!is_done || blocks > 0).then(|| (line(&report), (!is_done).then_some(pinned))))
        }
    })
}

fn line(value: &impl Serialize) -> Bytes {
    [cluster_types::json::to_go_json(value), vec![b'\n']].concat().into()
}

/// Waits for one pin after the other. `fetched` is the sum of their progress, each at the peer that has come furthest.
async fn until_all_pinned(proxy: Arc<Proxy>, cids: Vec<Cid>, fetched: Arc<Mutex<PinProgress>>) -> Result<(), String> {
    for cid in cids {
        let before = *fetched.lock();
        let note = |peer: &PinInfoShort| {
            let (progress, mut sum) = (peer.progress.unwrap_or_default(), fetched.lock());
            sum.blocks = sum.blocks.max(before.blocks.saturating_add(progress.blocks));
            sum.bytes = sum.bytes.max(before.bytes.saturating_add(progress.bytes));
        };
        until_pinned(&proxy, cid, note).await?;
    }
    Ok(())
}

/// Waits until one peer has the whole content. `note` gets each status that a peer reports.
async fn until_pinned(proxy: &Proxy, cid: Cid, note: impl Fn(&PinInfoShort)) -> Result<(), String> {
    let (mut pause, mut was_tracked) = (PAUSE_FIRST, false);
    loop {
        sleep(&*proxy.clock, pause).await;
        // This peer is asked first, because the question to all takes long if one of them is down.
        let here = proxy.rpc.call::<Cluster::StatusLocal>(Target::Local, cid).await;
        if here.inspect(|here| note(&here.status)).is_ok_and(|here| here.status.status == TrackerStatus::PINNED) {
            return Ok(());
        }
        let all = proxy.rpc.call::<Cluster::CountedStatus>(Target::Local, cid).await.map_err(|error| error.message)?;
        let peers: Vec<PinInfoShort> = all.peer_map.into_values().collect();
        peers.iter().for_each(&note);
        was_tracked |= peers.iter().any(|peer| peer.status != TrackerStatus::UNPINNED);
        match outcome(&peers, was_tracked) {
            Some(Ok(())) => return Ok(()),
            // At first, a peer can still report the error of an earlier attempt.
            Some(Err(error)) if pause == PAUSE_MAX => return Err(error),
            _ => pause = (pause * 2).min(PAUSE_MAX),
        }
    }
}

/// The result of a pin, or `None` while a peer can still get the content. Other peers do not know a new pin at
/// first: `was_tracked` is whether one has known it.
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
