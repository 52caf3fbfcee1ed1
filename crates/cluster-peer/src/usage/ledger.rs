//! The usage of each owner at this peer, and the room that is reserved for requests, uploads and fetches under way.

use super::known;
use cluster_component::PAGE_MAX;
use cluster_component::component::StateRead;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::{blocking, lock_blocking};
use cluster_core::feed::keys::{CHARGES, COUNTED};
use cluster_core::feed::usage::{self, Charge, Used};
use cluster_types::account::{self, Account, Size};
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use cluster_types::user::Rights;
use cluster_types::{Cid, Owner, Requests};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

pub(crate) struct Ledger {
    state: Arc<dyn StateRead>,
    pub(super) store: Arc<dyn Datastore>,
    /// Held from reading a charge until its totals are in `books`.
    writing: Mutex<()>,
    books: Mutex<Books>,
    /// Notified when a size must be found out.
    pub(super) has_work: Notify,
}

#[derive(Default)]
struct Books {
    /// A copy of the stored totals.
    used: BTreeMap<Owner, Used>,
    /// There are at most as many as requests and fetches in flight.
    held: BTreeMap<(Owner, u64), Held>,
    holds: u64,
    /// Whether the charges cover the whole pinset.
    is_counted: bool,
}

#[derive(Clone, Copy, Default)]
struct Held {
    cid: Option<Cid>,
    pins: u64,
    bytes: u64,
    /// The size with which the totals include the CID for this owner.
    charged: Option<Size>,
}

impl Held {
    /// The pins and the bytes that the totals do not include.
    fn excess(&self) -> (u64, u64) {
        match self.charged {
            None => (self.pins, self.bytes),
            Some(size) if size.is_complete => (0, 0),
            Some(size) => (0, self.bytes.saturating_sub(size.bytes)),
        }
    }
}

/// Reserved room, until this is dropped. That for a CID counts only as far as the totals do not include it, so a removal of the CID
/// frees none of it.
pub(crate) struct Hold {
    ledger: Arc<Ledger>,
    key: (Owner, u64),
    rights: Rights,
}

impl Ledger {
    pub(crate) fn new(state: Arc<dyn StateRead>, store: Arc<dyn Datastore>) -> Self {
        Self { state, store, writing: Mutex::default(), books: Mutex::default(), has_work: Notify::new() }
    }

    /// Loads the totals. `is_current`: no change of the pinset was missed since they were written.
    pub(crate) fn open(&self, is_current: bool) -> Result<(), StoreError> {
        let mut is_counted = self.store.get(Table::Feed, COUNTED)?.is_some();
        if is_counted && !is_current {
            let mut batch = Batch::new();
            batch.delete(Table::Feed, COUNTED);
            self.store.write(batch)?;
            is_counted = false;
        }
        *self.books.lock() = Books { used: Used::load_all(&*self.store)?, is_counted, ..Books::default() };
        Ok(())
    }

    /// The totals of all owners.
    pub(crate) fn all(&self) -> Result<BTreeMap<Owner, Used>, ClusterError> {
        self.check_counted().map(|()| self.books.lock().used.clone())
    }

    pub(crate) fn of(&self, owner: &Owner) -> Result<Used, ClusterError> {
        self.check_counted().map(|()| self.books.lock().used.get(owner).copied().unwrap_or_default())
    }

    pub(crate) fn check_counted(&self) -> Result<(), ClusterError> {
        let counting = ClusterError::NotReady("this peer is counting the pins of its users: retry in a moment");
        self.books.lock().is_counted.then_some(()).ok_or(counting)
    }

    pub(crate) fn size(&self, cid: &Cid) -> Result<Size, StoreError> {
        Ok(Charge::load(&*self.store, cid)?.size)
    }

    /// The rights of an owner who has a quota.
    pub(crate) fn quota(&self, owner: &Owner) -> Result<Option<Rights>, StateError> {
        Ok(self.rights(owner)?.filter(has_quota))
    }

    /// The rights of an owner who is a user of the cluster.
    pub(crate) fn rights(&self, owner: &Owner) -> Result<Option<Rights>, StateError> {
        let Some(name) = owner.user_name().filter(|_| owner.is_user()) else { return Ok(None) };
        Ok(Account::read(&self.state.records(&account::prefix(name))?, name).map(|account| account.rights))
    }

    /// Begins a reservation, which is empty. With a CID, this uses the disk.
    pub(crate) fn hold(
        self: &Arc<Self>,
        owner: &Owner,
        rights: Rights,
        cid: Option<Cid>,
    ) -> Result<Hold, ClusterError> {
        self.check_counted()?;
        cid.into_iter().try_for_each(|cid| self.count([(cid, Size::default())]))?;
        let _charge_stays = cid.map(|_| lock_blocking(&self.writing));
        let charge = cid.map(|cid| Charge::load(&*self.store, &cid)).transpose()?;
        let mut books = self.books.lock();
        books.holds += 1;
        let key = (owner.clone(), books.holds);
        books
            .held
            .insert(key.clone(), Held { cid, charged: charge.and_then(|it| it.size_for(owner)), ..Held::default() });
        Ok(Hold { ledger: Arc::clone(self), key, rights })
    }

    /// Counts CIDs as the pinset has them now, each with what the caller knows of its size.
    pub(crate) fn count(&self, cids: impl IntoIterator<Item = (Cid, Size)>) -> Result<(), StateError> {
        let _one_at_a_time = lock_blocking(&self.writing);
        let (mut batch, mut totals, mut charges) = (Batch::new(), BTreeMap::new(), BTreeMap::new());
        for (cid, size) in BTreeMap::from_iter(cids) {
            let stored = Charge::load(&*self.store, &cid)?;
            let charge = match self.state.requests(&cid) {
                Err(StateError::Damaged { .. }) => continue,
                requests => self.charge(&requests?, stored.size.max(size))?,
            };
            if charge != stored {
                self.add(&mut totals, &stored, -1);
                self.add(&mut totals, &charge, 1);
                charge.put(&cid, &stored, &mut batch);
                charges.insert(cid, charge);
            }
        }
        if charges.is_empty() {
            return Ok(());
        }
        totals.iter().for_each(|(owner, used)| used.put(owner, &mut batch));
        self.store.write(batch)?;
        self.books.lock().enter(totals, &charges);
        if charges.values().any(Charge::lacks_size) {
            self.has_work.notify_one();
        }
        Ok(())
    }

    /// `counted` is what this peer knows apart from the record of the cluster, which replaces it.
    fn charge(&self, requests: &Requests, counted: Size) -> Result<Charge, StateError> {
        let mut charge = Charge::of(requests, counted);
        if let Some(pin) = requests.pin().filter(|_| !charge.owners.is_empty())
            && let Some(bytes) = known::size(&*self.state, &pin)?
        {
            charge.size = Size { is_complete: true, bytes };
        }
        Ok(charge)
    }

    /// Call this when the cluster has recorded sizes.
    pub(crate) fn note_sizes(&self) {
        self.has_work.notify_one();
    }

    fn add(&self, totals: &mut BTreeMap<Owner, Used>, charge: &Charge, sign: i64) {
        for owner in &charge.owners {
            let stored = || self.books.lock().used.get(owner).copied().unwrap_or_default();
            totals.entry(owner.clone()).or_insert_with(stored).count(charge.size, sign);
        }
    }

    /// Counts every CID that has a charge again, with the sizes that were recorded since.
    pub(crate) async fn count_charged(&self) -> Result<(), StateError> {
        page_by_page(|after| {
            let page = usage::cids(&*self.store, CHARGES, after.as_ref(), PAGE_MAX)?;
            self.count(page.iter().map(|cid| (*cid, Size::default()))).map(|()| page.last().copied())
        })
        .await
    }

    /// Counts every CID that has a charge, and every one that should have one.
    pub(super) async fn count_all(&self) -> Result<(), StateError> {
        let pinned = |after: Option<Cid>| {
            let page = self.state.requests_page(after.as_ref(), PAGE_MAX)?;
            let owned = page.iter().filter(|requests| !requests.is_plain()).filter_map(Requests::cid);
            self.count(owned.map(|cid| (cid, Size::default()))).map(|()| page.last().and_then(Requests::cid))
        };
        self.count_charged().await?;
        page_by_page(pinned).await?;
        let mut batch = Batch::new();
        batch.put(Table::Feed, COUNTED, Vec::new());
        self.store.write(batch)?;
        self.books.lock().is_counted = true;
        Ok(())
    }
}

/// `step` gets the last CID of the previous page, and returns that of its own.
async fn page_by_page(step: impl Fn(Option<Cid>) -> Result<Option<Cid>, StateError>) -> Result<(), StateError> {
    let mut after = None;
    while let Some(last) = blocking(|| step(after))? {
        after = Some(last);
        tokio::task::yield_now().await;
    }
    Ok(())
}

impl Books {
    fn enter(&mut self, totals: BTreeMap<Owner, Used>, charges: &BTreeMap<Cid, Charge>) {
        for (owner, used) in totals {
            for (_, held) in self.held.range_mut(holds_of(&owner)) {
                if let Some(charge) = held.cid.and_then(|cid| charges.get(&cid)) {
                    held.charged = charge.size_for(&owner);
                }
            }
            self.used.remove(&owner);
            self.used.extend((used.pins > 0).then_some((owner, used)));
        }
    }

    /// What an owner uses, with all reservations but this one.
    fn used_without(&self, key: &(Owner, u64)) -> Used {
        let others = self.held.range(holds_of(&key.0)).filter(|((_, number), _)| *number != key.1);
        others.map(|(_, held)| held.excess()).fold(
            self.used.get(&key.0).copied().unwrap_or_default(),
            |used, (pins, bytes)| Used { pins: used.pins + pins, bytes: used.bytes.saturating_add(bytes), ..used },
        )
    }
}

pub(crate) fn has_quota(rights: &Rights) -> bool {
    rights.quota_bytes.or(rights.quota_pins).is_some()
}

fn holds_of(owner: &Owner) -> std::ops::RangeInclusive<(Owner, u64)> {
    (owner.clone(), 0)..=(owner.clone(), u64::MAX)
}

impl Hold {
    /// Reserves this much in all. If it does not fit, the reservation stays as it was.
    pub(crate) fn set(&self, pins: u64, bytes: u64) -> Result<(), ClusterError> {
        let mut books = self.ledger.books.lock();
        let used = books.used_without(&self.key);
        let Some(held) = books.held.get_mut(&self.key) else { return Ok(()) };
        let wanted = Held { pins, bytes, ..*held };
        if pins > held.pins || bytes > held.bytes {
            let (pins, bytes) = wanted.excess();
            used.check(&self.rights, pins, bytes).map_err(ClusterError::Quota)?;
        }
        *held = wanted;
        Ok(())
    }

    /// Reserves a pin that takes the place of another one, and so fits.
    pub(crate) fn take_place(&self) {
        self.ledger.books.lock().held.entry(self.key.clone()).and_modify(|held| held.pins = 1);
    }

    /// The most bytes that it could reserve.
    pub(super) fn room(&self) -> u64 {
        self.rights
            .quota_bytes
            .unwrap_or(u64::MAX)
            .saturating_sub(self.ledger.books.lock().used_without(&self.key).bytes)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.ledger.books.lock().held.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;

    #[test]
    fn the_room_of_a_request_that_is_under_way_counts_once_whether_its_cid_is_pinned_or_removed() {
        let ann = Owner::user("ann");
        let cid = numbered_cid(1);
        let mut books = Books::default();
        books.held.insert((ann.clone(), 1), Held { cid: Some(cid), pins: 1, bytes: 10, charged: None });
        let one = Used { pins: 1, bytes: 10, pins_without_size: 0 };
        let pinned = Charge { size: Size { is_complete: true, bytes: 10 }, owners: [ann.clone()].into() };

        for (used, charge) in [(one, pinned), (Used::default(), Charge::default())] {
            books.enter([(ann.clone(), used)].into(), &[(cid, charge)].into());

            assert_eq!(books.used_without(&(ann.clone(), 2)), one);
        }
    }
}
