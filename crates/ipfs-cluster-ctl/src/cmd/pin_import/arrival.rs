//! Waits until a peer has the content of each pin. The other holders can then get it without the service.

use super::report::{Lost, Meter};
use cluster_client::{Client, ClientError};
use cluster_types::{Cid, GlobalPinInfo, PeerId, PinInfoShort, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The CIDs of one request, as text. The head of a request can have 4 KiB at the least.
const QUERY_BYTES_MAX: usize = 3_000;

/// How many such requests run at a time. The peer asks the holders for 32 pins of each at a time.
const REQUESTS_AT_ONCE: usize = 4;

/// How long a request can take, so that a silent peer cannot prolong the wait without end.
const ANSWER_MAX: Duration = Duration::from_secs(120);

/// The shortest pause between two rounds. A longer round is followed by a pause of its own length.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Returns the pins that have not arrived when nothing has happened for `stall_timeout`.
pub(super) async fn wait(client: &Client, cids: Vec<Cid>, stall_timeout: Duration) -> Vec<Lost> {
    let (all, mut meter) = (cids.len() as u64, Meter::new("pins arrived"));
    let (mut waiting, mut moved_at) = (Waiting::new(cids), Instant::now());
    loop {
        let (begun, mut has_warned) = (Instant::now(), false);
        let ask = async |cids: Vec<Cid>| content_statuses(client, &cids).await;
        let mut answers = stream::iter(groups(waiting.0.keys())).map(ask).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(infos) if waiting.update(&infos) => moved_at = Instant::now(),
                Ok(_) => {}
                Err(error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        meter.warn(&format!("cannot read the statuses: {}", without_query(&error)));
                    }
                    // The peer may be restarting. The other requests would fail too, each perhaps after a long time.
                    if matches!(error, ClientError::Transport(_)) {
                        break;
                    }
                }
            }
            meter.show(all - waiting.0.len() as u64, all);
        }
        if waiting.0.is_empty() || stall_timeout.is_zero() || begun.saturating_duration_since(moved_at) >= stall_timeout
        {
            return waiting.lost();
        }
        tokio::time::sleep(begun.elapsed().max(moved_at.elapsed() / 10).max(PAUSE_MIN).min(stall_timeout)).await;
    }
}

/// The statuses of some pins. That of a root says nothing about its content, so it is replaced.
async fn content_statuses(client: &Client, cids: &[Cid]) -> Result<Vec<GlobalPinInfo>, ClientError> {
    let mut infos = statuses(client, cids).await?;
    for info in infos.iter_mut().filter(|info| has_status(info, TrackerStatus::SHARDED)) {
        let Some(root) = info.cid else { continue };
        match status_of_shards(client, &root, info).await {
            Ok(peer_map) => info.peer_map = peer_map,
            Err(error @ ClientError::Transport(_)) => return Err(error),
            Err(error) => info.peer_map.values_mut().for_each(|at| {
                at.status = TrackerStatus::CLUSTER_ERROR;
                at.error = format!("cannot check its shards: {}", without_query(&error));
            }),
        }
    }
    Ok(infos)
}

/// The status of a shard that has no copy, or else of any shard.
async fn status_of_shards(
    client: &Client,
    root: &Cid,
    of_root: &GlobalPinInfo,
) -> Result<BTreeMap<PeerId, PinInfoShort>, ClientError> {
    // The list leaves out shards that have lost their pins. The root has an error then.
    if let Some(failed) = of_root.peer_map.values().find(|at| at.status == TrackerStatus::PIN_ERROR) {
        return Err(ClientError::Answer(failed.error.clone()));
    }
    let shards: Vec<Cid> =
        in_time(async { client.shards(root).await?.map_ok(|shard| shard.cid).try_collect().await }).await?;
    let mut last = None;
    for group in groups(&shards) {
        for shard in statuses(client, &group).await? {
            if !has_status(&shard, TrackerStatus::PINNED) {
                return Ok(shard.peer_map);
            }
            last = Some(shard.peer_map);
        }
    }
    last.ok_or_else(|| ClientError::Answer("it has no shards".into()))
}

/// Whether any peer has one of these statuses.
fn has_status(info: &GlobalPinInfo, statuses: TrackerStatus) -> bool {
    info.peer_map.values().any(|at| at.status.intersects(statuses))
}

/// The CIDs, in groups that fit into a request.
fn groups<'a>(cids: impl IntoIterator<Item = &'a Cid>) -> Vec<Vec<Cid>> {
    let (mut groups, mut bytes) = (Vec::<Vec<Cid>>::new(), 0);
    for cid in cids {
        let own = cid.to_string().len() + "%2C".len();
        match groups.last_mut().filter(|_| bytes + own <= QUERY_BYTES_MAX) {
            Some(group) => {
                group.push(*cid);
                bytes += own;
            }
            None => {
                groups.push(vec![*cid]);
                bytes = own;
            }
        }
    }
    groups
}

async fn statuses(client: &Client, cids: &[Cid]) -> Result<Vec<GlobalPinInfo>, ClientError> {
    let mut infos: Vec<_> = in_time(async { client.status_all("", cids, false).await?.try_collect().await }).await?;
    in_time(client.remove_volunteers(&mut infos)).await?;
    Ok(infos)
}

async fn in_time<T>(read: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    tokio::time::timeout(ANSWER_MAX, read).await.unwrap_or_else(|_| Err(ClientError::Transport("timed out".into())))
}

/// The error of a connection quotes the URL, with all its CIDs.
fn without_query(error: &ClientError) -> String {
    let text = error.to_string();
    text.split_once('?')
        .and_then(|(start, rest)| Some(format!("{start}{}", &rest[rest.find("\": ")?..])))
        .unwrap_or(text)
}

/// The pins that have not arrived.
struct Waiting(BTreeMap<Cid, Pending>);

#[derive(Default)]
struct Pending {
    name: String,
    /// Its last status, or the empty text.
    status: String,
    /// The most that a peer has had. A retry counts the same blocks again, which is no progress.
    blocks: u64,
}

impl Waiting {
    fn new(cids: Vec<Cid>) -> Self {
        Self(cids.into_iter().map(|cid| (cid, Pending::default())).collect())
    }

    /// Returns whether a pin has arrived, or has more blocks than before.
    fn update(&mut self, infos: &[GlobalPinInfo]) -> bool {
        let mut has_moved = false;
        for info in infos {
            let Some((cid, pending)) = info.cid.and_then(|cid| Some((cid, self.0.get_mut(&cid)?))) else { continue };
            if has_status(info, TrackerStatus::PINNED) {
                self.0.remove(&cid);
                has_moved = true;
                continue;
            }
            let blocks = info.peer_map.values().filter_map(|at| at.progress).map(|progress| progress.blocks);
            let blocks = blocks.fold(pending.blocks, u64::max);
            has_moved |= blocks > pending.blocks;
            *pending = Pending { name: info.name.clone(), status: status(info), blocks };
        }
        has_moved
    }

    fn lost(self) -> Vec<Lost> {
        let lost = |(cid, Pending { name, status, .. }): (Cid, Pending)| {
            let error = if status.is_empty() { "its status is unknown".into() } else { status };
            Lost { cid: cid.to_string(), name, error }
        };
        self.0.into_iter().map(lost).collect()
    }
}

/// The status at the holder that says most about it.
fn status(info: &GlobalPinInfo) -> String {
    let holders = info.peer_map.values().filter(|at| at.status != TrackerStatus::REMOTE);
    let detail = |at: &&PinInfoShort| (at.status != TrackerStatus::CLUSTER_ERROR, !at.error.is_empty());
    match holders.max_by_key(detail) {
        Some(at) if at.error.is_empty() => at.status.to_string(),
        Some(at) => format!("{}: {}", at.status, at.error),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PinProgress;

    fn cid(number: u8) -> Cid {
        Cid::from_bytes(&[&[1, 0x55, 0x12, 32][..], &[number; 32]].concat()).expect("a CID")
    }

    fn info(peers: &[(TrackerStatus, u64, &str)]) -> [GlobalPinInfo; 1] {
        let peer = |&(status, blocks, error): &(TrackerStatus, u64, &str)| {
            let progress = Some(PinProgress { blocks, bytes: 0 });
            (PeerId::random(), PinInfoShort { status, progress, error: error.into(), ..PinInfoShort::default() })
        };
        let peer_map = peers.iter().map(peer).collect();
        [GlobalPinInfo { cid: Some(cid(0)), name: "a".into(), peer_map, ..GlobalPinInfo::default() }]
    }

    #[test]
    fn a_pin_has_arrived_with_its_first_copy() {
        let mut waiting = Waiting::new(vec![cid(0)]);
        assert!(waiting.update(&info(&[(TrackerStatus::CLUSTER_ERROR, 0, "down"), (TrackerStatus::PINNED, 0, "")])));
        assert_eq!(waiting.lost(), []);
    }

    #[test]
    fn a_retry_that_counts_the_same_blocks_is_no_progress() {
        let mut waiting = Waiting::new(vec![cid(0)]);
        let moved = [5, 0, 3, 5, 6].map(|blocks| waiting.update(&info(&[(TrackerStatus::PINNING, blocks, "")])));
        assert_eq!(moved, [true, false, false, false, true]);
    }

    #[test]
    fn a_pin_that_has_not_arrived_is_listed_with_its_error() {
        let mut waiting = Waiting::new(vec![cid(0), cid(1)]);
        let failed = (TrackerStatus::PIN_ERROR, 0, "not found");
        waiting.update(&info(&[(TrackerStatus::REMOTE, 0, ""), (TrackerStatus::PIN_QUEUED, 0, ""), failed]));

        let lost = |number, name: &str, error: &str| Lost {
            cid: cid(number).to_string(),
            name: name.into(),
            error: error.into(),
        };
        assert_eq!(waiting.lost(), [lost(0, "a", "pin_error: not found"), lost(1, "", "its status is unknown")]);
    }

    #[test]
    fn each_cid_is_in_one_short_request() {
        let groups = groups(&Vec::from_iter((0..100).map(cid)));
        assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [48, 48, 4]);
        assert_eq!(groups.concat(), (0..100).map(cid).collect::<Vec<_>>());
    }
}
