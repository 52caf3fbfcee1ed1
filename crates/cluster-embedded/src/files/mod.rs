//! The mutable file system (MFS): a directory whose root is a row of [`Table::BlockMeta`].
//!
//! A change writes the directories on its path again, from the bottom up, and then replaces the root. So a reader, and
//! a start after a crash, see the tree before or after the change, and never a part of it.

pub(crate) mod damage;
mod directory;
pub(crate) mod lineage;
pub(crate) mod saved;
mod write;

use self::directory::{Directory, Place, naming, with_attributes};
use crate::node::Node;
use crate::store::{BlockError, Lease};
use cluster_component::content::{ContentBytes, ContentKind};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::{Edit, FileAttributes, FileWrite, no_such_file};
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, StoreError, Table};
use dag::hash::Naming;
use dag::pb::{self, Attributes};
use dag::tree::Entry;
use std::sync::Arc;

/// The key of the root's row.
const ROOT: &[u8] = b"files";

/// The most names in a path. Each is a directory in memory during a change.
const DEPTH_MAX: usize = 256;

/// The root, if the file system was ever changed.
pub(crate) fn stored_root(store: &dyn Datastore) -> Result<Option<Cid>, StoreError> {
    let damaged = |error| StoreError::Corrupt(format!("the root of the mutable file system: {error}"));
    store.get(Table::BlockMeta, ROOT)?.map(|row| Cid::from_bytes(&row).map_err(damaged)).transpose()
}

/// The root, and the states from which it has come. These are written together.
pub(crate) fn stored_lineage(store: &dyn Datastore) -> Result<(Option<Cid>, Vec<String>), StoreError> {
    loop {
        let before = lineage::states(store, None)?;
        let root = stored_root(store)?;
        let states = lineage::states(store, root)?;
        if lineage::states(store, None)? == before {
            return Ok((root, states));
        }
    }
}

fn invalid(text: impl Into<String>) -> ConnectorError {
    ConnectorError::Invalid(text.into())
}

fn text(path: &[String]) -> String {
    format!("/{}", path.join("/"))
}

fn check_depth(path: &[String]) -> Result<(), ConnectorError> {
    if path.len() > DEPTH_MAX { Err(invalid(format!("a path can have at most {DEPTH_MAX} names"))) } else { Ok(()) }
}

fn exists() -> ConnectorError {
    invalid("directory already has entry by that name")
}

/// The directories from the root to the parent of a name.
struct Way<'a> {
    node: &'a Arc<Node>,
    path: &'a [String],
    places: Vec<Place>,
    /// The entry with the last name of the path; for the empty path, the root.
    found: Option<Entry>,
}

impl<'a> Way<'a> {
    /// Reads the directories on a path. Missing ones are made with the naming that `parents` derives from their
    /// parent's.
    async fn to(
        node: &'a Arc<Node>,
        root: Cid,
        path: &'a [String],
        parents: Option<&(dyn Fn(Naming) -> Naming + Sync)>,
    ) -> Result<Self, ConnectorError> {
        let mut way = Self { node, path, places: Vec::new(), found: Some(Entry { cid: *root, tsize: 0 }) };
        for (depth, name) in path.iter().enumerate() {
            let place = match (way.found, parents) {
                (Some(entry), _) => {
                    let read = Place::find(node, Cid(entry.cid), name).await?;
                    read.ok_or_else(|| invalid(format!("cannot access {}: Not a directory", text(&path[..depth]))))?
                }
                (None, Some(naming)) => Place::Whole(Directory::new(naming(way.naming()))),
                (None, None) => return Err(no_such_file()),
            };
            way.found = place.entry(name);
            way.places.push(place);
        }
        Ok(way)
    }

    /// How the last directory names its blocks.
    fn naming(&self) -> Naming {
        self.places.last().map(Place::naming).unwrap_or_default()
    }

    async fn is_directory(&self) -> Result<bool, ConnectorError> {
        let Some(found) = self.found else { return Ok(false) };
        Ok(self.node.stat(Cid(found.cid)).await?.kind == ContentKind::Directory)
    }

    /// Sets or removes the entry at the end. Returns the new root.
    async fn set(self, mut entry: Option<Entry>) -> Result<Cid, ConnectorError> {
        for (place, name) in self.places.into_iter().zip(self.path).rev() {
            entry = Some(place.set(self.node, name, entry).await?);
        }
        entry.map(|root| Cid(root.cid)).ok_or_else(|| invalid("cannot delete root"))
    }
}

impl Node {
    pub(crate) async fn files_root(self: &Arc<Self>) -> Result<Cid, ConnectorError> {
        match stored_root(&*self.own.datastore).map_err(BlockError::from)? {
            Some(root) => Ok(root),
            None => Ok(Cid(Directory::new(Naming::default()).store(self).await?.cid)),
        }
    }

    pub(crate) async fn edit_files(self: &Arc<Self>, path: &[String], edit: Edit) -> Result<(), ConnectorError> {
        check_depth(path)?;
        self.replace_root(self.store.lease(), |root| self.edited(root, path, edit)).await
    }

    pub(crate) async fn write_file(
        self: &Arc<Self>,
        path: &[String],
        write: FileWrite,
        data: ContentBytes,
    ) -> Result<(), ConnectorError> {
        check_depth(path)?;
        let lease = self.store.lease();
        // The data of a write can take long to arrive, and other changes go on meanwhile.
        let written = write::store(self, path, write, data).await?;
        self.replace_root(lease, |root| written.link(self, root, path)).await
    }

    /// If the block of the current root is lost, nothing could be changed. So that root becomes a directory in the saved one.
    pub(crate) async fn restore_files(self: &Arc<Self>, saved: Cid) -> Result<String, ConnectorError> {
        let stored = |cid: Cid| self.blocking(move |node| node.store.get(&cid));
        let path = [format!("restored-{saved}")];
        let link = async |root: Cid, path: &[String], entry: Entry| {
            let way = Way::to(self, root, path, None).await?;
            match way.found {
                Some(found) if found.cid == entry.cid => Ok(root),
                Some(_) => Err(invalid(format!("{} exists, and has changed (move or remove it)", text(path)))),
                None => way.set(Some(entry)).await,
            }
        };
        let change = async |root: Cid| {
            stored(saved).await?.ok_or_else(|| invalid("the block of its root is missing"))?;
            let entry = self.entry_of(saved).await?;
            match stored(root).await? {
                Some(block) if root == saved || decoded(&block)?.0.links.is_empty() => Ok(saved),
                Some(_) => link(root, &path, entry).await,
                None => link(saved, &[format!("lost-{root}")], Entry { cid: *root, tsize: 0 }).await,
            }
        };
        self.replace_root(self.store.lease(), change).await?;
        // What the backup lacks is lost.
        self.doubt_files();
        self.blocking(Self::trace_files).await?;
        let is_below = Way::to(self, self.files_root().await?, &path, None).await?.found.is_some();
        Ok(text(if is_below { &path } else { &[] }))
    }

    /// Replaces the root durably by what `change` makes of it. `lease` protects the new blocks until then.
    async fn replace_root<F>(
        self: &Arc<Self>,
        lease: Lease,
        change: impl FnOnce(Cid) -> F,
    ) -> Result<(), ConnectorError>
    where
        F: Future<Output = Result<Cid, ConnectorError>>,
    {
        let mut turn = Arc::clone(&self.own.editing).lock_owned().await;
        let root = change(self.files_root().await?).await?;
        let commit = self.blocking(move |node| {
            // This runs even if the caller gives up, so it has the turn, for which the next change waits.
            node.store.commit(&lease)?;
            let datastore = &*node.own.datastore;
            let mut batch = Batch::new();
            turn.note_change(datastore, stored_root(datastore)?, &mut batch)?;
            batch.put(Table::BlockMeta, ROOT.to_vec(), root.to_bytes());
            batch.put(Table::BlockMeta, saved::NOTED.to_vec(), root.to_bytes());
            datastore.write(batch)?;
            datastore.sync()?;
            saved::save(&node.own.folder, datastore).map_err(BlockError::from)
        });
        commit.await
    }

    async fn edited(self: &Arc<Self>, root: Cid, path: &[String], edit: Edit) -> Result<Cid, ConnectorError> {
        match edit {
            Edit::MakeDirectory { parents, form, attributes } => {
                let naming = naming(&form)?;
                let way = Way::to(self, root, path, parents.then_some(&naming)).await?;
                match way.found {
                    Some(_) if parents && way.is_directory().await? => Ok(root),
                    Some(_) => Err(invalid("file already exists")),
                    None => {
                        let attributes = with_attributes(Attributes::NONE, attributes);
                        let new = Directory { attributes, ..Directory::new(naming(way.naming())) };
                        way.set(Some(new.store(self).await?)).await
                    }
                }
            }
            Edit::Link { cid, parents, force } => {
                let entry = self.entry_of(cid).await?;
                self.blocking(move |node| node.note_link(root, cid)).await?;
                let way = Way::to(self, root, path, parents.then_some(&|naming| naming)).await?;
                if way.found.is_some() && (!force || way.is_directory().await?) {
                    return Err(exists());
                }
                way.set(Some(entry)).await
            }
            Edit::Move { to } => self.moved(root, path, to).await,
            // No other change can give up a root that is lost.
            Edit::Remove { recursive: true }
                if path.is_empty() && self.blocking(move |node| node.store.get(&root)).await?.is_none() =>
            {
                if let Some(disk) = self.store.lost_disk() {
                    return Err(invalid(format!(
                        "the files can be on the disk {disk}, which is absent (bring it back, or remove it from the configuration)"
                    )));
                }
                Ok(Cid(Directory::new(Naming::default()).store(self).await?.cid))
            }
            Edit::Remove { recursive } => {
                let way = Way::to(self, root, path, None).await?;
                way.found.ok_or_else(no_such_file)?;
                if !recursive && !path.is_empty() && way.is_directory().await? {
                    return Err(invalid("path is a directory, use -r to remove directories"));
                }
                way.set(None).await
            }
            Edit::SetAttributes(attributes) => {
                let way = Way::to(self, root, path, None).await?;
                let entry = self.with_attributes(way.found.ok_or_else(no_such_file)?, attributes).await?;
                way.set(Some(entry)).await
            }
            Edit::SetForm(form) => {
                let way = Way::to(self, root, path, None).await?;
                let read = Directory::read(self, Cid(way.found.ok_or_else(no_such_file)?.cid)).await?;
                let mut directory = read.ok_or_else(|| invalid("can only update directories"))?;
                directory.naming = naming(&form)?(directory.naming);
                way.set(Some(directory.store(self).await?)).await
            }
        }
    }

    async fn moved(self: &Arc<Self>, root: Cid, from: &[String], mut to: Vec<String>) -> Result<Cid, ConnectorError> {
        let source = Way::to(self, root, from, None).await?;
        let (entry, name) =
            (source.found.ok_or_else(no_such_file)?, from.last().ok_or_else(|| invalid("cannot move root"))?);
        if from != to && Way::to(self, root, &to, None).await?.is_directory().await? {
            to.push(name.clone());
        }
        check_depth(&to)?;
        if from == to {
            return Ok(root);
        }
        if to.starts_with(from) {
            return Err(invalid(format!("cannot move {} into itself", text(from))));
        }
        let target = Way::to(self, source.set(None).await?, &to, None).await?;
        if target.is_directory().await? {
            return Err(exists());
        }
        target.set(Some(entry)).await
    }

    /// The entry that links to a file or directory.
    async fn entry_of(self: &Arc<Self>, cid: Cid) -> Result<Entry, ConnectorError> {
        if self.stat(cid).await?.kind == ContentKind::Data {
            return Err(invalid(format!("{cid} is neither a file nor a directory")));
        }
        let block = self.read_block(cid).await?;
        let links = if cid.codec() == dag::RAW { Vec::new() } else { decoded(&block)?.0.links };
        Ok(Entry {
            cid: *cid,
            tsize: links.iter().fold(block.len() as u64, |size, link| size.saturating_add(link.tsize)),
        })
    }

    /// Stores the root block of an entry with other attributes. A raw block cannot have any, so it gets a parent.
    async fn with_attributes(
        self: &Arc<Self>,
        entry: Entry,
        attributes: FileAttributes,
    ) -> Result<Entry, ConnectorError> {
        let block = self.read_block(Cid(entry.cid)).await?;
        let (mut root, mut unixfs) = match (entry.cid.codec(), block.len() as u64) {
            (dag::RAW, size) => (
                pb::Node {
                    links: vec![pb::Link { cid: entry.cid, name: String::new(), tsize: size }],
                    ..pb::Node::default()
                },
                pb::UnixFs { file_size: Some(size), block_sizes: vec![size], ..pb::UnixFs::new(pb::Kind::File) },
            ),
            _ if !pb::has_utf8_names(&block) => return Err(invalid("it has an entry whose name is not UTF-8")),
            _ => decoded(&block)?,
        };
        unixfs.attributes = with_attributes(unixfs.attributes, attributes);
        root.data = unixfs.encode();
        let data = root.encode();
        let cid = directory::naming_of(&entry.cid).cid(dag::DAG_PB, &data);
        self.store_blocks(vec![dag::Block { cid, data }]).await?;
        self.entry_of(Cid(cid)).await
    }

    async fn store_blocks(self: &Arc<Self>, blocks: Vec<dag::Block>) -> Result<(), ConnectorError> {
        let blocks: Vec<_> = blocks.into_iter().map(|block| (block.cid, block.data)).collect();
        self.blocking(move |node| node.store.put_verified(&blocks)).await
    }
}

fn decoded(block: &bytes::Bytes) -> Result<(pb::Node, pb::UnixFs), ConnectorError> {
    let read = pb::Node::decode(block).and_then(|node| Ok((pb::UnixFs::decode(&node.data)?, node)));
    read.map(|(unixfs, node)| (node, unixfs)).map_err(|error| invalid(error.to_string()))
}
