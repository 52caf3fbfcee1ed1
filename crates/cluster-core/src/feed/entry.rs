//! An event before it has a time and a cursor, and its stored form.

use crate::pinset::digest::short_hash;
use cluster_types::event::{Cursor, Event, EventKind};
use cluster_types::store::StoreError;
use cluster_types::{Cid, PeerId, Timestamp};

/// The most entries of a row. A row is read as a whole, and removed as a whole.
pub(super) const ROW_ENTRIES_MAX: usize = 256;

/// The fields of an [`Event`] that are the same at every peer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs)] // See `Event`.
pub struct Entry {
    pub kind: EventKind,
    pub id: [u8; 12],
    pub cid: Option<Cid>,
    pub peer: Option<PeerId>,
    pub name: String,
    pub detail: String,
}

impl Entry {
    /// An entry whose ID is the hash of these parts.
    #[must_use]
    pub fn new(kind: EventKind, identity: &[&[u8]]) -> Self {
        Self { kind, id: short_hash(identity), ..Self::default() }
    }

    /// Reads the entries of a row.
    ///
    /// # Errors
    /// When the row is damaged.
    pub fn read_all(mut row: &[u8]) -> Result<Vec<Self>, StoreError> {
        let mut entries = Vec::new();
        while !row.is_empty() {
            entries.push(Self::read(&mut row).ok_or_else(|| StoreError::Corrupt("a row of the change feed".into()))?);
        }
        Ok(entries)
    }

    pub(super) fn write(&self, row: &mut Vec<u8>) {
        row.push(self.kind as u8);
        row.extend(self.id);
        let cid = self.cid.map(|cid| cid.to_bytes()).unwrap_or_default();
        let peer = self.peer.map(PeerId::to_bytes).unwrap_or_default();
        let [name, detail] = [&self.name, &self.detail].map(|text| &text.as_bytes()[..text.floor_char_boundary(255)]);
        for field in [&cid[..], &peer, name, detail] {
            let length = u8::try_from(field.len()).unwrap_or(0);
            row.push(length);
            row.extend(&field[..length.into()]);
        }
    }

    pub(super) fn into_event(self, timestamp: Timestamp, cursor: Cursor) -> Event {
        let Self { kind, id, cid, peer, name, detail } = self;
        Event { kind, id: data_encoding::HEXLOWER.encode(&id), timestamp, cursor, cid, peer, name, detail }
    }

    fn read(row: &mut &[u8]) -> Option<Self> {
        let number = *row.split_off_first()?;
        let id = row.split_off(..12)?.try_into().ok()?;
        let mut field = || {
            let length = usize::from(*row.split_off_first()?);
            row.split_off(..length)
        };
        let (cid, peer, name, detail) = (field()?, field()?, field()?, field()?);
        Some(Self {
            kind: EventKind::ALL.iter().copied().find(|kind| *kind as u8 == number).unwrap_or_default(),
            id,
            cid: if cid.is_empty() { None } else { Some(Cid::from_bytes(cid).ok()?) },
            peer: if peer.is_empty() { None } else { Some(PeerId::from_bytes(peer).ok()?) },
            name: String::from_utf8(name.to_vec()).ok()?,
            detail: String::from_utf8(detail.to_vec()).ok()?,
        })
    }
}
