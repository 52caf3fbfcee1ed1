//! Unpinning CIDs that now belong to other peers: only once those peers have checked their copies.
//!
//! The queue hands such a pin to [`TrackerShell::may_let_go`], which only looks up whether it is confirmed. One task
//! asks the other peers, about many pins at a time: between distant peers, one request per pin would take days for a
//! large pinset.

use super::shell::TrackerShell;
use crate::backoff::backoff_after;
use crate::census::{Asked, Question, Tally};
use crate::integrity::NOTICED;
use crate::sharding::Forms;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::{ClusterError, TrackerError};
use cluster_component::ports::{in_time, sleep};
use cluster_component::tasks::TaskScope;
use cluster_component::tasks::blocking;
use cluster_component::worker::{Step, Worker};
use cluster_core::pinset::leaving::{Release, release};
use cluster_core::tracker::machine::{Aim, Event, read};
use cluster_core::tracker::row::{Class, Row, read_attention_key};
use cluster_types::copies::{CopyState, PeerCopy};
use cluster_types::drain::count_waiting;
use cluster_types::integrity::{DAMAGED, KEPT, KEPT_DAMAGED};
use cluster_types::store::{DatastoreReadExt, Table};
use cluster_types::{Cid, PeerId, Pin, Surplus, TrackerStatus};
use std::borrow::Cow;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How many CIDs are asked about at a time.
const ITEMS_AT_ONCE: usize = 1_000;

/// The most members that are asked about a pin for every peer. One copy is enough.
const MEMBERS_MAX: usize = 16;

/// While this many confirmed CIDs wait to be unpinned, no more are asked about. They wait behind the retries of
/// unconfirmed ones, so with a small limit a large drain would spend its time on those.
const CONFIRMED_MAX: usize = 10_000;

/// How often it is checked whether there are fewer.
const UNPINNED_CHECK: Duration = Duration::from_millis(100);

/// The wait between two rounds of requests. It grows by a quarter while no pin is confirmed, so that a copy is noticed
/// soon after it is complete, in comparison with the time that it took. It is never shorter than a few times the length
/// of a round.
const ROUND_MIN: Duration = Duration::from_secs(1);

/// The longest such wait.
const ROUND_MAX: Duration = Duration::from_secs(30);

/// The rest after a round, as a multiple of the time that it spent on pins that are not confirmed yet.
const REST: u32 = 4;

/// The result of one round of requests.
#[derive(Debug, Default)]
struct Round {
    confirmed: usize,
    kept: usize,
}

impl TrackerShell {
    /// How a pin can be given up, if the peers to which it is allocated have confirmed their copies. If they have not
    /// been asked, they will be soon, and the CID is retried after that.
    pub(super) fn may_let_go(&self, pin: &Pin) -> Option<Release> {
        self.confirmations.take(pin, self.now())
    }

    /// Asks at once whether enough other peers hold a pin that belongs to them.
    pub(super) async fn is_held_by_others(&self, pin: &Pin) -> bool {
        release(pin, self.ask_all(std::slice::from_ref(pin)).await.of(&pin.cid), false).is_ok()
    }

    /// Whether content that is now pinned in shards can be unpinned as a whole.
    pub(super) async fn may_leave_to_shards(&self, root: &Pin) -> Result<bool, ClusterError> {
        let connector = &*self.parts.connector;
        let forms = Forms { me: self.parts.me, state: &*self.state, connector, clock: &*self.parts.clock };
        let take = |question, asked| self.ask_holders(question, asked);
        Ok(connector.has_block(&root.cid).await == Ok(false) || forms.has_copies(root.clone(), take).await?)
    }

    /// Why a pin stays here, as far as it is known.
    pub(super) fn reason_to_keep(&self, cid: &Cid) -> String {
        let known = read(&*self.parts.store, cid).ok().flatten().map(|row| row.error).filter(|text| !text.is_empty());
        known.unwrap_or_else(|| format!("{KEPT}: waiting for the peers that must hold it first to confirm a copy"))
    }

    /// The message of a row. It says if the copy is damaged, so that nobody counts it.
    pub(super) fn message_of(&self, cid: &Cid, row: &Row) -> String {
        if row.is_surplus() && self.integrity.is_marked(cid).unwrap_or(false) {
            return format!("{KEPT_DAMAGED}{}", row.error.strip_prefix(KEPT).unwrap_or_default());
        }
        if self.hides_damage(cid, row) { format!("{DAMAGED}: {NOTICED}") } else { row.error.clone() }
    }

    pub(super) fn start_confirmations(self: &Arc<Self>, tasks: &TaskScope) {
        let worker = ConfirmationRounds { tracker: Arc::clone(self), rest: None, pause: ROUND_MIN };
        tasks.spawn_worker("tracker-confirm", &self.parts.clock, Backoff::new(ROUND_MIN, ROUND_MAX), Box::new(worker));
    }

    /// Asks about every CID that waits to be unpinned here although others should hold it.
    async fn ask_about_surplus(self: &Arc<Self>) -> Result<Round, TrackerError> {
        let (mut round, mut after, begun) = (Round::default(), vec![Class::Unpin as u8], self.now());
        loop {
            let rows = self.surplus_after(&mut after)?;
            if rows.is_empty() {
                return Ok(round);
            }
            self.confirmations.begin(rows.iter().map(|(cid, _)| *cid).collect());
            // A CID whose unpin fails is queued again. If this round asked about it again, it would never end.
            let rows = rows.into_iter().filter(|(_, row)| row.since <= begun || row.since > self.now());
            let mut pins: Vec<Pin> =
                blocking(|| rows.filter_map(|(cid, _)| self.state.get(&cid).transpose()).collect::<Result<_, _>>())?;
            pins.retain(|pin| self.aim(pin) == Aim::Remote);
            let tally = self.ask_all(&pins).await;
            let exceeded = self.exceeded_share().await;
            let now = self.now();
            let mut events = Vec::with_capacity(pins.len());
            for pin in pins {
                match release(&pin, tally.of(&pin.cid), exceeded.is_some_and(|share| share.is_optional(&pin))) {
                    Ok(release) => {
                        round.confirmed += 1;
                        self.confirmations.confirm(&pin, release, now);
                        events.push(Event::Recover(pin.cid));
                    }
                    Err(still_needed) => {
                        round.kept += 1;
                        self.confirmations.note_fetched(pin.cid, still_needed.fetched());
                        events.push(Event::Kept(pin.cid, still_needed.to_string()));
                    }
                }
            }
            self.apply(events)?;
            // Confirmed CIDs are unpinned first, so that confirmations do not become too old.
            while self.confirmations.count_valid(self.now()) >= CONFIRMED_MAX {
                sleep(&*self.parts.clock, UNPINNED_CHECK).await;
            }
        }
    }

    /// The next pins to unpin that belong to other peers, with their rows. `after` is the key of the last one.
    fn surplus_after(&self, after: &mut Vec<u8>) -> Result<Vec<(Cid, Row)>, TrackerError> {
        let end = [Class::Unpin as u8 + 1];
        loop {
            let (mut cids, mut last) = (Vec::with_capacity(ITEMS_AT_ONCE), None);
            self.parts.store.scan(
                Table::Attention,
                Bound::Excluded(&after[..]),
                Bound::Excluded(&end),
                &mut |key, _| {
                    last = Some(key.to_vec());
                    cids.extend(read_attention_key(key).map(|(_, _, cid)| cid));
                    if cids.len() < ITEMS_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                },
            )?;
            let Some(last) = last else { return Ok(Vec::new()) };
            *after = last;
            let mut rows = Vec::new();
            for cid in cids {
                let row = read(&*self.parts.store, &cid)?;
                rows.extend(row.filter(|row| row.status == TrackerStatus::REMOTE).map(|row| (cid, row)));
            }
            if !rows.is_empty() {
                return Ok(rows);
            }
        }
    }

    /// Only a follower with limited space gives up a pin for every peer. It asks the members.
    pub(super) async fn ask_all(&self, pins: &[Pin]) -> Tally {
        let mut pins = Cow::from(pins);
        if pins.iter().any(Pin::is_everywhere) {
            let consensus = &self.parts.consensus;
            let present = consensus.peers().await.unwrap_or_default().into_iter();
            let members = present.filter(|peer| *peer != self.parts.me && consensus.trusts(peer));
            let members = Vec::from_iter(members.take(MEMBERS_MAX));
            pins.to_mut()
                .iter_mut()
                .filter(|pin| pin.is_everywhere())
                .for_each(|pin| pin.allocations.clone_from(&members));
        }
        Tally::confirm(&pins, |question, asked| self.ask_holders(question, asked)).await
    }

    async fn ask_holders(&self, question: Question, asked: Asked) -> Tally {
        let ask_peer = if question == Question::Status { &self.parts.statuses } else { &self.parts.others };
        let ask = |peer: PeerId, cids: Vec<Cid>| async move {
            if self.confirmations.is_silent(&peer, self.now()) {
                return vec![PeerCopy::new(peer, CopyState::Silent); cids.len()];
            }
            let copies = ask_peer(peer, cids).await;
            self.confirmations.note(peer, copies.iter().all(|copy| copy.state == CopyState::Silent), self.now());
            copies
        };
        Tally::take(asked, ask).await
    }

    /// Counts the CIDs that wait to be unpinned here although others should hold them, and what they wait for.
    pub(super) fn count_surplus(&self) -> Result<Surplus, TrackerError> {
        let (mut surplus, fetched) = (Surplus::default(), self.confirmations.fetched());
        // While rows may be behind the pinset, as after a start or on a full disk, there may be more.
        surplus.pins += u64::from(!self.compared.load(Ordering::Acquire));
        let (store, mut failure) = (&*self.parts.store, None);
        for class in [Class::Unpin, Class::Kept] {
            // One scan, which sees a snapshot: a retry moves a pin to the end of its queue, where a later scan would
            // count it again.
            store.scan_prefix(Table::Attention, &[class as u8], &mut |key, _| {
                let Some((_, _, cid)) = read_attention_key(key) else { return ControlFlow::Continue(()) };
                match read(store, &cid) {
                    Ok(Some(row)) if matches!(row.status, TrackerStatus::REMOTE | TrackerStatus::SHARDED) => {
                        surplus.pins += 1;
                        let has = fetched.get(&cid).copied().unwrap_or_default();
                        surplus.bytes += row.size.map_or(0, |size| size.bytes.saturating_sub(has));
                        let message = self.message_of(&cid, &row);
                        let reason = if message.is_empty() { "other peers are about to fetch them" } else { &message };
                        count_waiting(&mut surplus.waiting, reason, cid);
                    }
                    Ok(_) => {}
                    Err(error) => failure = Some(error),
                }
                if failure.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        failure.map_or(Ok(surplus), |error| Err(error.into()))
    }
}

/// Asks the other peers about the CIDs that they must hold before this peer can unpin them, as long as there are any.
struct ConfirmationRounds {
    tracker: Arc<TrackerShell>,
    /// The least time before the next round. `None`: no pin is kept.
    rest: Option<Duration>,
    /// The time after the rest, unless new pins come.
    pause: Duration,
}

#[async_trait]
impl Worker for ConfirmationRounds {
    async fn wait(&mut self) {
        let clock = &*self.tracker.parts.clock;
        let needed = &self.tracker.confirmations.needed;
        let Some(rest) = self.rest else { return needed.notified().await };
        // Pins that come in the meantime are asked about at once, but a long round is not repeated all the time.
        sleep(clock, rest).await;
        let _either = in_time(clock, self.pause, needed.notified()).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let clock = &self.tracker.parts.clock;
        let begun = clock.now().mono;
        let Round { confirmed, kept } = self.tracker.ask_about_surplus().await?;
        let took = clock.now().mono.saturating_sub(begun);
        self.rest = (kept > 0).then(|| backoff_after(took, REST).mul_f64(kept as f64 / (kept + confirmed) as f64));
        self.pause = if confirmed > 0 || kept == 0 { ROUND_MIN } else { (self.pause * 5 / 4).min(ROUND_MAX) };
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot list the pins that were reallocated to other peers");
    }
}
