//! Lists what is pinned, and the blocks of a DAG, page by page.

use crate::fetch::unwalkable;
use crate::node::Node;
use crate::pins::{Held, Pins};
use crate::store::BlockError;
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::Surveyed;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::{Cid, IpfsPin, IpfsPinStatus};
use dag::links::Walk;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::mpsc;

/// How many pages can wait for the reader.
const PAGES_AHEAD: usize = 2;

/// The number of pins that are read at a time.
const ROOTS: usize = 1_000;

/// Lists everything that is pinned with one of these types.
pub(crate) fn pages(node: Arc<Node>, kinds: Vec<IpfsPinStatus>) -> PageStream<IpfsPin, ConnectorError> {
    let (sender, receiver) = mpsc::channel(PAGES_AHEAD);
    let list = async move {
        let told = sender.clone();
        if let Err(error) = node.blocking(move |node| list_pins(node, &kinds, &sender)).await {
            let _nobody_reads = told.send(Err(error)).await;
        }
        None
    };
    let pages =
        stream::unfold(
            receiver,
            |mut receiver| async move { receiver.recv().await.map(|page| (Some(page), receiver)) },
        );
    stream::select(pages, stream::once(list)).filter_map(std::future::ready).boxed()
}

/// Lists the blocks of a DAG, by whether they are stored.
pub(crate) fn survey(node: Arc<Node>, root: Cid) -> BoxStream<'static, Result<Surveyed, ConnectorError>> {
    let page = |node: &Node, mut walk: Walk| {
        let mut page = Surveyed::default();
        for _ in 0..PAGE_MAX {
            let Some(cid) = walk.next() else { return Ok(Some((page, None))) };
            if visit(node, &mut walk, &cid)? { &mut page.stored } else { &mut page.missing }.push(Cid(cid));
        }
        Ok::<_, ConnectorError>(Some((page, Some(walk))))
    };
    let next = move |walk: Option<Walk>| {
        let node = Arc::clone(&node);
        async move {
            let Some(walk) = walk else { return Ok(None) };
            node.blocking(move |node| page(node, walk)).await
        }
    };
    stream::try_unfold(Some(Walk::new(*root)), next).boxed()
}

/// Returns whether a block is stored. If so, the walk continues below it.
fn visit(node: &Node, walk: &mut Walk, cid: &cid::Cid) -> Result<bool, ConnectorError> {
    let Some(present) = node.store.present(cid)? else { return Ok(false) };
    if !present.leaf && cid.codec() != dag::RAW {
        let Some(data) = node.store.get(cid)? else { return Ok(false) };
        walk.supply(cid, &data).map_err(|e| unwalkable(&e))?;
    }
    Ok(true)
}

/// Calls `report` for every pin. An error from it stops the listing.
pub(crate) fn each_pin(pins: &Pins, report: &mut dyn FnMut(Held) -> Result<(), BlockError>) -> Result<(), BlockError> {
    let mut after = None;
    loop {
        let page = pins.page(after.as_ref(), ROOTS)?;
        let last = page.len() < ROOTS;
        after = page.last().map(|pin| pin.cid);
        page.into_iter().try_for_each(&mut *report)?;
        if last {
            return Ok(());
        }
    }
}

type Pages = mpsc::Sender<Result<Vec<IpfsPin>, ConnectorError>>;

/// Sends pages until everything is listed, or nobody reads them any more.
fn list_pins(node: &Node, kinds: &[IpfsPinStatus], pages: &Pages) -> Result<(), ConnectorError> {
    let mut page = Vec::new();
    let mut report = |pin: IpfsPin| {
        page.push(pin);
        let full = page.len() == PAGE_MAX;
        !full || pages.blocking_send(Ok(std::mem::take(&mut page))).is_ok()
    };
    for kind in kinds {
        let goes_on = match kind {
            IpfsPinStatus::Indirect => list_indirect(node, &mut report)?,
            kind => list_roots(node, *kind, &mut report)?,
        };
        if !goes_on {
            return Ok(());
        }
    }
    if !page.is_empty() {
        let _nobody_reads = pages.blocking_send(Ok(page));
    }
    Ok(())
}

fn list_roots(
    node: &Node,
    kind: IpfsPinStatus,
    report: &mut dyn FnMut(IpfsPin) -> bool,
) -> Result<bool, ConnectorError> {
    let mut after = None;
    loop {
        let page = node.pins.page(after.as_ref(), ROOTS).map_err(BlockError::from)?;
        let last = page.len() < ROOTS;
        after = page.last().map(|pin| pin.cid);
        let pins = page.into_iter().filter(|held| held.status == kind && !held.is_damaged);
        if !pins.map(|held| IpfsPin { cid: held.cid, status: held.status }).all(&mut *report) {
            return Ok(false);
        }
        if last {
            return Ok(true);
        }
    }
}

/// Lists the blocks that belong to recursive pins and are not pinned themselves. For a shard, this includes every
/// stored block below it, even if it belongs to another shard.
fn list_indirect(node: &Node, report: &mut dyn FnMut(IpfsPin) -> bool) -> Result<bool, ConnectorError> {
    let (mut roots, mut held) = (Vec::new(), HashSet::new());
    each_pin(&node.pins, &mut |pin| {
        held.insert(pin.cid);
        if pin.status == IpfsPinStatus::Recursive {
            roots.push(pin.cid);
        }
        Ok(())
    })?;
    let mut walk: Option<Walk> = None;
    for root in roots {
        let walk = match &mut walk {
            Some(walk) => {
                walk.also(*root);
                walk
            }
            none => none.insert(Walk::of_each(*root)),
        };
        while let Some(cid) = walk.next() {
            if !visit(node, walk, &cid)? {
                continue;
            }
            let cid = Cid(cid);
            if !held.contains(&cid) && !report(IpfsPin { cid, status: IpfsPinStatus::Indirect }) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
