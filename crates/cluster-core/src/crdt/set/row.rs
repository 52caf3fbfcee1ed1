//! The living additions of one key, and the pin that follows from them. A row has the same form on disk and on the
//! wire.
//!
//! ```text
//! row:       addition …, in the order of their dots
//! addition:  author, 16 bytes │ counter │ height │ 0 for a placement, else 1 + the length of the owner │ owner
//!            │ length of the value │ value                                                      (numbers are varints)
//! value:     a stored pin without its first field, the CID. That of a placement has only allocations
//! ```

use super::dot::{Author, Dot};
use bytes::Bytes;
use cluster_types::pin_proto::PinProtoError;
use cluster_types::protobuf::Writer;
use cluster_types::store::StoreError;
use cluster_types::{Cid, Owner, Pin, Requests};
use std::collections::BTreeMap;
use unsigned_varint::{decode, encode};

/// The greatest height: one change each microsecond for eight years. A height at the end of the number range would
/// leave none for later changes.
pub(in crate::crdt) const HEIGHT_MAX: u64 = 1 << 48;

/// One version of a request, a placement or a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addition {
    /// Its name.
    pub dot: Dot,
    /// Of the concurrent versions of a request, the one with the greatest height wins, and then the greatest value.
    /// That is their [combination](Self::is_combination), if they have one.
    pub height: u64,
    /// Whose request it is. `None`: it is a placement. Records have the shared owner.
    pub owner: Option<Owner>,
    /// The content.
    pub value: Bytes,
}

/// The living additions of a key, in the order of their dots.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Row(pub Vec<Addition>);

impl Row {
    /// Reads a row. `None` if it is invalid.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (mut additions, mut rest) = (Vec::new(), &bytes[..]);
        while !rest.is_empty() {
            let (addition, value) = next_addition(&mut rest)?;
            additions.push(Addition { value: bytes.slice_ref(value), ..addition });
        }
        additions.is_sorted_by(|a, b| a.dot < b.dot).then_some(Self(additions))
    }

    /// Reads a stored row.
    ///
    /// # Errors
    /// When it is damaged.
    pub fn read(bytes: &Bytes) -> Result<Self, StoreError> {
        Self::decode(bytes).ok_or_else(|| StoreError::Corrupt("a row of the pinset".into()))
    }

    /// The stored form. It is empty without additions.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.iter().map(|addition| addition.value.len() + 32).sum());
        let varint = |out: &mut Vec<u8>, number| out.extend_from_slice(encode::u64(number, &mut encode::u64_buffer()));
        for Addition { dot, height, owner, value } in &self.0 {
            let owner = owner.as_ref().map(|owner| owner.as_str().as_bytes());
            out.extend_from_slice(&dot.author.to_bytes());
            for number in [dot.counter, *height, owner.map_or(0, |owner| 1 + owner.len() as u64)] {
                varint(&mut out, number);
            }
            out.extend_from_slice(owner.unwrap_or_default());
            varint(&mut out, value.len() as u64);
            out.extend_from_slice(value);
        }
        out
    }

    /// The pin in the bytes of a row. `None` without requests. Lists use this, so the usual row is not copied.
    ///
    /// # Errors
    /// When the row or its pin is damaged.
    pub fn pin_in(bytes: &[u8], cid: Cid) -> Result<Option<Pin>, PinProtoError> {
        let mut rest = bytes;
        match next_addition(&mut rest) {
            Some((Addition { owner: Some(_), .. }, value)) if rest.is_empty() => {
                Pin::from_proto(value, Some(cid)).map(Some)
            }
            _ => Ok(Self::requests_in(bytes, cid)?.pin()),
        }
    }

    /// The requests in the bytes of a row.
    ///
    /// # Errors
    /// When the row or one of its pins is damaged.
    pub fn requests_in(bytes: &[u8], cid: Cid) -> Result<Requests, PinProtoError> {
        Self::decode(&Bytes::copy_from_slice(bytes)).ok_or(PinProtoError::Malformed)?.requests(cid)
    }

    /// The stored form of the pin. A single request keeps its bytes, so that all versions compute the same digest.
    #[must_use]
    pub fn stored_pin(&self, cid: Cid) -> Option<Vec<u8>> {
        let winners = self.winners();
        let request = winners.iter().find(|winner| winner.owner.is_some())?;
        let combined = (winners.len() > 1).then(|| self.requests(cid).ok()?.pin()).flatten();
        Some(combined.map_or_else(|| [&cid_field(cid), request.unmarked()].concat(), |pin| pin.to_proto()))
    }

    /// Appends the requests to the [stored pin](Self::stored_pin), as [`Requests::to_proto`] does.
    pub(super) fn with_requests(&self, cid: Cid, pin: Vec<u8>) -> Vec<u8> {
        let is_plain =
            self.0.iter().all(|addition| addition.owner.as_ref().is_none_or(|owner| *owner == Owner::SHARED));
        if is_plain {
            return pin;
        }
        /// The field of a stored pin.
        const ALLOCATIONS: u64 = 3;
        let requests = self.requests(cid).unwrap_or_default();
        let mut stored = Writer(requests.append_to(pin));
        // Such a pin omits the placement, which the requests with fewer copies still have.
        if requests.by_owner.len() > 1 && requests.by_owner.values().any(Pin::is_everywhere) {
            requests.allocations.iter().for_each(|peer| stored.bytes(ALLOCATIONS, &peer.to_bytes()));
        }
        stored.0
    }

    /// The allocations are those of the highest addition. A placement is only as high as the requests that its author
    /// knew, and wins against these, but not against a later one.
    pub(super) fn requests(&self, cid: Cid) -> Result<Requests, PinProtoError> {
        let (mut requests, mut highest) = (Requests::default(), None);
        for winner in self.winners() {
            let mut pin = Pin::from_proto(&winner.value, Some(cid))?;
            let peers = std::mem::take(&mut pin.allocations);
            highest = highest.max(Some((winner.height, winner.owner.is_none(), peers.len(), peers)));
            requests.by_owner.extend(winner.owner.clone().map(|owner| (owner, pin)));
        }
        requests.allocations = highest.filter(|_| self.has_request()).map(|(.., peers)| peers).unwrap_or_default();
        Ok(requests)
    }

    /// The version that counts, of the placement and of each request.
    pub(in crate::crdt) fn winners(&self) -> Vec<&Addition> {
        if self.0.len() < 2 {
            return self.0.iter().collect();
        }
        let mut winners = BTreeMap::new();
        for addition in &self.0 {
            let winner = winners.entry(&addition.owner).or_insert(addition);
            if (addition.height, &addition.value) > (winner.height, &winner.value) {
                *winner = addition;
            }
        }
        winners.into_values().collect()
    }

    /// Whether the CID is pinned.
    #[must_use]
    pub fn has_request(&self) -> bool {
        self.0.iter().any(|addition| addition.owner.is_some())
    }

    pub(in crate::crdt) fn height(&self) -> u64 {
        self.0.iter().map(|addition| addition.height).max().unwrap_or(0)
    }

    pub(in crate::crdt) fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|addition| addition.dot)
    }

    pub(in crate::crdt) fn contains(&self, dot: Dot) -> bool {
        self.position(dot).is_ok()
    }

    pub(in crate::crdt) fn insert(&mut self, addition: Addition) {
        if let Err(at) = self.position(addition.dot) {
            self.0.insert(at, addition);
        }
    }

    pub(super) fn remove(&mut self, dot: Dot) {
        if let Ok(at) = self.position(dot) {
            self.0.remove(at);
        }
    }

    fn position(&self, dot: Dot) -> Result<usize, usize> {
        self.0.binary_search_by_key(&dot, |addition| addition.dot)
    }
}

/// The value of an addition, for a stored pin of this CID.
pub(in crate::crdt) fn value_of(cid: Cid, stored: &[u8]) -> Bytes {
    Bytes::copy_from_slice(stored.strip_prefix(&cid_field(cid)[..]).unwrap_or(stored))
}

fn cid_field(cid: Cid) -> Vec<u8> {
    let mut field = Writer(Vec::with_capacity(48));
    field.bytes(1, &cid.to_bytes());
    field.0
}

/// Reads an addition. Its value is returned next to it.
fn next_addition<'a>(rest: &mut &'a [u8]) -> Option<(Addition, &'a [u8])> {
    fn varint(rest: &mut &[u8]) -> Option<u64> {
        let number;
        (number, *rest) = decode::u64(rest).ok()?;
        Some(number)
    }
    let take = |rest: &mut &'a [u8], length: u64| rest.split_off(..usize::try_from(length).ok()?);
    let author = Author::from_bytes(take(rest, 16)?.try_into().ok()?);
    let (counter, height) = (varint(rest)?, varint(rest).filter(|height| *height <= HEIGHT_MAX)?);
    let owner = match varint(rest)? {
        0 => None,
        length => Some(Owner::from_text(str::from_utf8(take(rest, length - 1)?).ok()?)),
    };
    let length = varint(rest)?;
    Some((Addition { dot: Dot { author, counter }, height, owner, value: Bytes::new() }, take(rest, length)?))
}
