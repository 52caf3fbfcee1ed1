//! Indirect pins: the blocks below the recursive pins of the pinset. The pinset does not contain them, so they are
//! found by walking over the DAGs that this peer holds. Nothing is fetched for that.

use super::access::Access;
use super::forward::Upstream;
use super::put::objects;
use bytes::Bytes;
use cluster_component::allowance::Allowance;
use cluster_component::refusal::RefusalCause;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_types::{Cid, PinMode};
use dag::links::short;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;
use serde::Deserialize;
use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::sync::Arc;

/// The memory for a CID that a list remembers, so that it has none twice.
const SEEN_BYTES: usize = 36;

/// The most rows of a daemon that are passed on together.
const PAGE: usize = 1_024;

/// Why a walk over the stored blocks of a DAG has ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum WalkError {
    #[error("{0}")]
    MissingBlock(String),
    #[error("{0}")]
    Failed(String),
}

impl WalkError {
    /// Classifies an error of the daemon.
    pub(super) fn of_daemon(message: String) -> Self {
        match RefusalCause::of_message(&message) {
            RefusalCause::MissingBlock => Self::MissingBlock(message),
            _ => Self::Failed(message),
        }
    }
}

type Pages = BoxStream<'static, Result<Vec<Cid>, String>>;

/// Lists the indirect pins, each once. As in Kubo, a block that has a pin of its own is not among them.
pub(super) fn list(rpc: Rpc, access: Access) -> Pages {
    let pages = async move {
        let mut memory = Allowance::default();
        let mut count = move |cids: usize| {
            memory
                .take(cids * SEEN_BYTES, "more indirect pins", "use type=recursive")
                .map_err(|error| error.to_string())
        };
        let (mut seen, mut pins) = (HashSet::new(), rpc.stream::<Cluster::Pins>(Target::Local, ()));
        while let Some(page) = pins.try_next().await.map_err(|error| error.message)? {
            count(page.len())?;
            seen.extend(page.iter().map(|pin| name(&pin.cid)));
        }
        let unseen = move |mut page: Vec<Cid>| {
            page.retain(|cid| seen.insert(name(cid)));
            ready(count(page.len()).map(|()| page))
        };
        Ok::<_, String>(held_roots(&rpc).map_ok(move |root| below(&access, root)).try_flatten().and_then(unseen))
    };
    stream::once(pages).try_flatten().boxed()
}

/// A short name of a CID. As in Kubo, a block is listed with each version of its CID that a link has.
fn name(cid: &Cid) -> u128 {
    short(cid) ^ (u128::from(cid.version() == cid::Version::V0) << 127)
}

/// Finds a recursive pin above each of these blocks. Those without one are not in the result.
pub(super) async fn roots_above(rpc: &Rpc, access: &Access, blocks: &[Cid]) -> Result<HashMap<Cid, Cid>, String> {
    let (mut wanted, mut found) = (blocks.iter().copied().collect::<HashSet<_>>(), HashMap::new());
    let mut roots = held_roots(rpc);
    while !wanted.is_empty()
        && let Some(root) = roots.try_next().await?
    {
        let mut pages = below(access, root);
        while !wanted.is_empty()
            && let Some(page) = pages.try_next().await?
        {
            found.extend(page.into_iter().filter(|cid| *cid != root && wanted.remove(cid)).map(|cid| (cid, root)));
        }
    }
    Ok(found)
}

/// The roots of the recursive pins that are allocated to this peer.
pub(super) fn held_roots(rpc: &Rpc) -> BoxStream<'static, Result<Cid, String>> {
    let (me, pages) = (rpc.me(), rpc.stream::<Cluster::Pins>(Target::Local, ()));
    let pins = pages.map_ok(|page| stream::iter(page).map(Ok)).map_err(|error| error.message).try_flatten();
    let held = pins.try_filter(move |pin| ready(pin.options.mode == PinMode::Recursive && !pin.is_remote_to(&me)));
    held.map_ok(|pin| pin.cid).boxed()
}

/// The stored blocks of a DAG, with or without its root.
fn below(access: &Access, root: Cid) -> Pages {
    match access {
        _ if root.codec() == dag::RAW => stream::empty().boxed(),
        Access::Node(node) => {
            let pages = stream::iter(node.clone().node()).flat_map(move |node| node.survey(root));
            pages.map_ok(|page| page.stored).map_err(|error| error.to_string()).boxed()
        }
        Access::Daemon(daemon) => {
            let rows =
                refs(Arc::clone(daemon), root).filter(|row| ready(!matches!(row, Err(WalkError::MissingBlock(_)))));
            let stored = rows.map_err(|error| error.to_string());
            stored.ready_chunks(PAGE).map(|page| page.into_iter().collect()).boxed()
        }
    }
}

/// A row of Kubo's `refs`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Row {
    #[serde(rename = "Ref")]
    cid: String,
    #[serde(rename = "Err")]
    error: String,
}

/// Asks the daemon for the blocks below a root. It ends with an error at the first block that it does not have.
pub(super) fn refs(daemon: Arc<(Upstream, HeaderMap)>, root: Cid) -> BoxStream<'static, Result<Cid, WalkError>> {
    let command = format!("refs?arg={root}&recursive=true&unique=true&offline=true");
    let lines = async move { daemon.0.stream(&command, &daemon.1).await.map(objects) };
    let read = |line: Bytes| {
        ready(match serde_json::from_slice::<Row>(&line) {
            Err(error) => Err(format!("invalid response from the IPFS daemon: {error}")),
            Ok(row) if !row.error.is_empty() => Err(row.error),
            // A CID that is too long to be read contains its block, and needs no pin.
            Ok(row) => Ok(row.cid.parse::<Cid>().ok()),
        })
    };
    stream::once(lines).try_flatten().try_filter_map(read).map_err(WalkError::of_daemon).boxed()
}
