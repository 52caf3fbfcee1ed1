//! The adder: cuts uploaded content into blocks, sends them to the peers that will hold them while the upload
//! continues, and pins the result.
//!
//! An add has three parts that run at the same time: the entries are read and cut into blocks (`entries.rs`; CAR files
//! in `car.rs`), the blocks go through bounded channels to the peers (`destinations.rs`; for shards `sharded.rs`), and
//! the client receives a line for each entry that is done. `ingest.rs` has the steps that an add shares with a restore.
//!
//! Nothing is pinned before all blocks are stored, except shards: each is pinned once it is stored, and unpinned if the
//! add fails. If an add ends early for any reason, the garbage collection of the daemons removes its blocks.

use super::dags::Dags;
use super::entries::{Entries, Sink, gone};
use super::ingest::{BlockIngest, Origin};
use super::quota::QuotaCounter;
use super::sharded::Shards;
use async_trait::async_trait;
use cluster_component::component::{AddTurn, Adder, DirectorySharding, Ingest, IpfsConnector, Part, PartKind};
use cluster_component::errors::ClusterError;
use cluster_component::jobs::JobProgress;
use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::Rpc;
use cluster_component::tasks::TaskScope;
use cluster_types::job::JobKind;
use cluster_types::{AddBeyond, AddFormat, AddLayout, AddParams, Added, Cid, Owner, PeerId, Pin, PinOptions, Purpose};
use dag::file::Options;
use dag::hash::{HashFunction, INLINE_MAX, Naming};
use dag::options::{Chunker, Layout};
use dag::pb::Attributes;
use dag::tree::{Form, Threshold, Width};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// The number of lines that can wait for the client to read them.
const LINES_AHEAD: usize = 128;

/// The number of adds that run at the same time. With a low limit, a few slow uploads, which can take hours, would
/// block all others. The HTTP server admits fewer if memory is scarce.
const ADDS_AT_ONCE: usize = 1_000;

/// How long an add waits for a slot. This is less than the minute after which many clients and proxies give up.
const TURN_MAX: Duration = Duration::from_secs(30);

/// The error after that time.
const BUSY: &str = "the peer is busy with 1000 other adds, and no slot became free within 30 s: retry later";

/// A larger directory is always sharded, because other peers could not fetch its block.
const THRESHOLD_MAX: usize = dag::BLOCK_MAX;

/// Adds content to the cluster.
#[derive(Clone)]
pub struct BlockAdder {
    rpc: Rpc,
    connector: Arc<dyn IpfsConnector>,
    tasks: TaskScope,
    clock: Arc<dyn Clock>,
    turns: Arc<Semaphore>,
    threshold: Threshold,
    /// Calls for the user of the add.
    for_user: Rpc,
    /// The size of the add, as its client says.
    size_bytes: Option<u64>,
}

impl fmt::Debug for BlockAdder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlockAdder")
    }
}

impl BlockAdder {
    /// Creates an adder. It asks the main component for peers and pins, and sends blocks to the peers. During an add,
    /// the connector protects the blocks that are stored here from garbage collection. `tasks` runs its work in the
    /// background.
    #[must_use]
    pub fn new(rpc: Rpc, connector: Arc<dyn IpfsConnector>, tasks: TaskScope, clock: Arc<dyn Clock>) -> Self {
        let turns = Arc::new(Semaphore::new(ADDS_AT_ONCE));
        Self {
            for_user: rpc.clone(),
            rpc,
            connector,
            tasks,
            clock,
            turns,
            threshold: Threshold::default(),
            size_bytes: None,
        }
    }

    async fn run(
        &self,
        params: AddParams,
        parts: BoxStream<'static, Result<Part, ClusterError>>,
        lines: mpsc::Sender<Result<Added, ClusterError>>,
    ) -> Result<(), ClusterError> {
        let options = options(&params)?;
        let form = form(&params, options.naming, self.threshold)?;
        let mut quota = QuotaCounter::begin(&self.for_user, &params).await?;
        if params.shard {
            return self.sharded(&params, (options, form), parts, &lines).await;
        }
        // The CID is not known yet.
        let wished = Pin::new(Cid(Default::default()), wishes(&params, self.rpc.me()));
        let mut ingest = self.begin(wished, Vec::new()).await?;
        let allocations = ingest.allocations().to_vec();
        let mut peers = allocations.clone();
        if params.local {
            peers = vec![self.rpc.me()];
            ingest.leave_out_volunteers();
        }
        let produce = |destinations| async {
            let mut destinations = destinations;
            let sink = Sink::Whole(&mut destinations, &allocations);
            let mut entries = Entries::new(&params, (options, form), sink, &lines, &self.tasks);
            entries.dags = (quota.is_some() || params.format == AddFormat::Car).then(Dags::default);
            entries.quota = quota.as_mut();
            entries.connector = Some(&*self.connector);
            let roots = entries.read(parts).await;
            let absent = std::mem::take(&mut entries.absent_roots);
            let complete = std::mem::take(&mut entries.complete_roots);
            drop(entries);
            (destinations, roots.map(|roots| (roots, absent, complete)))
        };
        let (roots, absent, complete) = ingest.store(&peers, produce).await?;
        if params.no_pin {
            return Ok(());
        }
        quota.iter().try_for_each(QuotaCounter::count_shared)?;
        for root in &roots {
            let origin = match params.format {
                AddFormat::Car if complete.contains(root) => Origin::Files,
                AddFormat::Car => Origin::PartialCar { has_root: !absent.contains(root), has_quota: quota.is_some() },
                _ => Origin::Files,
            };
            let pin = pin_of(&params, *root, &allocations);
            let logged = match &quota {
                Some(quota) => quota.pin(pin).await?,
                None => ingest.log(self.owner(), pin, Purpose::Upload).await?,
            };
            ingest.protect(&logged, origin).await?;
        }
        Ok(())
    }

    /// Adds content in shards. Each shard has its own peers, so the parameter `local` has no effect.
    async fn sharded(
        &self,
        params: &AddParams,
        options: (Options, Form),
        parts: BoxStream<'static, Result<Part, ClusterError>>,
        lines: &mpsc::Sender<Result<Added, ClusterError>>,
    ) -> Result<(), ClusterError> {
        let _lease = self.connector.lease();
        let mut shards =
            Shards::begin(self.for_user.clone(), self.tasks.clone(), Arc::clone(&self.clock), self.owner(), params)
                .await?;
        let mut entries = Entries::new(params, options, Sink::Sharded(&mut shards), lines, &self.tasks);
        entries.connector = Some(&*self.connector);
        let roots = entries.read(parts).await;
        drop(entries);
        if let Err(error) = &roots {
            shards.fail(error).await;
        }
        let [root] = roots?[..] else {
            return Err(ClusterError::Body("there is nothing to shard".into()));
        };
        let (last_lines, root) = shards.finish(root).await?;
        for line in last_lines {
            lines.send(Ok(line)).await.map_err(|_| gone())?;
        }
        shards.keep(root).await
    }

    async fn begin(&self, pin: Pin, holders: Vec<PeerId>) -> Result<BlockIngest, ClusterError> {
        BlockIngest::begin(&self.rpc, &self.for_user, Arc::clone(&self.clock), &*self.connector, pin, holders).await
    }

    fn owner(&self) -> Owner {
        self.for_user.caller().map_or(Owner::SHARED, |caller| Owner::uploader(&caller.actor.user))
    }
}

fn pin_of(params: &AddParams, root: Cid, allocations: &[PeerId]) -> Pin {
    let options = PinOptions { mode: cluster_types::PinMode::Recursive, ..params.pin.clone() };
    Pin { allocations: allocations.to_vec(), ..Pin::new(root, options) }
}

#[async_trait]
impl Adder for BlockAdder {
    async fn turn(&self) -> Result<AddTurn, ClusterError> {
        match in_time(&*self.clock, TURN_MAX, Arc::clone(&self.turns).acquire_owned()).await {
            Some(Ok(turn)) => Ok(Box::new(turn)),
            // An error would mean that the semaphore is closed, which never happens.
            None | Some(Err(_)) => Err(ClusterError::NotReady(BUSY)),
        }
    }

    fn add(
        self: Arc<Self>,
        turn: AddTurn,
        params: AddParams,
        parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> BoxStream<'static, Result<Added, ClusterError>> {
        let job = self.tasks.jobs().begin(self.rpc.me(), JobKind::Upload, &self.clock);
        let progress = job.progress().clone();
        progress.update(|job| {
            job.user = self.for_user.caller().map(|caller| caller.actor.user.clone()).unwrap_or_default();
            job.bytes_total = self.size_bytes;
            job.set_subject(&params.pin.name);
        });
        let parts = parts.map_ok(move |part| counted(part, progress.clone())).boxed();
        job.watch(lines_of(turn, move |lines| async move { self.run(params, parts, lines).await }), |_, _| {})
    }

    fn hash(
        self: Arc<Self>,
        turn: AddTurn,
        params: AddParams,
        parts: BoxStream<'static, Result<Part, ClusterError>>,
    ) -> BoxStream<'static, Result<Added, ClusterError>> {
        lines_of(turn, move |lines| async move {
            let options = options(&params)?;
            let form = form(&params, options.naming, self.threshold)?;
            Entries::new(&params, (options, form), Sink::Nowhere, &lines, &self.tasks).read(parts).await.map(drop)
        })
    }

    async fn ingest(&self, pin: Pin, holders: Vec<PeerId>) -> Result<Box<dyn Ingest>, ClusterError> {
        // These blocks would not count for a quota.
        if self.for_user.tenant().is_some() {
            return Err(ClusterError::NotForTenants("store blocks without an upload"));
        }
        Ok(Box::new(self.begin(pin, holders).await?))
    }

    fn with_rpc(&self, rpc: &Rpc) -> Option<Arc<dyn Adder>> {
        Some(Arc::new(Self { for_user: rpc.clone(), ..self.clone() }))
    }

    fn with_size(&self, bytes: u64) -> Option<Arc<dyn Adder>> {
        Some(Arc::new(Self { size_bytes: Some(bytes), ..self.clone() }))
    }

    fn check_allowed(&self, cid: &cluster_types::Cid) -> Result<(), ClusterError> {
        Ok(self.connector.check_allowed(cid)?)
    }

    fn with_sharding(&self, sharding: DirectorySharding) -> Option<Arc<dyn Adder>> {
        let bytes = sharding.above_bytes.map_or(Threshold::default().bytes, |bytes| bytes.min(THRESHOLD_MAX));
        let threshold = Threshold { bytes, counts_whole_block: sharding.counts_whole_block };
        Some(Arc::new(Self { threshold, ..self.clone() }))
    }
}

fn counted(part: Part, progress: JobProgress) -> Part {
    progress.update(|job| {
        if job.subject.is_empty() {
            job.set_subject(&part.path);
        }
    });
    let PartKind::File(pieces) = part.kind else { return part };
    let pieces = pieces.inspect_ok(move |piece| progress.update(|job| job.bytes += piece.len() as u64));
    Part { kind: PartKind::File(pieces.boxed()), ..part }
}

/// Returns the lines that some work sends, and at the end its error. The work makes progress only while somebody reads
/// the lines. If the stream is dropped, the work is cancelled.
fn lines_of<F>(
    turn: AddTurn,
    work: impl FnOnce(mpsc::Sender<Result<Added, ClusterError>>) -> F,
) -> BoxStream<'static, Result<Added, ClusterError>>
where
    F: Future<Output = Result<(), ClusterError>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(LINES_AHEAD);
    let work = work(sender.clone());
    let work = async move {
        let _until_its_end = turn;
        if let Err(error) = work.await {
            let _nobody_reads = sender.send(Err(error)).await;
        }
        None
    };
    let lines = futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|line| (Some(line), receiver))
    });
    futures::stream::select(lines, futures::stream::once(work)).filter_map(std::future::ready).boxed()
}

/// The options by which the peers for the content are chosen. If the add is `local`, this peer is preferred, unless the
/// client prefers others.
// The reference lets this peer replace one of the chosen peers, so that all copies can be in the same group of peers.
fn wishes(params: &AddParams, me: PeerId) -> PinOptions {
    let mut options = params.pin.clone();
    if params.local {
        options.user_allocations.get_or_insert_with(|| vec![me]);
    }
    options
}

/// Translates the parameters into options for the DAG. Parameters that are not possible are refused before any content
/// is read.
fn options(params: &AddParams) -> Result<Options, ClusterError> {
    let refuse = |text: &str| Err(ClusterError::Invalid(text.to_owned()));
    if params.nocopy {
        return refuse("adding content in place is not supported: add without nocopy=true");
    }
    if params.format == AddFormat::Car && params.wrap {
        return refuse("cannot wrap a CAR file upload");
    }
    if params.cid_version > 1 {
        let version = params.cid_version;
        return refuse(&format!("bad CID Version: unknown CID version: {version}"));
    }
    let Some(hash) = HashFunction::by_name(&params.hash) else { return refuse("hash function name not known") };
    let version_1 = params.cid_version == 1;
    let has_attributes = params.beyond.has_attributes();
    if has_attributes && params.raw_leaves == Some(true) {
        return refuse("raw-leaves can't be used with UnixFS metadata like mode or modification time");
    }
    if !version_1 && hash != HashFunction::Sha2_256 {
        return refuse("invalid cid: invalid v0 prefix");
    }
    Ok(Options {
        chunker: Chunker::parse(&params.chunker).map_err(|e| ClusterError::Invalid(e.to_string()))?,
        raw_leaves: params.raw_leaves.unwrap_or(version_1 && !has_attributes),
        naming: Naming { version_1, hash, inline: inline(&params.beyond)? },
        layout: match params.layout {
            AddLayout::Trickle => Layout::Trickle,
            _ => Layout::Balanced,
        },
        links_max: links_max(&params.beyond)?,
        attributes: Attributes::NONE,
    })
}

/// The allowed number of links for a node of a file. One link would not join anything; with too many, the node could be
/// too large for other peers.
const FILE_LINKS: std::ops::RangeInclusive<usize> = 2..=8_192;

fn links_max(beyond: &AddBeyond) -> Result<usize, ClusterError> {
    let links = beyond.file_links_max.unwrap_or(Options::default().links_max);
    let least = FILE_LINKS.start();
    let most = FILE_LINKS.end();
    let refused = || ClusterError::Invalid(format!("max-file-links {links}: it must be between {least} and {most}"));
    FILE_LINKS.contains(&links).then_some(links).ok_or_else(refused)
}

fn inline(beyond: &AddBeyond) -> Result<Option<usize>, ClusterError> {
    match beyond.inline {
        Some(limit) if limit > INLINE_MAX => {
            let text = format!("inline-limit {limit} exceeds maximum allowed size of {INLINE_MAX} bytes");
            Err(ClusterError::Invalid(text))
        }
        limit => Ok(limit),
    }
}

/// Translates the parameters for directories.
fn form(params: &AddParams, naming: Naming, threshold: Threshold) -> Result<Form, ClusterError> {
    let width = match params.beyond.hamt_fanout {
        None => Width::default(),
        Some(fanout) => Width::new(fanout).ok_or_else(|| {
            let text = format!("max-hamt-fanout {fanout}: it must be a power of two between 8 and 1024");
            ClusterError::Invalid(text)
        })?,
    };
    let links_max = params.beyond.directory_links_max;
    let skip_empty = params.beyond.skip_empty_directories;
    Ok(Form { naming, links_max, threshold, width, skip_empty })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_add_prefers_this_peer_unless_the_client_prefers_others() {
        let me = PeerId::random();
        let other = PeerId::random();
        let preferred = |local, user_allocations| {
            let pin = PinOptions { user_allocations, ..PinOptions::default() };
            wishes(&AddParams { local, pin, ..AddParams::default() }, me).user_allocations
        };

        assert_eq!(preferred(true, None), Some(vec![me]));
        assert_eq!(preferred(true, Some(vec![other])), Some(vec![other]));
        assert_eq!(preferred(false, None), None);
    }
}
