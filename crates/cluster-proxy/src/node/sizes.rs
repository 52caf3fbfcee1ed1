//! The sizes of whole DAGs: `dag stat`.

use super::{Node, Refused, arguments, as_lines, line, resolve};
use crate::options::CidFormat;
use crate::request::{Answer, ProxyRequest};
use cluster_types::Cid;
use dag::links::Walk;
use futures::channel::mpsc;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::future::ready;
use std::sync::Arc;

/// With `progress`, a line is sent after this many blocks, unless the client has not read the last ones yet.
const PROGRESS_BLOCKS: u64 = 256;

/// The size of a DAG.
#[derive(Default, Clone, Copy)]
pub(super) struct Measured {
    pub(super) blocks: u64,
    pub(super) bytes: u64,
    pub(super) is_complete: bool,
}

/// Adds up the blocks of a walk, and reports the sum after each. Unless it `fetches`, missing blocks and those below
/// them are left out.
pub(super) async fn measure(
    node: &Node,
    mut walk: Walk,
    fetches: bool,
    mut report: impl FnMut(Measured),
) -> Result<Measured, Refused> {
    let mut measured = Measured { is_complete: true, ..Measured::default() };
    while let Some(cid) = walk.next() {
        if !fetches && !node.has(&Cid(cid)).await? {
            measured.is_complete = false;
            continue;
        }
        let block = node.block(&Cid(cid)).await?;
        walk.supply(&cid, &block).map_err(|error| Refused::failed(error.to_string()))?;
        (measured.blocks, measured.bytes) = (measured.blocks + 1, measured.bytes + block.len() as u64);
        report(measured);
    }
    Ok(measured)
}

/// As in Kubo, lines of progress have no `Ratio`.
pub(super) async fn stat(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let (mut roots, cids) = (Vec::new(), request.cids);
    for text in arguments(request, "root")? {
        roots.push(resolve(node, &text).await?);
    }
    if !request.flag("progress", false) {
        return Ok(request.object(&summary(node, &roots, cids, |_| ()).await?));
    }
    let (node, (mut sender, progress)) = (Arc::clone(node), mpsc::channel(1));
    // The channel closes with the result, so the result is the last line.
    let (result_sender, result) = futures::channel::oneshot::channel();
    let work = async move {
        let report = |each| drop(sender.try_send(json!({ "DagStats": each })));
        drop(result_sender.send(summary(&node, &roots, cids, report).await.map_err(|Refused(_, text)| text)));
    };
    let progress = stream::select(progress.map(Some), stream::once(work).map(|()| None)).filter_map(ready).map(Ok);
    let rows = progress.chain(stream::once(result).filter_map(|result| ready(result.ok())));
    as_lines(request, rows.map(|row| row.map(|row| line(&row).into())).boxed()).await
}

/// The size of each DAG, and of all of them without the blocks that they share.
async fn summary(
    node: &Node,
    roots: &[Cid],
    cids: CidFormat,
    mut report: impl FnMut(Vec<Value>),
) -> Result<Value, Refused> {
    let row =
        |root: Cid, size: Measured| json!({ "Cid": cids.text(root), "Size": size.bytes, "NumBlocks": size.blocks });
    let (mut each, mut sum, mut all) = (Vec::new(), 0, Measured::default());
    for root in roots {
        let progress = |size: Measured| {
            if size.blocks.is_multiple_of(PROGRESS_BLOCKS) {
                report(each.iter().cloned().chain([row(*root, size)]).collect());
            }
        };
        all = measure(node, Walk::new(**root), true, progress).await?;
        each.push(row(*root, all));
        sum += all.bytes;
    }
    // A single DAG shares nothing, and need not be read again.
    if let [first, others @ ..] = roots
        && !others.is_empty()
    {
        let mut walk = Walk::new(**first);
        others.iter().for_each(|root| walk.also(**root));
        all = measure(node, walk, true, |_| ()).await?;
    }
    Ok(json!({
        "UniqueBlocks": all.blocks, "TotalSize": all.bytes, "SharedSize": sum.saturating_sub(all.bytes),
        "Ratio": sum as f64 / all.bytes.max(1) as f64, "DagStats": each,
    }))
}
