//! Uploads that the daemon protects before the tracker has recorded their pins. If such a pin is removed first, the tracker
//! never learns of it. So each has a row, until this peer has the pin or knows that no member has.
//!
//! If another peer has made the pin, a pin here can also be an earlier one, whose removal is still on its way. So garbage
//! collection keeps such an upload for as long as it has its row.
//!
//! An imported root that a user unpins gets such a row too: it needs the same proof that no member has a pin for it. So does
//! what a peer finds of the pins of others after the loss of its datastore.
//!
//! ```text
//! peer   "upload/" sort key  → when it was uploaded last, in Unix nanoseconds │ 1, if its pin can be on its way
//! ```

use super::MainCluster;
use crate::census::Tally;
use crate::former;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use cluster_component::{PAGE_MAX, PageStream};
use cluster_core::tracker::ended::{self, Mark};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, IpfsPinStatus, Pin, PinMode, PinOptions, PinType, Timestamp, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

const PREFIX: &[u8] = b"upload/";

/// The rows from the first key to before the second outlive a cleanup.
pub(crate) const UPLOAD_KEYS: [&[u8]; 2] = [PREFIX, b"upload0"];

/// By then the daemon has ended its work on an upload, and the tracker has recorded a pin that this peer has.
const TRACKED_WITHIN: Duration = Duration::from_secs(600);

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.sort_key()].concat()
}

/// The value of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Upload {
    at: i64,
    is_awaited: bool,
}

/// The row of an imported root.
const RELEASED: Upload = Upload { at: 0, is_awaited: true };

impl Upload {
    fn read(row: &[u8]) -> Self {
        Self { at: row.first_chunk().map_or(0, |at| i64::from_be_bytes(*at)), is_awaited: row.len() > 8 }
    }

    fn row(self) -> Vec<u8> {
        self.at.to_be_bytes().into_iter().chain(self.is_awaited.then_some(1)).collect()
    }
}

fn page(store: &dyn Datastore, after: Option<Cid>) -> Result<Vec<(Cid, Upload)>, StoreError> {
    let after = after.as_ref().map_or_else(|| PREFIX.to_vec(), key);
    let rows = blocking(|| store.page(Table::Peer, Bound::Excluded(&after), PAGE_MAX))?;
    let read = |(key, row)| Some((Cid::from_sort_key(<[u8]>::strip_prefix(key, PREFIX)?).ok()?, Upload::read(row)));
    Ok(rows.iter().map(|(key, row)| (&key[..], &row[..])).filter_map(read).collect())
}

/// Has a peer unpin these roots, once all members agree that it need not hold them.
///
/// # Errors
/// When the store fails.
pub fn release_roots(store: &dyn Datastore, cids: &[Cid]) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    cids.iter().for_each(|cid| batch.put(Table::Peer, key(cid), RELEASED.row()));
    store.write(batch)?;
    store.sync()
}

/// Call this for a root that is imported. It stays, also if it was released or uploaded before.
///
/// # Errors
/// When the store fails.
pub fn keep_root(store: &dyn Datastore, cid: &Cid) -> Result<(), StoreError> {
    if !is_upload(store, cid)? {
        return Ok(());
    }
    let mut batch = Batch::new();
    batch.delete(Table::Peer, key(cid));
    store.write(batch)?;
    store.sync()
}

/// Whether a root counts as an upload, which the peer keeps and releases by itself.
///
/// # Errors
/// When the store fails.
pub fn is_upload(store: &dyn Datastore, cid: &Cid) -> Result<bool, StoreError> {
    Ok(store.get(Table::Peer, &key(cid))?.is_some())
}

impl MainCluster {
    /// As [`release_roots`], for a root that the daemon has pinned and the cluster does not know.
    pub(super) async fn release_root(&self, cid: Cid) -> Result<Pin, ClusterError> {
        self.pin_log.check_writable()?;
        self.parts.tracker.wait_for_changes().await;
        let is_tracked = self.parts.tracker.status(&cid).await.status.status != TrackerStatus::UNPINNED;
        if is_tracked || is_upload(&*self.parts.store, &cid)? {
            return Err(ClusterError::NotPinned);
        }
        let connector = &self.parts.connector;
        for mode in [PinMode::Recursive, PinMode::Direct] {
            let pin = Pin::new(cid, PinOptions { mode, ..PinOptions::default() });
            if connector.is_imported(&cid) || connector.pin_ls_cid(&pin).await? != IpfsPinStatus::Unpinned {
                release_roots(&*self.parts.store, &[cid])?;
                connector.end_import(&cid).await?;
                return Ok(pin);
            }
        }
        Err(ClusterError::NotPinned)
    }

    /// For a peer that has lost its datastore: all that it stores of pins that it need not hold can be a copy that it has kept for
    /// others, also the whole form of sharded content. An embedded node has lost its own pins too, so only these rows protect that.
    pub(super) async fn keep_forgotten_copies(&self) -> Result<(), ClusterError> {
        let (store, me) = (&*self.parts.store, self.parts.rpc.me());
        let row = Upload { at: self.parts.clock.now().wall.unix_nanos(), is_awaited: true }.row();
        let mut pages = Arc::clone(&self.state).list();
        while let Some(page) = pages.try_next().await? {
            let of_others = page.iter().filter(|pin| pin.is_remote_to(&me) || pin.kind == PinType::Meta);
            let roots = self.stored_among(of_others.map(|pin| (pin.cid, pin.cid)).collect()).await;
            if !roots.is_empty() {
                let mut batch = Batch::new();
                roots.iter().for_each(|(root, _)| batch.put(Table::Peer, key(root), row.clone()));
                blocking(|| store.write(batch).and_then(|()| store.sync()))?;
                self.parts.tracker.release(roots.into_iter().map(|(root, _)| root).collect()).await?;
            }
        }
        Ok(())
    }

    /// Remembers an upload durably. Even a pin that this peer has can be removed while it is down.
    pub(super) fn note_early_upload(&self, cid: &Cid, is_remote: bool) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        blocking(|| {
            let one_at_a_time = self.noting_uploads.lock();
            let was_awaited = store.get(Table::Peer, &key(cid))?.is_some_and(|row| Upload::read(&row).is_awaited);
            // With raft, a pin of this peer's own can be on its way, too.
            let is_awaited = is_remote || was_awaited || !self.is_allocated_here(cid)?;
            let mut batch = Batch::new();
            batch.put(Table::Peer, key(cid), Upload { at: self.parts.clock.now().wall.unix_nanos(), is_awaited }.row());
            store.write(batch)?;
            drop(one_at_a_time);
            Ok(store.sync()?)
        })
    }

    /// The uploads that garbage collection must keep.
    pub(super) fn awaited_uploads(&self) -> PageStream<Cid, ClusterError> {
        let pages = stream::try_unfold((Arc::clone(&self.parts.store), None), |(store, after)| async move {
            let rows = page(&*store, after)?;
            let awaited = rows.iter().filter(|(_, upload)| upload.is_awaited).map(|(cid, _)| *cid);
            Ok(rows.last().map(|(last, _)| (awaited.collect(), (store, Some(*last)))))
        });
        pages.boxed()
    }

    /// Those of them whose holders have not confirmed their copies. A peer that leaves would take them with it.
    pub(super) async fn unconfirmed_uploads(&self) -> Result<Vec<Cid>, ClusterError> {
        let mut pages = self.awaited_uploads();
        let mut unconfirmed = Vec::new();
        while let Some(mut page) = pages.try_next().await? {
            // The drain has its own checks for pins at every peer.
            blocking(|| page.retain(|cid| self.is_allocated_here(cid) != Ok(true)));
            unconfirmed.extend(self.without_confirmation(&page).await?);
        }
        Ok(unconfirmed)
    }

    pub(super) fn is_allocated_here(&self, cid: &Cid) -> Result<bool, ClusterError> {
        Ok(self.state.get(cid)?.is_some_and(|pin| !pin.is_remote_to(&self.parts.rpc.me()) && pin.kind != PinType::Meta))
    }

    /// Hands the uploads to the tracker, which unpins those that this peer need not hold.
    pub(super) async fn settle_early_uploads(&self) -> Result<(), ClusterError> {
        let store = &*self.parts.store;
        let mut after = None;
        loop {
            let mut rows = page(store, after)?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = Some(*last);
            let settled = self.settled_uploads(&rows).await?;
            rows.retain(|(cid, _)| settled.contains(cid));
            let is_repeated = |(cid, upload): &(Cid, Upload)| {
                !store.get(Table::Peer, &key(cid)).is_ok_and(|row| row.is_some_and(|row| Upload::read(&row) == *upload))
            };
            blocking(|| rows.retain(|row| !is_repeated(row)));
            blocking(|| self.mark_without_pin(&rows))?;
            self.parts.tracker.release(rows.iter().map(|(cid, _)| *cid).collect()).await?;
            blocking(|| {
                let _one_at_a_time = self.noting_uploads.lock();
                let mut batch = Batch::new();
                rows.iter().filter(|row| !is_repeated(row)).for_each(|(cid, _)| batch.delete(Table::Peer, key(cid)));
                store.write(batch)
            })?;
        }
    }

    /// The tracker may never have had a row for these. A restore uploads replaced versions, which are still needed.
    fn mark_without_pin(&self, rows: &[(Cid, Upload)]) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        for (cid, _) in rows.iter().filter(|(cid, _)| self.state.contains(cid) == Ok(false)) {
            let had_links = ended::had_links(&*self.parts.store, cid)?;
            Mark { cid: *cid, since: self.parts.clock.now().wall, had_links }.put(&mut batch);
        }
        self.parts.store.write(batch)
    }

    /// Any member can be the only one that has a pin, so all must agree that this peer need not hold an upload.
    async fn settled_uploads(&self, rows: &[(Cid, Upload)]) -> Result<BTreeSet<Cid>, ClusterError> {
        let now = self.parts.clock.now().wall.unix_nanos();
        let (mut held, mut absent) = (Vec::new(), Vec::new());
        blocking(|| {
            let store = &*self.parts.store;
            let cleaned_at = former::since(store)?.map(Timestamp::unix_nanos);
            for (cid, upload) in rows {
                // Its pin can have gone with an earlier pinset. Then it stays like the rest of that content.
                let is_former = cleaned_at.is_some_and(|at| upload.at < at) || former::has(store, cid)?;
                if *upload != RELEASED && is_former && !self.state.contains(cid)? {
                    continue;
                }
                if !self.is_allocated_here(cid)? {
                    absent.push(*cid);
                } else if Duration::from_nanos(now.abs_diff(upload.at)) > TRACKED_WITHIN {
                    held.push(*cid);
                }
            }
            Ok::<_, ClusterError>(())
        })?;
        let mut settled = BTreeSet::new();
        // Without an answer, they wait for the next round.
        if !held.is_empty() {
            let confirmed = self.planner.confirmed(&held).await.unwrap_or_default();
            blocking(|| settled.extend(confirmed.into_iter().filter(|cid| self.is_allocated_here(cid) == Ok(true))));
        }
        if !absent.is_empty() {
            // A pin that has just arrived can be an earlier one.
            let mut agreed = self.planner.unanimous(&absent).await?;
            let needed = self.without_confirmation(&agreed).await?;
            agreed.retain(|cid| !needed.contains(cid));
            blocking(|| settled.extend(agreed.into_iter().filter(|cid| self.is_allocated_here(cid) == Ok(false))));
        }
        Ok(settled)
    }

    /// Those of these uploads that have holders, which have not checked their copies. Somebody can have uploaded the content
    /// again because these are damaged.
    pub(super) async fn without_confirmation(&self, cids: &[Cid]) -> Result<BTreeSet<Cid>, ClusterError> {
        let pins = blocking(|| cids.iter().map(|cid| self.state.get(cid)).collect::<Result<Vec<_>, _>>())?;
        let (sharded, whole): (Vec<Pin>, _) = pins.into_iter().flatten().partition(|pin| pin.kind == PinType::Meta);
        let take = |question, asked| self.census.take(question, asked);
        let mut unconfirmed = Tally::unconfirmed(&whole, take).await;
        for root in sharded {
            let cid = root.cid;
            unconfirmed.extend((!Box::pin(self.sharding.forms().has_copies(root, take)).await?).then_some(cid));
        }
        Ok(unconfirmed)
    }

    pub(super) fn start_settling_uploads(self: &Arc<Self>, tasks: &TaskScope) {
        let retries = Backoff::fixed(self.config.state_sync_interval.get());
        tasks.spawn_worker("cluster-uploads", &self.parts.clock, retries, Box::new(Settling(Arc::clone(self))));
    }
}

struct Settling(Arc<MainCluster>);

#[async_trait]
impl Worker for Settling {
    async fn wait(&mut self) {
        sleep(&*self.0.parts.clock, self.0.config.state_sync_interval.get()).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        // Both forget what cannot come any more.
        self.0.can_have_unknown_uploads().await?;
        self.0.sent_roots().await?;
        self.0.settle_early_uploads().await.map(|()| Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot look for the pins of uploads, retrying");
    }
}
