//! Turns uploaded entries into blocks: cuts files, builds directories, sends the blocks to where they are stored, and
//! sends the client a line for each entry that is done.

use super::cutter::{Cutter, threads};
use super::dags::Dags;
use super::destinations::Destinations;
use super::quota::QuotaCounter;
use super::scratch::Room;
use super::sharded::Shards;
use bytes::Bytes;
use cluster_component::allowance::Allowance;
use cluster_component::component::IpfsConnector;
use cluster_component::component::{Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_component::ports::Block;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_types::account::Size;
use cluster_types::{AddFormat, AddParams, Added, Cid, PeerId, Timestamp};
use dag::file::Options;
use dag::options::Chunker;
use dag::pb::Attributes;
use dag::tree::{Directory, Entry, Form, TreeError, symlink};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;

/// The client receives a progress line each time this many bytes were read.
const PROGRESS_BYTES: u64 = 262_144;

/// The number of finished directory blocks that can wait to be sent.
const DIRECTORIES_AHEAD: usize = 16;

/// The longest path: twice that of Linux. Each directory on it gets a line with its own path.
const PATH_BYTES_MAX: usize = 8 << 10;

/// With smaller chunks, even a small upload fills the queues of blocks, which then take [`QUEUES_BYTES`].
const TINY_CHUNK_BYTES: usize = 256;
const QUEUES_BYTES: usize = 8 << 20;

/// The results of building directories, in order.
enum Made {
    Block(dag::Block),
    /// The directory at this path is complete.
    Directory(String, Entry),
}

/// Where the blocks go.
pub(super) enum Sink<'a> {
    /// All blocks go to each of these peers.
    Whole(&'a mut Destinations, &'a [PeerId]),
    /// Each block goes to the peers of its shard.
    Sharded(&'a mut Shards),
    /// Blocks are dropped: only their CIDs are wanted.
    Nowhere,
}

/// The state of one add while its entries are read.
pub(super) struct Entries<'a> {
    params: &'a AddParams,
    options: Options,
    form: Form,
    pub(super) quota: Option<&'a mut QuotaCounter>,
    /// For a quota, and for CAR files that are not sharded.
    pub(super) dags: Option<Dags>,
    /// Its denylists apply, wherever the blocks go.
    pub(super) connector: Option<&'a dyn IpfsConnector>,
    /// The roots of CAR files whose blocks were not in them.
    pub(super) absent_roots: Vec<Cid>,
    /// Those of which they had every block.
    pub(super) complete_roots: Vec<Cid>,
    sink: Sink<'a>,
    lines: &'a mpsc::Sender<Result<Added, ClusterError>>,
    tasks: &'a TaskScope,
    threads: usize,
    allowance: Allowance,
}

impl<'a> Entries<'a> {
    pub(super) fn new(
        params: &'a AddParams,
        (options, form): (Options, Form),
        sink: Sink<'a>,
        lines: &'a mpsc::Sender<Result<Added, ClusterError>>,
        tasks: &'a TaskScope,
    ) -> Self {
        Self {
            params,
            options,
            form,
            quota: None,
            dags: None,
            connector: None,
            absent_roots: Vec::new(),
            complete_roots: Vec::new(),
            sink,
            lines,
            tasks,
            threads: threads(),
            allowance: Allowance::default(),
        }
    }

    pub(super) fn is_sharded(&self) -> bool {
        matches!(self.sink, Sink::Sharded(_))
    }

    /// Reads all entries, and returns the CIDs of the roots.
    pub(super) async fn read(
        &mut self,
        parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> Result<Vec<Cid>, ClusterError> {
        match self.params.format {
            AddFormat::Car => self.cars(parts).await,
            _ => self.all(parts).await,
        }
    }

    /// Reads all entries. Returns the CIDs to pin: the wrapping directory if there is one, otherwise every entry at the
    /// top level.
    async fn all(
        &mut self,
        mut parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> Result<Vec<Cid>, ClusterError> {
        let mut tree = Directory::default();
        let mut roots = Vec::new();
        let mut top = None::<String>;
        let mut room = Room::default();
        let mut in_one = self.params.wrap;
        if matches!(self.options.chunker, Chunker::Size(min) | Chunker::Rabin { min, .. } if min < TINY_CHUNK_BYTES) {
            self.allowance.take(QUEUES_BYTES, "such small chunks", "use larger ones")?;
        }
        while let Some(part) = parts.next().await {
            let part = part?;
            check_path(&part.path)?;
            let name = part.path.split('/').next().unwrap_or("").to_owned();
            // A file at the top is a root of its own. The next one can have the same name: browsers call each `blob`.
            let is_whole = part.path == name && !matches!(part.kind, PartKind::Directory);
            if top.as_ref().is_some_and(|top| is_whole || *top != name) && !in_one {
                roots.extend(self.finish_entry(&mut tree, top.take()).await?);
            }
            // `add -r ..` sends a directory without a name first. All other entries are in it.
            in_one |= part.path.is_empty() && matches!(part.kind, PartKind::Directory);
            self.check_roots(roots.len() + 1, "add with wrap-with-directory=true")?;
            if top.replace(name).is_none() && !in_one {
                self.count_roots(1)?;
                room = Room::default();
            }
            let is_directory = matches!(part.kind, PartKind::Directory);
            room.note_directory(
                if is_directory { &part.path } else { part.path.rsplit_once('/').map_or("", |(parent, _)| parent) },
                &tree,
            )?;
            room.note(&part.path, &mut tree).await?;
            if let Some(root) = self.part(part, &mut tree).await? {
                self.count_roots(usize::from(in_one))?;
                roots.push(root);
                top = None;
            }
            if is_whole && !in_one {
                roots.extend(self.finish_entry(&mut tree, top.take()).await?);
            }
        }
        if in_one {
            roots.push(self.finish_all(tree).await?);
            return Ok(roots);
        }
        roots.extend(self.finish_entry(&mut tree, top).await?);
        Ok(roots)
    }

    /// Counts the memory of more roots, which wait for the end of the upload.
    pub(super) fn count_roots(&mut self, count: usize) -> Result<(), ClusterError> {
        self.allowance.take(count * size_of::<Cid>(), "more roots", "upload fewer at a time")
    }

    /// Refuses a second root in a sharded add, which can have only one. This is checked before the content of the entry
    /// is read.
    pub(super) fn check_roots(&self, count: usize, advice: &str) -> Result<(), ClusterError> {
        if count > 1 && matches!(self.sink, Sink::Sharded(_)) {
            return Err(ClusterError::Body(format!("a sharded add can have only one root: {advice}")));
        }
        Ok(())
    }

    /// Handles one entry. Returns its CID if it is a root of its own, because it has no name and so no place in the
    /// tree.
    async fn part(&mut self, part: Part, tree: &mut Directory) -> Result<Option<Cid>, ClusterError> {
        let body = |e: TreeError| ClusterError::Body(e.to_string());
        let attributes = self.attributes(part.mode, part.mtime);
        let entry = match part.kind {
            PartKind::Directory => {
                tree.make(&part.path).map_err(body)?.set_attributes(attributes);
                return Ok(None);
            }
            PartKind::Symlink(target) => {
                let mut made = Vec::new();
                let entry = symlink(&target, attributes.mtime, self.options.naming, &mut |block| made.push(block));
                self.send(made).await?;
                entry
            }
            PartKind::File(bytes) => self.file(&part.path, attributes, bytes).await?,
        };
        self.report(&part.path, entry).await?;
        if part.path.is_empty() && !self.params.wrap {
            return Ok(Some(self.root(entry)));
        }
        // As in Kubo: in a directory, an entry without a name is named by its CID.
        let path = if part.path.is_empty() { entry.cid.to_string() } else { part.path };
        tree.put(&path, entry).map_err(body)?;
        Ok(None)
    }

    /// The mode and the modification time of an entry. As in Kubo: values that are set for all entries come first, then
    /// those of the entry itself, if they are to be preserved.
    fn attributes(&self, mode: Option<u32>, mtime: Option<Timestamp>) -> Attributes {
        let beyond = &self.params.beyond;
        let mode = beyond.mode.or(mode.filter(|_| beyond.preserve_mode));
        let mtime = mtime.filter(|time| beyond.preserve_mtime && !time.is_zero());
        let mtime = beyond.mtime.or(mtime.map(|time| (time.unix_secs(), time.subsec_nanos())));
        Attributes { mode: mode.map_or(0, permissions), mtime }
    }

    async fn file(
        &mut self,
        path: &str,
        attributes: Attributes,
        mut bytes: BoxStream<'static, Result<Bytes, ClusterError>>,
    ) -> Result<Entry, ClusterError> {
        let mut cutter = Cutter::new(Options { attributes, ..self.options }, self.threads);
        let mut read = 0;
        let mut reported = 0;
        let mut made = Vec::new();
        while let Some(piece) = bytes.next().await {
            let piece = piece?;
            read += piece.len() as u64;
            let mut rest = &piece[..];
            cutter.push(&mut rest, &mut made).await?;
            while !made.is_empty() {
                self.send(made.drain(..)).await?;
                cutter.push(&mut rest, &mut made).await?;
            }
            if self.params.progress && read - reported >= PROGRESS_BYTES {
                reported = read;
                self.progress(path, read).await?;
            }
        }
        let file = cutter.finish(&mut made).await?;
        self.send(made).await?;
        if self.params.progress && read != reported {
            self.progress(path, read).await?;
        }
        Ok(Entry { cid: file.cid, tsize: file.tsize })
    }

    pub(super) async fn send(&mut self, blocks: impl IntoIterator<Item = dag::Block>) -> Result<(), ClusterError> {
        for block in blocks {
            if self.dags.as_mut().is_some_and(|dags| dags.receive(&block)) {
                self.quota.iter_mut().try_for_each(|quota| quota.count(block.data.len() as u64))?;
            }
            self.connector.iter().try_for_each(|connector| connector.check_allowed(&Cid(block.cid)))?;
            let block = Block::verified(Cid(block.cid), block.data);
            let line = match &mut self.sink {
                Sink::Whole(blocks, _) => blocks.send(block).await.map(|()| None)?,
                Sink::Sharded(shards) => shards.send(block).await?,
                Sink::Nowhere => None,
            };
            if let Some(line) = line {
                self.line(line).await?;
            }
        }
        Ok(())
    }

    /// Sends a progress line. As in the reference: the name is the path below the root.
    async fn progress(&self, path: &str, bytes: u64) -> Result<(), ClusterError> {
        let below = if self.params.wrap { path } else { path.split_once('/').map_or("", |(_, below)| below) };
        self.line(Added { name: below.to_owned(), bytes, ..Added::default() }).await
    }

    async fn report(&self, path: &str, entry: Entry) -> Result<(), ClusterError> {
        self.report_cid(path, Cid(entry.cid), 0, entry.tsize).await
    }

    pub(super) async fn report_cid(&self, path: &str, cid: Cid, bytes: u64, size: u64) -> Result<(), ClusterError> {
        let allocations = match &self.sink {
            Sink::Whole(_, allocations) => allocations.to_vec(),
            Sink::Sharded(shards) => shards.allocations().to_vec(),
            Sink::Nowhere => Vec::new(),
        };
        self.line(Added { name: path.to_owned(), cid: Some(cid), bytes, size, allocations }).await
    }

    async fn line(&self, line: Added) -> Result<(), ClusterError> {
        self.lines.send(Ok(line)).await.map_err(|_| gone())
    }

    async fn finish_entry(&mut self, tree: &mut Directory, name: Option<String>) -> Result<Option<Cid>, ClusterError> {
        let Some(name) = name else { return Ok(None) };
        let mut tree = std::mem::take(tree);
        let form = self.form;
        let made = self.directories(move |out, done| tree.finish_entry(&name, form, out, done));
        Ok(made.await?.map(|root| self.root(root)))
    }

    async fn finish_all(&mut self, mut tree: Directory) -> Result<Cid, ClusterError> {
        let form = self.form;
        if self.params.wrap {
            // The wrapping directory is not an upload of its own: it gets only the attributes that are set for all
            // entries.
            tree.set_attributes(self.attributes(None, None));
        }
        self.directories(move |out, done| tree.finish("", form, out, done)).await.map(|root| self.root(root))
    }

    fn root(&mut self, root: Entry) -> Cid {
        if let Some((quota, dags)) = self.quota.as_mut().zip(self.dags.as_mut()) {
            let walked = blocking(|| dags.size_of(&Cid(root.cid)));
            // Without memory for the links, repeated blocks count each time, until the cluster has recorded the size.
            let bytes = if walked.is_complete { walked.bytes } else { root.tsize };
            quota.note_root(Cid(root.cid), Size { is_complete: true, bytes });
        }
        Cid(root.cid)
    }

    /// Builds directories on another thread. Their blocks are sent in the meantime, because a large directory has many.
    async fn directories<T: Send + 'static>(
        &mut self,
        make: impl FnOnce(&mut dyn FnMut(dag::Block), &mut dyn FnMut(&str, Entry)) -> Result<T, TreeError> + Send + 'static,
    ) -> Result<T, ClusterError> {
        let (sender, mut made) = mpsc::channel(DIRECTORIES_AHEAD);
        let work = self.tasks.run_blocking(move || {
            // Sending fails only if the add has failed. Then nobody needs the blocks.
            let mut out = |block| drop(sender.blocking_send(Made::Block(block)));
            let mut done = |path: &str, entry| drop(sender.blocking_send(Made::Directory(path.to_owned(), entry)));
            make(&mut out, &mut done)
        });
        let send = async move {
            while let Some(made) = made.recv().await {
                match made {
                    Made::Block(block) => self.send(vec![block]).await?,
                    Made::Directory(path, entry) => self.report(&path, entry).await?,
                }
            }
            Ok::<_, ClusterError>(())
        };
        let (built, ()) = futures::future::try_join(work.map(Ok), send).await?;
        built.ok_or(ClusterError::Shutdown)?.map_err(|error| ClusterError::Body(error.to_string()))
    }
}

pub(super) fn check_path(path: &str) -> Result<(), ClusterError> {
    if path.len() <= PATH_BYTES_MAX {
        return Ok(());
    }
    // If it is also too deep, that is the more useful error.
    Directory::default().make(path).map_err(|error| ClusterError::Body(error.to_string()))?;
    Err(ClusterError::Body(format!("a path is longer than {PATH_BYTES_MAX} bytes: use shorter names")))
}

/// Converts a mode to Unix permissions. Clients send modes as Go encodes them, where the setuid, setgid and sticky bits
/// are in other places.
fn permissions(mode: u32) -> u32 {
    (mode & 0o777) | ((mode >> 12) & 0o6000) | ((mode >> 11) & 0o1000)
}

/// The error if the client no longer reads the lines.
pub(super) fn gone() -> ClusterError {
    ClusterError::Body("the client disconnected".into())
}
