//! The pinset: reading it, and storing it for a consensus that does not do so itself.

use super::PinsetChange;
use crate::errors::StateError;
use crate::{PAGE_MAX, PageStream};
use bytes::Bytes;
use cluster_types::store::Datastore;
use cluster_types::{Cid, Edit, Pin, PinsetDigest, Placement, Requests, StateEntry};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Reading the pinset.
pub trait StateRead: Send + Sync + 'static {
    /// The pin of a CID.
    ///
    /// # Errors
    /// When the store or the stored pin is damaged.
    fn get(&self, cid: &Cid) -> Result<Option<Pin>, StateError>;

    /// The requests for a CID; none if it is not pinned. By default, its pin is a shared request.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    fn requests(&self, cid: &Cid) -> Result<Requests, StateError> {
        Ok(self.get(cid)?.map(Requests::shared).unwrap_or_default())
    }

    /// As [`short_page`](Self::short_page), with the requests for each CID.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn requests_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Requests>, StateError> {
        Ok(self.page(after, limit)?.into_iter().map(Requests::shared).collect())
    }

    /// Visits the requests for all CIDs as they are at one moment, in the listing order, until the visitor breaks. Returns
    /// whether this state can do that; by default it cannot.
    ///
    /// # Errors
    /// When the store cannot be read. [`StateError::Damaged`] comes after all other pins were visited.
    fn visit_snapshot(&self, _visit: &mut dyn FnMut(Requests) -> ControlFlow<()>) -> Result<bool, StateError> {
        Ok(false)
    }

    /// The records of the cluster whose keys begin with `prefix`. By default there are none.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn records(&self, _prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        Ok(BTreeMap::new())
    }

    /// The value of one record.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn record(&self, key: &str) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.records(key)?.remove(key))
    }

    /// Up to `limit` records whose keys follow this one. Only an empty page is the end.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn records_after(&self, key: &str, limit: usize) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        Ok(self.records("")?.into_iter().filter(|(other, _)| other.as_str() > key).take(limit).collect())
    }

    /// The records whose keys sort before this one.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn records_before(&self, end: &str) -> Result<BTreeMap<String, Vec<u8>>, StateError> {
        let mut records = BTreeMap::<String, Vec<u8>>::new();
        loop {
            let mut page =
                self.records_after(records.keys().next_back().map_or("", String::as_str), crate::PAGE_MAX)?;
            page.retain(|key, _| key.as_str() < end);
            if page.is_empty() {
                return Ok(records);
            }
            records.extend(page);
        }
    }

    /// Whether a CID is pinned.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn contains(&self, cid: &Cid) -> Result<bool, StateError>;

    /// Up to `limit` pins that follow `after` in the listing order (see [`Cid::sort_key`]); from the first if `None`.
    /// Fewer than `limit` means that there are no more. Stored pins that cannot be read are logged and left out.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError>;

    /// As [`page`](Self::page), but it can end early if the pins are large. Only an empty page is the end.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn short_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, StateError> {
        self.page(after, limit)
    }

    /// All pins in the listing order. Pins that change meanwhile may be seen as before or after.
    fn list(self: Arc<Self>) -> PageStream<Pin, StateError>;

    /// How many pins there are.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn len(&self) -> Result<u64, StateError>;

    /// A digest of the whole pinset: two peers have the same digest if they have the same pins.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn digest(&self) -> Result<PinsetDigest, StateError>;

    /// Whether there are no pins.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn is_empty(&self) -> Result<bool, StateError> {
        Ok(self.page(None, 1)?.is_empty())
    }

    /// How many pins have each placement. By default, this reads all pins.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn placements(&self) -> Result<BTreeMap<Placement, u64>, StateError> {
        count_placements(self)
    }

    /// The pins whose placement is wanted, in the listing order. The pinset is read only if there are any.
    fn placed(self: Arc<Self>, wanted: WantedPlacement) -> PageStream<Pin, StateError> {
        match self.placements() {
            Ok(placements) if !placements.keys().any(|placement| wanted(placement)) => futures::stream::empty().boxed(),
            Ok(_) => {
                let is_wanted = move |pin: &Pin| Placement::of(pin).is_some_and(|placement| wanted(&placement));
                let pages = self.list().map(move |page| Ok(page?.into_iter().filter(&is_wanted).collect::<Vec<Pin>>()));
                pages.filter(|page| std::future::ready(!matches!(page, Ok(pins) if pins.is_empty()))).boxed()
            }
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    /// The datastore to which the writer of the pins adds the rows that are derived from them (`pinset::derived` in
    /// `cluster-core`). By default there is none: searches read all pins, and the peer has no change feed.
    fn store(&self) -> Option<Arc<dyn Datastore>> {
        None
    }
}

/// Counts the placements of all pins, by reading them.
///
/// # Errors
/// When the store cannot be read.
pub fn count_placements<S: StateRead + ?Sized>(state: &S) -> Result<BTreeMap<Placement, u64>, StateError> {
    let (mut counts, mut after) = (BTreeMap::new(), None);
    loop {
        let page = state.page(after.as_ref(), PAGE_MAX)?;
        for placement in page.iter().filter_map(Placement::of) {
            *counts.entry(placement).or_default() += 1;
        }
        match page.last().filter(|_| page.len() == PAGE_MAX) {
            Some(last) => after = Some(last.cid),
            None => return Ok(counts),
        }
    }
}

/// The requests that each edited CID would have after these edits. Edits of records are ignored.
///
/// # Errors
/// When the state cannot be read.
pub fn edited<S: StateRead + ?Sized>(state: &S, edits: Vec<Edit>) -> Result<BTreeMap<Cid, Requests>, StateError> {
    let mut all = BTreeMap::<Cid, Requests>::new();
    for edit in edits {
        let Some(cid) = edit.cid() else { continue };
        match all.entry(cid) {
            Entry::Occupied(known) => known.into_mut().apply(edit),
            Entry::Vacant(new) => new.insert(state.requests(&cid)?).apply(edit),
        }
    }
    Ok(all)
}

/// Chooses placements.
pub type WantedPlacement = Arc<dyn Fn(&Placement) -> bool + Send + Sync>;

/// The visitor of [`State::freeze`]. It receives the CID and the stored form of each pin.
pub type VisitPin<'a> = dyn FnMut(&Cid, &[u8]) -> Result<(), StateError> + 'a;

/// The visitor of [`State::freeze_entries`]. It receives the stored form of each [`StateEntry`].
pub type VisitEntry<'a> = dyn FnMut(&[u8]) -> Result<(), StateError> + 'a;

/// Where a consensus that does not store the pinset itself (Raft) keeps it.
///
/// In addition to the pins it holds a *mark*: bytes in which the consensus notes how far the pinset is, such as the
/// last log entry that was applied. Pins and mark always belong together: they change in one step.
pub trait State: StateRead {
    /// Applies changes in order and stores the mark: all of it, or nothing. [`PinsetChange::Resync`] changes nothing.
    /// The changes are visible when this returns, and durable once the datastore is synced (a state in memory never
    /// is).
    ///
    /// # Errors
    /// When the store cannot be written; then nothing was changed.
    fn apply(&self, changes: &[PinsetChange], mark: Bytes) -> Result<(), StateError>;

    /// The mark; `None` if nothing was ever applied, or if the pinset was in memory and is lost.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn mark(&self) -> Result<Option<Bytes>, StateError>;

    /// Replaces the whole pinset by these pins. If they come in the listing order, pins that are in both the old and
    /// the new pinset can be read all the time.
    ///
    /// The change is durable when this returns (again: a state in memory never is). If an error or a crash interrupts
    /// it, no mark is left: the pinset must be replaced again.
    ///
    /// # Errors
    /// When the store cannot be written, or one of the pins is an error.
    fn replace(
        &self,
        pins: &mut dyn Iterator<Item = Result<Pin, StateError>>,
        mark: Option<Bytes>,
    ) -> Result<(), StateError>;

    /// Visits every pin of a snapshot, and returns the mark that belongs to it. Changes made meanwhile are not seen.
    /// The visitor can stop it with an error.
    ///
    /// # Errors
    /// When the store cannot be read, a stored pin is damaged, or the visitor returns an error.
    fn freeze(&self, visit: &mut VisitPin<'_>) -> Result<Option<Bytes>, StateError>;

    /// Whether it stores requests and records. If so, it must implement the methods below, whose defaults keep one pin
    /// per CID and no records.
    fn has_requests(&self) -> bool {
        false
    }

    /// As [`apply`](Self::apply), for edits. Returns what has become of the pins.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    fn edit(&self, edits: Vec<Edit>, mark: Bytes) -> Result<Vec<PinsetChange>, StateError> {
        let changes: Vec<_> =
            edited(self, edits)?.iter().map(|(cid, requests)| PinsetChange::to(*cid, requests)).collect();
        self.apply(&changes, mark).map(|()| changes)
    }

    /// As [`replace`](Self::replace), with requests and records. In the listing order, records come first.
    ///
    /// # Errors
    /// As [`replace`](Self::replace).
    fn replace_entries(
        &self,
        entries: &mut dyn Iterator<Item = Result<StateEntry, StateError>>,
        mark: Option<Bytes>,
    ) -> Result<(), StateError> {
        self.replace(&mut entries.filter_map(|entry| entry.map(StateEntry::into_pin).transpose()), mark)
    }

    /// As [`freeze`](Self::freeze), with requests and records.
    ///
    /// # Errors
    /// As [`freeze`](Self::freeze).
    fn freeze_entries(&self, visit: &mut VisitEntry<'_>) -> Result<Option<Bytes>, StateError> {
        self.freeze(&mut |_, stored| visit(stored))
    }
}
