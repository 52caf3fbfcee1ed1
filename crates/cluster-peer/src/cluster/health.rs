//! The state of the whole cluster, as this peer sees it: which members are present, which pins have too few copies,
//! what is being copied, and whether all have the same pinset.

use super::{MainCluster, REMOVED};
use crate::holders::ask_by_rpc;
use cluster_component::component::Cluster as _;
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_core::pinset::handover::{Left, Pace};
use cluster_core::pinset::leaving::{KEPT, Report};
use cluster_types::drain::count_waiting;
use cluster_types::health::{BelowMinimum, Copying, MemberHealth, PinsetState, Presence};
use cluster_types::{
    Cid, ClusterHealth, Condition, GlobalPinInfo, PeerId, Pin, PinInfoShort, PinsetReport, Placement, Timestamp,
    TrackerStatus,
};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a member's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the list of queued pins can pause before the report is made without them.
const QUEUED_WAIT_MAX: Duration = Duration::from_secs(2);

/// How often two pinsets are compared before they count as different. A change takes a moment to reach all peers.
const COMPARED_MAX: usize = 5;

/// The wait between two comparisons.
const COMPARED_EVERY: Duration = Duration::from_millis(500);

/// The maximum number of failed and queued pins that are examined.
const PINS_MAX: usize = 100_000;

/// The maximum number of pins below their minimum that are examined for the oldest one and their size.
const EXAMINED_MAX: usize = 1_000;

/// A new pin does not count as one that lacks copies for this time, unless an attempt to pin it fails.
const NEW_FOR: Duration = Duration::from_secs(3600);

/// The statuses of pins that a peer does not hold, or not yet.
const NOT_HELD: TrackerStatus = TrackerStatus(
    TrackerStatus::CLUSTER_ERROR.0
        | TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0
        | TrackerStatus::PIN_QUEUED.0
        | TrackerStatus::PINNING.0,
);

/// The subset of those statuses that needs attention.
const FAILED: TrackerStatus = TrackerStatus(
    TrackerStatus::CLUSTER_ERROR.0
        | TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNPIN_ERROR.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0,
);

/// The pace at which missing copies are made.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    pace: Pace,
    since: Duration,
}

impl MainCluster {
    /// Compares how many present peers each pin is allocated to with its minimum. This does not read the pinset.
    pub(super) async fn count_copies(&self) -> Result<BelowMinimum, ClusterError> {
        let present = self.members_present().await?;
        let mut below = BelowMinimum::default();
        for (placement, pins) in self.state.placements()? {
            let holders = present_holders(&placement, &present);
            if holders < needed(&placement) {
                below.pins += pins;
                below.without_copy += if holders == 0 { pins } else { 0 };
            }
        }
        Ok(below)
    }

    pub(super) async fn report_health(self: Arc<Self>) -> Result<ClusterHealth, ClusterError> {
        self.wait_for_metrics().await?;
        let present = self.members_present().await?;
        let mut health = ClusterHealth { pins: self.state.len()?, ..ClusterHealth::default() };
        health.peers = self.member_healths(&present).await?;
        health.below_minimum = self.count_copies().await?;
        self.examine_oldest(&mut health.below_minimum, &present).await?;
        // A peer whose tracker has not seen all pins yet reads its whole pinset for this list. The report does not wait for that.
        let (all, mut with_queued) = (NOT_HELD | FAILED, health.clone());
        let mut failed = Arc::clone(&self).examine_pins(&mut with_queued, &present, all, Some(QUEUED_WAIT_MAX)).await?;
        if failed.is_some() {
            health = with_queued;
        } else {
            failed =
                Arc::clone(&self).examine_pins(&mut health, &present, FAILED | TrackerStatus::PINNING, None).await?;
        }
        for peer in &self.draining() & &present {
            health.drains.extend(self.drain_member(peer, None).await.ok());
        }
        health.copying.seconds_left = self.measure_repairs(health.copying);
        self.judge(&mut health, failed.unwrap_or(0));
        Ok(health)
    }

    /// The time that the missing copies will take, from the pace since there were none.
    fn measure_repairs(&self, copying: Copying) -> Option<u64> {
        let now = self.parts.clock.now().mono;
        let mut repairs = self.repairs.lock();
        if copying.copies == 0 || repairs.since.is_zero() {
            *repairs = Repairs { pace: Pace::default(), since: now };
        }
        repairs.pace.measure(Left { pins: copying.copies, bytes: 0 });
        repairs.pace.seconds_left(now.saturating_sub(repairs.since))
    }

    async fn member_healths(&self, present: &BTreeSet<PeerId>) -> Result<Vec<MemberHealth>, ClusterError> {
        let draining = self.draining();
        let mut peers: BTreeSet<PeerId> = self.parts.consensus.peers().await?;
        peers.extend(self.missing(present)?);
        let pinsets = join_all(present.iter().map(|peer| self.compare_pinset(*peer))).await;
        let pinsets: BTreeMap<PeerId, PinsetState> = present.iter().copied().zip(pinsets).collect();
        let health = |peer: PeerId| {
            let is_present = present.contains(&peer);
            let space = self.parts.monitor.latest_for("freespace", &peer);
            let heard = self.parts.monitor.latest_for("ping", &peer).map(|ping| ping.received_at);
            MemberHealth {
                peer: Some(peer),
                peername: self.name_of(&peer),
                state: match is_present {
                    true if draining.contains(&peer) => Presence::Draining,
                    true => Presence::Present,
                    false => Presence::Missing,
                },
                free_bytes: space.filter(|_| is_present).and_then(|space| space.value.parse().ok()),
                pinset: pinsets.get(&peer).copied().unwrap_or_default(),
                last_seen: heard.filter(|heard| !is_present && !heard.is_zero()),
            }
        };
        Ok(peers.into_iter().map(health).collect())
    }

    /// Peers that are not present, although they were members since this peer has started, or have pins. Those that were
    /// removed or have left are not among them.
    pub(super) fn missing(&self, present: &BTreeSet<PeerId>) -> Result<BTreeSet<PeerId>, ClusterError> {
        let mut missing = self.seen.lock().clone();
        missing.extend(self.state.placements()?.into_keys().flat_map(|placement| placement.peers));
        missing.retain(|peer| !present.contains(peer) && !self.parts.consensus.has_left(peer));
        Ok(missing)
    }

    async fn compare_pinset(&self, peer: PeerId) -> PinsetState {
        if peer == self.parts.rpc.me() {
            return PinsetState::Same;
        }
        for number in 0..COMPARED_MAX {
            if number > 0 {
                sleep(&*self.parts.clock, COMPARED_EVERY).await;
            }
            let before = self.report_pinset();
            let asked = self.parts.rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ());
            let (Ok(before), Some(Ok(theirs))) = (before, in_time(&*self.parts.clock, REPORT_TIMEOUT, asked).await)
            else {
                return PinsetState::Unknown;
            };
            let Ok(after) = self.report_pinset() else { return PinsetState::Unknown };
            if theirs.digest == before.digest || theirs.digest == after.digest {
                return PinsetState::Same;
            }
            if theirs.is_behind || after.is_behind || before.digest != after.digest {
                return PinsetState::Behind;
            }
        }
        PinsetState::Differs
    }

    fn report_pinset(&self) -> Result<PinsetReport, ClusterError> {
        let consensus = &self.parts.consensus;
        let is_behind = consensus.is_catching_up() || !consensus.behind().is_zero();
        Ok(PinsetReport { digest: self.state.digest()?, is_behind })
    }

    /// Finds the oldest of the pins below their minimum, and the size of those that this peer holds.
    async fn examine_oldest(&self, below: &mut BelowMinimum, present: &BTreeSet<PeerId>) -> Result<(), ClusterError> {
        if below.pins == 0 {
            return Ok(());
        }
        let members = present.clone();
        let is_below = move |placement: &Placement| is_below_minimum(placement, &members);
        let (mut pages, mut examined) = (self.placed(Arc::new(is_below)), Vec::new());
        while let Some(page) = pages.next().await {
            for pin in page? {
                note_oldest(below, &pin);
                examined.push(pin.cid);
            }
            if examined.len() >= EXAMINED_MAX {
                break;
            }
        }
        let held = self.parts.rpc.local()?.tracker.holds(examined).await;
        below.bytes += held.iter().filter_map(|held| held.progress).map(|size| size.bytes).sum::<u64>();
        Ok(())
    }

    /// Counts the errors and the missing copies among the pins with these statuses. Returns how many of them have an error,
    /// or `None` if their list pauses for longer than `pause_max`.
    async fn examine_pins(
        self: Arc<Self>,
        health: &mut ClusterHealth,
        present: &BTreeSet<PeerId>,
        statuses: TrackerStatus,
        pause_max: Option<Duration>,
    ) -> Result<Option<u64>, ClusterError> {
        let (now, mut examined, mut failed) = (self.parts.clock.now().wall, 0, 0);
        let (mut pages, mut answering) = (Arc::clone(&self).list_status(statuses), present.clone());
        while examined < PINS_MAX {
            let Some(page) = in_time(&*self.parts.clock, pause_max, pages.next()).await else { return Ok(None) };
            let Some(page) = page else { break };
            let mut incomplete = Vec::new();
            for item in page? {
                examined += 1;
                let Some(cid) = item.cid else { continue };
                let pin = self.state.get(&cid)?;
                count_copying(&mut health.copying, &item);
                failed += u64::from(item.peer_map.values().any(has_error));
                for short in item.peer_map.values().filter(|short| has_error(short)) {
                    let text = if short.error.is_empty() { short.status.to_string() } else { short.error.clone() };
                    count_waiting(&mut health.errors, &cause(&text, &cid.to_string()), cid);
                }
                incomplete.extend(pin.and_then(|pin| Incomplete::of(pin, &item, present, now)));
            }
            let kept = self.kept_copies(&incomplete, &mut answering).await;
            for Incomplete { pin, holders, needed } in incomplete {
                let copies = holders + kept.get(&pin.cid).copied().unwrap_or(0);
                if copies < needed {
                    health.below_minimum.pins += 1;
                    health.below_minimum.without_copy += u64::from(copies == 0);
                    note_oldest(&mut health.below_minimum, &pin);
                }
            }
        }
        Ok(Some(failed))
    }

    /// Counts the copies that former holders keep until the new ones are complete, as during a drain. A peer that does not
    /// answer in time is removed from `answering`.
    async fn kept_copies(&self, pins: &[Incomplete], answering: &mut BTreeSet<PeerId>) -> BTreeMap<Cid, usize> {
        let ask = &ask_by_rpc(self.parts.rpc.clone(), Arc::clone(&self.parts.clock));
        let asked = answering.iter().map(|peer| async move {
            let moved =
                pins.iter().map(|it| &it.pin).filter(|pin| !pin.is_everywhere() && !pin.allocations.contains(peer));
            let cids: Vec<Cid> = moved.map(|pin| pin.cid).collect();
            (*peer, in_time(&*self.parts.clock, REPORT_TIMEOUT, ask(*peer, cids.clone())).await, cids)
        });
        let mut kept = BTreeMap::new();
        for (peer, reports, cids) in join_all(asked).await {
            if reports.is_none() {
                answering.remove(&peer);
            }
            for (cid, report) in cids.into_iter().zip(reports.unwrap_or_default()) {
                *kept.entry(cid).or_default() +=
                    usize::from(matches!(report, Report::Lacks { error, .. } if error.starts_with(KEPT)));
            }
        }
        kept
    }

    /// Sets the overall status of the report, and lists the problems with advice. `failed` pins have an error at any peer.
    fn judge(&self, health: &mut ClusterHealth, failed: u64) {
        let mut problems = Vec::new();
        if let Err(error) = self.check_ready() {
            problems.push((Condition::Critical, format!("this peer is not ready: {error}")));
        }
        if self.parts.consensus.has_left(&self.parts.rpc.me()) {
            problems.push((Condition::Degraded, REMOVED.to_owned()));
        }
        if let Some((path, error)) = self.followed.lock().failing().next() {
            problems
                .push((Condition::Degraded, format!("cannot follow {path}, so its pins can be out of date: {error}")));
        }
        for member in &health.peers {
            let name = match (&member.peer, member.peername.as_str()) {
                (Some(peer), "") => peer.to_string(),
                (Some(peer), name) => format!("{name} ({peer})"),
                (None, name) => name.to_owned(),
            };
            if member.state == Presence::Missing {
                let advice = "start it again, or remove it with `ipfs-cluster-ctl peers rm`";
                problems.push((Condition::Degraded, format!("{name} is missing: {advice}")));
            }
            if member.pinset == PinsetState::Differs {
                let advice = "it may not trust the peers that make changes: see consensus.crdt.trusted_peers";
                problems.push((Condition::Degraded, format!("{name} has a different pinset than this peer: {advice}")));
            }
        }
        let below = &health.below_minimum;
        if below.without_copy > 0 {
            let advice = "start the peers that have the content, add it again, or unpin it";
            problems.push((
                Condition::Critical,
                format!("{} no copy at any present peer: {advice}", pins_have(below.without_copy)),
            ));
        }
        if below.pins > below.without_copy {
            let count = pins_have(below.pins - below.without_copy);
            let advice = match self.config.disable_repinning {
                true => "no new copies are made because cluster.disable_repinning is set",
                false => "new copies will be made if there are enough other peers",
            };
            problems.push((Condition::Degraded, format!("{count} fewer copies than the minimum: {advice}")));
        }
        if failed > 0 {
            let advice = "see `ipfs-cluster-ctl explain CID`";
            problems.push((Condition::Degraded, format!("{} an error: {advice}", pins_have(failed))));
        }
        health.status = problems.iter().map(|(condition, _)| *condition).max().unwrap_or_default();
        health.problems = problems.into_iter().map(|(_, text)| text).collect();
    }
}

/// A retry can take minutes to fail again. The error counts meanwhile.
fn has_error(short: &PinInfoShort) -> bool {
    short.status.intersects(FAILED) || short.is_retrying()
}

fn pins_have(count: u64) -> String {
    if count == 1 { "1 pin has".to_owned() } else { format!("{count} pins have") }
}

pub(super) fn is_below_minimum(placement: &Placement, present: &BTreeSet<PeerId>) -> bool {
    present_holders(placement, present) < needed(placement)
}

/// How many present peers a placement names. For pins that every member should hold: how many there are.
fn present_holders(placement: &Placement, present: &BTreeSet<PeerId>) -> usize {
    match placement.is_everywhere() {
        true => present.len(),
        false => placement.peers.iter().filter(|peer| present.contains(peer)).count(),
    }
}

/// The minimum number of holders of a pin with this placement. For pins that every member should hold, one is enough.
fn needed(placement: &Placement) -> usize {
    usize::try_from(placement.minimum).unwrap_or(1).max(1)
}

fn note_oldest(below: &mut BelowMinimum, pin: &Pin) {
    if below.oldest.is_none_or(|oldest| pin.timestamp < oldest) {
        (below.oldest, below.example) = (Some(pin.timestamp), Some(pin.cid));
    }
}

fn count_copying(copying: &mut Copying, item: &GlobalPinInfo) {
    let on_its_way = TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING;
    for short in item.peer_map.values().filter(|short| short.status.intersects(on_its_way)) {
        copying.copies += 1;
        copying.bytes_fetched += short.progress.map_or(0, |progress| progress.bytes);
    }
}

/// A pin whose peers are present, but too few of them hold it.
struct Incomplete {
    pin: Pin,
    holders: usize,
    needed: usize,
}

impl Incomplete {
    /// `None` also for a new pin that is still on its way.
    fn of(pin: Pin, item: &GlobalPinInfo, present: &BTreeSet<PeerId>, now: Timestamp) -> Option<Self> {
        let placement = Placement::of(&pin)?;
        let lacks = |peer: &PeerId| item.peer_map.get(peer).is_some_and(|short| short.status.intersects(NOT_HELD));
        let lacking =
            present.iter().filter(|peer| (placement.is_everywhere() || placement.peers.contains(peer)) && lacks(peer));
        let (allocated, needed) = (present_holders(&placement, present), needed(&placement));
        let holders = allocated.saturating_sub(lacking.count());
        // The attempt that is under way is counted, too.
        let has_failed = item.peer_map.values().any(|short| short.status.intersects(FAILED) || short.attempt_count > 1);
        let is_new = !has_failed && now < pin.timestamp.saturating_add(NEW_FOR);
        // If too few peers are present, it is counted already.
        (allocated >= needed && holders < needed && !is_new).then_some(Self { pin, holders, needed })
    }
}

/// The text of an error without the CID of its pin, so that equal errors are counted together.
fn cause(error: &str, cid: &str) -> String {
    error.replace(cid, "…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_counts_while_its_pin_is_retried() {
        let first = PinInfoShort { status: TrackerStatus::PINNING, ..PinInfoShort::default() };
        let retry = PinInfoShort { error: "no progress".into(), ..first.clone() };

        assert_eq!([first, retry].each_ref().map(has_error), [false, true]);
    }
}
