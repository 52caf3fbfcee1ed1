//! The bridge to peers of the reference and of earlier versions, which share the pinset as a Merkle DAG of deltas
//! (go-ds-crdt 0.6.8). It exists only while [`roster`] knows such a peer, and its DAG never forgets.
//!
//! [`delta`], [`stamp`] and [`blocks`] are the forms of nodes. `walking` gets nodes, and `reading` applies them to the
//! set. `shown` has what the DAG shows of each pin; `writing` corrects that, and `catching_up` decides when. [`holding`]
//! keeps a pin at its former holders there.

pub mod blocks;
mod catching_up;
pub mod delta;
pub mod holding;
mod reading;
pub mod roster;
mod shown;
pub mod stamp;
mod walking;
mod writing;

pub(super) use self::reading::{News, Stored};
pub use self::walking::{Walks, Wanted};

use self::roster::{Peers, Report, Roster};
use self::stamp::Stamp;
use super::draft::{all, read};
use super::keys::{BRIDGE_TABLES, KEY_BRIDGE, PREFIX_SEAL};
use super::set::{self, Author, Dots, Set};
use super::{Effect, ReplicaError, Settings};
use bytes::Bytes;
use cluster_types::store::{DatastoreRead, StoreError, Table};
use cluster_types::{Cid, CompactionStage, HistoryInfo, PeerId, Timestamp};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::time::Duration;

/// How long the DAG stays when nobody needs it any more. Pubsub offers old announcements to newcomers for up to a
/// minute, and a new peer of the reference waits without end for a head that nobody has (`crdt.go`, `handleNext`).
const LINGER: Duration = Duration::from_secs(120);

/// What the bridge remembers between steps.
#[derive(Debug, Clone)]
pub(super) struct Bridge {
    pub(super) state: State,
    pub(super) walks: Walks,
    roster: Roster,
    /// That of the next own node.
    stamp: Stamp,
    /// The heads that were announced last while the bridge was closed, and when.
    last_heads: (Vec<Cid>, Duration),
    /// Since when it is open although nobody needs it.
    unneeded_since: Option<Duration>,
    /// The seals that have arrived, and whether the sweep applies them; and the dots of those that it does.
    seals: BTreeMap<Cid, bool>,
    sealed: BTreeMap<Author, Dots>,
    /// The rows of the queue up to this one are due at that time.
    ripe: (u64, Duration),
    yields_until: Duration,
    /// The position of the table that is being emptied, and its last deleted key.
    deleted: (usize, Bound<Vec<u8>>),
}

/// The row "bridge".
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct State {
    #[prost(enumeration = "Mode", tag = "1")]
    pub(super) mode: i32,
    #[prost(uint64, tag = "2")]
    pub(super) next_node: u64,
    /// The nodes, and their elements and tombstones.
    #[prost(uint64, tag = "3")]
    entries: u64,
    /// The latest generation of earlier versions, and the first that they do not ignore.
    #[prost(uint32, tag = "4")]
    pub(super) generation: u32,
    #[prost(uint32, tag = "5")]
    pub(super) floor: u32,
    /// The last key that the sweep has passed, if one is under way.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub(super) sweep: Option<Bytes>,
    #[prost(uint64, tag = "7")]
    queue_done: u64,
    #[prost(uint64, tag = "8")]
    queue_end: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub(super) enum Mode {
    Closed = 0,
    Open = 1,
    /// Its tables are being emptied.
    Closing = 2,
}

impl Bridge {
    pub(super) fn load(
        store: &dyn DatastoreRead,
        settings: Settings,
        author: Author,
        now: Duration,
    ) -> Result<Self, StoreError> {
        let seals = all(store, PREFIX_SEAL)?.into_iter().filter_map(|(cid, _)| Cid::from_bytes(&cid).ok());
        let mut bridge = Self {
            state: read(store, KEY_BRIDGE)?.unwrap_or_default(),
            walks: Walks::load(store, now)?,
            roster: Roster::load(store, settings, now)?,
            stamp: Stamp { author: author.low, ..Stamp::default() },
            last_heads: Default::default(),
            unneeded_since: None,
            seals: seals.map(|seal| (seal, false)).collect(),
            sealed: BTreeMap::new(),
            ripe: (0, now),
            yields_until: now,
            deleted: (0, Bound::Unbounded),
        };
        bridge.give_way(now, 1);
        Ok(bridge)
    }

    /// When there is something to do.
    pub(super) fn due_at(&self, pins: &Set) -> Option<Duration> {
        match self.state.mode() {
            Mode::Closed => None,
            Mode::Open if pins.is_audited() && !self.walks.is_repairing() => self.catches_up_at(),
            _ => Some(Duration::ZERO),
        }
    }

    pub(super) fn heads_to_announce(&self) -> Vec<Cid> {
        self.walks.heads.keys().copied().filter(|_| self.roster.needs_bridge()).collect()
    }

    pub(super) fn history(&self, pins: &Set, now: Timestamp) -> HistoryInfo {
        let (entries, trims_at, generation) = pins.log_size();
        let stage = match () {
            () if pins.is_merging() => CompactionStage::Comparing,
            () if self.state.sweep.is_some() => CompactionStage::Copying,
            () if pins.is_trimming() || self.state.mode() == Mode::Closing => CompactionStage::Removing,
            () => CompactionStage::Idle,
        };
        let [entries, compacts_at] = [entries, trims_at].map(|of_log| of_log.saturating_add(self.state.entries));
        HistoryInfo { entries, compacts_at, generation, stage, pins_done: 0, waits_for: self.roster.waits_for(now) }
    }
}

/// The bridge's part in a step of the pins.
pub(super) struct Step<'a, 'b> {
    pub(super) bridge: &'b mut Bridge,
    pub(super) pins: &'b mut set::Step<'a>,
    before: State,
    /// The rows of `crdt_shown` that this step changes. A pin can get thousands of elements in it.
    changed: BTreeMap<Bytes, shown::Shown>,
    values: holding::Values,
    /// The sort keys of the pins that this step releases.
    released: BTreeSet<Bytes>,
    fetch: Vec<Wanted>,
    has_new_head: bool,
}

impl<'a, 'b> Step<'a, 'b> {
    pub(super) fn begin(bridge: &'b mut Bridge, pins: &'b mut set::Step<'a>) -> Self {
        Self {
            before: bridge.state.clone(),
            bridge,
            pins,
            changed: BTreeMap::new(),
            values: holding::Values::new(),
            released: BTreeSet::new(),
            fetch: Vec::new(),
            has_new_head: false,
        }
    }

    pub(super) fn heads(&mut self, from: PeerId, heads: Vec<Cid>) -> Result<(), StoreError> {
        self.bridge.roster.note_earlier(from, self.pins.now.wall, &mut self.pins.draft.batch);
        self.open_if_needed()?;
        if self.bridge.state.mode() == Mode::Open {
            return self.follow_heads(&heads);
        }
        self.bridge.last_heads = (heads, self.pins.now.mono);
        Ok(())
    }

    pub(super) fn report(&mut self, from: PeerId, report: Report) -> Result<(), StoreError> {
        self.bridge.roster.hear(from, report, self.pins.now, &mut self.pins.draft.batch);
        self.open_if_needed()
    }

    /// The bridge closes only when it has read what it can, and holds no pin.
    pub(super) fn round(&mut self, peers: Peers) -> Result<(), StoreError> {
        let (linger, now, bridge) = (self.linger(), self.pins.now.mono, &mut *self.bridge);
        bridge.roster.round(peers, self.pins.now, &mut self.pins.draft.batch);
        let is_reading = bridge.is_fetching(now) || bridge.has_seal_to_apply() || !bridge.sealed.is_empty();
        let is_unneeded = bridge.state.mode() == Mode::Open && !bridge.roster.needs_bridge();
        let is_over = is_unneeded && now >= *bridge.unneeded_since.get_or_insert(now) + linger && !is_reading;
        if is_over && holding::held(self.pins.draft.store, None, 1)?.is_empty() {
            self.close();
        }
        self.open_if_needed()
    }

    /// Does the next part of the work, if it is due. A row that has vanished would get tombstones, so nothing is
    /// written before an audit.
    pub(super) fn work(&mut self) -> Result<(), ReplicaError> {
        match self.bridge.state.mode() {
            _ if self.bridge.due_at(self.pins.set).is_none_or(|at| at > self.pins.now.mono) => {}
            Mode::Closing => self.delete_rows()?,
            _ if !self.pins.set.is_audited() => self.pins.set.audit(self.pins.draft.store)?,
            _ if self.bridge.walks.is_repairing() => self.repair()?,
            _ => self.catch_up()?,
        }
        Ok(())
    }

    /// `are_own`: whether the changes of this step are edits of this peer.
    pub(super) fn end(mut self, are_own: bool) -> Result<(), StoreError> {
        if self.bridge.state.mode() == Mode::Open && !self.pins.set.settings.is_follower {
            self.follow(are_own)?;
        }
        for (key, shown) in self.changed {
            self.pins.draft.set(Table::CrdtShown, &key, (!shown.elements.is_empty()).then(|| shown.encode_to_vec()));
        }
        if self.bridge.state != self.before {
            self.pins.draft.batch.put(Table::CrdtMeta, KEY_BRIDGE, self.bridge.state.encode_to_vec());
        }
        self.pins.effects.extend(self.has_new_head.then_some(Effect::AnnounceHeads));
        self.pins.effects.extend(self.fetch.into_iter().map(Effect::Fetch));
        Ok(())
    }

    fn open_if_needed(&mut self) -> Result<(), StoreError> {
        self.has_new_head |= self.bridge.roster.needs_bridge() && self.bridge.unneeded_since.take().is_some();
        if self.bridge.state.mode() != Mode::Closed || !self.bridge.roster.needs_bridge() {
            return Ok(());
        }
        self.bridge.state.set_mode(Mode::Open);
        self.bridge.state.sweep = Some(Bytes::new());
        self.bridge.give_way(self.pins.now.mono, 1);
        let (heads, heard_at) = std::mem::take(&mut self.bridge.last_heads);
        if self.pins.now.mono < heard_at + self.linger() { self.follow_heads(&heads) } else { Ok(()) }
    }

    fn linger(&self) -> Duration {
        LINGER.min(self.pins.set.settings.retention)
    }

    fn close(&mut self) {
        self.end_walks();
        for seal in std::mem::take(&mut self.bridge.seals).into_keys() {
            self.pins.draft.batch.delete(Table::CrdtMeta, [PREFIX_SEAL, &seal.to_bytes()].concat());
        }
        let State { generation, floor, .. } = self.bridge.state;
        self.bridge.state = State { mode: Mode::Closing.into(), generation, floor, ..State::default() };
        (self.bridge.ripe.0, self.bridge.deleted) = (0, (0, Bound::Unbounded));
    }

    fn delete_rows(&mut self) -> Result<(), StoreError> {
        let (position, after) = &self.bridge.deleted;
        let Some(&table) = BRIDGE_TABLES.get(*position) else {
            self.bridge.state.set_mode(Mode::Closed);
            self.pins.effects.push(Effect::Reclaim(&BRIDGE_TABLES));
            return self.open_if_needed();
        };
        let (mut keys, most) = (Vec::new(), self.pins.set.settings.page_rows);
        self.pins.draft.store.scan_keys(table, after.as_ref().map(Vec::as_slice), Bound::Unbounded, &mut |key| {
            keys.push(key.to_vec());
            if keys.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.bridge.deleted =
            keys.last().map_or((position + 1, Bound::Unbounded), |last| (*position, Bound::Excluded(last.clone())));
        keys.into_iter().for_each(|key| self.pins.draft.batch.delete(table, key));
        Ok(())
    }
}
