//! Knows which peers need the bridge. Each peer publishes a report at regular intervals. One that sends the report of an
//! earlier version, does not know the calls of the set, or is present without reports, needs it.
//!
//! ```text
//! "r" + peer ID → when it was last seen, in seconds since 1970, 8 bytes big-endian
//! "r"           → the same for the beginning of the roster (0: the next round), and the byte 2 if the pinset is older
//! ```

use crate::crdt::Settings;
use crate::crdt::draft::{all, number};
use crate::crdt::keys::PREFIX_ROSTER;
use cluster_types::store::{Batch, DatastoreRead, StoreError, Table};
use cluster_types::{CompactionWait, PeerId, Time, Timestamp, WaitReason};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many reports a peer publishes in each [`Settings::patience`].
pub const REPORTS: u32 = 4;
/// The most peers of each kind. A public cluster has many followers.
const ROSTER_MAX: usize = 10_000;
/// The most peers that a report names.
const NAMED_MAX: usize = 16;
/// The time at which a peer was last seen is stored in steps of this part of the retention.
const STORED_STEPS: u32 = 100;
/// How long a peer whose pinset is older than its roster keeps the DAG for members that it has not seen yet.
const GETTING_TO_KNOW: Duration = Duration::from_secs(24 * 3_600);
const IS_OLDER: u8 = 2;
/// The most bridges that get a turn before this one.
const RANK_MAX: usize = 15;

/// What this peer knows about others from elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// Those whose pings arrive.
    pub present: BTreeSet<PeerId>,
    /// Those whose changes are accepted. `None`: all.
    pub trusted: Option<BTreeSet<PeerId>>,
    /// Those that were removed from the cluster, or have left it.
    pub removed: BTreeSet<PeerId>,
}

impl Peers {
    /// Whether the changes of a peer are accepted.
    #[must_use]
    pub fn trusts(&self, peer: &PeerId) -> bool {
        self.trusted.as_ref().is_none_or(|trusted| trusted.contains(peer))
    }
}

/// What a peer reports to the others. The default stands for a peer that needs the bridge.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    #[prost(uint64, tag = "1")]
    valid_ms: u64,
    /// Keeps earlier versions from compacting the DAG.
    #[prost(bool, tag = "4")]
    waits: bool,
    #[prost(bool, tag = "5")]
    has_set: bool,
    /// Whether it is from a follower.
    #[prost(bool, tag = "6")]
    pub is_follower: bool,
    /// The first of `all_awaited`, for earlier builds.
    #[prost(bytes = "vec", tag = "20")]
    awaited: Vec<u8>,
    #[prost(int64, tag = "21")]
    awaited_seen: i64,
    /// Peers that need the bridge. So those that join while they are away get the DAG too, and those that were away themselves
    /// do not give them up.
    #[prost(message, repeated, tag = "22")]
    all_awaited: Vec<Awaited>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Awaited {
    #[prost(bytes = "vec", tag = "1")]
    peer: Vec<u8>,
    /// When it was seen last, in seconds since 1970.
    #[prost(int64, tag = "2")]
    seen: i64,
}

impl Report {
    /// The report of a peer with these settings, whose bridge waits for these peers. It names trusted ones first, because only they
    /// can renew a pin, and then those that were seen last.
    #[must_use]
    pub fn of(settings: &Settings, waits_for: &[CompactionWait], trusts: impl Fn(&PeerId) -> bool) -> Self {
        let earlier = waits_for.iter().rev().filter(|wait| wait.reason == WaitReason::EarlierVersion);
        let (trusted, others): (Vec<&CompactionWait>, _) = earlier.partition(|wait| trusts(&wait.peer));
        let named = |wait: &CompactionWait| Awaited { peer: wait.peer.to_bytes(), seen: wait.last_seen.unix_secs() };
        let all_awaited = Vec::from_iter(trusted.into_iter().chain(others).take(NAMED_MAX).map(named));
        let Awaited { peer: awaited, seen: awaited_seen } = all_awaited.first().cloned().unwrap_or_default();
        Self {
            valid_ms: settings.patience.as_millis().try_into().unwrap_or(u64::MAX),
            waits: true,
            has_set: true,
            is_follower: settings.is_follower,
            awaited,
            awaited_seen,
            all_awaited,
        }
    }

    /// Whether it names a peer that needs the bridge.
    #[must_use]
    pub fn awaits_peer(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// The peers that it names, and when each was seen last. One can come twice.
    fn take_awaited(&mut self) -> impl Iterator<Item = (PeerId, Timestamp)> + use<> {
        let first = Awaited { peer: std::mem::take(&mut self.awaited), seen: self.awaited_seen };
        let all = std::mem::take(&mut self.all_awaited).into_iter().take(NAMED_MAX).chain([first]);
        all.filter_map(|Awaited { peer, seen }| Some((PeerId::from_bytes(&peer).ok()?, Timestamp::from_unix(seen, 0))))
    }
}

/// This peer's view of the others.
#[derive(Debug, Clone)]
pub(in crate::crdt) struct Roster {
    settings: Settings,
    /// Of the last round.
    peers: Peers,
    /// Those that need the bridge: when each was last seen, and what its row says.
    earlier: BTreeMap<PeerId, (Timestamp, Timestamp)>,
    /// Those that do not: the last report of each, and when it expires.
    current: BTreeMap<PeerId, (Report, Duration)>,
    /// Since when each of the others is present.
    silent: BTreeMap<PeerId, Duration>,
    /// When the roster began, while there may be members that it lacks.
    incomplete_since: Option<Timestamp>,
    /// When this peer has run for long enough to have heard the others. Its own absence proves none of theirs.
    has_listened_at: Duration,
}

impl Roster {
    pub(super) fn load(store: &dyn DatastoreRead, settings: Settings, now: Duration) -> Result<Self, StoreError> {
        let time = |row: &[u8]| Timestamp::from_unix(number(row).cast_signed(), 0);
        let rows = all(store, PREFIX_ROSTER)?.into_iter();
        let own = store.get(Table::CrdtMeta, PREFIX_ROSTER)?.filter(|row| row.get(8) == Some(&IS_OLDER));
        Ok(Self {
            settings,
            peers: Peers::default(),
            earlier: rows
                .filter_map(|(id, row)| Some((PeerId::from_bytes(&id).ok()?, (time(&row), time(&row)))))
                .collect(),
            current: BTreeMap::new(),
            silent: BTreeMap::new(),
            incomplete_since: own.map(|row| time(&row)),
            has_listened_at: now.saturating_add(settings.patience),
        })
    }

    /// The row of a roster that begins with the next round, for a pinset that has none.
    pub(in crate::crdt) fn put_incomplete(since_secs: i64, batch: &mut Batch) {
        batch.put(Table::CrdtMeta, PREFIX_ROSTER, [&since_secs.to_be_bytes()[..], &[IS_OLDER]].concat());
    }

    pub(super) fn needs_bridge(&self) -> bool {
        !self.earlier.is_empty() || self.incomplete_since.is_some()
    }

    /// The peers that need the bridge, the one that was seen the longest ago first.
    pub(super) fn waits_for(&self, now: Timestamp) -> Vec<CompactionWait> {
        let earlier = self.earlier.iter().map(|(&peer, &(last_seen, _))| {
            let until =
                (!self.peers.present.contains(&peer)).then(|| last_seen.saturating_add(self.settings.retention));
            CompactionWait { peer, reason: WaitReason::EarlierVersion, last_seen, until }
        });
        let own = CompactionWait {
            peer: self.settings.me,
            reason: WaitReason::Upgraded,
            last_seen: now,
            until: self.complete_at(),
        };
        let mut waits: Vec<_> = earlier.chain(own.until.map(|_| own)).collect();
        waits.sort_by_key(|wait| wait.last_seen);
        waits
    }

    /// How many peers with lower IDs can write the DAG.
    pub(super) fn rank(&self) -> u32 {
        let writers = self
            .current
            .range(..self.settings.me)
            .filter(|(id, (report, _))| !report.is_follower && self.peers.trusts(id));
        writers.take(RANK_MAX).fold(0, |rank, _| rank + 1)
    }

    pub(super) fn hear(&mut self, from: PeerId, mut report: Report, now: Time, batch: &mut Batch) {
        self.current.remove(&from);
        if !report.has_set {
            return self.note_earlier(from, now.wall, batch);
        }
        for (awaited, seen) in report.take_awaited() {
            let seen = seen.min(now.wall);
            if self.peers.trusts(&from)
                && self.earlier.get(&awaited).is_none_or(|(known, _)| *known < seen)
                && !self.peers.removed.contains(&awaited)
                && now.wall.saturating_since(seen) <= self.settings.retention
            {
                self.note_earlier(awaited, seen, batch);
            }
        }
        if self.current.len() < ROSTER_MAX {
            let until = now.mono.saturating_add(Duration::from_millis(report.valid_ms));
            self.current.insert(from, (report, until));
        }
        if self.earlier.remove(&from).is_some() {
            batch.delete(Table::CrdtMeta, key(&from));
        }
    }

    /// Takes a peer for an earlier one, unless it has reported otherwise. A follower only reads the DAG, so for it
    /// only trusted peers count.
    pub(super) fn note_earlier(&mut self, peer: PeerId, now: Timestamp, batch: &mut Batch) {
        let is_full = self.earlier.len() >= ROSTER_MAX && !self.earlier.contains_key(&peer);
        if is_full || peer == self.settings.me || self.current.contains_key(&peer) || !self.counts(&peer) {
            return;
        }
        let (seen, stored) = self.earlier.entry(peer).or_default();
        *seen = now;
        if now.saturating_since(*stored) > self.settings.retention / STORED_STEPS {
            *stored = now;
            batch.put(Table::CrdtMeta, key(&peer), now.unix_secs().to_be_bytes().to_vec());
        }
    }

    pub(super) fn round(&mut self, peers: Peers, now: Time, batch: &mut Batch) {
        self.peers = peers;
        self.current.retain(|_, (_, until)| now.mono < *until);
        let unreported = self.peers.present.iter().filter(|peer| !self.current.contains_key(peer));
        self.silent = unreported.map(|peer| (*peer, self.silent.get(peer).copied().unwrap_or(now.mono))).collect();
        for (peer, since) in self.silent.clone() {
            if self.earlier.contains_key(&peer) || now.mono >= since + self.settings.patience {
                self.note_earlier(peer, now.wall, batch);
            }
        }
        for (peer, (seen, _)) in self.earlier.clone() {
            let limit = match self.peers.removed.contains(&peer) {
                true => Duration::ZERO,
                false if now.mono < self.has_listened_at => Duration::MAX,
                false => self.settings.retention,
            };
            if now.wall.saturating_since(seen) > limit || !self.counts(&peer) {
                self.earlier.remove(&peer);
                batch.delete(Table::CrdtMeta, key(&peer));
            }
        }
        if let Some(since) = self.incomplete_since.as_mut().filter(|since| since.unix_secs() == 0) {
            *since = now.wall.trunc_secs();
            Self::put_incomplete(since.unix_secs(), batch);
        }
        if self.complete_at().is_some_and(|at| at <= now.wall) {
            self.incomplete_since = None;
            batch.delete(Table::CrdtMeta, PREFIX_ROSTER);
        }
    }

    fn complete_at(&self) -> Option<Timestamp> {
        Some(self.incomplete_since?.saturating_add(GETTING_TO_KNOW.min(self.settings.retention)))
    }

    fn counts(&self, peer: &PeerId) -> bool {
        !self.settings.is_follower || self.peers.trusts(peer)
    }
}

fn key(peer: &PeerId) -> Vec<u8> {
    [PREFIX_ROSTER, &peer.to_bytes()].concat()
}
