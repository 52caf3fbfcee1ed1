//! Protects content that the cluster needs, but that the daemon has not pinned, during a garbage collection. Kubo keeps
//! every stored block that can be reached from its mutable file system, also of incomplete DAGs, and fetches none for
//! that. It copies only UnixFS roots there, so the content is linked from a directory.

use super::links::{plain_links, with_codec};
use super::pins::cid_of_pin;
use super::verify::{HIDDEN, Stored, walk};
use super::{COLLECT, IpfsHttp, stat_call};
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_types::integrity::StoredLinks;
use cluster_types::{Cid, Pin, PinOptions};
use dag::check::Checked;
use dag::hash::Naming;
use dag::links::Walk;
use dag::pb::{Kind, Link, Node, UnixFs};
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use std::sync::atomic::{AtomicBool, Ordering};

/// The path of the directory in the mutable file system.
const PATH: &str = "/.ipfs-cluster-spared";

const PINS: &str = "pin/ls?stream=true&type=recursive";

/// The links of one directory, about 250 KiB. The next directory links to it.
const LINKS_MAX: usize = 4_096;

/// How many roots are looked up at a time.
const LOOKUPS_AT_ONCE: usize = 8;

impl IpfsHttp {
    /// Protects these roots, until [`stop_protecting`](Self::stop_protecting) is called.
    pub(super) async fn protect(&self, mut roots: PageStream<Cid, ConnectorError>) -> Result<(), ConnectorError> {
        let checked = Checked::default();
        // A peer that was killed during a collection has left its directory.
        self.stop_protecting().await;
        let mut links = Vec::new();
        while let Some(page) = roots.try_next().await? {
            let stored = stream::iter(page).map(|cid| self.if_stored(cid)).buffered(LOOKUPS_AT_ONCE);
            for cid in stored.try_collect::<Vec<_>>().await?.into_iter().flatten() {
                if self.check_links(cid, false, &checked).await? {
                    self.add_link(&mut links, cid).await?;
                } else {
                    self.link_each_block(&mut links, cid).await?;
                }
            }
        }
        if links.is_empty() {
            return Ok(());
        }
        let directory = self.store_directory(&links).await?;
        self.daemon.call(&format!("files/cp?arg=/ipfs/{directory}&arg={PATH}"), self.timeout()).await.map(drop)
    }

    async fn add_link(&self, links: &mut Vec<Cid>, cid: Cid) -> Result<(), ConnectorError> {
        if links.len() == LINKS_MAX {
            *links = vec![self.store_directory(links).await?];
        }
        links.push(cid);
        Ok(())
    }

    /// A block that the daemon cannot decode, as one with the wrong codec, would abort its collection. It keeps blocks by their
    /// hashes, and decodes no raw ones.
    async fn link_each_block(&self, links: &mut Vec<Cid>, root: Cid) -> Result<(), ConnectorError> {
        let mut walk = Walk::new(*root);
        while let Some(cid) = walk.next().map(Cid) {
            match self.links_of_stored(cid).await.unwrap_or(StoredLinks::Unknown) {
                StoredLinks::Stored(below) => {
                    let followed = walk.supply_links(&cid, below.iter().map(|link| **link).collect());
                    self.add_link(links, if followed.is_ok() { with_codec(&cid, dag::RAW) } else { cid }).await?;
                }
                StoredLinks::Unknown => self.add_link(links, cid).await?,
                StoredLinks::Absent | StoredLinks::Unproven => {}
            }
        }
        Ok(())
    }

    /// Fails if the daemon would not find all blocks of its recursive pins.
    pub(super) async fn check_links_of_pins(&self) -> Result<(), ConnectorError> {
        let checked = Checked::default();
        let listing = self.daemon.lines(PINS, self.timeout()).await;
        let mut lines = listing.map_err(|error| of_collection(error, PINS))?;
        // The daemon changes no pins while it lists them, so the list must end first.
        let mut roots = Vec::new();
        while let Some(row) = self.next_row(&mut lines).await? {
            // The daemon finds the blocks of a shard through the list of its cover.
            let inlined = dag::cover::links_of_inline(&row.cid).into_iter().map(Cid);
            roots.extend(inlined.chain(cid_of_pin(&row.cid).ok()).filter(|cid| cid.codec() != dag::RAW));
        }
        stream::iter(roots)
            .map(Ok)
            .try_for_each_concurrent(LOOKUPS_AT_ONCE, |root| self.check_links(root, true, &checked).map_ok(drop))
            .await
    }

    /// The daemon does not hash the blocks whose links it follows. If a damaged one can be parsed, as an empty file can, it
    /// collects the good ones below it. It refuses by itself if one is missing. Returns whether it can decode all of them for sure.
    async fn check_links(&self, root: Cid, is_pinned: bool, checked: &Checked) -> Result<bool, ConnectorError> {
        let is_plain = &AtomicBool::new(true);
        let read = |cid: Cid| async move {
            if cid.codec() == dag::RAW {
                return Ok(Stored::Good(Bytes::new()));
            }
            match self.stored_of(root, cid).await {
                Ok(Stored::Corrupt) => {
                    self.report_damaged_blocks();
                    Err(ConnectorError::Refused(format!(
                        "nothing was collected, because the block {cid} of {root} is damaged, so that the blocks below it \
                         can look like garbage: repair it with `ipfs-cluster-ctl verify --all`, or unpin it"
                    )))
                }
                // The daemon's collection would not end without its disk.
                Ok(Stored::Missing) if is_pinned && cid == root => match self.disk_warning().await? {
                    Some(warning) => Err(ConnectorError::Refused(format!("nothing was collected, because {warning}"))),
                    None => Ok(Stored::Missing),
                },
                Ok(Stored::Hidden) => Err(ConnectorError::Refused(format!(
                    "nothing was collected, because damage would make good blocks look like garbage, and {HIDDEN}"
                ))),
                Err(error) if error.is_blocked() && is_pinned => Err(ConnectorError::Refused(format!(
                    "nothing was collected, because the block {cid} of the pin {root} cannot be checked: remove it from the \
                     denylist of the IPFS daemon, unpin that pin, and add the rule again"
                ))),
                // The daemon says this also of a block that it has never had.
                Err(error) if error.is_blocked() => Ok(Stored::Hidden),
                Ok(Stored::Good(data) | Stored::Unchecked(data)) if plain_links(&cid, &data).is_none() => {
                    is_plain.store(false, Ordering::Relaxed);
                    Ok(Stored::Unchecked(data))
                }
                stored => stored,
            }
        };
        walk(&Pin::new(root, PinOptions::default()), None, Some(checked.clone()), read).await?;
        Ok(is_plain.load(Ordering::Relaxed))
    }

    /// An error only leaves garbage, and the next collection retries.
    pub(super) async fn stop_protecting(&self) {
        if let Err(error) = self.daemon.call(&format!("files/rm?arg={PATH}&force=true"), self.timeout()).await {
            tracing::debug!(%error, "cannot remove {PATH} from the mutable file system of the IPFS daemon");
        }
    }

    /// Returns a root unless it is absent. An absent one protects nothing, and one whose hash function Kubo refuses would fail the collection.
    async fn if_stored(&self, cid: Cid) -> Result<Option<Cid>, ConnectorError> {
        match self.has_block(&cid).await {
            Ok(is_stored) => Ok(is_stored.then_some(cid)),
            // The daemon may have a block about which it refuses to answer.
            Err(ConnectorError::Daemon(_)) => Ok(Some(cid)),
            Err(error) => Err(of_collection(error, &stat_call(&cid))),
        }
    }

    async fn store_directory(&self, entries: &[Cid]) -> Result<Cid, ConnectorError> {
        let link = |(number, cid): (usize, &Cid)| Link { cid: **cid, name: format!("{number:04}"), tsize: 0 };
        let mut links = Vec::from_iter(entries.iter().enumerate().map(link));
        // The daemon would keep an equal block of an earlier collection, which can be damaged by now.
        links.iter_mut().take(1).for_each(|first| first.name += &format!("-{}", self.clock.now().wall));
        let data = Node { links, data: UnixFs::new(Kind::Directory).encode() }.encode();
        let cid = Cid(Naming::default().cid(dag::DAG_PB, &data));
        self.put_blocks(stream::iter([Ok(Block::claimed(cid, data))]).boxed()).await?;
        Ok(cid)
    }
}

/// As in the reference, the error for a daemon that is down names the collection instead of this call.
fn of_collection(error: ConnectorError, call: &str) -> ConnectorError {
    match error {
        ConnectorError::Unavailable(text) => ConnectorError::Unavailable(text.replace(call, COLLECT)),
        error => error,
    }
}
