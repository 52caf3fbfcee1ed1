//! An observed-remove set. Each addition has a permanent name, its dot. A key's row lists its living additions, and
//! the context has the dots that this peer has seen: an addition that is in the context and not in its row is removed.
//!
//! `step` applies facts, and `edit` turns the edits of clients into them; `conflict` settles concurrent ones. `log`
//! passes them on as updates; `merge` copies the state of a peer whose log lacks some. `sources` decides whom to ask,
//! and `serve` answers. `goal` says when a peer has all that another had.

mod conflict;
mod dot;
mod edit;
mod goal;
mod log;
mod merge;
pub mod message;
mod row;
mod serve;
mod sources;
mod step;

pub use self::dot::{Author, Dot, Dots};
pub use self::goal::{Goal, stored_updates};
pub use self::row::{Addition, Row};
pub(super) use self::row::{HEIGHT_MAX, value_of};
pub(super) use self::step::{Changes, Step};

use self::merge::Merge;
use self::message::{Message, Progress, Tip};
use self::serve::Audit;
use self::sources::Source;
use super::draft::{all, decode, read};
use super::keys::part;
use super::{Settings, stored};
use crate::pinset::totals::Totals;
use bytes::Bytes;
use cluster_types::request::RECORD_KEY_BYTES_MAX;
use cluster_types::store::{DatastoreRead, StoreError, Table};
use cluster_types::{Cid, PeerId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The tips in an announcement. A peer that has missed earlier changes asks for them.
const TIPS_ANNOUNCED: usize = 4;

/// A peer has two sets that share nothing. So a follower, which gets only one, never takes the other for removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// Requests and placements, by the sort key of their CID.
    Pins = 1,
    /// The records of the cluster, by their key and a zero byte: no key of a row is empty.
    Records = 2,
}

impl Space {
    /// The table of the rows, and the prefix of their keys.
    #[must_use]
    pub fn rows(self) -> (Table, &'static [u8]) {
        match self {
            Self::Pins => (Table::CrdtPins, b""),
            Self::Records => (Table::CrdtMeta, b"\x02e"),
        }
    }

    fn key(self, part: u8, rest: &[u8]) -> Vec<u8> {
        [&[self as u8, part], rest].concat()
    }

    fn is_key(self, key: &[u8]) -> bool {
        match self {
            Self::Pins => Cid::from_sort_key(key).is_ok(),
            Self::Records => key.last() == Some(&0) && key.len() <= RECORD_KEY_BYTES_MAX + 1,
        }
    }
}

/// What a set remembers between steps. Rows, context and log are only in the store.
#[derive(Debug, Clone)]
pub(super) struct Set {
    space: Space,
    pub(super) settings: Settings,
    run: Author,
    /// The dot of the next local addition.
    next: Dot,
    /// The authors of this run.
    own: BTreeSet<Author>,
    head: Head,
    pub(super) totals: Totals,
    /// Each with the number of its last change.
    tips: BTreeMap<Author, (Tip, u64)>,
    tips_by_change: BTreeMap<u64, Tip>,
    tips_sum: u64,
    sources: BTreeMap<PeerId, Source>,
    last_request: u64,
    merge: Option<Merge>,
    audit: Audit,
    is_trimming: bool,
    /// The stored rows after this key were not checked for conflicts yet.
    unsettled_after: Option<Bytes>,
}

/// The row that changes with each step.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Head {
    /// The greatest height that was seen.
    #[prost(uint64, tag = "1")]
    height: u64,
    #[prost(fixed64, tag = "2")]
    rows_sum: u64,
    #[prost(fixed64, tag = "3")]
    context_sum: u64,
    /// The log has the positions after `log_trimmed` and up to `log_end`.
    #[prost(uint64, tag = "4")]
    log_trimmed: u64,
    #[prost(uint64, tag = "5")]
    log_end: u64,
    /// The updates in the log, and their changes.
    #[prost(uint64, tag = "6")]
    log_entries: u64,
    #[prost(uint32, tag = "7")]
    trims: u32,
}

impl Set {
    pub(super) fn load(
        store: &dyn DatastoreRead,
        space: Space,
        settings: Settings,
        author: Author,
    ) -> Result<Self, StoreError> {
        let merge = Merge::load(store, space)?;
        let mut set = Self {
            space,
            settings,
            run: author,
            next: Dot { author, counter: 0 },
            own: BTreeSet::new(),
            head: read(store, &space.key(part::HEAD, &[]))?.unwrap_or_default(),
            totals: if space == Space::Pins { stored::totals(store)? } else { Totals::default() },
            tips: BTreeMap::new(),
            tips_by_change: BTreeMap::new(),
            tips_sum: 0,
            sources: merge.iter().filter_map(Merge::source).map(|peer| (peer, Source::unknown())).collect(),
            last_request: author.low,
            merge,
            audit: Audit::default(),
            is_trimming: false,
            unsettled_after: None,
        };
        set.unsettled_after = (set.totals.pins > 0).then(Bytes::new);
        for (_, tip) in all(store, &space.key(part::TIP, &[]))? {
            set.note_tip(decode(tip)?);
        }
        Ok(set)
    }

    /// Names local additions by this author from now on.
    pub(super) fn use_author(&mut self, author: Author) {
        self.next = Dot { author, counter: 0 };
    }

    /// The progress for an announcement. `None` while there is nothing to fetch here.
    pub(super) fn announcement(&self) -> Option<Progress> {
        (self.state_sum() != 0).then(|| self.recent_progress())
    }

    pub(super) fn state_sum(&self) -> u64 {
        self.head.rows_sum.wrapping_add(self.head.context_sum)
    }

    fn recent_progress(&self) -> Progress {
        self.progress(self.tips_by_change.keys().nth_back(TIPS_ANNOUNCED).copied().unwrap_or(0), TIPS_ANNOUNCED)
    }

    fn progress(&self, since: u64, most: usize) -> Progress {
        let tips = self.tips_by_change.range((Bound::Excluded(since), Bound::Unbounded)).take(most);
        Progress {
            run: self.run,
            since,
            until: tips.clone().last().map_or(self.latest_change(), |(change, _)| *change),
            latest: self.latest_change(),
            tips: tips.map(|(_, tip)| *tip).collect(),
            tips_sum: self.tips_sum,
            state_sum: self.state_sum(),
        }
    }

    fn latest_change(&self) -> u64 {
        self.tips_by_change.keys().next_back().copied().unwrap_or(0)
    }

    fn tip(&self, author: Author) -> Tip {
        self.tips.get(&author).map_or(Tip { author, number: 0, hash: 0 }, |(tip, _)| *tip)
    }

    fn lacks(&self, tip: &Tip) -> bool {
        self.tip(tip.author).number < tip.number
    }

    fn note_tip(&mut self, tip: Tip) {
        let change = self.latest_change() + 1;
        if let Some((before, change)) = self.tips.insert(tip.author, (tip, change)) {
            self.tips_by_change.remove(&change);
            self.tips_sum = self.tips_sum.wrapping_sub(before.hash);
        }
        self.tips_by_change.insert(change, tip);
        self.tips_sum = self.tips_sum.wrapping_add(tip.hash);
    }
}

/// The checksum of a row; 0 if it is empty. That of several rows is their sum. It detects faults: only trusted peers
/// write, so it need not withstand an attacker.
fn checksum(key: &[u8], row: &[u8]) -> u64 {
    if row.is_empty() { 0 } else { xxh3_64_with_seed(row, xxh3_64(key)) }
}

fn sum_of<'a>(rows: impl IntoIterator<Item = &'a cluster_types::store::Row>) -> u64 {
    rows.into_iter().fold(0, |sum, (key, row)| sum.wrapping_add(checksum(key, row)))
}
