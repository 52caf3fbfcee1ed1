//! Makes a backup: copies the pinset to a temporary file, uploads the blocks that the location lacks, and then the pins
//! and the manifest. Every pack that was uploaded counts for the next backup, which so continues an interrupted one.

use crate::catalog::{self, Catalog, Placed, Purpose};
use crate::error::{Error, Result};
use crate::history::{self, History, Kind, Memory};
use crate::job::Job;
use crate::manifest::{
    self, ABSENT, Checksum, INCOMPLETE, Manifest, NODES, NODES_INCOMPLETE, PINS, RECORDS, Stored, VERSIONS,
    VERSIONS_INCOMPLETE,
};
use crate::nodes::{self, Gathered, SavedFiles};
use crate::pack;
use crate::packer::{BATCH_MAX, Packer, packing};
use crate::partial::Absent;
use crate::retired;
use crate::source::{OF_FOLLOWER, Source};
use crate::table::Table;
use crate::versions::{Versions, lacks_both};
use crate::walk::Walk;
use cluster_types::backup::{Backup, BackupOptions, BackupReport};
use cluster_types::{Cid, PeerId, Pin, PinType, StateEntry};
use futures::{TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::time::Duration;

/// Each of them has one batch of blocks in memory.
const PINS_AT_ONCE: usize = 4;

/// A file of pins ends with the line with which it reaches this size. It is read into memory.
const FILE_BYTES: usize = if cfg!(test) { 1_000 } else { 4 << 20 };

/// How often the pinset is read at most. Each reading has only the pins that were added during the one before.
const READINGS_MAX: usize = 5;

/// Clocks that differ by more are worth a note.
const CLOCKS_DIFFER: Duration = Duration::from_secs(3600);

/// Lines of an export, in a temporary file.
struct Spool(RefCell<BufWriter<File>>);

struct Creation<'a, S> {
    job: &'a Job,
    id: &'a str,
    source: &'a S,
    catalog: Catalog,
    whole: Spool,
    incomplete: Spool,
    versions: Spool,
    versions_incomplete: Spool,
    absent: Spool,
    nodes: Spool,
    nodes_incomplete: Spool,
    /// A pin whose content was gone before it could be saved.
    left_out: Cell<Option<Pin>>,
    /// The blocks of the backup so far, and their size.
    counted: RefCell<Table>,
    content_bytes: Cell<u64>,
}

/// A backup that `is_early`, because of damage, takes neither the turn nor the place of a regular one.
pub(crate) async fn run(
    job: &Job,
    history: &History<impl Memory>,
    source: &impl Source,
    BackupOptions { takes_over, forgets_node, .. }: BackupOptions,
    is_early: bool,
) -> Result<Backup> {
    let id = job.new_id();
    let survey = history.survey(&job.bucket).await?;
    if !takes_over {
        survey.check_is_ours(&job.bucket).await?;
    }
    job.accept();
    survey.note_damage(job, &history.read().await?);
    let sequence = history.begin(&id, &survey, takes_over).await?;
    manifest::begin(&job.bucket, &id, sequence, history.me).await?;
    if let Some(other) = history.rival(&job.bucket, &survey).await? {
        manifest::withdraw(&job.bucket, &id, sequence).await?;
        return Err(Error::Conflict(format!("another cluster has just begun the backup {other} in this location")));
    }
    history.claim(&id, &survey).await?;
    if is_early {
        manifest::mark_as_early(&job.bucket, &id).await?;
    }
    if let Some((id, _)) = survey.vanished.last() {
        let outcome = if takes_over { "their loss is accepted" } else { "see `ipfs-cluster-ctl health`" };
        job.note(format!(
            "backups have vanished from the location: {}, such as {id} ({outcome})",
            survey.vanished.len()
        ))
        .await;
    }
    let suspects = retire_suspects(job, history).await?;
    let is_ahead = |backup: &&Stored| backup.summary().started_at.saturating_since(job.started_at) > CLOCKS_DIFFER;
    if let Some(ahead) = survey.backups.last().filter(is_ahead) {
        job.note(format!("the previous backup, {}, is dated in the future: check the clocks of the peers", ahead.id))
            .await;
    }
    let mut listed = Table::new(&job.scratch)?;
    let pins = read_pins(job, source, &mut listed).await?;
    let records = Spool::new(job)?;
    let mut saved = source.records(job.bucket.key.is_some()).await?;
    if saved.contains_key(OF_FOLLOWER) {
        job.note("a follower does not know the users and the settings of its cluster, so this backup has none").await;
    }
    // So the list always exists, and a restore can tell a cluster without users from a list that is lost.
    saved.insert(format!("{}id", history::PREFIX), id.clone().into_bytes());
    saved.into_iter().try_for_each(|(key, value)| records.add(&StateEntry::Record(key, value)))?;
    let catalog = Catalog::load(job, Purpose::Backup).await?;
    let this = Creation {
        job,
        id: &id,
        source,
        catalog,
        whole: Spool::new(job)?,
        incomplete: Spool::new(job)?,
        versions: Spool::new(job)?,
        versions_incomplete: Spool::new(job)?,
        absent: Spool::new(job)?,
        nodes: Spool::new(job)?,
        nodes_incomplete: Spool::new(job)?,
        left_out: Cell::default(),
        counted: Table::new(&job.scratch)?.into(),
        content_bytes: Cell::default(),
    };
    let save = async |packer: &Packer<'_>| {
        this.save_all(packer, pins, listed).await?;
        let nodes = nodes::gather(job, source, &survey.backups, forgets_node).await?;
        this.save_nodes(packer, &nodes).await?;
        Ok(nodes.failure)
    };
    let failure_of_nodes = packing(job, &id, &this.catalog, save).await?;

    let mut files = BTreeMap::new();
    // The users come first, because the pins of an interrupted backup can be restored.
    for (kind, lines) in [
        (RECORDS, records),
        (PINS, this.whole),
        (INCOMPLETE, this.incomplete),
        (VERSIONS, this.versions),
        (VERSIONS_INCOMPLETE, this.versions_incomplete),
        (NODES, this.nodes),
        (NODES_INCOMPLETE, this.nodes_incomplete),
        (ABSENT, this.absent),
    ] {
        files.extend(upload(job, &id, kind, lines).await?);
    }
    let mut checked = retired::check(&job.bucket, &this.catalog.needed()).await;
    // Another first backup can have given the location its key meanwhile.
    if checked.is_ok() && survey.backups.iter().all(|backup| backup.manifest.is_none()) {
        checked = manifest::list(&job.bucket).await.map(drop);
    }
    if let Err(error) = checked {
        for file in files.keys() {
            job.bucket.delete(&manifest::path(&id, file)).await?;
        }
        return Err(error);
    }
    let totals = job.totals();
    let manifest = Manifest {
        pins: totals.pins + totals.pins_failed,
        pins_incomplete: totals.pins_failed,
        uploaded_bytes: totals.bytes,
        content_bytes: Some(this.content_bytes.get()),
        sequence,
        files,
        ..Manifest::default()
    };
    let backup = manifest::finish(&job.bucket, &id, manifest).await?;
    history.change_suspects(|packs| packs.retain(|pack| !suspects.contains(pack))).await?;
    history.set_failure(Kind::Nodes, failure_of_nodes).await?;
    history.finish(&backup, &survey, is_early).await?;
    job.report(BackupReport::Backup(backup.clone())).await;
    Ok(backup)
}

/// Returns the suspect packs of all places. The location need not have them.
async fn retire_suspects(job: &Job, history: &History<impl Memory>) -> Result<BTreeSet<String>> {
    let remembered = history.read().await?;
    let suspects = remembered.all_suspects();
    let marks = retired::list(&job.bucket).await?;
    let marked =
        BTreeSet::from_iter(marks.into_iter().filter(|(_, mark)| retired::is_for_damage(mark)).map(|(name, _)| name));
    if !marked.is_empty() || !suspects.is_empty() {
        let packs = pack::list(&job.bucket, pack::FOLDER, pack::SUFFIX).await?;
        // This backup ends the suspicion, which says nothing about the earlier ones. And the verdict on a mark can be lost.
        let judged = BTreeSet::from_iter(remembered.checks().flat_map(|checked| checked.packs));
        if let Some(name) = marked.union(&suspects).find(|name| packs.contains_key(*name) && !judged.contains(*name)) {
            history.await_check(&format!("{} is damaged", pack::path(name))).await?;
        }
        // One that is away can return, and is no better then.
        let own = remembered.suspects(&history.place);
        for name in suspects.difference(&marked).filter(|name| packs.contains_key(*name) || own.contains(*name)) {
            retired::retire_as_damaged(&job.bucket, name).await?;
        }
    }
    Ok(suspects)
}

/// Returns the pins that were not `listed` before: all except the roots of sharded content, and these roots.
async fn read_pins(job: &Job, source: &impl Source, listed: &mut Table) -> Result<[Spool; 2]> {
    let others = Spool::new(job)?;
    let sharded = Spool::new(job)?;
    let mut pages = source.export();
    while let Some(page) = pages.try_next().await? {
        for entry in page {
            if !entry.cid().map_or(Ok(true), |cid| listed.insert(&cid.to_bytes(), Default::default()))? {
                continue;
            }
            job.expect_more(entry.cid().is_some().into());
            let is_root = matches!(&entry, StateEntry::Pin(pin) if pin.kind == PinType::Meta);
            if is_root { &sharded } else { &others }.add(&entry)?;
        }
        tokio::task::yield_now().await;
    }
    Ok([others, sharded])
}

async fn upload(job: &Job, id: &str, kind: &str, lines: Spool) -> Result<BTreeMap<String, Checksum>> {
    let mut files = BTreeMap::new();
    let mut bytes = Vec::new();
    let mut lines = lines.lines()?.peekable();
    while let Some(line) = lines.next() {
        bytes.extend(line?);
        bytes.push(b'\n');
        if bytes.len() >= FILE_BYTES || lines.peek().is_none() {
            let name = format!("{kind}{:06}.json", files.len() + 1);
            let stored = job.bucket.seal(std::mem::take(&mut bytes));
            files.insert(name.clone(), Checksum::of(&stored));
            job.bucket.put(&manifest::path(id, &name), stored).await?;
        }
    }
    Ok(files)
}

impl<S: Source> Creation<'_, S> {
    /// A pin that is left out can have been replaced. The backup must then have its successor, or it has neither.
    async fn save_all(&self, packer: &Packer<'_>, mut pins: [Spool; 2], mut listed: Table) -> Result<()> {
        for reading in 1.. {
            // After the pins, because a replacement is recorded before its pin.
            let versions = self.source.versions().await?;
            // The pins of shards come before their roots, because only they name the holders.
            for spool in pins {
                let lines = stream::iter(spool.lines()?).err_into();
                lines.try_for_each_concurrent(PINS_AT_ONCE, |line| self.save(packer, &versions, line)).await?;
            }
            let Some(gone) = self.left_out.take() else { break };
            if reading == READINGS_MAX {
                let error = "pins are replaced and collected faster than they are saved (collect garbage less often)";
                self.job.pin_failed(&gone, error.into()).await;
                break;
            }
            pins = read_pins(self.job, self.source, &mut listed).await?;
        }
        Ok(())
    }

    async fn save(&self, packer: &Packer<'_>, versions: &Versions, line: Vec<u8>) -> Result<()> {
        let unreadable = || Error::Scratch(io::Error::other("a line of the pinset cannot be read back"));
        let entry = manifest::parse_line(&line).ok_or_else(unreadable)?;
        let pin = entry.clone().into_pin().ok_or_else(unreadable)?;
        let lack = self.save_content(packer, &pin).await?;
        let lost_version = if lack.is_some() { self.save_replaced(packer, versions.before(&pin)).await? } else { None };
        match lack {
            None => {
                self.job.count(|totals| totals.pins += 1);
                self.whole.add(&entry)?;
            }
            // The backup has all that the cluster has ever had of it.
            Some(_) if lost_version.is_none() && self.source.has_never_arrived(&pin).await? => {
                self.job.count(|totals| totals.pins += 1);
                self.job
                    .note(format!("{} is saved without all of its content, which has never arrived", pin.cid))
                    .await;
                self.absent.add(&Absent::awaited_entry(pin.cid))?;
                self.incomplete.add(&entry)?;
            }
            Some(lack) if self.source.is_pinned(pin.cid).await? => {
                self.job.pin_failed(&pin, lost_version.unwrap_or(lack)).await;
                self.incomplete.add(&entry)?;
            }
            Some(_) => {
                self.job.note(format!("{} is left out: it was unpinned, and its content is gone", pin.cid)).await;
                self.left_out.set(Some(pin));
            }
        }
        Ok(())
    }

    async fn save_nodes(&self, packer: &Packer<'_>, gathered: &Gathered) -> Result<()> {
        gathered.records().try_for_each(|entry| self.add_of_node(entry, true))?;
        for (peer, node) in &gathered.nodes {
            if let Some(text) = &node.failure {
                self.add_of_node(nodes::failure_entry(*peer, text), !gathered.failed.contains(peer))?;
            }
            let mut exports = gathered.exports.get(peer);
            let mut replaced = None;
            for files in &node.files {
                let current = exports.take();
                let is_replaced = replaced.is_some_and(|ids: &Vec<_>| files.is_in(ids));
                if !is_replaced && self.save_files(packer, *peer, files.clone(), current.is_some()).await? {
                    replaced = replaced.or(current);
                }
            }
        }
        Ok(())
    }

    /// Returns whether it is whole. A current file system can change meanwhile, and its old blocks can then be collected.
    async fn save_files(
        &self,
        packer: &Packer<'_>,
        peer: PeerId,
        mut files: SavedFiles,
        is_current: bool,
    ) -> Result<bool> {
        let mut lack = self.save_content(packer, &nodes::files_pin(peer, &files)).await?;
        for _ in 1..READINGS_MAX {
            if lack.is_none() || !is_current {
                break;
            }
            let state = self.source.node_state(peer, "").await.unwrap_or_default();
            let is_successor = |new: &SavedFiles| new.root != files.root && files.is_in(&state.exports);
            let Some(new) = SavedFiles::of(&state).filter(is_successor) else { break };
            files = new;
            lack = self.save_content(packer, &nodes::files_pin(peer, &files)).await?;
        }
        let pin = nodes::files_pin(peer, &files);
        if let Some(lack) = &lack {
            let advice = match is_current {
                true => "at that peer, fetch it with `ipfs refs -r`, or remove its entry with `ipfs files rm`".into(),
                false => format!("restore what is left, and run `backup create --forget-node {peer}`"),
            };
            self.job.pin_failed(&pin, format!("a mutable file system lacks content: {lack} ({advice})")).await;
        }
        self.add_of_node(StateEntry::Pin(pin), lack.is_none())?;
        Ok(lack.is_none())
    }

    fn add_of_node(&self, entry: StateEntry, is_whole: bool) -> io::Result<()> {
        let list = if is_whole { &self.nodes } else { &self.nodes_incomplete };
        nodes::tagged(self.job.bucket.key.as_ref(), self.id, entry).try_for_each(|entry| list.add(&entry))
    }

    /// Saves the versions that a pin without content replaces. Returns what the cluster has lost of them.
    async fn save_replaced(&self, packer: &Packer<'_>, versions: Vec<Pin>) -> Result<Option<String>> {
        let mut loss = None;
        for old in versions {
            let lack = self.save_content(packer, &old).await?;
            if let Some(lack) = &lack
                && self.source.was_complete(&old).await?
            {
                loss = Some(lacks_both(&old, lack));
            }
            if lack.is_some() { &self.versions_incomplete } else { &self.versions }.add(&StateEntry::Pin(old))?;
        }
        Ok(loss)
    }

    /// Returns what is lacking.
    async fn save_content(&self, packer: &Packer<'_>, pin: &Pin) -> Result<Option<String>> {
        let mut walk = Walk::new(&self.catalog, pin);
        loop {
            let wanted = self.next_batch(&mut walk).await?;
            if wanted.is_empty() {
                return Ok(walk.lack());
            }
            let mut found = self.source.blocks(pin, &wanted).await?;
            let blocks: Vec<_> = wanted.iter().filter_map(|cid| found.blocks.remove_entry(cid)).collect();
            packer.add(&blocks).await?;
            let cause = found.failure.map(|failure| format!(" ({failure})")).unwrap_or_default();
            // In reverse, so that the links of the first block come first.
            for cid in wanted.into_iter().rev() {
                match self.catalog.get(cid)? {
                    Some(placed) => self.follow(&mut walk, &placed)?,
                    None => {
                        walk.lacks(cid, &format!("was found at no peer{cause}"));
                        self.absent.add(&Absent::entry(cid))?;
                    }
                }
            }
        }
    }

    /// The next blocks that the location lacks.
    async fn next_batch(&self, walk: &mut Walk<'_>) -> Result<Vec<Cid>> {
        let mut wanted = Vec::new();
        while wanted.len() < BATCH_MAX
            && let Some((cid, placed)) = walk.next().await?
        {
            match placed {
                Some(placed) => {
                    self.catalog.need(&placed);
                    self.follow(walk, &placed)?;
                }
                None => wanted.push(cid),
            }
        }
        Ok(wanted)
    }

    /// A shared block counts once, or many versions of one folder would hide the loss of all other content.
    fn follow(&self, walk: &mut Walk<'_>, block: &Placed) -> io::Result<()> {
        walk.follow(block);
        if self.counted.borrow_mut().insert(&catalog::key(&block.entry.cid), Default::default())? {
            self.content_bytes.set(self.content_bytes.get() + u64::from(block.entry.length));
        }
        Ok(())
    }
}

impl Spool {
    fn new(job: &Job) -> io::Result<Self> {
        Ok(Self(BufWriter::new(tempfile::tempfile_in(&job.scratch)?).into()))
    }

    fn add(&self, entry: &StateEntry) -> io::Result<()> {
        let mut line = Vec::new();
        entry.write_line(&mut line);
        self.0.borrow_mut().write_all(&line)
    }

    fn lines(self) -> io::Result<io::Split<BufReader<File>>> {
        let mut file = self.0.into_inner().into_inner()?;
        file.rewind()?;
        Ok(BufReader::new(file).split(b'\n'))
    }
}
