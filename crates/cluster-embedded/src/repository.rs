//! The blocks and pins of a node that is not running, and the import of CAR files into it.
//!
//! Content is pinned only when all of it is stored and durable. An import that stops early leaves blocks that a garbage
//! collection removes. It can be repeated, and blocks that are stored already are not written again.

use crate::config::EmbeddedConfig;
use crate::disks::{Accept, open_blocks};
use crate::fetch::unwalkable;
use crate::imports::{Extent, Imports};
use crate::listing::each_pin;
use crate::marker;
use crate::pins::{Held, Pins};
use crate::store::{BlockError, Blockstore, DiskState};
use bytes::Bytes;
use cluster_component::errors::{ConnectorError, StartError};
use cluster_types::store::Datastore;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus};
use dag::car::read::{CarError, Item, Reader};
use dag::links::Walk;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// How many bytes of blocks are collected for one write.
const WRITE_BYTES: usize = 4 << 20;

/// How many bytes of a file are read at a time. This much is in memory, besides the blocks for one write.
const PIECE_BYTES: usize = 1 << 20;

/// Blocks and pins, without a node that serves them. Its methods block on the disk.
#[derive(Debug)]
pub struct Repository {
    store: Blockstore,
    pins: Pins,
    imports: Imports,
}

impl Repository {
    /// Opens the node's folder, and creates it if it does not exist. No other process can have it open.
    ///
    /// # Errors
    /// When the folder or the datastore cannot be used.
    pub fn open(config: &EmbeddedConfig, folder: &Path, store: Arc<dyn Datastore>) -> Result<Self, StartError> {
        Self::open_with(config, folder, store, Accept::Own)
    }

    fn open_with(
        config: &EmbeddedConfig,
        folder: &Path,
        store: Arc<dyn Datastore>,
        accept: Accept,
    ) -> Result<Self, StartError> {
        let failed = |reason| StartError { component: "embedded", reason };
        let blocks = open_blocks(config, folder, &store, accept).map_err(failed)?;
        let imports = Imports::open(folder).map_err(|error| failed(error.to_string()))?;
        Ok(Self { store: blocks, pins: Pins::new(store), imports })
    }

    /// Opens the folder as it is, also if the datastore describes another one, and builds the index from its segments.
    /// Each pin is checked, or fetched again, when the peer runs. No block is removed.
    ///
    /// # Errors
    /// When the folder, one of the disks or the datastore cannot be used.
    pub fn rebuild(config: &EmbeddedConfig, folder: &Path, store: Arc<dyn Datastore>) -> Result<Self, StartError> {
        let failed = |reason| StartError { component: "embedded", reason };
        if let Some(disk) = crate::disks::find_absent(config, &*store).map_err(|error| failed(error.to_string()))? {
            return Err(failed(format!(
                "nothing was changed, because the disk {disk} is missing: mount it, or remove it from \
                 ipfs_connector.embedded.disks"
            )));
        }
        // Only the folder of that peer knew its imported roots and its mutable file system.
        if crate::disks::has_foreign_blocks(config, folder) {
            let noted = std::fs::create_dir_all(folder).and_then(|()| cluster_component::pins_lost::note_older(folder));
            noted.map_err(|error| failed(error.to_string()))?;
        }
        marker::forget_folder(&store).map_err(|error| failed(error.to_string()))?;
        let rebuilt = Self::open_with(config, folder, store, Accept::AnyBlocks)?;
        if let Some((disk, reason)) = rebuilt.store.disk_states().into_iter().find_map(|(disk, state)| match state {
            DiskState::Lost(reason) => Some((disk, reason)),
            _ => None,
        }) {
            return Err(failed(format!(
                "the index lacks the blocks of the disk {disk}, which cannot be used ({reason}): repair it, or copy it to one \
                 that can be written, and rebuild again. No block was removed"
            )));
        }
        rebuilt.store.begin_generations().map_err(|error| failed(error.to_string()))?;
        Ok(rebuilt)
    }

    /// Has the datastore record the state of the disks. It counts as older than one that is away now.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn note_disks(config: &EmbeddedConfig, folder: &Path, store: Arc<dyn Datastore>) -> Result<(), StartError> {
        let blocks = Self::open(config, folder, store)?.store;
        let noted = blocks.end_adoption().and_then(|()| blocks.close());
        noted.map_err(|error| StartError { component: "embedded", reason: error.to_string() })
    }

    /// The size of all segments in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.store.bytes()
    }

    /// Whether the root is already pinned in this way, or pinned recursively although a direct pin would be enough. It
    /// reads all of its blocks, because the source of an import is often deleted next.
    ///
    /// # Errors
    /// When the pins cannot be read.
    pub fn holds(&self, pin: &IpfsPin) -> Result<bool, ConnectorError> {
        let held = self.pins.get(&pin.cid).map_err(BlockError::from)?;
        let is_better = |held: &Held| pin.status == IpfsPinStatus::Direct && held.status == IpfsPinStatus::Recursive;
        let is_pinned =
            held.is_some_and(|held| !held.is_damaged && (held.satisfies(depth_of(pin)) || is_better(&held)));
        // A check would read below the blocks of a shard.
        Ok(is_pinned && pin.status != IpfsPinStatus::Indirect && self.check(std::slice::from_ref(pin)).is_ok())
    }

    /// Keeps these roots, whatever becomes of their pins, until a request takes their place. That is durable after the next
    /// [`pin`](Self::pin), or [`close`](Self::close).
    ///
    /// # Errors
    /// When the disk reports an error.
    pub fn keep(&self, pins: &[IpfsPin]) -> Result<(), ConnectorError> {
        Ok(self.imports.add(&Vec::from_iter(pins.iter().map(|pin| (pin.cid, Extent::of(pin.status)))))?)
    }

    /// The same for roots that are pinned, in the way of their pins.
    ///
    /// # Errors
    /// When the pins cannot be read, or the disk reports an error.
    pub fn keep_pinned(&self, roots: &BTreeSet<Cid>) -> Result<(), ConnectorError> {
        let mut pins = Vec::new();
        for cid in roots {
            let held = self.pins.get(cid).map_err(BlockError::from)?;
            pins.extend(held.and_then(|held| match held.depth {
                None | Some(0) => Some(IpfsPin { cid: *cid, status: held.status }),
                Some(1) => Some(IpfsPin { cid: *cid, status: IpfsPinStatus::Indirect }),
                Some(_) => None,
            }));
        }
        self.keep(&pins)
    }

    /// The opposite of [`keep`](Self::keep).
    ///
    /// # Errors
    /// When the disk reports an error.
    pub fn release(&self, roots: &[Cid]) -> Result<(), ConnectorError> {
        Ok(self.imports.end(roots).and_then(|()| self.imports.sync())?)
    }

    /// Stores a single block. It is durable as soon as something is pinned.
    ///
    /// # Errors
    /// When the block does not match its CID, or cannot be written.
    pub fn put(&self, cid: &Cid, data: Bytes) -> Result<(), ConnectorError> {
        Ok(self.store.put(&[(**cid, data)])?)
    }

    /// Begins the import of a CAR file.
    #[must_use]
    pub fn car(&self) -> CarIntake<'_> {
        CarIntake { repository: self, reader: Reader::default(), roots: None, batch: Vec::new(), bytes: 0 }
    }

    /// Reads all blocks of these pins. Takes 16 to 40 bytes of memory for each block.
    ///
    /// # Errors
    /// When a block is missing, or its links cannot be read.
    pub fn check(&self, pins: &[IpfsPin]) -> Result<(), ConnectorError> {
        let mut checker = self.store.checker();
        let mut walk: Option<Walk> = None;
        for pin in pins {
            let root = *pin.cid;
            if pin.status == IpfsPinStatus::Direct {
                checker.get(&root)?.ok_or_else(|| not_whole(&root, &root))?;
                continue;
            }
            // Blocks that belong to several pins are checked only once.
            let walk = match &mut walk {
                Some(walk) => {
                    walk.also(root);
                    walk
                }
                none => none.insert(Walk::new(root)),
            };
            while let Some(cid) = walk.next() {
                let data = checker.get(&cid)?.ok_or_else(|| not_whole(&root, &cid))?;
                walk.supply(&cid, &data).map_err(|e| unwalkable(&e))?;
            }
        }
        Ok(())
    }

    /// Writes all of these pins at once, durably. All blocks of each must have been read before. A shard is `Indirect`.
    ///
    /// # Errors
    /// When the disk reports an error. Nothing is pinned then.
    pub fn pin(&self, pins: &[IpfsPin]) -> Result<(), ConnectorError> {
        self.store.sync()?;
        let rows: Vec<(Cid, i32)> = pins.iter().map(|pin| (pin.cid, depth_of(pin))).collect();
        self.pins.set_all(&rows).map_err(BlockError::from)?;
        self.keep(pins)?;
        Ok(self.imports.sync()?)
    }

    /// Whether a root is [kept](Self::keep).
    #[must_use]
    pub fn is_kept(&self, root: &Cid) -> bool {
        self.imports.contains(root)
    }

    /// The roots of all pins and imports.
    ///
    /// # Errors
    /// When the pins cannot be read.
    pub fn roots(&self) -> Result<BTreeSet<Cid>, ConnectorError> {
        let mut roots = BTreeSet::from_iter(self.imports.all().into_iter().map(|(cid, _)| cid));
        each_pin(&self.pins, &mut |held| {
            roots.insert(held.cid);
            Ok(())
        })?;
        Ok(roots)
    }

    /// Closes it properly, so that the next start need not check the last segments.
    ///
    /// # Errors
    /// When the disk reports an error.
    pub fn close(self) -> Result<(), ConnectorError> {
        Ok(self.imports.sync().and(self.store.close())?)
    }
}

fn depth_of(pin: &IpfsPin) -> i32 {
    Extent::of(pin.status).max_depth()
}

fn unreadable(error: &CarError) -> ConnectorError {
    ConnectorError::Invalid(match error {
        CarError::Empty => "not a CAR file: it is empty".into(),
        CarError::Truncated => "truncated, or not a CAR file (unexpected EOF): copy or export it again".into(),
        CarError::WrongHash(..) => format!("{error}: a block in the file is damaged, export it again"),
        other => format!("not a valid CAR file of version 1 or 2: {other}"),
    })
}

fn not_whole(root: &cid::Cid, missing: &cid::Cid) -> ConnectorError {
    let text = format!("the DAG of {root} is incomplete: block {missing} is neither in the import nor already stored");
    ConnectorError::NotFound(text)
}

/// The import of a CAR file. If it is dropped early, its blocks stay until the next garbage collection.
#[derive(Debug)]
pub struct CarIntake<'a> {
    repository: &'a Repository,
    reader: Reader,
    roots: Option<Vec<Cid>>,
    batch: Vec<(cid::Cid, Bytes)>,
    bytes: usize,
}

impl CarIntake<'_> {
    /// Adds the next bytes of the file. Blocks are checked against their CIDs and stored.
    ///
    /// # Errors
    /// When this is not a CAR file, a block does not match its CID, or the disk reports an error.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), ConnectorError> {
        for piece in bytes.chunks(PIECE_BYTES) {
            let (roots, batch, size) = (&mut self.roots, &mut self.batch, &mut self.bytes);
            let pushed = self.reader.push(piece, &mut |item| match item {
                Item::Roots(listed) => *roots = Some(listed.into_iter().map(Cid).collect()),
                Item::Block(block) => {
                    *size += block.data.len();
                    batch.push((block.cid, block.data));
                }
            });
            pushed.map_err(|e| unreadable(&e))?;
            if self.bytes >= WRITE_BYTES {
                self.write()?;
            }
        }
        Ok(())
    }

    /// The roots in the header of the file, as soon as they are known.
    #[must_use]
    pub fn roots(&self) -> Option<&[Cid]> {
        self.roots.as_deref()
    }

    /// Must be called at the end of the file. Returns its roots. All blocks are stored then, but not pinned yet.
    ///
    /// # Errors
    /// When the file is not complete, or the disk reports an error.
    pub fn finish(mut self) -> Result<Vec<Cid>, ConnectorError> {
        self.write()?;
        self.reader.finish().map_err(|e| unreadable(&e))?;
        Ok(self.roots.unwrap_or_default())
    }

    fn write(&mut self) -> Result<(), ConnectorError> {
        self.repository.store.put(&self.batch)?;
        self.batch.clear();
        self.bytes = 0;
        Ok(())
    }
}
