//! Checks the copies of pins. `verify` reads and hashes one of them. In the background, damage that anything has
//! noticed in a block is traced to all pins that contain the block, and reported, so that the tracker pins them again.

use crate::fetch::unwalkable;
use crate::files::stored_root;
use crate::imports::Extent;
use crate::node::Node;
use crate::pins::{Held, depth_of};
use crate::store::BlockError;
use async_trait::async_trait;
use cluster_component::component::{CheckPass, Damage, Pace, Verified};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{in_time, sleep};
use cluster_types::{Cid, Pin, PinOptions};
use dag::check::{CheckWalk, Checked};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A check is paced, and can be cancelled, after this many bytes or blocks.
const STEP_BYTES: u64 = 4 << 20;
const STEP_BLOCKS: usize = 1_024;

/// How many pins are traced at a time.
const TRACED_AT_ONCE: usize = 256;

/// How often the files of the segments are compared with the index, at most.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// After a look or a trace, there is none for this many times as long as it took, but not for longer than [`REST_MAX`].
const REST_FACTOR: u32 = 10;
const REST_MAX: Duration = Duration::from_secs(10 * 60);

/// How many damaged pins wait for the reader. More are reported as [`Damage::Unknown`].
const REPORTS_MAX: usize = 1_024;

/// The damage that was not read yet.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    waiting: Mutex<VecDeque<Damage>>,
    added: Notify,
}

impl Reports {
    pub(crate) fn add(&self, root: Cid) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= REPORTS_MAX {
            *waiting = VecDeque::from([Damage::Unknown]);
        } else if waiting.front() != Some(&Damage::Unknown) {
            waiting.push_back(Damage::Pin(root));
        }
        self.added.notify_one();
    }

    /// Has all pins compared with the node, and their repairs retried.
    pub(crate) fn add_all(&self) {
        *self.waiting.lock() = VecDeque::from([Damage::Unknown]);
        self.added.notify_one();
    }

    async fn next(&self) -> Damage {
        loop {
            let first = self.waiting.lock().pop_front();
            match first {
                Some(damage) => return damage,
                None => self.added.notified().await,
            }
        }
    }
}

/// A check of many copies.
pub(crate) struct Pass {
    node: Arc<Node>,
    checked: Checked,
}

impl Pass {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, checked: Checked::default() }
    }
}

#[async_trait]
impl CheckPass for Pass {
    async fn verify(&self, pin: &Pin, pace: Option<Pace>) -> Result<Option<Verified>, ConnectorError> {
        self.node.verify(pin, pace, Some(self.checked.clone())).await.map(Some)
    }

    fn imported(&self) -> Vec<Pin> {
        let pin = |(root, extent): (Cid, Extent)| Pin {
            max_depth: extent.max_depth(),
            ..Pin::new(root, PinOptions::default())
        };
        self.node.own.imports.all().into_iter().map(pin).collect()
    }

    /// The store notes the damaged blocks. Not every missing one is lost, so the searches for warnings decide.
    async fn verify_unpinned(&self, pace: Option<Pace>) -> Vec<String> {
        let node = &self.node;
        let mut problems = Vec::new();
        let files = node.blocking(|node| stored_root(&*node.own.datastore).map_err(BlockError::from)).await;
        if let Ok(Some(root)) = files
            && let Err(error) = self.verify(&Pin::new(root, PinOptions::default()), pace).await
        {
            problems.push(format!("cannot read {root}: {error}"));
        }
        let searched = node.blocking(|node| node.trace_files().and(node.trace_imports())).await;
        problems.extend(searched.err().map(|error| error.to_string()));
        problems.extend(node.files_warning().into_iter().chain(node.own.imports.warning(node.store.damages())));
        problems
    }
}

impl Node {
    /// Reads and hashes the stored blocks of a pin, except for those that are `checked`.
    pub(crate) async fn verify(
        self: &Arc<Self>,
        pin: &Pin,
        pace: Option<Pace>,
        checked: Option<Checked>,
    ) -> Result<Verified, ConnectorError> {
        let (root, max_depth) = (pin.cid, pin.max_depth);
        let mut walk = CheckWalk::new(*root, depth_of(max_depth), checked);
        let mut total = Verified::default();
        let mut has_ended = false;
        while !has_ended {
            let step = move |node: &Self| node.verify_some(&mut walk).map(|step| (step, walk));
            let done;
            ((done, has_ended), walk) = self.blocking(step).await?;
            // At once, because the rest can take hours, and can be cancelled.
            if total.is_whole() && !done.is_whole() {
                self.blocking(move |node| node.note_failed_check(root, max_depth)).await?;
            }
            total.blocks += done.blocks;
            total.bytes += done.bytes;
            total.damaged += done.damaged;
            if let Some(pace) = &pace {
                pace(done.bytes).await;
            }
        }
        if total.is_whole() {
            walk.found_whole();
        }
        Ok(total)
    }

    /// Checks the next blocks of a walk. Also returns whether it has ended.
    fn verify_some(&self, walk: &mut CheckWalk) -> Result<(Verified, bool), ConnectorError> {
        let (mut checker, mut done) = (self.store.checker().bypassing_cache(), Verified::default());
        let lease = self.store.lease();
        for _ in 0..STEP_BLOCKS {
            let Some(cid) = walk.next() else { return Ok((done, true)) };
            let Some(data) = checker.get(&cid)? else {
                done.damaged += 1;
                continue;
            };
            // An upload that is still running can have repaired it, and other peers give up their copies after this check.
            if self.store.can_be_unsynced(&cid, &lease) {
                self.store.commit(&lease)?;
            }
            walk.supply(&cid, &data).map_err(|e| unwalkable(&e))?;
            done.blocks += 1;
            done.bytes += data.len() as u64;
            if done.bytes >= STEP_BYTES {
                break;
            }
        }
        Ok((done, false))
    }

    fn note_failed_check(&self, root: Cid, max_depth: i32) -> Result<(), BlockError> {
        // A check that went deeper than the pin says nothing about it.
        if self.pins.get(&root)?.is_some_and(|held| held.satisfies(max_depth)) && self.pins.note_damaged(&root)? {
            self.pins.sync()?;
        }
        Ok(())
    }

    /// Records and reports that these pins lack blocks. Returns whether that is news.
    pub(crate) fn note_damaged(&self, roots: impl IntoIterator<Item = Cid>) -> Result<bool, BlockError> {
        let mut is_news = false;
        for root in roots {
            if self.pins.note_damaged(&root)? {
                tracing::warn!(cid = %root, "the copy of a pin is damaged, and will be repaired from other peers");
                self.own.reports.add(root);
                is_news = true;
            }
        }
        if is_news {
            self.pins.sync()?;
        }
        Ok(is_news)
    }

    /// The pins that were found to be damaged, other than by [`verify`](Self::verify).
    pub(crate) fn damage(self: Arc<Self>) -> BoxStream<'static, Damage> {
        stream::unfold(self, |node| async move { Some((node.own.reports.next().await, node)) }).boxed()
    }

    /// Looks for lost disks and segments now, because other peers give up copies on the word of this one. A disk that hangs
    /// holds one thread, however often this is called.
    pub(crate) async fn look_for_losses(self: &Arc<Self>) -> Result<(), ConnectorError> {
        let turn = Arc::clone(&self.own.looking).lock_owned().await;
        let look = move |node: &Self| {
            let _turn = turn;
            node.store.look_for_losses()
        };
        self.blocking(look).await
    }

    /// Looks for lost and unreadable segments, and traces damage, for as long as it is polled.
    pub(crate) async fn watch_for_damage(self: Arc<Self>) {
        loop {
            let begun = self.clock.now().mono;
            let look = |node: &Self| {
                let store = &node.store;
                store.try_segments().and(store.check_segments()).and(store.retry_unindexed()).and(node.trace_files())
            };
            let looked = self.blocking(look).await;
            let traced = self.trace().await;
            if let Err(error) = looked.and(traced).and(self.blocking(Self::trace_imports).await) {
                tracing::warn!(%error, "cannot check the blocks of the embedded IPFS node; retrying");
            }
            let took = self.clock.now().mono.saturating_sub(begun);
            sleep(&*self.clock, REST_MAX.min(took * REST_FACTOR)).await;
            in_time(&*self.clock, LOOK_EVERY, self.store.damage_noticed()).await;
        }
    }

    /// Finds the pins that lack blocks, if damage was noticed. The index does not say which pins a block belongs to, so
    /// this follows all of them.
    async fn trace(self: &Arc<Self>) -> Result<(), ConnectorError> {
        let damages = self.store.damages();
        if !self.blocking(|node| node.store.has_untraced_damage()).await? {
            return Ok(());
        }
        let mut after = None;
        let checked = Checked::default();
        let step = |after, checked: Checked| self.blocking(move |node| node.trace_some(after, &checked));
        while let Some(last) = step(after, checked.clone()).await? {
            after = Some(last);
        }
        self.blocking(move |node| node.store.traced(damages)).await
    }

    /// Traces the next pins. Returns the last of them.
    fn trace_some(&self, after: Option<Cid>, checked: &Checked) -> Result<Option<Cid>, ConnectorError> {
        let pins = self.pins.page(after.as_ref(), TRACED_AT_ONCE).map_err(BlockError::from)?;
        let mut damaged = Vec::new();
        for Held { cid, depth, .. } in pins.iter().filter(|held| !held.is_damaged) {
            damaged.extend(self.first_missing(*cid, *depth, Some(checked.clone()))?.map(|_| *cid));
        }
        self.note_damaged(damaged)?;
        Ok(pins.last().map(|held| held.cid))
    }

    /// Returns a block of a DAG that is known to be missing or damaged. Only blocks with links are read, except for those that
    /// are `checked`.
    pub(crate) fn first_missing(
        &self,
        root: Cid,
        depth: Option<u32>,
        checked: Option<Checked>,
    ) -> Result<Option<cid::Cid>, BlockError> {
        let mut walk = CheckWalk::new(*root, depth, checked);
        while let Some(cid) = walk.next() {
            let Some(present) = self.store.look_up(&cid)? else { return Ok(Some(cid)) };
            if !present.leaf && cid.codec() != dag::RAW {
                let Some(data) = self.store.get(&cid)? else { return Ok(Some(cid)) };
                if walk.supply(&cid, &data).is_err() {
                    return Ok(Some(cid));
                }
            }
        }
        walk.found_whole();
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn too_many_reports_become_one_that_covers_all_pins() {
        let (reports, root) = (Reports::default(), Cid(dag::hash::Naming::default().cid(dag::RAW, b"a")));
        let read = || std::iter::from_fn(|| reports.next().now_or_never()).collect::<Vec<_>>();

        (0..3 * REPORTS_MAX).for_each(|_| reports.add(root));
        assert_eq!(read(), [Damage::Unknown]);
        reports.add(root);
        assert_eq!(read(), [Damage::Pin(root)]);
    }
}
