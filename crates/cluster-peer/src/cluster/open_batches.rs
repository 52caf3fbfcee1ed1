//! Keeps the content whose pin can wait in the open batch of a peer of the reference: with `batching`, that acknowledges a pin before any
//! peer has it. These are the blocks that it has sent, for which it makes no call that protects them, and pins that it has listed until they
//! ended by themselves. Nothing shows what a batch contains, so only time ends this.
//!
//! ```text
//! peer   "sent/" time in Unix nanoseconds │ sort key  → empty
//! ```

use super::MainCluster;
use crate::placement::BATCHED_WITHIN;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use cluster_types::trash::{Removed, TrashQuery};
use cluster_types::{Cid, PeerId, Pin, Timestamp, Waiting};
use futures::{StreamExt, stream};
use std::ops::ControlFlow;
use std::sync::Arc;

const PREFIX: &[u8] = b"sent/";

impl MainCluster {
    /// The sender of a stream is not known, so all count while any peer needs the bridge.
    pub(super) fn keep_sent(&self, roots: &[Cid]) -> Result<(), ClusterError> {
        if self.parts.consensus.history().is_none_or(|history| history.waits_for.is_empty()) {
            return Ok(());
        }
        let now = self.parts.clock.now().wall.unix_nanos().to_be_bytes();
        let mut batch = Batch::new();
        roots.iter().for_each(|root| batch.put(Table::Peer, [PREFIX, &now, &root.sort_key()].concat(), Vec::new()));
        Ok(blocking(|| self.parts.store.write(batch).and_then(|()| self.parts.store.sync()))?)
    }

    /// The roots that garbage collection must keep. The rows of the others are removed.
    pub(super) fn sent_roots(&self) -> Result<Vec<Cid>, ClusterError> {
        let now = self.parts.clock.now().wall;
        let mut roots = Vec::new();
        let mut ended = Batch::new();
        blocking(|| {
            self.parts.store.scan_prefix(Table::Peer, PREFIX, &mut |key, _| {
                match read(key).filter(|(at, _)| now.saturating_since(*at) < BATCHED_WITHIN) {
                    Some((_, root)) => roots.push(root),
                    None => ended.delete(Table::Peer, key.to_vec()),
                }
                ControlFlow::Continue(())
            })?;
            if ended.is_empty() { Ok(()) } else { self.parts.store.write(ended) }
        })?;
        Ok(roots)
    }

    /// The pins that have ended without a client's order, and so recently that a renewal can be on its way: by their expiry, or as
    /// earlier versions of a name.
    pub(super) fn just_ended(&self) -> PageStream<Pin, ClusterError> {
        if !self.can_have_open_batches() {
            return stream::empty().boxed();
        }
        let now = self.parts.clock.now().wall;
        Arc::clone(&self.feed).removed_pins(move |Removed { removed_at, pin, owner, .. }| {
            now.saturating_since(*removed_at) < BATCHED_WITHIN && (pin.is_expired(*removed_at) || owner.is_followed())
        })
    }

    /// Why a member cannot give up its content: it can have a block of such a pin that no staying member shows.
    pub(super) async fn just_ended_at(&self, peer: PeerId) -> Result<Option<Waiting>, ClusterError> {
        if !self.can_have_open_batches() {
            return Ok(None);
        }
        let mut needing = self.only_at(peer, || self.just_ended()).await?;
        if needing.is_none() && peer != self.parts.rpc.me() {
            needing = self.unseen_removal().await?;
        }
        Ok(needing.map(|cid| {
            Waiting::without_pins(format!(
                "it can have the only copy of {cid}, whose pin has just ended, and a Go peer can have a renewal in its open \
                 batch: wait until no such pin has ended for five minutes"
            ))
        }))
    }

    /// A recent removal that only another member knows, as after this peer has joined.
    async fn unseen_removal(&self) -> Result<Option<Cid>, ClusterError> {
        let mut recent = TrashQuery::default();
        let now = self.parts.clock.now().wall.unix_secs();
        recent.since = Some(Timestamp::from_unix(now.saturating_sub_unsigned(BATCHED_WITHIN.as_secs()), 0));
        let unseen = self.feed.find_unseen(recent, self.roster.quorum().await?.present, async |_| false).await?;
        Ok(unseen.map(|entry| entry.cid))
    }

    fn can_have_open_batches(&self) -> bool {
        self.feed.is_open() && self.roster.has_bridged_members()
    }
}

fn read(key: &[u8]) -> Option<(Timestamp, Cid)> {
    let (at, root) = key.strip_prefix(PREFIX)?.split_first_chunk()?;
    Some((Timestamp::from_unix_nanos(i64::from_be_bytes(*at)), Cid::from_sort_key(root).ok()?))
}
