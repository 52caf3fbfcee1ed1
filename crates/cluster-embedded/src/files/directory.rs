//! A directory in memory, while it is changed. Of a sharded one, only the nodes on the way to the changed entry are read.

use super::{decoded, invalid};
use crate::content::EmbeddedContent;
use crate::node::Node;
use cluster_component::content::{Content, ContentKind};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{CidForm, FileAttributes};
use cluster_types::Cid;
use dag::hash::{HashFunction, Naming};
use dag::pb::Attributes;
use dag::tree::{self, Entry, Threshold, TreeError, TriePath};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most entries of a directory that is changed. They take about 200 MB.
const ENTRIES_MAX: usize = 1_000_000;

pub(super) struct Directory {
    pub(super) entries: BTreeMap<String, Entry>,
    pub(super) naming: Naming,
    pub(super) attributes: Attributes,
}

impl Directory {
    pub(super) fn new(naming: Naming) -> Self {
        Self { entries: BTreeMap::new(), naming, attributes: Attributes::NONE }
    }

    /// Reads all entries. `None` if this is not a directory.
    pub(super) async fn read(node: &Arc<Node>, cid: Cid) -> Result<Option<Self>, ConnectorError> {
        if node.stat(cid).await?.kind != ContentKind::Directory {
            return Ok(None);
        }
        let attributes = decoded(&node.read_block(cid).await?)?.1.attributes;
        let mut directory = Self { attributes, ..Self::new(naming_of(&cid)) };
        let mut pages = Arc::new(EmbeddedContent::new(Arc::clone(node))).list(cid);
        while let Some(page) = pages.try_next().await? {
            let has_odd_name = page.iter().any(|entry| entry.name.contains('/') || entry.raw_name.is_some());
            if directory.entries.len() > ENTRIES_MAX || has_odd_name {
                let text = format!(
                    "cannot change {cid}: it has more than {ENTRIES_MAX} entries, or one whose name has a slash or is not UTF-8"
                );
                return Err(invalid(text));
            }
            directory
                .entries
                .extend(page.into_iter().map(|entry| (entry.name, Entry { cid: *entry.cid, tsize: entry.size })));
        }
        Ok(Some(directory))
    }

    /// Stores its blocks. A large directory is sharded, as in an add.
    pub(super) async fn store(self, node: &Arc<Node>) -> Result<Entry, ConnectorError> {
        let store = node.blocking(move |node| {
            let (mut directory, mut blocks) = (tree::Directory::default(), Vec::new());
            directory.set_attributes(self.attributes);
            self.entries.iter().try_for_each(|(name, entry)| directory.put(name, *entry)).map_err(refused)?;
            let finished =
                directory.finish("", self.naming, &mut |block| blocks.push((block.cid, block.data)), &mut |_, _| {});
            let entry = finished.map_err(refused)?;
            node.store.put_verified(&blocks)?;
            Ok::<_, ConnectorError>(entry)
        });
        store.await
    }
}

/// The place of a name in a directory.
pub(super) enum Place {
    Whole(Directory),
    Sharded(Cid, Box<TriePath>),
}

impl Place {
    /// `None` if this is not a directory.
    pub(super) async fn find(node: &Arc<Node>, cid: Cid, name: &str) -> Result<Option<Self>, ConnectorError> {
        let root = node.read_block(cid).await?;
        let Some(mut path) = TriePath::new(&root, name).filter(|_| cid.codec() == dag::DAG_PB) else {
            return Ok(Directory::read(node, cid).await?.map(Self::Whole));
        };
        while let Some(next) = path.need() {
            path.supply(&node.read_block(Cid(next)).await?).map_err(refused)?;
        }
        Ok(Some(Self::Sharded(cid, Box::new(path))))
    }

    pub(super) fn entry(&self, name: &str) -> Option<Entry> {
        match self {
            Self::Whole(directory) => directory.entries.get(name).copied(),
            Self::Sharded(_, path) => path.found(),
        }
    }

    pub(super) fn naming(&self) -> Naming {
        match self {
            Self::Whole(directory) => directory.naming,
            Self::Sharded(cid, _) => naming_of(cid),
        }
    }

    /// Sets or removes the entry, and stores the directory.
    pub(super) async fn set(self, node: &Arc<Node>, name: &str, entry: Option<Entry>) -> Result<Entry, ConnectorError> {
        let mut directory = match self {
            Self::Whole(directory) => directory,
            Self::Sharded(cid, _) if entry.is_none() && fits_one_node_without(node, cid, name).await? => {
                Directory::read(node, cid).await?.ok_or_else(|| refused(TreeError::Malformed))?
            }
            Self::Sharded(cid, path) => {
                let mut blocks = Vec::new();
                let changed = path.set(entry, naming_of(&cid), &mut |block| blocks.push(block)).map_err(refused)?;
                return node.store_blocks(blocks).await.map(|()| changed);
            }
        };
        match entry {
            Some(entry) => directory.entries.insert(name.to_owned(), entry),
            None => directory.entries.remove(name),
        };
        directory.store(node).await
    }
}

/// Whether a directory is too small to be sharded without this entry. It reads no more entries than that takes.
async fn fits_one_node_without(node: &Arc<Node>, cid: Cid, name: &str) -> Result<bool, ConnectorError> {
    let (mut pages, mut bytes) = (Arc::new(EmbeddedContent::new(Arc::clone(node))).list(cid), 0);
    while let Some(page) = pages.try_next().await? {
        let others = page.iter().filter(|entry| entry.name != name);
        bytes += others.map(|entry| entry.name.len() + entry.cid.encoded_len()).sum::<usize>();
        if bytes > Threshold::default().bytes {
            return Ok(false);
        }
    }
    Ok(true)
}

#[allow(clippy::needless_pass_by_value)] // For `map_err`.
fn refused(error: TreeError) -> ConnectorError {
    invalid(error.to_string())
}

/// The naming that makes CIDs like this one.
pub(super) fn naming_of(cid: &cid::Cid) -> Naming {
    Naming {
        version_1: cid.version() == cid::Version::V1,
        hash: HashFunction::of(cid).unwrap_or_default(),
        inline: None,
    }
}

/// Returns a function that applies a form to an inherited naming.
pub(super) fn naming(form: &CidForm) -> Result<impl Fn(Naming) -> Naming + Send + Sync + use<>, ConnectorError> {
    let by_name = |name: &String| {
        HashFunction::by_name(name).ok_or_else(|| invalid(format!("unrecognized hash function: {name}")))
    };
    let (hash, version_1) = (form.hash.as_ref().map(by_name).transpose()?, form.version_1);
    Ok(move |inherited: Naming| Naming {
        // As in Kubo: naming a hash function implies version 1.
        version_1: hash.is_some() || version_1.unwrap_or(inherited.version_1),
        hash: hash.or(version_1.map(|_| HashFunction::default())).unwrap_or(inherited.hash),
        inline: None,
    })
}

/// Replaces those attributes that are given.
pub(super) fn with_attributes(old: Attributes, new: FileAttributes) -> Attributes {
    let mtime = new.mtime.map(|time| (time.unix_secs(), time.subsec_nanos()));
    Attributes { mode: new.mode.map_or(old.mode, |mode| mode & 0o7777), mtime: mtime.or(old.mtime) }
}
