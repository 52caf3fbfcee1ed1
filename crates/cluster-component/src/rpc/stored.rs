//! Reads blocks for a peer that makes a backup, or collects garbage.

use crate::PageStream;
use crate::component::IpfsConnector;
use crate::errors::ConnectorError;
use crate::ports::Block;
use cluster_types::Cid;
use cluster_types::integrity::{LinksRequest, StoredLinks};
use futures::future::ready;
use futures::stream::{self, StreamExt, TryStreamExt};
use std::sync::Arc;

/// How many blocks are read at a time.
const AT_ONCE: usize = 8;

/// Returns those of the blocks that are stored here. If one cannot be read, the error comes after all the others.
pub(super) fn blocks(connector: Arc<dyn IpfsConnector>, cids: Vec<Cid>) -> PageStream<Block, ConnectorError> {
    let read = move |cid: Cid| {
        let connector = Arc::clone(&connector);
        async move {
            if !connector.has_block(&cid).await? {
                return Ok(None);
            }
            Ok(Some(vec![Block::claimed(cid, connector.block_get_stored(&cid).await?)]))
        }
    };
    let pages = stream::iter(cids).map(read).buffered(AT_ONCE).try_filter_map(|page| ready(Ok(page))).boxed().fuse();
    let errors_last = stream::unfold((pages, None), |(mut pages, mut failure)| async move {
        while let Some(page) = pages.next().await {
            match page {
                Ok(page) => return Some((Ok(page), (pages, failure))),
                Err(error) => failure = Some(error),
            }
        }
        failure.map(|error| (Err(error), (pages, None)))
    });
    errors_last.boxed()
}

/// Returns an answer for each block, in their order.
pub(super) fn links(
    connector: Arc<dyn IpfsConnector>,
    request: LinksRequest,
) -> PageStream<StoredLinks, ConnectorError> {
    let LinksRequest { cids, reads_leaves } = request;
    let read = move |cid: Cid| {
        let connector = Arc::clone(&connector);
        async move { connector.stored_links(&cid, reads_leaves).await }
    };
    stream::iter(cids).map(read).buffered(AT_ONCE).ready_chunks(AT_ONCE).map(Ok).boxed()
}
