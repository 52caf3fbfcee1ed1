//! Waits for a pin after a command, and shows its status.

use super::Context;
use super::options::POLL;
use crate::cli::Wait;
use crate::failure::Failure;
use crate::format::{Progress, Show, human};
use cluster_client::{Client, ClientError, WaitError, WaitFor};
use cluster_types::copies::{self, Counting, PeerCopy};
use cluster_types::{Cid, GlobalPinInfo, GoDuration, Pin, PinOptions, PinType, TrackerStatus};
use futures::TryStreamExt;
use std::time::{Duration, Instant};

/// The status to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Pinned,
    Unpinned,
}

impl Goal {
    fn status(self) -> TrackerStatus {
        match self {
            Goal::Pinned => TrackerStatus::PINNED,
            Goal::Unpinned => TrackerStatus::UNPINNED,
        }
    }

    /// The status at a peer that has not received the change yet.
    fn before(self) -> TrackerStatus {
        match self {
            Goal::Pinned => TrackerStatus::UNPINNED,
            Goal::Unpinned => TrackerStatus::PINNED,
        }
    }
}

/// The number of peers that must reach the goal. 0 or less: all peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// As in the reference, all peers are enough if they are fewer.
    Asked(i64),
    /// That of the pin: its factor, and the copies that it needs, also if that is -1.
    Minimum(i32, usize),
}

impl Limit {
    pub(super) fn of(options: &PinOptions) -> Self {
        Self::Minimum(options.replication_factor_min, options.copies_needed())
    }

    fn peers(self) -> i64 {
        match self {
            Self::Asked(peers) => peers,
            Self::Minimum(copies, _) => copies.into(),
        }
    }

    /// Takes the status with which a wait has ended.
    async fn check(self, client: &Client, info: &GlobalPinInfo) -> Result<(), WaitError> {
        let (Self::Minimum(_, minimum @ 2..), Some(cid)) = (self, info.cid) else { return Ok(()) };
        let pinned = copies::count(&PeerCopy::all(info), Counting::Staying);
        let is_for_all = info.allocations.iter().flatten().next().is_none();
        if !is_for_all && pinned >= minimum {
            return Ok(());
        }
        // Only an explanation leaves out the copies that followers have taken by themselves.
        let counted = match client.explain(&cid).await {
            Ok(explanation) => explanation.holders,
            // The reference explains nothing.
            Err(ClientError::Api { code: 404, .. }) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if counted < minimum as u64 { Err(WaitError::Failed(TrackerStatus::PINNED)) } else { Ok(()) }
    }
}

/// How long to wait for progress at the peers before the status is shown.
const SETTLE: Duration = Duration::from_secs(1);

/// Waits if requested. Then shows the status, or with `--no-status` the pin.
pub(super) async fn finish(context: &Context, pin: &Pin, args: &Wait, goal: Goal) -> Result<(), Failure> {
    let seen = if args.wait {
        Some(wait(context, pin.cid, pin.kind, goal, limit(args.wait_limit, goal, pin), args.wait_timeout).await?)
    } else {
        None
    };
    if args.no_status {
        pin.show(context.encoding);
        return Ok(());
    }
    let info = match seen {
        Some(info) => info,
        None => settled(context, &pin.cid, goal).await?,
    };
    info.show(context.encoding);
    Ok(())
}

fn limit(asked: Option<i64>, goal: Goal, pin: &Pin) -> Limit {
    match (asked, goal) {
        (None, Goal::Pinned) => Limit::of(&pin.options),
        _ => Limit::Asked(asked.unwrap_or(0)),
    }
}

/// Waits until the pin has the wanted status, or until the timeout. Sharded content is pinned when its shards are.
pub(super) async fn wait(
    context: &Context,
    cid: Cid,
    kind: PinType,
    goal: Goal,
    limit: Limit,
    timeout: GoDuration,
) -> Result<GlobalPinInfo, Failure> {
    let (client, progress, target) = (&context.client, Progress::of_a_wait(), goal.status());
    let watch = async |cid| {
        let wait = WaitFor { cid, target, limit: limit.peers(), interval: POLL };
        let info = client.watch_until(&wait, |info| progress.say(so_far(info, target))).await?;
        limit.check(client, &info).await.map(|()| info)
    };
    let reached = async {
        if (kind, goal) != (PinType::Meta, Goal::Pinned) {
            return watch(cid).await;
        }
        let shards: Vec<Pin> = match client.shards(&cid).await {
            // A peer of the reference does not list them.
            Err(ClientError::Api { code: 404, .. }) => return watch(cid).await,
            shards => shards?.try_collect().await?,
        };
        for shard in shards {
            watch(shard.cid).await?;
        }
        // The list leaves out shards that have lost their pins. The root has an error then.
        let info = client.status(&cid, false).await?;
        let is_damaged = info.peer_map.values().any(|peer| peer.status == TrackerStatus::PIN_ERROR);
        if is_damaged { Err(WaitError::Failed(target)) } else { Ok(info) }
    };
    let reached = match timeout.0 {
        ..=0 => Ok(reached.await),
        _ => tokio::time::timeout(timeout.get(), reached).await,
    };
    progress.done();
    match reached {
        Ok(reached) => Ok(reached?),
        Err(_) => Err(Failure::Timeout),
    }
}

/// Text such as `1 of 3 peers: PINNED; 120 blocks, 31 MB fetched`.
fn so_far(info: &GlobalPinInfo, target: TrackerStatus) -> String {
    let concerned = info.peer_map.values().filter(|peer| peer.status == target || peer.status != TrackerStatus::REMOTE);
    let (mut all, mut reached, mut blocks, mut bytes) = (0, 0, 0, 0);
    for peer in concerned {
        all += 1;
        reached += usize::from(peer.status == target);
        let progress = peer.progress.unwrap_or_default();
        blocks += progress.blocks;
        bytes += progress.bytes;
    }
    let fetched = match (blocks, bytes) {
        (0, _) => String::new(),
        (blocks, 0) => format!("; {blocks} blocks fetched"),
        (blocks, bytes) => format!("; {blocks} blocks, {} fetched", human::bytes(bytes)),
    };
    format!("{reached} of {all} peers: {}{fetched}", target.to_string().to_uppercase())
}

/// Returns the status as soon as no peer is working on the pin any more, or after a second. The reference always waits
/// for that second.
async fn settled(context: &Context, cid: &Cid, goal: Goal) -> Result<GlobalPinInfo, Failure> {
    let begun = Instant::now();
    loop {
        let info = context.client.status(cid, false).await?;
        if !moves(&info, goal) || begun.elapsed() >= SETTLE {
            return Ok(info);
        }
        tokio::time::sleep(POLL / 2).await;
    }
}

/// Whether a peer is working on the pin, or has not received the change yet.
fn moves(info: &GlobalPinInfo, goal: Goal) -> bool {
    let moving = TrackerStatus::QUEUED | TrackerStatus::PINNING | TrackerStatus::UNPINNING | goal.before();
    info.peer_map.values().any(|peer| peer.status.intersects(moving))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{PeerId, PinInfoShort, PinProgress};

    fn peer(status: TrackerStatus, progress: Option<PinProgress>) -> (PeerId, PinInfoShort) {
        (PeerId::random(), PinInfoShort { status, progress, ..PinInfoShort::default() })
    }

    /// The first status request can overtake the change. A pin that is allocated only to another peer must not be shown
    /// as unpinned there.
    #[test]
    fn waiting_continues_until_a_peer_has_received_the_change() {
        let stand = |status| GlobalPinInfo { peer_map: [peer(status, None)].into(), ..GlobalPinInfo::default() };
        let (pinned, unpinned) = (stand(TrackerStatus::PINNED), stand(TrackerStatus::UNPINNED));

        assert!(moves(&unpinned, Goal::Pinned) && !moves(&pinned, Goal::Pinned));
        assert!(moves(&pinned, Goal::Unpinned) && !moves(&unpinned, Goal::Unpinned));
    }

    /// A limit of 0 is not the same as an omitted limit.
    #[test]
    fn a_limit_of_zero_means_all_peers() {
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("cid");
        let pin = Pin::new(cid, PinOptions { replication_factor_min: 2, ..PinOptions::default() });

        assert_eq!([None, Some(0), Some(1)].map(|asked| limit(asked, Goal::Pinned, &pin).peers()), [2, 0, 1]);
        assert_eq!(limit(None, Goal::Unpinned, &pin), Limit::Asked(0));
    }

    #[test]
    fn waiting_reports_progress() {
        let far = PinProgress { blocks: 12, bytes: 3_000_000 };
        let peers = [
            peer(TrackerStatus::PINNED, None),
            peer(TrackerStatus::PINNING, Some(far)),
            peer(TrackerStatus::REMOTE, None),
        ];
        let info = GlobalPinInfo { peer_map: peers.into(), ..GlobalPinInfo::default() };

        assert_eq!(so_far(&info, TrackerStatus::PINNED), "1 of 2 peers: PINNED; 12 blocks, 3.0 MB fetched");
    }
}
