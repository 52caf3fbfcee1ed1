//! The replica as a state machine: the two sets and the bridge. Each step takes an event and the time, and returns one
//! batch to be written and what else must be done.

use super::bridge::roster::{Peers, Report};
use super::bridge::{self, Bridge, Walks, Wanted};
use super::keys::{KEY_HALTED, VERSION};
use super::migration;
use super::set::message::{Announcement, Reply, Request};
use super::set::{Author, Goal, Set, Space, Step};
use bytes::Bytes;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{Cid, Edit, HistoryInfo, PeerId, Pin, Time, Timestamp};
use std::time::Duration;

/// The settings of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Its ID.
    pub me: PeerId,
    /// A follower writes no updates and no nodes by itself, and fetches no records.
    pub is_follower: bool,
    /// The log keeps at least this many entries. 0: it is never trimmed.
    pub log_entries: u64,
    /// The greatest age of the log, and how long the bridge waits for an absent peer.
    pub retention: Duration,
    /// How long a report is valid, and how long it takes until a new peer is known to all.
    pub patience: Duration,
    /// The most rows in one page of work. An edit waits for at most one page.
    pub page_rows: usize,
}

impl Default for Settings {
    /// For a peer that is not running.
    fn default() -> Self {
        let me = PeerId::from_bytes(&[0, 0]).expect("an empty multihash");
        let (retention, patience) = (Duration::ZERO, Duration::ZERO);
        Self { me, is_follower: false, log_entries: 0, retention, patience, page_rows: 2_000 }
    }
}

/// An input of the replica. All but reports must come from trusted peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Edits made at this peer, in order.
    Local(Vec<Edit>),
    /// Another peer has announced its progress.
    Announced(PeerId, Announcement),
    /// The result of an [`Effect::Ask`]; `None` if it has failed. Each must get one.
    Replied(PeerId, Space, Request, Option<Reply>),
    /// Another peer has announced the heads of its DAG.
    Heads(PeerId, Vec<Cid>),
    /// Blocks have arrived, each checked against its CID, parents before children. Those that no walk wants are
    /// ignored.
    Blocks(Vec<(Cid, Bytes)>),
    /// No peer has sent this block for a long time.
    Missing(Cid),
    /// Begin to look for blocks that are missing below the heads.
    Repair,
    /// These [held](bridge::holding) pins have their copies at their new holders.
    Release(Vec<Pin>),
    /// Another peer has reported which version it runs.
    Report(PeerId, Report),
    /// These are the other peers now. It comes at regular intervals.
    Round(Peers),
    /// Do one part of the work that is [due](Replica::due_at).
    Work,
}

/// What the caller must do once it has written the batch. That must be durable before edits are acknowledged, and
/// before anything is announced or published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The requests or placements of these CIDs have changed. Each has the stored form of its pin, unless it is gone.
    Changed(Vec<(Cid, Option<Vec<u8>>)>),
    /// Publish the [announcement](Replica::announcement).
    Announce,
    /// Announce [the heads](Replica::heads_to_announce) of the DAG.
    AnnounceHeads,
    /// Send a request to a peer, whose replica [answers](Replica::answer) it.
    Ask(PeerId, Space, Request),
    /// Get a block.
    Fetch(Wanted),
    /// Changes have arrived, this long after this peer heard of them.
    CaughtUp(Duration),
    /// A block was dropped, for this reason.
    Refused(Cid, String),
    /// This peer and that one have different updates with the same name, so it is ignored.
    Forked(PeerId),
    /// Many rows of these tables were deleted.
    Reclaim(&'static [Table]),
}

/// Why a replica would harm others. It can still be exported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// Rows have vanished or changed by themselves.
    #[error("the stored pins do not match their checksum, and other peers would take the missing ones for removed")]
    Damaged = 1,
    /// Dots may have been used twice.
    #[error(
        "other peers have changes of this process that it does not know: it was resumed from a snapshot of its memory"
    )]
    Forked = 2,
}

impl Halt {
    /// The batch that keeps the replica from being started again.
    #[must_use]
    pub fn batch(self) -> Batch {
        let mut batch = Batch::new();
        batch.put(Table::CrdtMeta, KEY_HALTED, vec![self as u8]);
        batch
    }

    /// Checks that no such batch was written.
    ///
    /// # Errors
    /// When one was, or the store cannot be read.
    pub fn check(store: &dyn DatastoreRead) -> Result<(), ReplicaError> {
        match store.get(Table::CrdtMeta, KEY_HALTED)? {
            Some(row) if row[..] == [Self::Forked as u8] => Err(Self::Forked.into()),
            Some(_) => Err(Self::Damaged.into()),
            None => Ok(()),
        }
    }
}

/// Why a replica cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store was written by a version that this one does not know.
    #[error(
        "the pinset uses storage layout version {0}, but this program supports versions up to {VERSION}: use the program \
         that wrote it, or export the state with that program and import it with this one"
    )]
    UnknownVersion(u8),
    /// A cleanup or an import of the pinset was interrupted.
    #[error(
        "the removal or the import of the pinset was interrupted: run `ipfs-cluster-service state cleanup` or `state import` again"
    )]
    Removing,
    /// The store needs a [`migration`].
    #[error("the pinset has an earlier storage layout, and is not converted yet")]
    Earlier,
    /// The caller must write the [batch](Halt::batch), and stop.
    #[error(
        "{0}. Save the pins with `ipfs-cluster-service state export`, run `state cleanup`, and start the peer: it fetches \
         the pinset from the others. Then add the pins that only the export has"
    )]
    Halted(#[from] Halt),
}

/// The replica: what it remembers between steps. Everything else is in the store.
#[derive(Debug, Clone)]
pub struct Replica {
    pins: Set,
    records: Set,
    bridge: Bridge,
}

impl Replica {
    /// Loads the replica from the store. No two loads, at any peer, may get the same author.
    ///
    /// # Errors
    /// When it cannot be read, is of another version, or was removed or imported in part.
    pub fn load(
        store: &dyn DatastoreRead,
        settings: Settings,
        author: Author,
        now: Time,
    ) -> Result<Self, ReplicaError> {
        if migration::is_needed(store)? {
            return Err(ReplicaError::Earlier);
        }
        Ok(Self {
            pins: Set::load(store, Space::Pins, settings, author)?,
            records: Set::load(store, Space::Records, settings, author)?,
            bridge: Bridge::load(store, settings, author, now.mono)?,
        })
    }

    /// Loads the replica again, and keeps the peers that it has heard of.
    ///
    /// # Errors
    /// As [`load`](Self::load). The replica is unchanged then.
    pub fn reload(&mut self, store: &dyn DatastoreRead, author: Author, now: Time) -> Result<(), ReplicaError> {
        let earlier = std::mem::replace(self, Self::load(store, self.pins.settings, author, now)?);
        self.pins.succeed(&earlier.pins);
        self.records.succeed(&earlier.records);
        Ok(())
    }

    /// Number of pins.
    #[must_use]
    pub fn pin_count(&self) -> u64 {
        self.pins.totals.pins
    }

    /// The heads and the walks of the bridge. There are none while it is closed.
    #[must_use]
    pub fn walks(&self) -> &Walks {
        &self.bridge.walks
    }

    /// The heads of the bridge, as long as a peer needs it. A follower passes none on.
    #[must_use]
    pub fn heads_to_announce(&self) -> Vec<Cid> {
        if self.pins.settings.is_follower { Vec::new() } else { self.bridge.heads_to_announce() }
    }

    /// What this peer has, for the others. `None` while it has nothing.
    #[must_use]
    pub fn announcement(&self) -> Option<Announcement> {
        let (pins, records) = (self.pins.announcement(), self.records.announcement());
        (pins.is_some() || records.is_some()).then_some(Announcement {
            pins,
            records,
            is_follower: self.pins.settings.is_follower,
        })
    }

    /// The monotonic time since which this peer lacks changes of the pinset that it has heard of.
    #[must_use]
    pub fn behind_since(&self) -> Option<Duration> {
        self.pins.behind_since().into_iter().chain(self.bridge.walks.behind_since()).min()
    }

    /// Whether this peer has applied all these updates.
    #[must_use]
    pub fn has_reached(&self, goal: &Goal) -> bool {
        match goal.space {
            Space::Pins => self.pins.has_reached(goal),
            Space::Records => self.records.has_reached(goal),
        }
    }

    /// The size of the log and of the bridge, for the operator.
    #[must_use]
    pub fn history(&self, now: Timestamp) -> HistoryInfo {
        self.bridge.history(&self.pins, now)
    }

    /// The monotonic time at which an [`Event::Work`] is due.
    #[must_use]
    pub fn due_at(&self) -> Option<Duration> {
        [self.pins.due_at(), self.records.due_at(), self.bridge.due_at(&self.pins)].into_iter().flatten().min()
    }

    /// Answers another peer. Only trusted ones may ask for records.
    ///
    /// # Errors
    /// When the store cannot be read, or is damaged.
    pub fn answer(&mut self, space: Space, request: Request, store: &dyn DatastoreRead) -> Result<Reply, ReplicaError> {
        match space {
            Space::Pins => self.pins.answer(store, request),
            Space::Records => self.records.answer(store, request),
        }
    }

    /// Handles an event. After an error, or if the batch could not be written, the replica must be
    /// [loaded again](Self::reload).
    ///
    /// # Errors
    /// When the store cannot be read, or the replica must stop.
    pub fn step(
        &mut self,
        event: Event,
        now: Time,
        store: &dyn DatastoreRead,
    ) -> Result<(Batch, Vec<Effect>), ReplicaError> {
        let (mut pins, mut records) =
            (Step::begin(&mut self.pins, store, now), Step::begin(&mut self.records, store, now));
        let (mut bridge, is_local) =
            (bridge::Step::begin(&mut self.bridge, &mut pins), matches!(event, Event::Local(_)));
        handle(event, &mut bridge, &mut records)?;
        bridge.pins.settle()?;
        bridge.end(is_local)?;
        pins.ask();
        records.ask();
        let has_written = pins.has_written || records.has_written;
        let ((mut batch, mut effects), (more_rows, more_effects)) = (pins.end(), records.end());
        batch.changes.extend(more_rows.changes);
        effects.extend(more_effects.into_iter().chain(has_written.then_some(Effect::Announce)));
        Ok((batch, effects))
    }
}

fn handle<'a>(event: Event, bridge: &mut bridge::Step<'a, '_>, records: &mut Step<'a>) -> Result<(), ReplicaError> {
    match event {
        Event::Local(mut edits) => {
            records.edit(edits.extract_if(.., |edit| matches!(edit, Edit::Record(..))).collect())?;
            bridge.pins.edit(edits)?;
        }
        Event::Announced(peer, announcement) => {
            let of_records = announcement.records.filter(|_| !records.set.settings.is_follower);
            for (step, progress) in [(&mut *bridge.pins, announcement.pins), (records, of_records)] {
                progress.map(|progress| step.hear(peer, &progress)).transpose()?;
            }
        }
        Event::Replied(peer, Space::Pins, request, reply) => bridge.pins.replied(peer, &request, reply)?,
        Event::Replied(peer, Space::Records, request, reply) => records.replied(peer, &request, reply)?,
        Event::Heads(peer, heads) => bridge.heads(peer, heads)?,
        Event::Blocks(blocks) => bridge.blocks(blocks)?,
        Event::Missing(cid) => bridge.missing(cid),
        Event::Release(pins) => bridge.release(pins)?,
        Event::Repair => bridge.repair()?,
        Event::Report(peer, report) => bridge.report(peer, report)?,
        Event::Round(peers) => {
            for step in [&mut *bridge.pins, records] {
                step.set.expire_audit();
                step.set.forget_absent_sources(&peers.present);
                step.check_log()?;
            }
            bridge.round(peers)?;
        }
        Event::Work => {
            for step in [&mut *bridge.pins, records] {
                step.end_merge()?;
                if step.set.is_trimming() {
                    step.trim()?;
                }
            }
            bridge.pins.find_conflicts();
            bridge.work()?;
        }
    }
    Ok(())
}
