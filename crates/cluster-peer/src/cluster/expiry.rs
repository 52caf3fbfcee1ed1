//! Removes requests when they expire.

use super::MainCluster;
use cluster_component::component::{Leadership, PinsetChange};
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::blocking;
use cluster_component::worker::{Step, WorkerRecord};
use cluster_core::allocate::closest::is_closest;
use cluster_core::pinset::expiry::Expiries;
use cluster_core::pinset::requests::{self, next_expiry};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Requests, StateEntry, Timestamp};
use futures::StreamExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long after its expiry a pin is removed by any peer, if the peer that is closest to its CID has not removed it.
const GRACE: Duration = Duration::from_secs(60);

/// After this many ping intervals, a peer knows the other peers, and whether its clock is wrong.
const PINGS_HEARD: u32 = 8;

/// By how much the wall clock may move against the steady clock before it counts as changed.
const CLOCK_SET: Duration = Duration::from_secs(5);

/// How many expired pins are removed together, so that they share a sync.
const EXPIRED_AT_ONCE: usize = 100;

/// How often this peer checks expired pins that another peer should remove.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// The wait before the pinset is read again after missed changes. While many pins come in at once, changes are missed
/// repeatedly.
const READ_AFTER_MISSED: Duration = Duration::from_secs(5);

/// The maximum number of changes that are handled together. After each group, all pins that are due are handled.
const CHANGES_AT_ONCE: usize = 256;

/// A change has only the combined pin. Its requests are read after this time, together with those of other changes, or
/// as soon as so many CIDs wait.
const EXAMINED_AFTER: Duration = Duration::from_millis(250);
const EXAMINED_AT_ONCE: usize = 1_000;

const NO_MAJORITY: &str = "most members do not answer, so this peer lets no pins expire";

const NAME_UNCONFIRMED: &str = "expired versions of a followed name stay until all members answer, because one can have renewed the \
                                name: start those that are down, and the daemons of Go peers, or remove them with `ipfs-cluster-ctl peers rm`";

impl MainCluster {
    /// Notes when a pin expires; shards expire with their meta pin. Followed names and sharded content are noted
    /// here too, so that the pinset is not read for each.
    fn note(&self, expiries: &mut Expiries, pin: &Pin) {
        let is_whole = matches!(pin.kind, PinType::Data | PinType::Meta);
        expiries.note(pin.cid, if is_whole { pin.options.expire_at } else { Timestamp::ZERO });
        self.followed.note(pin);
        self.sharding.note(pin);
    }

    fn note_requests(&self, expiries: &mut Expiries, cid: Cid, requests: &Requests) {
        expiries.note(cid, next_expiry(requests));
        for request in requests.by_owner.values() {
            self.followed.note(request);
            self.sharding.note(request);
        }
        self.overlaps.lock().note(cid, requests);
    }

    fn note_entry(&self, expiries: &mut Expiries, entry: &StateEntry) {
        match (entry, entry.cid()) {
            (StateEntry::Pin(pin), _) => self.note(expiries, pin),
            (StateEntry::Requests(requests), Some(cid)) => self.note_requests(expiries, cid, requests),
            _ => {}
        }
    }

    /// Reads the requests for these CIDs, and notes them.
    fn examine(&self, expiries: &mut Expiries, cids: &[Cid]) {
        blocking(|| {
            for cid in cids {
                self.note_requests(expiries, *cid, &self.state.requests(cid).unwrap_or_default());
            }
        });
    }

    /// Waits for the next pin that expires, and removes it. New expiry times come from the changes of the pinset; at
    /// regular intervals the whole pinset is read as well.
    pub(super) async fn keep_expiring(self: Arc<Self>, record: WorkerRecord) {
        let changes = self.parts.consensus.changes();
        let (mut changes, mut expiries) = (changes.ready_chunks(CHANGES_AT_ONCE), Expiries::default());
        let (interval, now) = (self.config.state_sync_interval.get(), || self.parts.clock.now().mono);
        let pings_heard = self.config.monitor_ping_interval.get() * PINGS_HEARD;
        let (mut knows_others, mut wall_at_0, mut is_set) = (now() + pings_heard, self.wall_at_0(), false);
        let mut read = self.read_expiries(&mut expiries).await;
        let mut read_next = now() + interval;
        let mut has_failed = false;
        let (mut changed, mut examine_at) = (Vec::new(), Duration::MAX);
        loop {
            if now() >= examine_at || changed.len() >= EXAMINED_AT_ONCE {
                self.examine(&mut expiries, &std::mem::take(&mut changed));
                examine_at = Duration::MAX;
            }
            if u128::from(self.wall_at_0().abs_diff(wall_at_0)) > CLOCK_SET.as_nanos() {
                tracing::warn!(
                    "the system clock was changed: expired pins are removed once other peers confirm the time"
                );
                (knows_others, wall_at_0, is_set) = (now() + pings_heard, self.wall_at_0(), true);
            }
            let is_due = expiries.next().is_some_and(|next| next < self.parts.clock.now().wall);
            let is_alone = is_due && self.is_alone().await;
            if is_alone {
                (knows_others, is_set) = (now() + pings_heard, true);
            }
            // A wrong clock would end many pins at once.
            let expired = match is_set && now() < knows_others {
                true if is_alone => Err(ClusterError::NotReady(NO_MAJORITY)),
                true => Ok(Step::Skipped),
                false => self.expire(&mut expiries, now() >= knows_others).await,
            };
            if expiries.is_blind() || now() >= read_next {
                read = self.read_expiries(&mut expiries).await;
                read_next = now() + interval;
            }
            match (&expired, &read) {
                (Err(error), _) => {
                    // Each change of the pinset begins a round.
                    if !has_failed {
                        tracing::warn!(%error, "cannot remove an expired pin; retrying");
                    }
                    record.failed(error);
                }
                (_, Err(error)) => record.failed(error),
                (Ok(Step::Done), Ok(())) => record.succeeded(),
                (Ok(Step::Skipped), Ok(())) => record.skipped(),
            }
            has_failed = expired.is_err();
            let left = !matches!(expired, Ok(Step::Done));
            let wait = self.until_next(&expiries, left).min(read_next.min(examine_at).saturating_sub(now()));
            // If both are ready, changes are handled first, since they can change what is due.
            let new = tokio::select! {
                biased;
                new = changes.next() => match new {
                    Some(new) => new,
                    None => return,
                },
                () = sleep(&*self.parts.clock, wait) => Vec::new(),
            };
            for change in new {
                match change {
                    PinsetChange::Pinned(pin) => {
                        self.note(&mut expiries, &pin);
                        self.planner.note(&pin);
                        if changed.is_empty() {
                            examine_at = now() + EXAMINED_AFTER;
                        }
                        changed.push(pin.cid);
                    }
                    PinsetChange::Unpinned(cid) => {
                        expiries.forget(&cid);
                        self.sharding.note_unpinned(&cid);
                        self.overlaps.lock().forget(&cid);
                    }
                    PinsetChange::Resync => {
                        self.overlaps.lock().doubt();
                        self.sharding.note_missed();
                        self.followed.set_complete(false);
                        read_next = read_next.min(now() + READ_AFTER_MISSED);
                    }
                }
            }
        }
    }

    /// Whether there are other members, but none is present to confirm the time.
    async fn is_alone(&self) -> bool {
        let me = self.parts.rpc.me();
        !self.roster.quorum().await.is_ok_and(|all| all.members <= 1 || all.present.iter().any(|peer| *peer != me))
    }

    /// What the wall clock showed when the steady clock began, in nanoseconds. This changes only if the wall clock is
    /// set.
    fn wall_at_0(&self) -> i64 {
        let now = self.parts.clock.now();
        now.wall.unix_nanos().saturating_sub(i64::try_from(now.mono.as_nanos()).unwrap_or(i64::MAX))
    }

    fn until_next(&self, expiries: &Expiries, left: bool) -> Duration {
        if left {
            return LOOK_AGAIN;
        }
        let now = self.parts.clock.now().wall;
        let next = expiries.next().map_or(Duration::MAX, |next| next.saturating_since(now));
        next.max(Duration::from_millis(1))
    }

    async fn read_expiries(&self, expiries: &mut Expiries) -> Result<(), ClusterError> {
        expiries.clear();
        self.overlaps.lock().begin_reading();
        let mut pages = self.list_entries(None);
        while let Some(page) = pages.next().await {
            let entries = page.inspect_err(|error| tracing::warn!(%error, "cannot list the expiring pins"))?;
            entries.iter().for_each(|entry| self.note_entry(expiries, entry));
            tokio::task::yield_now().await;
        }
        self.overlaps.lock().end_reading();
        self.followed.set_complete(true);
        Ok(())
    }

    /// Removes the expired pins that are this peer's to remove. The step is skipped if any are left, for another peer or
    /// for later.
    async fn expire(&self, expiries: &mut Expiries, knows_others: bool) -> Result<Step, ClusterError> {
        let now = self.parts.clock.now().wall;
        let due = expiries.due(now);
        if due.is_empty() {
            return Ok(Step::Done);
        }
        if self.parts.consensus.is_catching_up() {
            return Ok(Step::Skipped); // They may have been renewed.
        }
        let mut actors = self.parts.consensus.peers().await.unwrap_or_default();
        actors.retain(|peer| self.parts.consensus.trusts(peer));
        let ahead = knows_others.then(|| self.clock_ahead(&actors));
        if knows_others {
            actors = &actors & &self.roster.present().await?;
        }
        // A peer of the reference or of an earlier build shows no renewal that it has acknowledged while its batch is open. So all wait for the grace.
        let actors = (!self.roster.can_have_open_batches()).then_some(&actors);
        let has_versions = due.iter().any(|cid| self.is_expired_version(cid, now));
        let round = Round { now, ends_versions: has_versions && self.knows_all_renewals().await? };
        let mut outcome = match has_versions && !round.ends_versions {
            true => Err(ClusterError::NotReady(NAME_UNCONFIRMED)),
            false => Ok(Step::Done),
        };
        let mut mine = Vec::new();
        for cid in due {
            match self.is_mine_to_expire(&cid, actors, round, ahead) {
                Some(true) => mine.push(cid),
                Some(false) => outcome = outcome.and(Ok(Step::Skipped)),
                None => self.examine(expiries, &[cid]),
            }
        }
        for group in mine.chunks(EXPIRED_AT_ONCE) {
            // The clients of the others can have renewed them, and this peer would delete their content.
            let confirmed = self.planner.confirmed(group).await?;
            if confirmed.len() < group.len() {
                let pins = group.len() - confirmed.len();
                tracing::debug!(pins, "expired pins stay until the other members confirm that they were not renewed");
                outcome = outcome.and(Ok(Step::Skipped));
            }
            let removed = join_all(confirmed.iter().map(|cid| self.expire_one(cid, round))).await;
            for (cid, removed) in confirmed.iter().zip(removed) {
                match removed {
                    Ok(()) | Err(ClusterError::NotPinned) => self.examine(expiries, &[*cid]),
                    Err(error) => outcome = Err(error),
                }
            }
        }
        outcome
    }

    fn is_expired_version(&self, cid: &Cid, now: Timestamp) -> bool {
        let is_due = |request: &Pin| request.is_expired(now) && is_version(request);
        self.state.requests(cid).is_ok_and(|requests| requests.by_owner.values().any(is_due))
    }

    /// With crdt, the renewal of a pin wins against its expiry. That of a name does so only for the versions that its peer had.
    async fn knows_all_renewals(&self) -> Result<bool, ClusterError> {
        if self.parts.consensus.leadership() != Leadership::EveryPeer {
            return Ok(true);
        }
        // Other pins must not wait for the call to an absent member.
        let quorum = self.roster.quorum().await?;
        Ok(quorum.present.len() == quorum.members && self.has_acknowledged_changes().await)
    }

    /// By how much this peer's clock is ahead of the clocks of most peers that are present.
    pub(super) fn clock_ahead(&self, peers: &BTreeSet<PeerId>) -> Duration {
        let (there, skews) = (self.parts.monitor.latest("ping"), self.parts.monitor.latest("clock_skew"));
        // A peer without a measured skew, such as this peer itself, counts as 0.
        let ahead_of = |peer: &PeerId| skews.get(peer).map_or(0, |skew| skew.weight.saturating_neg());
        let mut ahead: Vec<i64> = peers.iter().filter(|peer| there.contains_key(peer)).map(ahead_of).collect();
        ahead.sort_unstable();
        // The upper median: with two clocks that differ, either can be wrong, and removing a pin too late does less
        // harm.
        let median = ahead.get(ahead.len() / 2).copied().unwrap_or(0);
        Duration::from_nanos(u64::try_from(median).unwrap_or(0))
    }

    /// Whether this peer removes the pin (true) or another one (false); `None` if there is nothing to remove. `ahead`
    /// is the result of [`clock_ahead`](Self::clock_ahead), if it is known yet. Without `actors`, no peer removes it before the
    /// [`GRACE`] is over.
    fn is_mine_to_expire(
        &self,
        cid: &Cid,
        actors: Option<&BTreeSet<PeerId>>,
        round: Round,
        ahead: Option<Duration>,
    ) -> Option<bool> {
        let late = self.overdue(cid, round)?;
        Some(match ahead {
            Some(ahead) if late > GRACE + ahead => true,
            // The other peers' clocks say that it has not expired yet.
            Some(ahead) if ahead > GRACE && late < ahead => false,
            // With CRDT, members are known by their pings, and soon after the start there may be none yet. This peer's
            // clock may also be wrong.
            None if late > GRACE && self.parts.consensus.leadership() == Leadership::EveryPeer => false,
            _ => actors.is_some_and(|actors| is_closest(&self.parts.rpc.me(), actors, cid)),
        })
    }

    /// For how long the first request for a CID has been due, if one is.
    fn overdue(&self, cid: &Cid, round: Round) -> Option<Duration> {
        round.due(&self.state.requests(cid).ok()?).map(|(_, late)| late).max()
    }

    /// Removes the request that has expired first: the clocks of other peers may not confirm the next one yet.
    async fn expire_one(&self, cid: &Cid, round: Round) -> Result<(), ClusterError> {
        let pin = self.stored_pin(*cid).await?.filter(|_| round.ends_versions);
        for (path, _) in pin.iter().flat_map(|pin| Followed::all(&pin.options)) {
            // The name can have a longer life than the peer knew that has made this version.
            Box::pin(self.renew_if_late(path, *cid, round.now)).await?;
        }
        let Some(first) = self.overdue(cid, round) else { return Ok(()) };
        tracing::info!(%cid, "a pin has expired");
        let ending = |all: &Requests| {
            Ok(round.due(all).filter(|(_, late)| *late >= first).map(|(owner, _)| owner.clone()).collect())
        };
        self.log_withdrawal(*cid, ending).await.map(drop)
    }
}

/// What one round ends.
#[derive(Clone, Copy)]
struct Round {
    now: Timestamp,
    /// Whether that includes the versions of followed names.
    ends_versions: bool,
}

impl Round {
    /// The owners whose requests it ends, and for how long each has been expired.
    fn due(self, all: &Requests) -> impl Iterator<Item = (&Owner, Duration)> {
        let can_end = move |owner| self.ends_versions || !all.by_owner.get(owner).is_some_and(is_version);
        let due = requests::expiries(all).filter(move |(owner, at)| *at < self.now && can_end(*owner));
        due.map(move |(owner, at)| (owner, self.now.saturating_since(at)))
    }
}

fn is_version(request: &Pin) -> bool {
    Followed::all(&request.options).next().is_some()
}
