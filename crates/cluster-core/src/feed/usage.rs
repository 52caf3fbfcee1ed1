//! What each user has pinned. A CID has a *charge*: its size, and the owners for whom it counts. The totals are always
//! the sum of the stored charges, so a CID can be counted again at any time, and any number of times.

use super::entry::{read_field, write_field};
use super::keys::{CHARGES, UNSIZED, USAGE};
use cluster_types::account::Size;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table, end_of_prefix};
use cluster_types::user::Rights;
use cluster_types::{Cid, Owner, Requests};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

/// What one owner uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Used {
    /// The requests.
    pub pins: u64,
    /// The bytes of their content.
    pub bytes: u64,
    /// The requests whose size is not complete.
    pub pins_without_size: u64,
}

/// How one CID counts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Charge {
    /// Its size.
    pub size: Size,
    /// Its users and uploaders.
    pub owners: BTreeSet<Owner>,
}

impl Used {
    /// Reads the totals of all owners.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load_all(store: &dyn DatastoreRead) -> Result<BTreeMap<Owner, Self>, StoreError> {
        let mut all = BTreeMap::new();
        store.scan_prefix(Table::Feed, USAGE, &mut |key, row| {
            let [pins, bytes, pins_without_size] =
                <[[u8; 8]; 3]>::try_from(row.as_chunks().0).unwrap_or_default().map(u64::from_be_bytes);
            all.insert(
                Owner::from_text(String::from_utf8_lossy(&key[USAGE.len()..])),
                Self { pins, bytes, pins_without_size },
            );
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }

    /// Writes the totals of an owner.
    pub fn put(self, owner: &Owner, batch: &mut Batch) {
        let key = [USAGE, owner.as_str().as_bytes()].concat();
        match self.pins {
            0 => batch.delete(Table::Feed, key),
            pins => {
                batch.put(Table::Feed, key, [pins, self.bytes, self.pins_without_size].map(u64::to_be_bytes).concat())
            }
        }
    }

    /// Adds a pin of this size, or with a `sign` of −1 takes it away. The sums wrap, so the two always cancel.
    pub fn count(&mut self, size: Size, sign: i64) {
        self.pins = self.pins.wrapping_add_signed(sign);
        self.bytes = self.bytes.wrapping_add_signed(size.bytes.cast_signed().wrapping_mul(sign));
        self.pins_without_size = self.pins_without_size.wrapping_add_signed(i64::from(!size.is_complete) * sign);
    }

    /// Checks that so many more pins and bytes fit into a quota. A pin needs room for at least one byte.
    ///
    /// # Errors
    /// When they do not. The text names the quota and the use.
    pub fn check(self, rights: &Rights, pins: u64, bytes: u64) -> Result<(), String> {
        const FIX: &str = "remove pins, or ask an admin for a larger quota";
        let bytes = bytes.max(pins);
        if let Some(quota) = rights.quota_pins.filter(|quota| pins > 0 && self.pins + pins > *quota) {
            return Err(format!("quota exceeded: {} of {quota} pins are in use ({FIX})", self.pins));
        }
        match rights.quota_bytes.filter(|quota| bytes > quota.saturating_sub(self.bytes)) {
            Some(quota) => Err(format!(
                "quota exceeded: {} of {quota} bytes are in use, and this content needs at least {bytes} more ({FIX})",
                self.bytes
            )),
            None => Ok(()),
        }
    }
}

impl Charge {
    /// The charge of these requests. `known` is what was measured. A user's request has the size in `shard_size`, if
    /// its peer knew it.
    #[must_use]
    pub fn of(requests: &Requests, known: Size) -> Self {
        let owners: BTreeSet<Owner> =
            requests.by_owner.keys().filter(|owner| owner.user_name().is_some()).cloned().collect();
        let stated =
            requests.by_owner.iter().filter(|(owner, _)| owner.is_user()).map(|(_, pin)| pin.options.shard_size);
        // The least, so that one user cannot raise what counts for another.
        let size = stated.filter(|bytes| *bytes > 0).min().map_or(known, |bytes| Size { is_complete: true, bytes });
        if owners.is_empty() { Self::default() } else { Self { size, owners } }
    }

    /// Reads the stored charge of a CID.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn DatastoreRead, cid: &Cid) -> Result<Self, StoreError> {
        let row = store.get(Table::Feed, &key(CHARGES, cid))?.unwrap_or_default();
        let Some(([bytes @ .., is_complete], mut rest)) = row.split_first_chunk::<9>() else {
            return Ok(Self::default());
        };
        let owners =
            std::iter::from_fn(|| read_field(&mut rest)).map(|owner| Owner::from_text(String::from_utf8_lossy(owner)));
        Ok(Self {
            size: Size { is_complete: *is_complete == 1, bytes: u64::from_be_bytes(*bytes) },
            owners: owners.collect(),
        })
    }

    /// Its size, if it counts for this owner.
    #[must_use]
    pub fn size_for(&self, owner: &Owner) -> Option<Size> {
        self.owners.contains(owner).then_some(self.size)
    }

    /// Whether it counts for somebody, and its size must still be found out.
    #[must_use]
    pub fn lacks_size(&self) -> bool {
        !self.owners.is_empty() && !self.size.is_complete
    }

    /// Writes it in place of the stored one.
    pub fn put(&self, cid: &Cid, stored: &Self, batch: &mut Batch) {
        match (stored.lacks_size(), self.lacks_size()) {
            (false, true) => batch.put(Table::Feed, key(UNSIZED, cid), Vec::new()),
            (true, false) => batch.delete(Table::Feed, key(UNSIZED, cid)),
            _ => {}
        }
        if self.owners.is_empty() {
            return batch.delete(Table::Feed, key(CHARGES, cid));
        }
        let mut row = [&self.size.bytes.to_be_bytes()[..], &[self.size.is_complete.into()]].concat();
        self.owners.iter().for_each(|owner| write_field(&mut row, owner.as_str().as_bytes()));
        batch.put(Table::Feed, key(CHARGES, cid), row);
    }
}

/// The next CIDs of the rows with this prefix: [`CHARGES`] or [`UNSIZED`].
///
/// # Errors
/// When the store cannot be read.
pub fn cids(
    store: &dyn DatastoreRead,
    prefix: &[u8],
    after: Option<&Cid>,
    most: usize,
) -> Result<Vec<Cid>, StoreError> {
    let (from, to) =
        (after.map_or_else(|| prefix.to_vec(), |cid| key(prefix, cid)), end_of_prefix(prefix).unwrap_or_default());
    let mut cids = Vec::new();
    store.scan(Table::Feed, Bound::Excluded(&from), Bound::Excluded(&to), &mut |key, _| {
        cids.extend(Cid::from_bytes(&key[prefix.len()..]));
        if cids.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(cids)
}

fn key(prefix: &[u8], cid: &Cid) -> Vec<u8> {
    [prefix, &cid.to_bytes()].concat()
}
