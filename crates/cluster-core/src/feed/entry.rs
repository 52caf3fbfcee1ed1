//! An event before it has a time and a cursor, and its stored form.

use crate::pinset::digest::short_hash;
use cluster_types::Owner;
use cluster_types::access::Actor;
use cluster_types::event::UserEvent;
use cluster_types::event::{Cursor, Event, EventKind};
use cluster_types::store::StoreError;
use cluster_types::{Cid, PeerId, Timestamp};

/// The most entries of a row. A row is read as a whole, and removed as a whole.
pub(super) const ROW_ENTRIES_MAX: usize = 256;

/// Set in the type of an entry that has a user, an owner or a removed request.
const EXTENDED: u8 = 0x80;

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
    /// The stored form of the user who has caused it.
    pub by: String,
    /// Whose request it is about.
    pub owner: Owner,
    /// The stored form of a request that goes to the trash. The log does not keep it.
    pub removed: Vec<u8>,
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
        let extension = [self.by.as_bytes(), self.owner.as_str().as_bytes(), &self.removed];
        let is_extended = extension.iter().any(|field| !field.is_empty());
        row.push(self.kind as u8 | if is_extended { EXTENDED } else { 0 });
        row.extend(self.id);
        let cid = self.cid.map(|cid| cid.to_bytes()).unwrap_or_default();
        let peer = self.peer.map(PeerId::to_bytes).unwrap_or_default();
        let [name, detail] = [&self.name, &self.detail].map(|text| &text.as_bytes()[..text.floor_char_boundary(255)]);
        for field in [&cid[..], &peer, name, detail] {
            let length = u8::try_from(field.len()).unwrap_or(0);
            row.push(length);
            row.extend(&field[..length.into()]);
        }
        if is_extended {
            extension.iter().for_each(|field| write_field(row, field));
        }
    }

    pub(super) fn into_event(self, timestamp: Timestamp, cursor: Cursor) -> UserEvent {
        let Self { kind, id, cid, peer, name, detail, by, owner, .. } = self;
        let event = Event { kind, id: data_encoding::HEXLOWER.encode(&id), timestamp, cursor, cid, peer, name, detail };
        UserEvent { event, by: Actor::from_text(&by), owner: Some(owner).filter(|owner| *owner != Owner::SHARED) }
    }

    fn read(row: &mut &[u8]) -> Option<Self> {
        let number = *row.split_off_first()?;
        let id = row.split_off(..12)?.try_into().ok()?;
        let mut field = || {
            let length = usize::from(*row.split_off_first()?);
            row.split_off(..length)
        };
        let (cid, peer, name, detail) = (field()?, field()?, field()?, field()?);
        let mut more = || if number & EXTENDED == 0 { Some(&[][..]) } else { read_field(row) };
        Some(Self {
            by: str::from_utf8(more()?).ok()?.into(),
            owner: Owner::from_text(str::from_utf8(more()?).ok()?),
            removed: more()?.to_vec(),
            kind: EventKind::ALL.iter().copied().find(|kind| *kind as u8 == number & !EXTENDED).unwrap_or_default(),
            id,
            cid: if cid.is_empty() { None } else { Some(Cid::from_bytes(cid).ok()?) },
            peer: if peer.is_empty() { None } else { Some(PeerId::from_bytes(peer).ok()?) },
            name: String::from_utf8(name.to_vec()).ok()?,
            detail: String::from_utf8(detail.to_vec()).ok()?,
        })
    }
}

/// Appends bytes after their length, as a varint.
pub(super) fn write_field(row: &mut Vec<u8>, field: &[u8]) {
    row.extend(unsigned_varint::encode::usize(field.len(), &mut unsigned_varint::encode::usize_buffer()));
    row.extend(field);
}

pub(super) fn read_field<'a>(row: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length;
    (length, *row) = unsigned_varint::decode::usize(row).ok()?;
    row.split_off(..length)
}
