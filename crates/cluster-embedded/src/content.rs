//! Reads content: paths, directories, ranges of files, and CAR files. The readers come from the crate `dag`; this
//! module gives them the blocks that they ask for.

use crate::fetch::{Archive, Reading};
use crate::node::Node;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::component::BlockLease;
use cluster_component::content::{
    CarScope, Content, ContentBytes, ContentEntry, ContentKind, ContentStat, Duplicates, NameTarget, Providers,
    Resolved,
};
use cluster_component::errors::ConnectorError;
use cluster_component::ipfs_node::IpfsNode;
use cluster_types::{Cid, GoDuration, IpfsPath, PeerId, Timestamp};
use dag::links::{LinksError, Walk};
use dag::read::{self, FileReader, List, ReadError, Resolve};
use dag::transfer::Want;
use futures::{StreamExt, stream};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

/// After this many bytes, no more is read from the disk until the reader has taken them. One block can exceed the
/// limit.
const READ: usize = 512 << 10;

/// After this many blocks the thread is released, however few bytes they had. A malicious file can refer to the same
/// few blocks forever, and its reader may be gone already.
const READ_BLOCKS: usize = 2_048;

/// The modification times that can be written as dates, in seconds since 1970: the years 1 to 9999. Others are ignored.
const MTIMES: Range<i64> = -62_135_596_800..253_402_300_800;

pub(crate) struct EmbeddedContent {
    pub(crate) node: Arc<Node>,
}

impl EmbeddedContent {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

fn unreadable(error: ReadError) -> ConnectorError {
    let text = error.to_string();
    match error {
        ReadError::NoLink { name, parent } => ConnectorError::MissingLink { name, parent: Box::new(Cid(parent)) },
        ReadError::WithinBlock(_) => ConnectorError::Forbidden(text),
        _ => ConnectorError::Invalid(text),
    }
}

impl Node {
    /// Follows a path below a root.
    pub(crate) async fn follow(self: &Arc<Self>, root: Cid, names: &str) -> Result<Resolved, ConnectorError> {
        let mut resolve = self.begin_path(root, names).await?;
        if resolve.need().is_some() {
            resolve = self.blocking(|node| node.follow_stored(resolve)).await?;
        }
        self.follow_seeing(resolve, &mut |_, _| {}).await
    }

    /// Fails if this reader must not get the path.
    async fn begin_path(self: &Arc<Self>, root: Cid, names: &str) -> Result<Resolve, ConnectorError> {
        self.own.denied.check_below(&root, names)?;
        // Anybody can put a page into a CID. Clients probe gateways with the empty one.
        let is_inline = dag::is_inline(&root) && !root.hash().digest().is_empty();
        if is_inline && self.sources.is_cluster_only && self.pinned_form(root).await?.is_none() {
            return Err(ConnectorError::NotFound(format!(
                "the content in the CID {root} is not pinned in this cluster"
            )));
        }
        Ok(Resolve::new(*root, names))
    }

    /// Follows a path as far as its blocks are stored. Changing threads for each of them would take longer than that.
    fn follow_stored(&self, mut resolve: Resolve) -> Result<Resolve, ConnectorError> {
        while let Some(cid) = resolve.need()
            && let Some(data) = self.read_stored(&Cid(cid))?
        {
            resolve.supply(&data).map_err(unreadable)?;
        }
        Ok(resolve)
    }

    /// Follows the rest of a path, and calls `see` with each block on the way.
    async fn follow_seeing(
        self: &Arc<Self>,
        mut resolve: Resolve,
        see: &mut (dyn FnMut(Cid, &Bytes) + Send),
    ) -> Result<Resolved, ConnectorError> {
        let root = Cid(resolve.passed()[0]);
        let mut reading = Reading::of(root);
        while let Some(cid) = resolve.need() {
            let data = reading.read(self, Cid(cid), std::iter::once_with(|| resolve.want())).await?;
            see(Cid(cid), &data);
            resolve.supply(&data).map_err(unreadable)?;
        }
        self.own.denied.check(&resolve.here())?;
        if let Some(host) = self.sources.fetched_outside().filter(|_| resolve.here() != *root) {
            host.note_path(root, Cid(resolve.here()));
        }
        Ok(Resolved { cid: Cid(resolve.here()), passed: resolve.passed().iter().copied().map(Cid).collect() })
    }

    pub(crate) async fn stat(self: &Arc<Self>, cid: Cid) -> Result<ContentStat, ConnectorError> {
        stat_of(&cid, &self.read_block(cid).await?)
    }
}

fn stat_of(cid: &Cid, block: &Bytes) -> Result<ContentStat, ConnectorError> {
    let (content, attributes) = read::describe(cid, block).map_err(unreadable)?;
    let kind = match content {
        read::Content::File { size } => ContentKind::File(size),
        read::Content::Directory => ContentKind::Directory,
        read::Content::Symlink(target) => ContentKind::Symlink(target),
        read::Content::Data => ContentKind::Data,
    };
    let mtime = attributes.mtime.filter(|(seconds, _)| MTIMES.contains(seconds));
    let mtime = mtime.map(|(seconds, nanos)| Timestamp::from_unix(seconds, nanos));
    Ok(ContentStat { kind, mode: Some(attributes.mode).filter(|mode| *mode != 0), mtime })
}

/// Returns the bytes of a file if they are all in its root block.
fn whole_file(cid: &Cid, block: &Bytes, size: u64) -> Option<Bytes> {
    let mut file = (size <= block.len() as u64).then(|| FileReader::new(**cid, 0..size))?;
    file.supply(block).ok().filter(|bytes| bytes.len() as u64 == size)
}

#[async_trait]
impl Content for EmbeddedContent {
    async fn resolve(&self, root: &Cid, names: &str) -> Result<Resolved, ConnectorError> {
        self.node.follow(*root, names).await
    }

    async fn kind(&self, cid: &Cid) -> Result<ContentKind, ConnectorError> {
        Ok(self.node.stat(*cid).await?.kind)
    }

    async fn stat(&self, cid: &Cid) -> Result<ContentStat, ConnectorError> {
        self.node.stat(*cid).await
    }

    async fn open(&self, cid: &Cid) -> Result<(ContentStat, Option<Bytes>), ConnectorError> {
        let block = self.node.read_block(*cid).await?;
        let stat = stat_of(cid, &block)?;
        let whole = if let ContentKind::File(size) = stat.kind { whole_file(cid, &block, size) } else { None };
        Ok((stat, whole))
    }

    async fn locate(&self, root: &Cid, names: &str) -> Result<(Cid, Vec<String>), ConnectorError> {
        let mut resolve = self.node.begin_path(*root, names).await?;
        while let Some(cid) = resolve.need() {
            match resolve.supply(&self.node.read_block(Cid(cid)).await?) {
                Err(ReadError::WithinBlock(_)) => break,
                supplied => supplied.map_err(unreadable)?,
            }
        }
        Ok((Cid(resolve.here()), resolve.rest()))
    }

    fn stored(self: Arc<Self>) -> PageStream<Cid, ConnectorError> {
        let pages = stream::try_unfold(None, move |after: Option<cid::Cid>| {
            let node = Arc::clone(&self.node);
            async move {
                let page = node.blocking(move |node| node.store.list(after.as_ref())).await?;
                Ok(page.last().copied().map(|last| (page.into_iter().map(Cid).collect(), Some(last))))
            }
        });
        pages.boxed()
    }

    async fn lookup(&self, name: String) -> Result<NameTarget, ConnectorError> {
        self.node.lookup(name).await
    }

    fn check_allowed(&self, path: &IpfsPath) -> Result<(), ConnectorError> {
        Ok(self.node.own.denied.check_path(path)?)
    }

    async fn providers(&self, cid: &Cid) -> Result<Providers, ConnectorError> {
        self.node.providers(*cid).await
    }

    async fn put_record(&self, name: PeerId, record: Bytes) -> Result<(), ConnectorError> {
        self.node.put_record(name, record.clone())?;
        self.node.spread(name, &record).await
    }

    fn node(self: Arc<Self>) -> Option<Arc<dyn IpfsNode>> {
        Some(self)
    }

    fn lease(&self) -> BlockLease {
        Box::new(self.node.store.lease())
    }

    async fn block(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.node.read_block(*cid).await
    }

    async fn has(&self, cid: &Cid) -> Result<bool, ConnectorError> {
        Ok(self.node.store.present(cid)?.is_some())
    }

    fn within(self: Arc<Self>, wait: GoDuration) -> Arc<dyn Content> {
        Arc::new(Self::new(Arc::new(self.node.within(wait))))
    }

    fn for_all_of(&self, root: Cid) -> Option<Arc<dyn Content>> {
        let archive = Some(Archive::new(Arc::clone(&self.node), root));
        Some(Arc::new(Self::new(Arc::new(Node { archive, ..self.node.within(self.node.config.ipfs_request_timeout) }))))
    }

    fn list(self: Arc<Self>, directory: Cid) -> PageStream<ContentEntry, ConnectorError> {
        let node = Arc::clone(&self.node);
        let pages =
            stream::try_unfold((List::new(*directory), Reading::of(directory)), move |(mut list, mut reading)| {
                let node = Arc::clone(&node);
                async move {
                    let Some(cid) = list.need() else { return Ok(None) };
                    let data = reading.read(&node, Cid(cid), list.wants()).await?;
                    let entries = list.supply(&data).map_err(unreadable)?;
                    let entry = |e: read::ListedEntry| ContentEntry {
                        name: e.name,
                        raw_name: e.raw_name,
                        cid: Cid(e.cid),
                        size: e.tsize,
                    };
                    Ok(Some((entries.into_iter().map(entry).collect::<Vec<_>>(), (list, reading))))
                }
            });
        pages.filter(|page| std::future::ready(!matches!(page, Ok(page) if page.is_empty()))).boxed()
    }

    fn read(self: Arc<Self>, file: Cid, range: Range<u64>) -> ContentBytes {
        pump(Arc::clone(&self.node), file, Machine::File(FileReader::new(*file, range)), Output::Content)
    }

    fn car(self: Arc<Self>, root: Cid, names: String, scope: CarScope, duplicates: Duplicates) -> ContentBytes {
        let node = Arc::clone(&self.node);
        let begin = async move {
            let mut way = Vec::new();
            let resolve = node.begin_path(root, &names).await?;
            let resolved = node.follow_seeing(resolve, &mut |cid, data| way.extend(section(&cid, data))).await?;
            let with_inlined = scope == CarScope::Export;
            let machine = node.car_machine(resolved.cid, scope, duplicates).await?;
            way.insert(0, dag::car::header(&resolved.cid));
            let may_repeat = !matches!(machine, Machine::Walk { .. });
            let sent = (duplicates == Duplicates::LeftOut && may_repeat).then(HashSet::new);
            let rest = pump(node, resolved.cid, machine, Output::Sections { sent, with_inlined });
            Ok(stream::iter([Ok(Bytes::from(way.concat()))]).chain(rest))
        };
        stream::once(begin)
            .map(|begun| match begun {
                Ok(rest) => rest.boxed(),
                Err(error) => stream::iter([Err(error)]).boxed(),
            })
            .flatten()
            .boxed()
    }
}

impl Node {
    async fn car_machine(
        self: &Arc<Self>,
        root: Cid,
        scope: CarScope,
        duplicates: Duplicates,
    ) -> Result<Machine, ConnectorError> {
        let bytes = match (scope, duplicates) {
            (CarScope::All | CarScope::Export, Duplicates::LeftOut) => {
                return Ok(Machine::Walk { walk: Box::new(Walk::in_order(*root)), now: None });
            }
            (CarScope::All | CarScope::Export, Duplicates::Sent) => {
                return Ok(Machine::Walk { walk: Box::new(Walk::with_duplicates(*root)), now: None });
            }
            (CarScope::Block, _) => return Ok(Machine::Block(Some(root))),
            (CarScope::Entity(bytes), _) => bytes,
        };
        let kind = match self.stat(root).await {
            // A dag-pb node without UnixFS data is an entity of one block.
            Err(ConnectorError::Invalid(_)) => ContentKind::Data,
            stat => stat?.kind,
        };
        Ok(match kind {
            ContentKind::File(size) => {
                let range = bytes.map_or(0..u64::MAX, |bytes| bytes.of(size));
                Machine::File(FileReader::new(*root, range))
            }
            ContentKind::Directory => Machine::List(List::new(*root)),
            ContentKind::Symlink(_) | ContentKind::Data => Machine::Block(Some(root)),
        })
    }
}

/// Encodes a block as a section of a CAR file. A block whose content is in its CID has none.
fn section(cid: &Cid, data: &Bytes) -> Option<Bytes> {
    (!dag::is_inline(cid)).then(|| dag::car::section(cid, data))
}

/// A reader that asks for blocks.
enum Machine {
    File(FileReader),
    List(List),
    Walk { walk: Box<Walk>, now: Option<cid::Cid> },
    Block(Option<Cid>),
}

impl Machine {
    fn need(&mut self) -> Option<Cid> {
        match self {
            Self::File(file) => file.need().map(Cid),
            Self::List(list) => list.need().map(Cid),
            Self::Walk { walk, now } => {
                *now = now.or_else(|| walk.next());
                now.map(Cid)
            }
            Self::Block(cid) => *cid,
        }
    }

    /// What it knows that it needs, beginning with the block that it needs now.
    fn wants(&self) -> Box<dyn Iterator<Item = Want> + Send + '_> {
        match self {
            Self::File(file) => Box::new(file.wants()),
            Self::List(list) => Box::new(list.wants()),
            Self::Walk { walk, now } => Box::new(now.map(|cid| walk.want(cid)).into_iter().chain(walk.wants())),
            Self::Block(_) => Box::new(std::iter::empty()),
        }
    }

    /// Supplies the block that is needed. A file returns its content.
    fn supply(&mut self, data: &Bytes) -> Result<Bytes, ConnectorError> {
        let none = Bytes::new();
        match self {
            Self::File(file) => file.supply(data).map_err(unreadable),
            Self::List(list) => list.supply(data).map(|_| none).map_err(unreadable),
            Self::Walk { walk, now } => {
                let supplied = now.take().map_or(Ok(()), |cid| walk.supply(&cid, data));
                supplied.map(|()| none).map_err(|e: LinksError| ConnectorError::Invalid(e.to_string()))
            }
            Self::Block(cid) => {
                *cid = None;
                Ok(none)
            }
        }
    }
}

/// What is produced from the blocks.
enum Output {
    Content,
    /// Sections of a CAR file.
    Sections {
        /// With a set of the blocks that were sent, each block is sent only once.
        sent: Option<HashSet<Cid>>,
        /// Whether blocks whose content is in their CID have sections too.
        with_inlined: bool,
    },
}

/// A reader that gets its blocks from the disk.
struct Pump {
    node: Arc<Node>,
    machine: Machine,
    output: Output,
}

/// The reader, the output, and the block that is missing on the disk, if any.
type Read = (Pump, Vec<u8>, Option<Cid>);

impl Pump {
    /// Supplies one block to the reader, and adds the result to `out`.
    fn take(&mut self, cid: Cid, data: &Bytes, out: &mut Vec<u8>) -> Result<(), ConnectorError> {
        let bytes = self.machine.supply(data)?;
        match &mut self.output {
            Output::Content => out.extend_from_slice(&bytes),
            Output::Sections { sent, with_inlined } => {
                if sent.as_mut().is_none_or(|sent| sent.insert(cid)) {
                    let section = if *with_inlined { Some(dag::car::section(&cid, data)) } else { section(&cid, data) };
                    section.iter().for_each(|section| out.extend_from_slice(section));
                }
            }
        }
        Ok(())
    }

    /// Continues to read from the disk.
    fn read(mut self) -> Result<Read, ConnectorError> {
        let mut out = Vec::new();
        for _ in 0..READ_BLOCKS {
            if out.len() >= READ {
                break;
            }
            let Some(cid) = self.machine.need() else { break };
            let is_walk = matches!(self.machine, Machine::Walk { .. });
            let stored = if is_walk {
                self.node.own.denied.check(&cid)?;
                self.node.store.get(&cid)?
            } else {
                self.node.read_stored(&cid)?
            };
            let Some(data) = stored else { return Ok((self, out, Some(cid))) };
            self.take(cid, &data, &mut out)?;
        }
        Ok((self, out, None))
    }
}

fn pump(node: Arc<Node>, top: Cid, machine: Machine, output: Output) -> ContentBytes {
    let pump = Pump { node, machine, output };
    let pieces = stream::try_unfold((pump, Reading::of(top)), |(mut pump, mut reading)| async move {
        if pump.machine.need().is_none() {
            return Ok(None);
        }
        let (mut pump, mut out, missing) = Arc::clone(&pump.node).blocking(move |_| pump.read()).await?;
        if let Some(cid) = missing {
            let data = reading.fetch(&pump.node, cid, pump.machine.wants()).await?;
            pump.take(cid, &data, &mut out)?;
        }
        Ok(Some((Bytes::from(out), (pump, reading))))
    });
    pieces.filter(|piece| std::future::ready(!matches!(piece, Ok(piece) if piece.is_empty()))).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Embedded, EmbeddedConfig, Parts};
    use cluster_datastore::MemoryStore;
    use cluster_testkit::ManualClock;
    use dag::hash::Naming;
    use dag::pb::{Kind, Link, Node, UnixFs};

    /// Ten links to one block, which has ten links to the next, and so on. In a CAR file each block occurs only once.
    #[tokio::test]
    async fn a_file_with_repeated_blocks_does_not_monopolize_a_thread() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = Arc::new(MemoryStore::new());
        let clock = Arc::new(ManualClock::default());
        let parts = Parts::alone(folder.path().into(), store, clock, Arc::new(cluster_testkit::TokioSpawn));
        let node = Arc::clone(&Embedded::open(EmbeddedConfig::default(), parts).expect("opened").node);
        let naming = Naming::default();
        let file = |links: Vec<Link>, data: &'static [u8], sizes: Vec<u64>| {
            let unixfs = UnixFs { data: Bytes::from_static(data), block_sizes: sizes, ..UnixFs::new(Kind::File) };
            let block = Node { links, data: unixfs.encode() }.encode();
            let cid = naming.cid(dag::DAG_PB, &block);
            node.store.put(&[(cid, block)]).expect("stored");
            cid
        };
        let mut root = file(Vec::new(), b"x", Vec::new());
        let mut size = 1;
        for _ in 0..4 {
            let link = Link { cid: root, name: String::new(), tsize: 0 };
            root = file(vec![link; 10], b"", vec![size; 10]);
            size *= 10;
        }

        let machine = Machine::File(FileReader::new(root, 0..u64::MAX));
        let pump = Pump {
            node: Arc::clone(&node),
            machine,
            output: Output::Sections { sent: Some(HashSet::new()), with_inlined: false },
        };
        let (mut pump, sections, missing) = pump.read().expect("read");

        assert!(!sections.is_empty() && missing.is_none());
        assert!(pump.machine.need().is_some(), "it was read to its end at once");
    }
}
