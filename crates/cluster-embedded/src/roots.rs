//! What must stay when blocks are removed, by a garbage collection or one by one.

use crate::connector::Wanted;
use crate::grace::{Grace, UPLOAD_GRACE};
use crate::listing;
use crate::node::Node;
use crate::pins::{Pins, depth_of};
use crate::store::{BlockError, Root};
use cluster_component::component::GcRootsPort;
use cluster_component::errors::ConnectorError;
use cluster_types::store::StoreError;
use cluster_types::{Cid, IpfsPinStatus};
use futures::TryStreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of pins that are read from the pinset at a time.
const ROOTS: usize = 1_000;

const ALL_GRACES: [Grace; 2] = [Grace::Uploaded, Grace::Unpinned];

/// What is removed.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// All garbage, with the partial copies that cannot finish.
    Garbage,
    /// The blocks that a client names, also during the grace after their unpin.
    Blocks,
}

/// Called with each root. An error from it stops the listing.
pub(crate) type OnRoot<'a> = &'a mut dyn FnMut(Root) -> Result<(), BlockError>;

/// Lists all that must stay.
pub(crate) type Roots<'a> = &'a dyn Fn(OnRoot<'_>) -> Result<(), BlockError>;

impl Node {
    /// Runs work that removes blocks, after any other such work. Unpins wait for its end: a pin that is made after the roots were
    /// listed can need their blocks.
    pub(crate) async fn removing<T: Send + 'static>(
        self: &Arc<Self>,
        scope: Scope,
        remove: impl FnOnce(&Self, Roots<'_>) -> Result<T, BlockError> + Send + 'static,
    ) -> Result<T, ConnectorError> {
        self.check_pinset_is_back().await?;
        let turn = Arc::clone(&self.own.removing).write_owned().await;
        self.blocking(|node| node.store.find_all_blocks()).await?;
        // An upload can lose its lease while the roots are listed, and be too late for that list.
        let lease = self.blocking(|node| Ok::<_, BlockError>(node.store.lease_all())).await?;
        let (graces, given_up): (&[Grace], _) = match (scope, self.gc_roots()) {
            (Scope::Blocks, _) => (&[Grace::Uploaded], BTreeSet::new()),
            (Scope::Garbage, None) => (&ALL_GRACES, BTreeSet::new()),
            (Scope::Garbage, Some(gc_roots)) => (&ALL_GRACES, gc_roots.give_up().await?),
        };
        let spared = self.spared(&given_up).await?;
        let work = move |node: &Self| {
            let _held = (turn, lease);
            node.end_grace(Grace::Uploaded, UPLOAD_GRACE)?;
            remove(node, &|root| {
                node.roots(&given_up, root)?;
                // After the pins, since a root gets its grace before it loses its pin.
                node.in_grace(graces)?.iter().chain(&spared).try_for_each(|cid| root(Root::Wanted(**cid, None)))
            })
        };
        self.blocking(work).await
    }

    pub(crate) fn gc_roots(&self) -> Option<&GcRootsPort> {
        self.own.wanted.as_ref()?.gc_roots.as_ref()
    }

    /// The roots that the cluster needs, and that are stored here without a pin, also damaged ones.
    async fn spared(self: &Arc<Self>, given_up: &BTreeSet<Cid>) -> Result<Vec<Cid>, ConnectorError> {
        let mut roots = Vec::new();
        let Some(gc_roots) = self.gc_roots() else { return Ok(roots) };
        let mut pages = gc_roots.roots_without(given_up.clone());
        while let Some(page) = pages.try_next().await? {
            let unpinned = self.blocking(move |node| {
                let mut found = Vec::new();
                for cid in page {
                    let is_kept = node.pins.get(&cid)?.is_some_and(|held| held.depth.is_none());
                    found.extend((!is_kept && node.store.knows(&cid)?).then_some(cid));
                }
                Ok::<_, BlockError>(found)
            });
            roots.extend(unpinned.await?);
        }
        Ok(roots)
    }

    /// Lists the pins, what this peer should pin, the imported roots, and the mutable file system.
    fn roots(&self, given_up: &BTreeSet<Cid>, root: OnRoot<'_>) -> Result<(), BlockError> {
        listing::each_pin(&self.pins, &mut |held| match held.status {
            IpfsPinStatus::Direct => root(Root::Single(*held.cid)),
            _ => root(Root::Pinned(*held.cid, held.depth)),
        })?;
        self.own.wanted.iter().try_for_each(|wanted| wanted.roots(&self.pins, given_up, root))?;
        self.own.imports.to_keep()?.try_for_each(&mut *root)?;
        self.files_to_keep()?.into_iter().try_for_each(root)
    }
}

impl Wanted {
    fn roots(&self, pins: &Pins, given_up: &BTreeSet<Cid>, root: OnRoot<'_>) -> Result<(), BlockError> {
        let mut after = None;
        loop {
            let unreadable = |e| StoreError::Io(format!("cannot read the pinset, so nothing was removed: {e}"));
            let page = self.pinset.page(after.as_ref(), ROOTS).map_err(unreadable)?;
            let last = page.len() < ROOTS;
            after = page.last().map(|pin| pin.cid);
            for pin in page {
                // A pin without allocations belongs to every peer.
                if pin.allocations.is_empty() && !self.is_limited || pin.allocations.contains(&self.rpc.me()) {
                    if !given_up.contains(&pin.cid) {
                        root(match depth_of(pin.max_depth) {
                            Some(0) => Root::Single(*pin.cid),
                            depth => Root::Wanted(*pin.cid, depth),
                        })?;
                    }
                    // The version that a pin replaces stays until this peer has the new one.
                    if let Some(old) = pin.options.pin_update
                        && pins.get(&pin.cid)?.is_none_or(|held| held.is_damaged)
                    {
                        root(Root::Wanted(*old, None))?;
                    }
                }
            }
            if last {
                return Ok(());
            }
        }
    }
}
