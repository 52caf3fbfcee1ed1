//! Remembers which peers were removed from the cluster, and which of them were added again.
//!
//! A peer is a member as long as its metric is received. So a peer can be removed only if all others remember that.
//! Each peer keeps notes, one for each peer that was ever removed, and publishes them to the others. Of two notes about
//! the same peer, the later one counts. Peers of the reference neither receive nor keep these notes.
//!
//! A peer can also leave by itself, and then rejoin by itself, unless others have removed it since.

use bytes::Bytes;
use cluster_component::ports::{PubSub, Topic};
use cluster_component::tasks::lock_blocking;
use cluster_core::crdt::keys::{KEY_LEFT, PREFIX_MEMBER};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{PeerId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The most notes that are kept. If a cluster removes more peers, the oldest notes are forgotten.
const NOTES_MAX: usize = 1_000;

/// A note about a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Note {
    /// Nanoseconds since 1970, by the clock of the peer that made the note.
    at: i64,
    removed: bool,
}

/// A message or a stored note is invalid, or the store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotesError {
    #[error("a membership record is truncated or too long")]
    Malformed,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The notes of this peer.
pub(crate) struct Notes {
    store: Arc<dyn Datastore>,
    notes: Mutex<BTreeMap<PeerId, Note>>,
}

impl Notes {
    pub(crate) fn new(store: Arc<dyn Datastore>) -> Self {
        Self { store, notes: Mutex::default() }
    }

    fn notes(&self) -> MutexGuard<'_, BTreeMap<PeerId, Note>> {
        lock_blocking(&self.notes)
    }

    /// Loads the notes from the store.
    pub(crate) fn load(&self) -> Result<(), StoreError> {
        let mut notes = BTreeMap::new();
        self.store.scan_prefix(Table::CrdtMeta, PREFIX_MEMBER, &mut |_, value| {
            notes.extend(decode(value).unwrap_or_default());
            ControlFlow::Continue(())
        })?;
        *self.notes() = notes;
        Ok(())
    }

    pub(crate) fn is_removed(&self, peer: &PeerId) -> bool {
        self.notes().get(peer).is_some_and(|note| note.removed)
    }

    /// The peers that were removed or have left.
    pub(crate) fn removed(&self) -> BTreeSet<PeerId> {
        self.notes().iter().filter(|(_, note)| note.removed).map(|(peer, _)| *peer).collect()
    }

    /// Makes a note that is later than the existing one about this peer, even if that says the same: a peer that has
    /// left by itself and is then removed must not rejoin. Durable when this returns.
    pub(crate) fn set(&self, peer: PeerId, removed: bool, now: Timestamp) -> Result<(), StoreError> {
        let at = self.time_after(&peer, now);
        self.take(BTreeMap::from([(peer, Note { at, removed })]))
    }

    /// Notes that this peer leaves by itself. Does nothing if it was removed already. Durable when this returns.
    pub(crate) fn leave(&self, me: PeerId, now: Timestamp) -> Result<(), StoreError> {
        if self.is_removed(&me) {
            return Ok(());
        }
        let at = self.time_after(&me, now);
        self.mark_as_left(at)?;
        self.take(BTreeMap::from([(me, Note { at, removed: true })]))
    }

    /// Makes this peer a member again if it has left by itself, and has not heard that it was removed since. Durable
    /// when this returns.
    pub(crate) fn come_back(&self, me: PeerId) -> Result<(), StoreError> {
        let left = self.store.get(Table::CrdtMeta, KEY_LEFT)?;
        if left.is_none() {
            // Data from earlier versions does not distinguish leaving from removal, so the first start with it always
            // rejoins.
            self.mark_as_left(0)?;
        }
        let note = self.notes().get(&me).copied();
        let Some(Note { at, removed: true }) = note else { return Ok(()) };
        if left.is_some_and(|left| left[..] != at.to_be_bytes()) {
            return Ok(());
        }
        // Not the current time: this must undo only the leaving, not a removal that this peer has yet to learn of.
        self.take(BTreeMap::from([(me, Note { at: at.saturating_add(1), removed: false })]))
    }

    /// Stores which note about this peer is its own.
    fn mark_as_left(&self, at: i64) -> Result<(), StoreError> {
        let mut mark = Batch::new();
        mark.put(Table::CrdtMeta, KEY_LEFT, at.to_be_bytes().to_vec());
        self.store.write(mark)
    }

    /// The present time, or one that is later than the existing note about this peer.
    fn time_after(&self, peer: &PeerId, now: Timestamp) -> i64 {
        let earlier = self.notes().get(peer).copied();
        earlier.map_or(now.unix_nanos(), |note| now.unix_nanos().max(note.at.saturating_add(1)))
    }

    /// Merges the notes of another peer that are later than ours.
    pub(crate) fn hear(&self, message: &[u8]) -> Result<(), NotesError> {
        let heard = decode(message)?;
        Ok(self.take(heard)?)
    }

    fn take(&self, heard: BTreeMap<PeerId, Note>) -> Result<(), StoreError> {
        let mut notes = self.notes();
        let news = heard.into_iter().filter(|(peer, note)| notes.get(peer).is_none_or(|known| known < note));
        let news: BTreeMap<PeerId, Note> = news.collect();
        if news.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        let mut after = notes.clone();
        after.extend(news.iter().map(|(peer, note)| (*peer, *note)));
        while after.len() > NOTES_MAX
            && let Some(oldest) = after.iter().min_by_key(|(_, note)| **note).map(|(peer, _)| *peer)
        {
            after.remove(&oldest);
            batch.delete(Table::CrdtMeta, key(&oldest));
        }
        for (peer, note) in news.iter().filter(|(peer, _)| after.contains_key(peer)) {
            batch.put(Table::CrdtMeta, key(peer), encode([(peer, note)]));
        }
        self.store.write(batch)?;
        self.store.sync()?;
        *notes = after;
        Ok(())
    }

    /// Publishes all notes, if there are any. A peer that misses them gets them the next time.
    pub(crate) async fn publish(&self, pubsub: &dyn PubSub, topic: &Topic) {
        let message = encode(self.notes().iter());
        if message.is_empty() {
            return;
        }
        if let Err(error) = pubsub.publish(topic, Bytes::from(message)).await {
            tracing::debug!(%error, "cannot publish membership updates; retrying later");
        }
    }
}

fn key(peer: &PeerId) -> Vec<u8> {
    [PREFIX_MEMBER, &peer.to_bytes()].concat()
}

/// Encodes notes. Each one has: whether the peer was removed (1 byte), when (8 bytes), the length of its ID (1 byte),
/// and its ID.
pub(crate) fn encode<'a>(notes: impl IntoIterator<Item = (&'a PeerId, &'a Note)>) -> Vec<u8> {
    let mut out = Vec::new();
    for (peer, note) in notes {
        let name = peer.to_bytes();
        let Ok(length) = u8::try_from(name.len()) else { continue };
        out.push(u8::from(note.removed));
        out.extend_from_slice(&note.at.to_be_bytes());
        out.push(length);
        out.extend_from_slice(&name);
    }
    out
}

pub(crate) fn decode(mut bytes: &[u8]) -> Result<BTreeMap<PeerId, Note>, NotesError> {
    let mut notes = BTreeMap::new();
    while let Some((head, rest)) = bytes.split_first_chunk::<10>() {
        let [removed, at @ .., length] = *head;
        let (name, rest) = rest.split_at_checked(usize::from(length)).ok_or(NotesError::Malformed)?;
        let peer = PeerId::from_bytes(name).map_err(|_| NotesError::Malformed)?;
        notes.insert(peer, Note { at: i64::from_be_bytes(at), removed: removed == 1 });
        if notes.len() > NOTES_MAX {
            return Err(NotesError::Malformed);
        }
        bytes = rest;
    }
    if bytes.is_empty() { Ok(notes) } else { Err(NotesError::Malformed) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_datastore::MemoryStore;

    fn at(secs: i64) -> Timestamp {
        Timestamp::from_unix(secs, 0)
    }

    fn notes() -> (Notes, Arc<MemoryStore>) {
        let store = Arc::new(MemoryStore::new());
        (Notes::new(Arc::clone(&store) as Arc<dyn Datastore>), store)
    }

    #[test]
    fn a_note_survives_a_crash_and_the_later_one_counts() {
        let ((notes, store), peer) = (notes(), PeerId::random());
        notes.set(peer, true, at(10)).expect("noted");

        let again = Notes::new(Arc::new(store.crash()));
        again.load().expect("read");
        assert!(again.is_removed(&peer));

        // A new note counts even if the clock is behind.
        again.set(peer, false, at(5)).expect("noted");
        assert!(!again.is_removed(&peer));
    }

    #[test]
    fn peers_that_exchange_notes_converge() {
        let ((one, _), (other, _), peer) = (notes(), notes(), PeerId::random());
        one.set(peer, true, at(10)).expect("noted");
        other.set(peer, true, at(8)).expect("noted");
        other.set(peer, false, at(9)).expect("noted");

        let (said, answered) = (encode(one.notes().iter()), encode(other.notes().iter()));
        one.hear(&answered).expect("heard");
        other.hear(&said).expect("heard");

        assert!(one.is_removed(&peer) && other.is_removed(&peer));
        assert_eq!(*one.notes(), *other.notes());
    }

    #[test]
    fn a_peer_that_left_rejoins_unless_it_was_removed() {
        type Happens<'a> = &'a dyn Fn(&Notes, &Notes);

        let (me, nobody) = (PeerId::random(), |_: &Notes, _: &Notes| {});
        let removes = |other: &Notes, _: &Notes| other.set(me, true, at(1)).expect("noted");
        let notifies = |other: &Notes, mine: &Notes| {
            removes(other, mine);
            mine.hear(&encode(other.notes().iter())).expect("heard");
        };
        let cases: [(Happens, Happens, bool); 4] = [
            (&nobody, &nobody, true),
            (&notifies, &nobody, false),
            (&nobody, &removes, false),
            (&nobody, &notifies, false),
        ];
        for (number, (before, since, rejoins)) in cases.into_iter().enumerate() {
            let ((mine, store), (other, _)) = (notes(), notes());
            mine.come_back(me).expect("the first start");
            before(&other, &mine);
            mine.leave(me, at(10)).expect("noted");
            other.hear(&encode(mine.notes().iter())).expect("heard");
            assert!(other.is_removed(&me), "case {number}");
            since(&other, &mine);

            let mine = Notes::new(Arc::new(store.crash()));
            mine.load().expect("read");
            mine.come_back(me).expect("noted");
            let said = encode(other.notes().iter());
            other.hear(&encode(mine.notes().iter())).expect("heard");
            mine.hear(&said).expect("heard");

            assert_eq!((mine.is_removed(&me), other.is_removed(&me)), (!rejoins, !rejoins), "case {number}");
        }
    }

    /// Otherwise an upgrade would remove every peer that leaves on shutdown.
    #[test]
    fn a_peer_that_left_with_an_earlier_version_rejoins_once() {
        let ((notes, _), me) = (notes(), PeerId::random());
        for (number, rejoins) in [(10, true), (20, false)] {
            notes.set(me, true, at(number)).expect("noted");
            notes.come_back(me).expect("noted");
            assert_eq!(notes.is_removed(&me), !rejoins);
        }
    }

    #[test]
    fn invalid_notes_are_rejected_and_notes_are_bounded() {
        let (notes, _) = notes();
        assert_eq!(notes.hear(&[1; 11]), Err(NotesError::Malformed));
        assert_eq!(notes.hear(&[1; 5]), Err(NotesError::Malformed));

        for number in 0..NOTES_MAX + 5 {
            let at = at(i64::try_from(number).expect("small"));
            notes.set(PeerId::random(), true, at).expect("noted");
        }
        assert_eq!(notes.notes().len(), NOTES_MAX);
    }
}
