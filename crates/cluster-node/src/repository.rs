//! The repository of an embedded IPFS node whose peer is not running: imports CAR files, and everything that a Kubo has
//! pinned.

use crate::choice::ConnectorChoice;
use crate::config::Configuration;
use crate::datastore::{self, Store};
use crate::folder::Folder;
use crate::ports::SystemClock;
use crate::state::{Offline, OfflineError};
use cluster_component::errors::{ConnectorError, StartError};
use cluster_embedded::EmbeddedConfig;
use cluster_ipfs::Source;
use cluster_peer::cluster::{is_upload, keep_root, release_roots};
use cluster_types::store::{Datastore, StoreError};
use cluster_types::{Cid, IpfsPin, IpfsPinStatus};
use dag::links::LinksError;
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

/// How many bytes of a file are read at a time.
const READ_BYTES: usize = 256 << 10;

/// How many pins of a Kubo are made durable together. If the import is interrupted, about this many are fetched again.
const PINS_AT_ONCE: usize = 256;

/// How many pins of a Kubo are fetched at the same time. Most are small, and each has to wait for answers.
const FETCHES_AT_ONCE: usize = 8;

/// When the blocks of the fetched pins have this many bytes, these pins are made durable, even if there are fewer than
/// [`PINS_AT_ONCE`].
const BYTES_AT_ONCE: u64 = 256 << 20;

/// The longest line in the temporary list of pins, in bytes. It contains a CID and the kind of the pin.
const LINE_MAX: u64 = 1 << 10;

/// Why work on the repository failed. What was pinned before stays pinned.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepositoryError {
    /// The peer has no embedded node.
    #[error(
        "this peer has no embedded IPFS node: its ipfs_connector is ipfshttp (the Kubo at {0}). Import into Kubo \
         (`ipfs dag import`), or choose ipfs_connector.embedded in service.json"
    )]
    NotEmbedded(String),
    /// The repository could not be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The datastore failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The imported data are invalid, the Kubo failed, or a disk operation failed.
    #[error(transparent)]
    Node(#[from] ConnectorError),
    /// The file could not be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file has no roots, so there is nothing to pin.
    #[error("the file has no roots to pin: create a CAR file with roots (`ipfs dag export CID`)")]
    NoRoots,
    /// The pinset could not be read.
    #[error(transparent)]
    Pinset(#[from] OfflineError),
    /// Any root can belong to a pin that the peer does not know.
    #[error("the peer may lack its pinset: start it, run `ipfs-cluster-ctl ipfs gc` when it has the pinset, and retry")]
    LacksPinset,
    /// The CID is in the pinset, or the node has not pinned it.
    #[error(
        "nothing was changed, because `embedded ls` does not list {0} (for the pinset, use `ipfs-cluster-ctl pin rm`)"
    )]
    NotLocal(Cid),
}

/// Gets the progress of an import.
pub trait Watcher {
    /// This many more bytes have been read.
    fn read(&mut self, bytes: u64);

    /// This many pins will be imported.
    fn expects(&mut self, pins: u64);

    /// This pin is durable. `since_now` is false if it was already pinned before the import.
    fn holds(&mut self, pin: &IpfsPin, since_now: bool);

    /// This pin could not be imported. The import continues with the next one.
    fn failed(&mut self, root: &dyn Display, error: &ConnectorError);
}

/// The repository. The caller must hold the folder's lock while it is open.
#[derive(Debug)]
pub struct Repository {
    node: cluster_embedded::Repository,
    store: Arc<Store>,
}

impl Repository {
    /// Opens the repository, and repairs what a crash has left.
    ///
    /// # Errors
    /// When the configuration uses another daemon, or the folder cannot be used.
    pub fn open(configuration: &Configuration, folder: &Folder) -> Result<Self, RepositoryError> {
        Self::open_by(cluster_embedded::Repository::open, configuration, folder)
    }

    /// Builds the index from the segments that are in the folder now, whichever folder it has described. Returns their
    /// size in bytes.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn rebuild(configuration: &Configuration, folder: &Folder) -> Result<u64, RepositoryError> {
        let repository = Self::open_by(cluster_embedded::Repository::rebuild, configuration, folder)?;
        let bytes = repository.node.bytes();
        repository.close()?;
        // The list of the imported roots can be lost with the folder, while the datastore still has their pins.
        let local = match Self::local_roots(configuration, folder) {
            Err(RepositoryError::LacksPinset) => return Ok(bytes),
            local => local?,
        };
        let repository = Self::open(configuration, folder)?;
        repository.node.keep_pinned(&local)?;
        repository.close().map(|()| bytes)
    }

    /// The imported roots, and others that the node has pinned and the pinset lacks. This takes about 200 bytes of memory for each pin.
    ///
    /// # Errors
    /// As [`open`](Self::open), and when the peer can lack its pinset.
    pub fn local_roots(configuration: &Configuration, folder: &Folder) -> Result<BTreeSet<Cid>, RepositoryError> {
        let repository = Self::open(configuration, folder)?;
        let mut roots = repository.node.roots()?;
        roots.retain(|root| is_upload(&*repository.store, root) != Ok(true));
        let imported = Vec::from_iter(roots.iter().copied().filter(|root| repository.node.is_kept(root)));
        repository.close()?;
        let state = Offline::open(configuration, folder)?;
        if state.awaits_pinset()? || state.is_new_or_cleaned()? {
            return Err(RepositoryError::LacksPinset);
        }
        state.each(&mut |pin| {
            roots.remove(&pin.cid);
        })?;
        roots.extend(imported);
        Ok(roots)
    }

    /// Has the peer unpin some of the [local roots](Self::local_roots), unless a member has pinned them since its last run.
    ///
    /// # Errors
    /// As for those, and when a CID is not among them. Nothing is unpinned then.
    pub fn unpin_local(configuration: &Configuration, folder: &Folder, cids: &[Cid]) -> Result<(), RepositoryError> {
        let local = Self::local_roots(configuration, folder)?;
        if let Some(other) = cids.iter().find(|cid| !local.contains(cid)) {
            return Err(RepositoryError::NotLocal(*other));
        }
        let repository = Self::open(configuration, folder)?;
        release_roots(&*repository.store, cids)?;
        repository.node.release(cids)?;
        repository.close()
    }

    fn open_by(
        open: impl FnOnce(&EmbeddedConfig, &Path, Arc<dyn Datastore>) -> Result<cluster_embedded::Repository, StartError>,
        configuration: &Configuration,
        folder: &Folder,
    ) -> Result<Self, RepositoryError> {
        let config = match &configuration.connector {
            ConnectorChoice::Embedded(config) => config,
            other => return Err(RepositoryError::NotEmbedded(other.address().to_owned())),
        };
        folder.create()?;
        let store = datastore::open(configuration, folder)?;
        let shared = Arc::clone(&store) as Arc<dyn Datastore>;
        Ok(Self { node: open(config, &folder.embedded(), shared)?, store })
    }

    /// Imports a CAR file, and pins its roots recursively: all of them, or none. If all roots are pinned and whole, the
    /// rest of the file is not read.
    ///
    /// # Errors
    /// When the file is invalid or lacks blocks below its roots, or a disk operation fails.
    pub fn import_car(&self, file: &mut impl Read, watcher: &mut dyn Watcher) -> Result<(), RepositoryError> {
        let (mut car, mut buffer, mut begun) = (self.node.car(), vec![0; READ_BYTES], false);
        loop {
            let count = match file.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            car.push(&buffer[..count])?;
            watcher.read(count as u64);
            if let Some(roots) = car.roots().filter(|_| !begun) {
                begun = true;
                let pins = recursive(roots);
                if pins.is_empty() {
                    return Err(RepositoryError::NoRoots);
                }
                // A root that is in its CID can be a placeholder, which says nothing about the blocks.
                if !roots.iter().any(|root| dag::is_inline(root)) && self.holds_all(&pins)? {
                    self.keep(&pins)?;
                    pins.iter().for_each(|pin| watcher.holds(pin, false));
                    return Ok(());
                }
            }
        }
        let pins = recursive(&car.finish()?);
        self.node.check(&pins)?;
        self.pin(&pins)?;
        pins.iter().for_each(|pin| watcher.holds(pin, true));
        Ok(())
    }

    /// Only whole content stops being an upload, which the peer would release.
    fn keep(&self, pins: &[IpfsPin]) -> Result<(), RepositoryError> {
        pins.iter().try_for_each(|pin| keep_root(&*self.store, &pin.cid))?;
        Ok(self.node.keep(pins)?)
    }

    fn pin(&self, pins: &[IpfsPin]) -> Result<(), RepositoryError> {
        self.node.pin(pins)?;
        self.keep(pins)
    }

    fn holds_all(&self, pins: &[IpfsPin]) -> Result<bool, ConnectorError> {
        for pin in pins {
            if !self.node.holds(pin)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Imports all pins of a Kubo: recursive pins with all their blocks, direct pins with one block. What is pinned
    /// and whole here is not fetched. Shards are not reported, because their roots are unknown here.
    ///
    /// `address` is a URL or a multiaddr.
    ///
    /// # Errors
    /// When the Kubo does not answer (any more), or a disk operation fails. If only a single pin cannot be imported,
    /// that is reported to the watcher, and is not an error.
    pub fn import_kubo(&self, address: &str, watcher: &mut dyn Watcher) -> Result<(), RepositoryError> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        runtime.block_on(async {
            let source = Source::new(address, Arc::new(SystemClock::new()))?;
            let (list, count) = list_of(&source, watcher).await?;
            watcher.expects(count);
            let mut fetched = Fetched { repository: self, pins: Vec::new(), bytes: 0 };
            // Several pins are fetched at the same time, and all of them report their progress.
            let watcher = RefCell::new(watcher);
            let bring = |pin: Result<IpfsPin, RepositoryError>| async {
                let pin = pin?;
                let came = if self.node.holds(&pin)? { None } else { Some(self.fetch(&source, &pin, &watcher).await) };
                Ok::<_, RepositoryError>((pin, came))
            };
            let mut pins = stream::iter(list).map(bring).buffer_unordered(FETCHES_AT_ONCE);
            while let Some((pin, came)) = pins.try_next().await? {
                match came {
                    None => {
                        self.keep(std::slice::from_ref(&pin))?;
                        watcher.borrow_mut().holds(&pin, false);
                    }
                    Some(Ok(bytes)) => fetched.add(pin, bytes, *watcher.borrow_mut())?,
                    Some(Err(trouble)) => {
                        let (error, is_end) = trouble.judge(&source).await;
                        if is_end {
                            fetched.flush(*watcher.borrow_mut())?;
                            return Err(error.into());
                        }
                        watcher.borrow_mut().failed(&pin.cid, &error);
                    }
                }
            }
            drop(pins);
            fetched.flush(watcher.into_inner())
        })
    }

    /// Fetches all blocks of a pin. Returns how many bytes were received.
    async fn fetch(&self, source: &Source, pin: &IpfsPin, watcher: &RefCell<&mut dyn Watcher>) -> Result<u64, Trouble> {
        if pin.status == IpfsPinStatus::Direct {
            let data = source.block(&pin.cid).await.map_err(Trouble::There)?;
            let bytes = data.len() as u64;
            self.node.put(&pin.cid, data).map_err(Trouble::Here)?;
            watcher.borrow_mut().read(bytes);
            return Ok(bytes);
        }
        if pin.status == IpfsPinStatus::Indirect {
            return self.fetch_shard(source, &pin.cid, watcher).await;
        }
        let mut export = source.export(&pin.cid).await.map_err(Trouble::There)?;
        let (mut car, mut bytes) = (self.node.car(), 0);
        while let Some(piece) = export.next().await.map_err(Trouble::There)? {
            car.push(&piece).map_err(Trouble::Here)?;
            watcher.borrow_mut().read(piece.len() as u64);
            bytes += piece.len() as u64;
        }
        car.finish().map_err(Trouble::Here)?;
        self.node.check(std::slice::from_ref(pin)).map_err(Trouble::Here)?;
        Ok(bytes)
    }

    /// Fetches the node of a shard, and the blocks that it links to, unless they are here.
    async fn fetch_shard(
        &self,
        source: &Source,
        shard: &Cid,
        watcher: &RefCell<&mut dyn Watcher>,
    ) -> Result<u64, Trouble> {
        let mut walk = dag::links::Walk::to_depth(**shard, Some(1));
        let mut bytes = 0;
        while let Some(cid) = walk.next().map(Cid) {
            if !walk.needs_links(&cid) && self.node.check(&[IpfsPin { cid, status: IpfsPinStatus::Direct }]).is_ok() {
                continue;
            }
            let data = source.block(&cid).await.map_err(Trouble::There)?;
            if cid != *shard {
                bytes += data.len() as u64;
                watcher.borrow_mut().read(data.len() as u64);
            }
            self.node.put(&cid, data.clone()).map_err(Trouble::Here)?;
            let invalid = |error: LinksError| Trouble::Here(ConnectorError::Invalid(error.to_string()));
            walk.supply(&cid, &data).map_err(invalid)?;
        }
        Ok(bytes)
    }

    /// Closes the repository.
    ///
    /// # Errors
    /// When a disk operation fails.
    pub fn close(self) -> Result<(), RepositoryError> {
        self.node.close()?;
        Ok(self.store.close()?)
    }
}

fn recursive(roots: &[Cid]) -> Vec<IpfsPin> {
    let roots: BTreeSet<&Cid> = roots.iter().collect();
    roots.into_iter().map(|cid| IpfsPin { cid: *cid, status: IpfsPinStatus::Recursive }).collect()
}

/// Which side failed when a pin could not be imported.
enum Trouble {
    /// The Kubo failed.
    There(ConnectorError),
    /// The data that it sent are invalid, or a disk operation failed.
    Here(ConnectorError),
}

impl Trouble {
    /// Returns the error, and whether it ends the whole import, or concerns only this pin.
    async fn judge(self, source: &Source) -> (ConnectorError, bool) {
        match self {
            Self::Here(error) => {
                let is_end = matches!(error, ConnectorError::Full(_) | ConnectorError::Unavailable(_));
                (error, is_end)
            }
            Self::There(error) => {
                let is_end = error.is_retryable() && !source.answers().await;
                (error, is_end)
            }
        }
    }
}

/// Pins whose blocks were fetched, but that are not durable yet.
struct Fetched<'a> {
    repository: &'a Repository,
    pins: Vec<IpfsPin>,
    bytes: u64,
}

impl Fetched<'_> {
    fn add(&mut self, pin: IpfsPin, bytes: u64, watcher: &mut dyn Watcher) -> Result<(), RepositoryError> {
        self.pins.push(pin);
        self.bytes += bytes;
        if self.pins.len() < PINS_AT_ONCE && self.bytes < BYTES_AT_ONCE { Ok(()) } else { self.flush(watcher) }
    }

    fn flush(&mut self, watcher: &mut dyn Watcher) -> Result<(), RepositoryError> {
        self.repository.pin(&self.pins)?;
        self.pins
            .drain(..)
            .filter(|pin| pin.status != IpfsPinStatus::Indirect)
            .for_each(|pin| watcher.holds(&pin, true));
        self.bytes = 0;
        Ok(())
    }
}

/// Returns the pins of a Kubo, and how many there are besides shards. They are kept in a temporary file, because there
/// can be millions. The whole list is read before anything is fetched, because the Kubo cannot change its pins while it
/// sends the list.
async fn list_of(
    source: &Source,
    watcher: &mut dyn Watcher,
) -> Result<(impl Iterator<Item = Result<IpfsPin, RepositoryError>> + use<>, u64), RepositoryError> {
    let (mut out, mut count) = (BufWriter::new(tempfile::tempfile()?), 0);
    for status in [IpfsPinStatus::Recursive, IpfsPinStatus::Direct] {
        let mut pins = source.pins(status).await?;
        while let Some(listed) = pins.next().await? {
            let unsupported = |(root, error): &(String, _)| watcher.failed(root, error);
            let Ok(pin) = listed.inspect_err(unsupported) else { continue };
            let kind = match pin.status {
                IpfsPinStatus::Direct => 'd',
                IpfsPinStatus::Indirect => 's',
                _ => 'r',
            };
            writeln!(out, "{kind}{}", pin.cid)?;
            count += u64::from(kind != 's');
        }
    }
    let mut file: File = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    let mut lines = BufReader::new(file);
    let next = move || {
        let mut line = String::new();
        match lines.by_ref().take(LINE_MAX).read_line(&mut line) {
            Ok(0) => None,
            Ok(_) => Some(pin_of(line.trim_end()).ok_or_else(|| damaged(&line))),
            Err(error) => Some(Err(error.into())),
        }
    };
    Ok((std::iter::from_fn(next), count))
}

fn pin_of(line: &str) -> Option<IpfsPin> {
    let (kind, cid) = line.split_at_checked(1)?;
    let status = match kind {
        "d" => IpfsPinStatus::Direct,
        "s" => IpfsPinStatus::Indirect,
        _ => IpfsPinStatus::Recursive,
    };
    Some(IpfsPin { cid: cid.parse().ok()?, status })
}

fn damaged(line: &str) -> RepositoryError {
    io::Error::other(format!("the temporary list of pins is damaged: {line:?}")).into()
}
