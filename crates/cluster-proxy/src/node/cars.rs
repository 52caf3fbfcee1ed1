//! `dag import` and `dag export`: whole DAGs as CAR files.

use super::{Node, Refused, arguments, as_raw, as_stored, line, parts, resolve};
use crate::outlast;
use crate::put::pin_imported;
use crate::request::{Answer, ProxyRequest};
use bytes::Bytes;
use cluster_component::component::{Part, PartKind};
use cluster_component::content::{CarScope, ContentBytes, Duplicates};
use cluster_component::ports::Block;
use cluster_component::rpc::{IPFSConnector, Rpc, Target};
use cluster_http::server::RequestBody;
use cluster_types::{Cid, GoDuration};
use dag::car::read::{CarError, Item, Reader};
use futures::channel::mpsc;
use futures::stream::{self, BoxStream};
use futures::{SinkExt, StreamExt, TryStreamExt};
use serde_json::json;
use std::sync::Arc;

/// The number of blocks that may wait to be stored. With the largest blocks, this is 32 MiB.
const BLOCKS_AHEAD: usize = 16;

/// The maximum number of roots in all files of a request. As in an add.
const ROOTS_MAX: usize = 1_000;

pub(super) async fn export(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    if request.flag("local-only", false) {
        return Err(Refused::unsupported("option local-only is not supported: only whole DAGs can be exported"));
    }
    let root = resolve(node, &arguments(request, "root")?[0]).await?;
    // The header of a CAR file needs no block, so a missing root would not be reported with a status.
    node.block(&root).await?;
    as_raw(request, whole(node, root).map_err(|error| error.to_string()).boxed(), "application/vnd.ipld.car").await
}

fn whole(node: &Node, root: Cid) -> ContentBytes {
    Arc::clone(node).car(root, String::new(), CarScope::Export, Duplicates::LeftOut)
}

/// Stores the blocks of CAR files at this peer. The cluster pins each root whose DAG is then complete here.
pub(super) async fn import(
    rpc: &Rpc,
    node: &Node,
    request: &ProxyRequest,
    body: RequestBody,
) -> Result<Answer, Refused> {
    let slots = body.admission();
    if request.flag("local-only", false) && request.pins_roots() {
        return Err(Refused::wrong("options local-only and pin-roots are not compatible"));
    }
    let lease = node.lease();
    let mut read = store(rpc, parts(request, body).await?).await.map_err(Refused::failed)?;
    if !request.pins_roots() {
        read.roots.clear();
    }
    let stats = json!({ "Stats": { "BlockCount": read.blocks, "BlockBytesCount": read.bytes } });
    let stats = request.flag("stats", false).then(|| Bytes::from(line(&stats)));
    let (rpc, offline) = (rpc.clone(), Arc::clone(node).within(GoDuration::default()));
    let lines = outlast::work(slots, async move {
        let (_until_pinned, mut lines) = (lease, Vec::new());
        for root in read.roots {
            let complete = whole(&offline, root).try_for_each(async |_| Ok(())).await;
            lines.push(pin_imported(&rpc, root, complete.map_err(|error| error.to_string())).await);
        }
        lines
    });
    as_stored(request, stream::iter(lines.await.into_iter().chain(stats).map(Ok)).boxed()).await
}

/// What the files of an import contain.
#[derive(Default)]
struct Contents {
    roots: Vec<Cid>,
    blocks: u64,
    bytes: u64,
}

async fn store(rpc: &Rpc, files: BoxStream<'static, Result<Part, String>>) -> Result<Contents, String> {
    let (sender, mut blocks) = mpsc::channel(BLOCKS_AHEAD);
    let upload = async move {
        // A node refuses an upload without blocks, but a CAR file can be empty.
        let Some(first) = blocks.next().await else { return Ok(()) };
        let all = stream::iter([first]).chain(blocks).map(Ok).boxed();
        rpc.upload::<IPFSConnector::BlockStream>(Target::Local, all).await.map_err(|error| error.message)
    };
    let (read, stored) = futures::join!(read(files, sender), upload);
    stored.and(read)
}

async fn read(
    mut files: BoxStream<'static, Result<Part, String>>,
    mut to: mpsc::Sender<Block>,
) -> Result<Contents, String> {
    let mut contents = Contents::default();
    while let Some(part) = files.try_next().await? {
        let PartKind::File(mut pieces) = part.kind else { return Err(format!("{:?} is not a file", part.path)) };
        let (mut reader, mut has_header) = (Reader::default(), false);
        while let Some(piece) = pieces.try_next().await.map_err(|error| error.to_string())? {
            let mut items = Vec::new();
            let pushed = reader.push(&piece, &mut |item| items.push(item));
            has_header |= !items.is_empty();
            pushed.map_err(|error| invalid(&error, has_header))?;
            for item in items {
                contents.take(item, &mut to).await?;
            }
        }
        reader.finish().map_err(|error| invalid(&error, has_header))?;
    }
    Ok(contents)
}

/// As in Kubo: an import has begun only after the header of a file.
fn invalid(error: &CarError, has_header: bool) -> String {
    if has_header { format!("import failed: {error}") } else { error.to_string() }
}

impl Contents {
    async fn take(&mut self, item: Item, to: &mut mpsc::Sender<Block>) -> Result<(), String> {
        match item {
            Item::Roots(roots) if self.roots.len() + roots.len() > ROOTS_MAX => {
                return Err(format!("the files have more than {ROOTS_MAX} roots: import them separately"));
            }
            Item::Roots(roots) => {
                for root in roots.into_iter().map(Cid) {
                    if !self.roots.contains(&root) {
                        self.roots.push(root);
                    }
                }
            }
            Item::Block(block) => {
                self.blocks += 1;
                self.bytes += block.data.len() as u64;
                to.send(Block::verified(Cid(block.cid), block.data)).await.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}
