//! The state of a pin, as it is stored on disk.
//!
//! ```text
//! status     sort key of a CID                          → row (below)
//! attention  class │ due, µs, 8 bytes │ sort key        → empty: this CID has work to do
//! failed     sort key of a CID                          → empty: its status is an error
//!            0                                          → this table is complete. The value is 1 if no pin lacks its row
//!
//! row:  status, 2 bytes │ class │ since, s, 8 bytes │ since, ns, 4 bytes │ attempts, 4 bytes │ due, µs, 8 bytes │
//!       size and last check, if they are known │ error text to the end      (numbers big-endian; class 0: no work to do)
//! size: 0xFF, which begins no text │ varint blocks │ varint bytes
//! last check: 0xFE, which begins no text │ varint seconds since 1970
//! ```

use cluster_types::copies::CopyState;
use cluster_types::store::{Batch, Table};
use cluster_types::{Cid, PinProgress, Timestamp, TrackerStatus};
use unsigned_varint::{decode, encode};

/// Maximum number of bytes of an error text that are stored.
const ERROR_BYTES_MAX: usize = 512;

const FIXED: usize = 2 + 1 + 8 + 4 + 4 + 8;

/// Marks that a size follows. No UTF-8 text begins with this byte.
const SIZE: u8 = 0xff;

/// Marks that the time of the last check follows. No UTF-8 text begins with this byte either.
const CHECKED: u8 = 0xfe;

/// The queue in which a pin waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// To be unpinned.
    Unpin = 1,
    /// To be pinned: a recent pin that has not failed often.
    Priority = 2,
    /// To be pinned: all others.
    Normal = 3,
    /// To be pinned although other peers should hold it: it was to be pinned here when it was given to them, and its
    /// content may be nowhere else. Or it is damaged, and can be whole again.
    Kept = 4,
    /// To be pinned: a copy that is damaged or lost here, or that was allocated to this peer in addition to or instead
    /// of another.
    Repair = 5,
}

impl Class {
    /// All queues, in the order in which they are served.
    pub const ALL: [Class; 5] = [Class::Unpin, Class::Priority, Class::Repair, Class::Normal, Class::Kept];

    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|class| *class as u8 == byte)
    }
}

/// The state of a pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The status.
    pub status: TrackerStatus,
    /// Since when it has this status.
    pub since: Timestamp,
    /// How often it was tried.
    pub attempts: u32,
    /// The queue in which it waits, and when it is due. This is in microseconds since 1970, and later than that if the
    /// clock was set back: see [`due_at`](super::Tracker::due_at).
    pub waiting: Option<(Class, u64)>,
    /// The size of the content, if the daemon reported the bytes when it pinned it. It is kept when the CID is pinned
    /// again, because a daemon that already has the content reports nothing.
    pub size: Option<PinProgress>,
    /// When the copy was last read and found whole, to the second.
    pub checked: Option<Timestamp>,
    /// The error, or empty.
    pub error: String,
}

impl Row {
    /// Whether its status is an error.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.status.intersects(TrackerStatus::ERROR | TrackerStatus::UNEXPECTEDLY_UNPINNED)
    }

    /// Whether the pin is allocated to others, and the daemon can still have it.
    #[must_use]
    pub fn is_surplus(&self) -> bool {
        self.status == TrackerStatus::REMOTE && self.waiting.is_some()
    }

    /// Whether it shows that the daemon has had the whole copy. A row that was made anew shows nothing.
    #[must_use]
    pub fn has_counted(&self) -> bool {
        self.size.is_some() || self.checked.is_some()
    }

    /// Whether the copy is known to be damaged. It stays so until a check finds it whole.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.status == TrackerStatus::PIN_ERROR
            && matches!(CopyState::of(self.status, &self.error), CopyState::Damaged(_))
    }

    /// The row as bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (class, due) = self.waiting.map_or((0, 0), |(class, due)| (class as u8, due));
        let mut out = Vec::with_capacity(FIXED + self.error.len().min(ERROR_BYTES_MAX));
        out.extend_from_slice(&self.status.0.to_be_bytes());
        out.push(class);
        out.extend_from_slice(&self.since.unix_secs().to_be_bytes());
        out.extend_from_slice(&self.since.subsec_nanos().to_be_bytes());
        out.extend_from_slice(&self.attempts.to_be_bytes());
        out.extend_from_slice(&due.to_be_bytes());
        if let Some(size) = self.size {
            out.push(SIZE);
            out.extend_from_slice(encode::u64(size.blocks, &mut encode::u64_buffer()));
            out.extend_from_slice(encode::u64(size.bytes, &mut encode::u64_buffer()));
        }
        if let Some(checked) = self.checked {
            out.push(CHECKED);
            out.extend_from_slice(encode::u64(checked.unix_secs().cast_unsigned(), &mut encode::u64_buffer()));
        }
        out.extend_from_slice(&self.error.as_bytes()[..self.error.floor_char_boundary(ERROR_BYTES_MAX)]);
        out
    }

    /// Reads a row. `None` if it is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (status, rest) = bytes.split_first_chunk::<2>()?;
        let (class, rest) = rest.split_first()?;
        let (secs, rest) = rest.split_first_chunk::<8>()?;
        let (nanos, rest) = rest.split_first_chunk::<4>()?;
        let (attempts, rest) = rest.split_first_chunk::<4>()?;
        let (due, rest) = rest.split_first_chunk::<8>()?;
        let (size, rest) = read_size(rest)?;
        let (checked, error) = read_checked(rest)?;
        Some(Self {
            status: TrackerStatus(u16::from_be_bytes(*status)),
            since: Timestamp::from_unix(i64::from_be_bytes(*secs), u32::from_be_bytes(*nanos)),
            attempts: u32::from_be_bytes(*attempts),
            waiting: Class::from_byte(*class).map(|class| (class, u64::from_be_bytes(*due))),
            size,
            checked,
            error: String::from_utf8_lossy(error).into_owned(),
        })
    }
}

/// Returns the size, if there is one, and the rest of the bytes. `None` if the row is damaged.
fn read_size(bytes: &[u8]) -> Option<(Option<PinProgress>, &[u8])> {
    let Some((&SIZE, rest)) = bytes.split_first() else { return Some((None, bytes)) };
    let (blocks, rest) = decode::u64(rest).ok()?;
    let (bytes, rest) = decode::u64(rest).ok()?;
    Some((Some(PinProgress { blocks, bytes }), rest))
}

/// The same for the time of the last check.
fn read_checked(bytes: &[u8]) -> Option<(Option<Timestamp>, &[u8])> {
    let Some((&CHECKED, rest)) = bytes.split_first() else { return Some((None, bytes)) };
    let (secs, rest) = decode::u64(rest).ok()?;
    Some((Some(Timestamp::from_unix(secs.cast_signed(), 0)), rest))
}

/// The key of a pin in the attention index.
#[must_use]
pub fn attention_key(class: Class, due: u64, sort_key: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(9 + sort_key.len());
    key.push(class as u8);
    key.extend_from_slice(&due.to_be_bytes());
    key.extend_from_slice(sort_key);
    key
}

/// Reads such a key: the queue, when the pin is due, and its CID.
#[must_use]
pub fn read_attention_key(key: &[u8]) -> Option<(Class, u64, Cid)> {
    let (class, due) = place_of_attention(key)?;
    Some((class, due, Cid::from_sort_key(sort_key_of_attention(key)?).ok()?))
}

/// Reads the queue and the due time from such a key.
pub(super) fn place_of_attention(key: &[u8]) -> Option<(Class, u64)> {
    let (class, rest) = key.split_first()?;
    Some((Class::from_byte(*class)?, u64::from_be_bytes(*rest.first_chunk()?)))
}

/// Reads the sort key of the CID from such a key.
#[must_use]
pub fn sort_key_of_attention(key: &[u8]) -> Option<&[u8]> {
    key.get(9..)
}

/// Replaces the row of a pin, and its entries in the other two tables. It [marks](super::ended) the end of a whole copy.
pub fn replace(batch: &mut Batch, cid: &Cid, before: Option<&Row>, after: Option<&Row>) {
    let sort_key = cid.sort_key();
    let waiting = |row: Option<&Row>| row.and_then(|row| row.waiting);
    if waiting(before) != waiting(after) {
        if let Some((class, due)) = waiting(before) {
            batch.delete(Table::Attention, attention_key(class, due, &sort_key));
        }
        if let Some((class, due)) = waiting(after) {
            batch.put(Table::Attention, attention_key(class, due, &sort_key), Vec::new());
        }
    }
    match (before.is_some_and(Row::has_failed), after.is_some_and(Row::has_failed)) {
        (false, true) => batch.put(Table::Failed, sort_key.clone(), Vec::new()),
        (true, false) => batch.delete(Table::Failed, sort_key.clone()),
        _ => {}
    }
    if let Some((before, after)) = before.zip(after).filter(|(_, after)| after.status != TrackerStatus::PINNED) {
        super::ended::mark(batch, cid, before, after.since);
    }
    match after {
        Some(row) => batch.put(Table::Status, sort_key, row.encode()),
        None => batch.delete(Table::Status, sort_key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_read_as_they_were_written_and_long_errors_are_cut() {
        let mut row = Row {
            status: TrackerStatus::PIN_ERROR,
            since: Timestamp::from_unix(5, 7),
            attempts: 3,
            waiting: Some((Class::Normal, 99)),
            size: None,
            checked: None,
            error: "no".into(),
        };
        assert_eq!(Row::decode(&row.encode()), Some(row.clone()));
        // Rows of earlier versions have this form. A row without a size still has it.
        assert_eq!(row.encode().len(), FIXED + "no".len());

        row.size = Some(PinProgress { blocks: 3, bytes: 600_000 });
        assert_eq!(Row::decode(&row.encode()), Some(row.clone()));

        row.error = "é".repeat(1_000);
        assert_eq!(Row::decode(&row.encode()).map(|row| row.error.len()), Some(512));
        assert_eq!(Row::decode(&[0; 5]), None);
    }
}
