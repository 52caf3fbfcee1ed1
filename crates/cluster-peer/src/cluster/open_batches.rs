//! Keeps the content whose pin can wait in the open batch of a peer of the reference or of an earlier build: with `batching`, that acknowledges a pin before any
//! peer has it. These are the blocks that it has sent, for which it makes no call that protects them, and pins that it has listed until they
//! ended by themselves. Nothing shows what a batch contains, so this ends only when its time is over.
//!
//! ```text
//! peer   "sent/" time in Unix nanoseconds │ sort key  → empty
//!        "sent-complete"  → true: these rows have all such uploads. Another program, or a lost datastore, has left none
//! ```

use super::MainCluster;
use crate::placement::BATCHED_WITHIN;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, StoredValue, Table};
use cluster_types::trash::Removed;
use cluster_types::{Cid, PeerId, Pin, PinOptions, Timestamp, Waiting};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

const PREFIX: &[u8] = b"sent/";

const IS_COMPLETE: StoredValue<bool> = StoredValue::new(Table::Peer, b"sent-complete");

/// The rows from the first key to before the second outlive a cleanup.
pub(crate) const SENT_KEYS: [&[u8]; 2] = [b"sent", b"senu"];

/// Why a peer neither collects garbage nor ends a drain.
pub(super) const UNKNOWN_UPLOADS: &str = "this peer was just migrated or upgraded, or has lost its datastore, and a Go peer or an \
                                          earlier build can have the pin of an upload to it in an open batch: wait until it has run \
                                          for five minutes, and start the members that are down";

/// Call this for a peer that has never run, and so has received no upload.
///
/// # Errors
/// When the store fails.
pub fn note_no_uploads(store: &dyn Datastore) -> Result<(), StoreError> {
    IS_COMPLETE.set(store, Some(&true))
}

impl MainCluster {
    /// Whether the daemon can have an upload without a row whose pin can still come.
    pub(super) async fn can_have_unknown_uploads(&self) -> Result<bool, ClusterError> {
        let store = &*self.parts.store;
        if blocking(|| IS_COMPLETE.get(store))?.is_some() {
            return Ok(false);
        }
        let has_waited = self.parts.clock.now().mono >= self.created_at + BATCHED_WITHIN;
        let can_come = self.roster.can_have_open_batches() && !(has_waited && self.has_acknowledged_changes().await);
        if has_waited && !can_come {
            let _a_collection_must_work_on_a_full_disk = blocking(|| note_no_uploads(store));
        }
        Ok(can_come)
    }

    /// The sender of a stream is not known, so all count while any peer needs the bridge, or can have an open batch.
    pub(super) fn keep_sent(&self, roots: &[Cid]) -> Result<(), ClusterError> {
        let is_bridged = self.parts.consensus.history().is_some_and(|history| !history.waits_for.is_empty());
        if !is_bridged && !self.roster.can_have_open_batches() {
            return Ok(());
        }
        let now = self.parts.clock.now().wall.unix_nanos().to_be_bytes();
        let mut batch = Batch::new();
        roots.iter().for_each(|root| batch.put(Table::Peer, [PREFIX, &now, &root.sort_key()].concat(), Vec::new()));
        Ok(blocking(|| self.parts.store.write(batch).and_then(|()| self.parts.store.sync()))?)
    }

    /// The roots of the streams whose pins can still come. The rows of the others are removed. That takes more than
    /// time: the sender can be cut off.
    pub(super) async fn sent_roots(&self) -> Result<Vec<Cid>, ClusterError> {
        let now = self.parts.clock.now().wall;
        let mut rows = Vec::new();
        let mut ended = Batch::new();
        blocking(|| {
            self.parts.store.scan_prefix(Table::Peer, PREFIX, &mut |key, _| {
                let row = read(key).inspect(|row| rows.push(*row));
                if row.is_none_or(|(at, _)| now.saturating_since(at) >= BATCHED_WITHIN) {
                    ended.delete(Table::Peer, key.to_vec());
                }
                ControlFlow::Continue(())
            })
        })?;
        if !ended.is_empty() && self.has_acknowledged_changes().await {
            rows.retain(|(at, _)| now.saturating_since(*at) < BATCHED_WITHIN);
            blocking(|| self.parts.store.write(ended))?;
        }
        Ok(rows.into_iter().map(|(_, root)| root).collect())
    }

    /// Why this peer cannot leave: it has a block below such a root that no staying member shows, and no pin has come for that root.
    pub(super) async fn sent_only_here(&self) -> Result<Option<Waiting>, ClusterError> {
        if self.can_have_unknown_uploads().await? {
            return Ok(Some(Waiting::without_pins(UNKNOWN_UPLOADS.into())));
        }
        let mut roots = self.sent_roots().await?;
        blocking(|| roots.retain(|root| !matches!(self.state.get(root), Ok(Some(pin)) if pin.max_depth != 0)));
        if roots.is_empty() {
            return Ok(None);
        }
        let pages =
            || stream::iter(Vec::from_iter(roots.chunks(PAGE_MAX).map(|page| Ok(as_pins(page.to_vec()))))).boxed();
        Ok(self.only_at(self.parts.rpc.me(), pages).await?.map(|cid| {
            Waiting::without_pins(format!(
                "it can have the only copy of {cid}, which was just uploaded, and a Go peer or an earlier build can have its pin \
                 in an open batch: wait for five minutes, and start the members that are down"
            ))
        }))
    }

    /// The pins that have ended without a client's order, and so recently that a renewal can be on its way: by their expiry, or as
    /// earlier versions of a name. So can any that only these other members have seen, as after a join or the loss of the datastore.
    fn just_ended_among(&self, members: &BTreeSet<PeerId>) -> PageStream<Pin, ClusterError> {
        let now = self.parts.clock.now().wall.unix_secs();
        let since = Timestamp::from_unix(now.saturating_sub_unsigned(BATCHED_WITHIN.as_secs()), 0);
        let others = Vec::from_iter(members.iter().copied().filter(|member| *member != self.parts.rpc.me()));
        let has_ended =
            |Removed { removed_at, pin, owner, .. }: &Removed| pin.is_expired(*removed_at) || owner.is_followed();
        let own = Arc::clone(&self.feed).removed_pins_since(since, others.clone(), has_ended);
        let unseen = Vec::from_iter(others.iter().map(|member| Arc::clone(&self.feed).removed_only_at(*member, since)));
        own.chain(stream::iter(unseen).flatten().map_ok(as_pins)).boxed()
    }

    /// The roots of such pins, which garbage collection must keep.
    pub(super) async fn just_ended(&self) -> Result<PageStream<Cid, ClusterError>, ClusterError> {
        let Some(members) = self.members_next_to_batches().await? else { return Ok(stream::empty().boxed()) };
        Ok(self.just_ended_among(&members).map_ok(|pins| pins.iter().map(|pin| pin.cid).collect()).boxed())
    }

    /// Why a member cannot give up its content: it can have a block of such a pin that no staying member shows.
    pub(super) async fn just_ended_at(&self, peer: PeerId) -> Result<Option<Waiting>, ClusterError> {
        let Some(members) = self.members_next_to_batches().await? else { return Ok(None) };
        let needing = self.only_at(peer, || self.just_ended_among(&members)).await?;
        Ok(needing.map(|cid| {
            Waiting::without_pins(format!(
                "it can have the only copy of {cid}, whose pin has just ended, and a Go peer or an earlier build can have a \
                 renewal in its open batch: wait until no such pin has ended for five minutes"
            ))
        }))
    }

    /// The members that can be asked for their removals. `None`: no peer can have an open batch.
    async fn members_next_to_batches(&self) -> Result<Option<BTreeSet<PeerId>>, ClusterError> {
        if !self.feed.is_open() || !self.roster.can_have_open_batches() {
            return Ok(None);
        }
        let mut members = self.roster.quorum().await?.present;
        // After a start, a merge can come before their pings.
        members.extend(&self.roster.voters().await? & &BTreeSet::from_iter(self.parts.network.connected()));
        members.retain(|member| !self.parts.rpc.is_silent(member));
        Ok(Some(members))
    }
}

fn as_pins(cids: Vec<Cid>) -> Vec<Pin> {
    cids.into_iter().map(|cid| Pin::new(cid, PinOptions::default())).collect()
}

fn read(key: &[u8]) -> Option<(Timestamp, Cid)> {
    let (at, root) = key.strip_prefix(PREFIX)?.split_first_chunk()?;
    Some((Timestamp::from_unix_nanos(i64::from_be_bytes(*at)), Cid::from_sort_key(root).ok()?))
}
