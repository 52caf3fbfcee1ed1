//! Counts the pins that lack copies. Their allocations show those whose peers are down, without reading the pinset. The
//! statuses at the other peers show the rest.

use super::Health;
use crate::census::links::{Stores, is_stored};
use crate::census::{Asked, Question, Tally};
use crate::usage::known;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Cluster, Target};
use cluster_component::tasks::blocking;
use cluster_core::allocate::facts::Facts;
use cluster_core::pinset::complete::Complete;
use cluster_core::pinset::sharded::Whole;
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::drain::count_waiting;
use cluster_types::health::{BelowMinimum, Copying};
use cluster_types::integrity::StoredLinks;
use cluster_types::{Cid, GlobalPinInfo, PeerId, Pin, PinInfoShort, Placement, Timestamp, TrackerStatus, Waiting};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long the list of queued pins can pause before the report is made without them.
const QUEUED_WAIT_MAX: Duration = Duration::from_secs(2);

/// The maximum number of failed and queued pins that are examined.
const PINS_MAX: usize = 100_000;

/// The maximum number of pins below their minimum that are examined for the oldest one and their size, or for their root block.
const EXAMINED_MAX: usize = 1_000;

/// The time that a new pin has to reach its peers, and to show progress there.
const BEGUN_WITHIN: Duration = Duration::from_secs(5);

/// For this time, a new pin that is visibly getting its copies does not count as one that lacks them.
const NEW_FOR: Duration = Duration::from_secs(3600);

/// The statuses that need attention.
const FAILED: TrackerStatus = TrackerStatus(
    TrackerStatus::CLUSTER_ERROR.0
        | TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNPIN_ERROR.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0,
);

const ON_ITS_WAY: TrackerStatus = TrackerStatus(TrackerStatus::PIN_QUEUED.0 | TrackerStatus::PINNING.0);

/// The state of all pins.
#[derive(Debug, Clone, Default)]
pub(super) struct Copies {
    pub(super) below: BelowMinimum,
    /// The pins in `below` that are new, and have no copy although no attempt has failed yet.
    pub(super) awaited: u64,
    /// The other pins in `below` whose content no peer has ever had.
    pub(super) never_arrived: u64,
    /// Whether a part of sharded content has no copy.
    pub(super) lacks_part: bool,
    /// The pins with an error at any peer.
    pub(super) failed: u64,
    pub(super) errors: Vec<Waiting>,
    pub(super) copying: Copying,
    /// Whether some failed or queued pins were not examined.
    pub(super) is_partial: bool,
}

impl Health {
    /// Compares the copies that each pin can have at the peers that are up with its minimum.
    pub(crate) async fn count_copies(&self) -> Result<BelowMinimum, ClusterError> {
        self.count_by_allocations(&self.roster.facts_of_present().await?)
    }

    fn count_by_allocations(&self, facts: &Facts) -> Result<BelowMinimum, ClusterError> {
        let mut below = BelowMinimum::default();
        for (placement, pins) in self.state.placements()?.into_iter().filter(|(at, _)| facts.is_short(at)) {
            below.pins += pins;
            below.without_copy += if facts.copies(&placement) == 0 { pins } else { 0 };
        }
        for (pin, _) in self.planner.needing_more(facts.copies_for_all())? {
            below.pins += 1;
            note_oldest(&mut below, &pin);
        }
        Ok(below)
    }

    pub(super) async fn examine_copies(&self, facts: &Facts) -> Result<Copies, ClusterError> {
        let mut copies = Copies { below: self.count_by_allocations(facts)?, ..Copies::default() };
        self.examine_oldest(&mut copies.below, facts).await?;
        // A peer whose tracker has not seen all pins yet reads its whole pinset for this list. The report does not wait
        // for that. Nor must very many pins that are queued, or at a member that is down, hide one that has failed.
        let mut all = copies.clone();
        if self.examine_pins(&mut all, facts, FAILED | ON_ITS_WAY, Some(QUEUED_WAIT_MAX)).await? {
            return Ok(all);
        }
        self.examine_pins(
            &mut copies,
            facts,
            TrackerStatus(FAILED.0 & !TrackerStatus::CLUSTER_ERROR.0) | TrackerStatus::PINNING,
            None,
        )
        .await?;
        Ok(Copies { is_partial: true, ..copies })
    }

    /// Finds the oldest of the pins whose peers are down, and the size of those that this peer holds.
    async fn examine_oldest(&self, below: &mut BelowMinimum, facts: &Facts) -> Result<(), ClusterError> {
        if below.pins == 0 {
            return Ok(());
        }
        let (facts, mut examined) = (facts.clone(), Vec::new());
        let mut pages = self.planner.placed(Arc::new(move |placement| facts.is_short(placement)));
        while examined.len() < EXAMINED_MAX
            && let Some(page) = pages.next().await
        {
            for pin in page? {
                note_oldest(below, &pin);
                examined.push(pin.cid);
            }
        }
        let own = self.census.survey(&mut [self.rpc.me()].into(), &examined).await;
        below.bytes += examined.iter().map(|cid| copies::bytes(own.of(cid))).sum::<u64>();
        Ok(())
    }

    /// Counts the errors and the missing copies among the pins with these statuses. Returns false if their list is too long, fails, or pauses
    /// for longer than `pause_max`.
    async fn examine_pins(
        &self,
        copies: &mut Copies,
        facts: &Facts,
        statuses: TrackerStatus,
        pause_max: Option<Duration>,
    ) -> Result<bool, ClusterError> {
        let (now, mut examined) = (self.clock.now().wall, 0);
        let mut roots_left = EXAMINED_MAX;
        let (mut pages, mut answering) =
            (self.rpc.stream::<Cluster::StatusAll>(Target::Local, statuses), facts.up().copied().collect());
        loop {
            let Some(page) = in_time(&*self.clock, pause_max, pages.next()).await else { return Ok(false) };
            let Some(page) = page else { return Ok(true) };
            let Ok(mut page) =
                page.inspect_err(|error| tracing::warn!(%error, "cannot list the statuses for `health`"))
            else {
                return Ok(false);
            };
            if examined >= PINS_MAX {
                return Ok(false);
            }
            examined += page.len();
            self.remove_held_direct_pins(&mut page).await;
            page.iter()
                .filter_map(|item| Some((item.cid?, item)))
                .for_each(|(cid, item)| copies.count_statuses(cid, item));
            let mut incomplete = blocking(|| self.incomplete_among(&page, facts, now))?;
            self.find_lost_among_new(&mut incomplete, &answering, &mut roots_left).await;
            // Former holders keep their copies until the new ones are complete, as during a drain.
            let cids: Vec<Cid> = incomplete.iter().map(|it| it.pin.cid).collect();
            let survey = self.census.quick_survey(&mut answering, &cids).await;
            blocking(|| incomplete.into_iter().try_for_each(|it| self.count_incomplete(copies, it, &survey)))?;
        }
    }

    /// The reference lists all its direct pins as unexpectedly unpinned, such as the list of shards of each sharded root. Its
    /// status of a single pin is right.
    async fn remove_held_direct_pins(&self, page: &mut [GlobalPinInfo]) {
        let is_direct = |cid| self.state.get(&cid).is_ok_and(|pin| pin.is_some_and(|pin| pin.max_depth == 0));
        let mut asked = Asked::new();
        for item in &*page {
            for (peer, _) in item.peer_map.iter().filter(|(_, at)| at.status == TrackerStatus::UNEXPECTEDLY_UNPINNED) {
                asked.entry(*peer).or_default().extend(item.cid);
            }
        }
        blocking(|| asked.values_mut().for_each(|cids| cids.retain(|cid| is_direct(*cid))));
        asked.retain(|_, cids| !cids.is_empty());
        let tally = self.census.take(Question::Status, asked).await;
        for item in page {
            for copy in item.cid.iter().flat_map(|cid| tally.of(cid)).filter(|it| it.state.counts(Counting::Readable)) {
                item.peer_map.remove(&copy.peer);
            }
        }
    }

    fn incomplete_among(
        &self,
        page: &[GlobalPinInfo],
        facts: &Facts,
        now: Timestamp,
    ) -> Result<Vec<Incomplete>, ClusterError> {
        let mut incomplete = Vec::new();
        for (cid, item) in page.iter().filter_map(|item| Some((item.cid?, item))) {
            let requests = self.state.requests(&cid)?;
            if let Some(pin) = requests.pin() {
                let age = now.saturating_since(self.wanted_since(&pin)?);
                let record = known::record(&*self.state, &pin)?;
                incomplete.extend(Incomplete::of(pin, requests.copies_needed(), item, facts, age, record));
            }
        }
        Ok(incomplete)
    }

    /// Content that the cluster has had can be stored before a holder has pinned it. It is not, if no peer has its root block,
    /// and it is not ok either unless one shows that block.
    async fn find_lost_among_new(&self, pins: &mut [Incomplete], peers: &BTreeSet<PeerId>, roots_left: &mut usize) {
        let mut asked = Vec::from_iter(pins.iter_mut().filter(|it| it.is_new && it.was_complete).take(*roots_left));
        *roots_left -= asked.len();
        let roots = Vec::from_iter(asked.iter().map(|it| it.pin.cid));
        for (it, root) in asked.iter_mut().zip(Stores::new(&self.census, peers.iter().copied()).ask(&roots).await) {
            it.is_new = root != StoredLinks::Absent;
            it.is_arriving &= is_stored(&root);
        }
    }

    fn count_incomplete(&self, copies: &mut Copies, mut it: Incomplete, survey: &Tally) -> Result<(), ClusterError> {
        let surveyed = survey.of(&it.pin.cid);
        it.is_new &= surveyed.iter().all(|copy| copy.state != CopyState::KeptDamaged);
        if !(it.is_new && it.is_arriving) {
            let found = copies::count(surveyed.iter().chain(&it.holders), Counting::Readable);
            let has_source = found > 0 || survey.count(&it.pin.cid, Counting::Available) > 0;
            let has_never_arrived = !has_source && known::has_never_arrived(&*self.state, &it.pin, surveyed)?;
            copies.count_missing(&it, found, has_source, has_never_arrived);
        }
        Ok(())
    }

    /// A part of sharded content that is pinned again is as old as its roots.
    fn wanted_since(&self, pin: &Pin) -> Result<Timestamp, ClusterError> {
        let mut since = pin.timestamp;
        if pin.kind.is_part() {
            for whole in self.state.requests(&pin.cid)?.by_owner.keys().filter_map(Whole::of_owner) {
                since = self.state.get(&whole.root)?.map_or(since, |root| since.min(root.timestamp));
            }
        }
        Ok(since)
    }
}

impl Copies {
    fn count_statuses(&mut self, cid: Cid, item: &GlobalPinInfo) {
        for at in item.peer_map.values().filter(|at| at.status.intersects(ON_ITS_WAY)) {
            self.copying.copies += 1;
            self.copying.bytes_fetched += at.progress.map_or(0, |progress| progress.bytes);
        }
        self.failed += u64::from(item.peer_map.values().any(has_error));
        for at in item.peer_map.values().filter(|at| has_error(at)) {
            let text = if at.error.is_empty() { at.status.to_string() } else { at.error.clone() };
            // Without the CID, equal errors are counted together.
            count_waiting(&mut self.errors, &text.replace(&cid.to_string(), "…"), cid);
        }
    }

    fn count_missing(&mut self, it: &Incomplete, found: usize, has_source: bool, has_never_arrived: bool) {
        // If too few peers are up, the pin is counted already.
        if found < it.needed && it.possible >= it.needed {
            self.below.pins += 1;
            note_oldest(&mut self.below, &it.pin);
        }
        // All its peers are down, and a former holder keeps its copy for them.
        if has_source && it.possible == 0 {
            self.below.without_copy = self.below.without_copy.saturating_sub(1);
        }
        if !has_source && it.possible > 0 {
            self.lacks_part |= it.pin.kind.is_part();
            *match (it.is_new, has_never_arrived) {
                (true, _) => &mut self.awaited,
                (false, true) => &mut self.never_arrived,
                (false, false) => &mut self.below.without_copy,
            } += 1;
        }
    }
}

/// A pin that too few of its peers hold.
struct Incomplete {
    pin: Pin,
    /// The allocated peers that are up, and hold it.
    holders: Vec<PeerCopy>,
    /// The copies that it would have if all peers that are up held it.
    possible: usize,
    needed: usize,
    /// Whether it is new, and has not failed anywhere.
    is_new: bool,
    /// Whether it has just been made, or a peer has received blocks of it.
    is_arriving: bool,
    /// Whether the cluster has had its content.
    was_complete: bool,
}

impl Incomplete {
    /// `None` also for a new pin that one of its peers holds, or that has just been made for new content.
    fn of(
        pin: Pin,
        needed: usize,
        item: &GlobalPinInfo,
        facts: &Facts,
        age: Duration,
        record: Option<Complete>,
    ) -> Option<Self> {
        let placement = Placement::of(&pin)?;
        let possible = facts.copies(&placement);
        let mut holders = facts.holders(&placement);
        holders.retain(|peer| item.peer_map.get(peer).is_none_or(|at| !at.status.intersects(FAILED | ON_ITS_WAY)));
        let copy_at = |peer: PeerId| {
            let said = PinInfoShort { ipfs_peer_id: facts.of(&peer).daemon, ..PinInfoShort::default() };
            PeerCopy { said, ..PeerCopy::new(peer, CopyState::Whole) }
        };
        let holders = Vec::from_iter(holders.into_iter().map(copy_at));
        // The attempt that is under way is counted, too.
        let has_failed = item.peer_map.values().any(|at| at.status.intersects(FAILED) || at.attempt_count > 1);
        let is_new = !has_failed && age < NEW_FOR;
        let has_progress = item.peer_map.values().any(|at| at.progress.is_some_and(|got| got.blocks + got.bytes > 0));
        // Content has a size once a holder has had it. Its progress can be that of the blocks that are left.
        let is_arriving = age < BEGUN_WITHIN || has_progress && record.is_none_or(|it| it.bytes.is_none());
        let was_complete = record.is_some();
        let is_getting = is_new && (age < BEGUN_WITHIN && !was_complete || !holders.is_empty());
        (copies::count(&holders, Counting::Readable) < needed && !is_getting).then_some(Self {
            pin,
            holders,
            possible,
            needed,
            is_new,
            is_arriving,
            was_complete,
        })
    }
}

/// A retry can take minutes to fail again. The error counts meanwhile.
fn has_error(at: &PinInfoShort) -> bool {
    at.status.intersects(FAILED) || at.is_retrying()
}

fn note_oldest(below: &mut BelowMinimum, pin: &Pin) {
    if below.oldest.is_none_or(|oldest| pin.timestamp < oldest) {
        (below.oldest, below.example) = (Some(pin.timestamp), Some(pin.cid));
    }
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
