//! Opens the store. Incomplete records at the end are cut off after a crash, and missing rows are added to the index.

use super::calls::{Calls, DiskFile};
use super::damage::drop_cached;
use super::disks::{Disk, Disks, Folder, unless_read_only};
use super::error::BlockError;
use super::files::Files;
use super::group::Group;
use super::index::Index;
use super::lease::Leases;
use super::log::{Log, sync_folder};
use super::reader::{Reader, SKIPPED};
use super::room::Limits;
use super::segment::{Location, MAGIC, Scan, number_of, path};
use super::{Blockstore, emptying, generation, lock};
use cluster_types::store::{Datastore, StoreError};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashMap};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Notify;

/// The number of rows that are written at a time.
const ROWS: usize = 10_000;

/// The name of a segment's copy until it is complete.
pub(super) const COPY: &str = "segment.new";

pub(super) const NUMBER_IN_USE: &str = "another disk has a segment with the number of one of its own";

impl Blockstore {
    /// Opens the blocks in this folder, and creates it if it does not exist. Their index is in `store`.
    ///
    /// # Errors
    /// When the folder or the store cannot be used.
    pub fn open(folder: &Path, store: Arc<dyn Datastore>, limits: Limits) -> Result<Self, BlockError> {
        Self::open_on(
            vec![Folder { segments: folder.into(), limits, calls: Calls::default(), marker: None }],
            None,
            store,
        )
    }

    /// As [`open`](Self::open), with further disks after the first folder. If one of those fails, the others are used.
    pub(crate) fn open_on(
        folders: Vec<Folder>,
        node_folder: Option<&Path>,
        store: Arc<dyn Datastore>,
    ) -> Result<Self, BlockError> {
        let disks = Arc::new(Disks::new(folders, node_folder.map(Into::into)));
        let index = Index::new(store);
        let own = &disks.all[0].segments;
        DirBuilder::new().recursive(true).mode(0o700).create(own).map_err(|e| BlockError::io(own, &e))?;
        generation::check(&disks, &index)?;
        let mut sizes = find_segments(&disks, &index)?;
        let mut suspects = loop {
            let mut at = 0;
            match recover(&disks, &index, &mut sizes, &mut at) {
                Err(BlockError::Io(reason)) if disks.place(at) > 0 && !disks.of(at).is_lost() => {
                    disks.of(at).lose(reason)
                }
                suspects => break suspects?,
            }
            sizes.retain(|number, _| !disks.of(*number).is_lost());
        };
        let (checkpoint, synced) = (index.checkpoint()?, index.lengths()?);
        // These have got their rows, but other rows can name blocks that they lack.
        let unknown = sizes.range(checkpoint..).filter(|(number, _)| synced.get(number) == Some(&0));
        suspects.extend(unknown.map(|(number, _)| (*number, 0)));
        // Earlier ones get their lengths when they have been read.
        let grown =
            sizes.range(checkpoint..).filter(|(number, size)| synced.get(number).is_none_or(|synced| synced < size));
        let is_short = |(number, synced): (&u32, &u64)| sizes.get(number).unwrap_or(&0) < synced;
        let is_damaged = !suspects.is_empty() || synced.iter().any(is_short);
        // Reads must work on a full disk.
        let noted = if is_damaged { index.set_untraced(true) } else { Ok(()) };
        if let Err(error) = noted.and(index.set_lengths(grown.map(|(number, size)| (*number, *size)))) {
            tracing::warn!(%error, "cannot record the lengths of the segments; the next start retries");
        }
        // New blocks do not go into a file that has proved bad.
        let is_whole = |(last, size): (&u32, &u64)| !suspects.contains_key(last) && synced.get(last) <= Some(size);
        let resumes = sizes.last_key_value().is_some_and(is_whole);
        // Segments before the checkpoint are not checked after a crash, and rows can refer to a missing segment.
        let next_min = synced.last_key_value().map_or(0, |(number, _)| number + 1).max(checkpoint);
        let mut log = Log::new(Arc::clone(&disks), sizes, next_min, disks.segment_max()?);
        if resumes {
            log.resume(checkpoint)?;
        }
        Ok(Self {
            index,
            end: Mutex::new(log.end()),
            log: Mutex::new(log),
            fresh: RwLock::new(HashMap::new()),
            unindexed: Mutex::default(),
            files: Files::new(Arc::clone(&disks)),
            disks,
            moving: Mutex::new(()),
            leases: Leases::default(),
            group: Group::default(),
            collecting: Mutex::new(()),
            held_in_generation: Mutex::default(),
            arrived: AtomicU64::new(0),
            damages: AtomicU64::new(0),
            traced: AtomicU64::new(0),
            has_recovered: false.into(),
            noticed: Notify::new(),
            suspects: Mutex::new(suspects),
            growing: Mutex::default(),
            awaited: Mutex::default(),
            copied_to: Mutex::default(),
        })
    }

    /// Removes the index from this datastore, so that [`open`](Self::open) builds it from the segments.
    pub(crate) fn discard_index(store: Arc<dyn Datastore>) -> Result<(), StoreError> {
        Index::new(store).clear()
    }

    /// Makes everything durable, and lets the next node use the disks.
    ///
    /// # Errors
    /// When the device reports an error.
    pub fn close(&self) -> Result<(), BlockError> {
        self.sync()?;
        self.retry_unindexed()?;
        let recorded = self.record_refused();
        self.advance_generations();
        let last = lock(&self.log).sizes().last_key_value().map_or(0, |(number, _)| *number);
        self.advance_checkpoint(last)?;
        self.disks.unlock();
        recorded
    }
}

/// Whether this folder exists and has any segments.
pub(crate) fn has_segments(folder: &Path) -> bool {
    list(folder).is_ok_and(|sizes| !sizes.is_empty())
}

/// The segments in a folder, with their sizes. A large disk has 100,000 of them.
pub(super) fn sizes(calls: &Calls, folder: &Path) -> io::Result<BTreeMap<u32, u64>> {
    let folder = folder.to_owned();
    calls.slow(move || list(&folder))
}

fn list(folder: &Path) -> io::Result<BTreeMap<u32, u64>> {
    let mut sizes = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if let Some(number) = entry.file_name().to_str().and_then(number_of) {
            sizes.insert(number, entry.metadata()?.len());
        }
    }
    Ok(sizes)
}

/// Finds the segments of all disks, and returns their sizes.
///
/// The numbers of a disk that was away may have been used again. A move that was interrupted leaves a number on two disks,
/// too. Such segments get new numbers, so that they are read like the latest. One on a read-only disk keeps its own, and is read too.
fn find_segments(disks: &Disks, index: &Index) -> Result<BTreeMap<u32, u64>, BlockError> {
    let mut found = BTreeMap::<u32, Vec<(usize, u64)>>::new();
    for (at, disk) in disks.all.iter().enumerate().filter(|(_, disk)| !disk.is_lost()) {
        let _missing = disk.calls.remove(&disk.segments.join(COPY));
        match sizes(&disk.calls, &disk.segments).map_err(|e| BlockError::io(&disk.segments, &e)) {
            Ok(sizes) => {
                for (number, size) in emptying::without_left(disk, index, sizes)? {
                    found.entry(number).or_default().push((at, size));
                }
            }
            Err(error) if at == 0 => return Err(error),
            Err(error) => disk.lose(error.to_string()),
        }
    }
    let (checkpoint, known) = (index.checkpoint()?, index.lengths()?);
    let mut last = found.keys().chain(known.keys()).fold(checkpoint, |last, number| last.max(*number));
    let mut sizes = BTreeMap::new();
    for (number, files) in found {
        let is_twice = files.len() > 1;
        for (at, size) in files {
            let mut new = number;
            if is_twice {
                last += 1;
                new = last;
                match renumber(&disks.all[at], number, new) {
                    Ok(true) => {}
                    Ok(false) if !sizes.contains_key(&number) => {
                        new = number;
                        index.set_lengths([(number, 0)])?;
                    }
                    // A move has copied it before the other disk became read-only too.
                    Ok(false) if sizes.get(&number) == Some(&size) => continue,
                    Ok(false) => disks.all[at].lose(format!("it is read-only, and {NUMBER_IN_USE}")),
                    Err(error) if at == 0 => return Err(error),
                    Err(error) => disks.all[at].lose(error.to_string()),
                }
            }
            disks.set_place(new, at);
            sizes.insert(new, size);
        }
    }
    for (at, disk) in disks.all.iter().enumerate().filter(|(_, disk)| !disk.is_lost()) {
        let unread = sizes.range(..checkpoint).map(|(number, _)| *number).filter(|number| disks.place(*number) == at);
        match generation::doubt_if_unseen(disk, index, unread) {
            Ok(()) => {}
            Err(error) if at == 0 => return Err(error),
            Err(error) => disk.lose(error.to_string()),
        }
    }
    sizes.retain(|number, _| !disks.of(*number).is_lost());
    Ok(sizes)
}

/// Gives a segment another number, and returns whether it could.
pub(super) fn renumber(disk: &Disk, number: u32, new: u32) -> Result<bool, BlockError> {
    let renamed = disk.calls.rename(&path(&disk.segments, number), &path(&disk.segments, new));
    let is_renamed = unless_read_only(renamed).map_err(|e| BlockError::io(&disk.segments, &e))?;
    if is_renamed { sync_folder(disk).map(|()| true) } else { Ok(false) }
}

/// Checks and repairs the segments from the checkpoint on. Returns those that are damaged, each with the offset at
/// which the damage begins. After an error, `at` is the segment that has caused it.
fn recover(
    disks: &Disks,
    index: &Index,
    sizes: &mut BTreeMap<u32, u64>,
    at: &mut u32,
) -> Result<BTreeMap<u32, u64>, BlockError> {
    let mut damaged = BTreeMap::new();
    let checkpoint = index.checkpoint()?;
    let last = sizes.last_key_value().map(|(number, _)| *number);
    let (mut rows, mut blocks) = (Vec::new(), 0_u64);
    for (number, size) in sizes.clone().split_off(&checkpoint) {
        *at = number;
        let disk = disks.of(number);
        let path = disks.path(number);
        let refused = |e| BlockError::io(&path, &e);
        let mut scan = match Scan::open(&disk.calls, &path) {
            Ok(scan) => scan,
            // The segment was created, but nothing in it was synced before the crash.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                if unless_read_only(disk.calls.remove(&path)).map_err(refused)? {
                    sync_folder(disk)?;
                }
                sizes.remove(&number);
                continue;
            }
            Err(error) => return Err(refused(error)),
        };
        if !scan.has_magic && !scan.has_gaps() {
            // After a power failure, the beginning of a new file can be empty.
            tracing::warn!(segment = %path.display(), "the beginning of a segment was damaged");
            unless_read_only(change(disk, &path, |file| file.write_all_at(&MAGIC, 0))).map_err(refused)?;
        }
        let mut is_renewed = false;
        while let Some(record) = scan.next_good().map_err(refused)? {
            let location = record.location(number, scan.offset());
            // After an interrupted collection, a block can be in two places. The later one counts.
            let is_current = |row: Location| {
                row == location
                    || (row.segment, row.offset) > (number, location.offset) && sizes.contains_key(&row.segment)
            };
            if index.get(&record.key)?.is_some_and(is_current) {
                continue;
            }
            if !std::mem::replace(&mut is_renewed, true) {
                renew(disk, &path)?;
                scan = Scan::open(&disk.calls, &path).map_err(refused)?;
                continue;
            }
            rows.push((record.key, location));
            blocks += 1;
            if rows.len() >= ROWS {
                index.put(&std::mem::take(&mut rows))?;
            }
        }
        index.put(&std::mem::take(&mut rows))?;
        if scan.has_gaps() {
            tracing::error!(segment = %path.display(), "{SKIPPED}");
        }
        if let Some(at) = scan.skipped {
            tracing::error!(segment = %path.display(), at, "a segment of blocks is damaged: check the disk");
            damaged.insert(number, at);
        }
        if scan.offset() < size {
            let kept = scan.offset();
            let rest = size - kept;
            if Some(number) != last {
                tracing::warn!(segment = %path.display(), kept, rest, "the end of a segment is incomplete");
                damaged.entry(number).or_insert(kept);
            } else if !scan.has_gaps() && index.behind(number, kept)?.is_empty() {
                tracing::warn!(segment = %path.display(), kept, cut = rest, "truncating an incomplete segment");
                if unless_read_only(change(disk, &path, move |file| file.set_len(kept))).map_err(refused)? {
                    sizes.insert(number, kept);
                } else {
                    damaged.entry(number).or_insert(kept);
                }
            } else {
                // What lies behind this place is unreadable, or has rows, so it was synced once. This is not an incomplete
                // write, but damage.
                tracing::error!(segment = %path.display(), at = kept, "a segment of blocks is damaged: check the disk");
                damaged.entry(number).or_insert(kept);
            }
        }
    }
    if blocks > 0 {
        tracing::debug!(blocks, from = checkpoint, "the end of the block index was checked");
    }
    Ok(damaged)
}

/// Replaces a segment by a durable copy. Blocks without a row may be only in memory, and a sync is not enough for them:
/// if one has failed before, Linux has marked their pages as clean. Without space for a copy, or if it has bad
/// sectors, the segment is overwritten with its own bytes.
fn renew(disk: &Disk, segment: &Path) -> Result<(), BlockError> {
    let calls = &disk.calls;
    let copy = disk.segments.join(COPY);
    let is_whole = calls.create(&copy).and_then(|to| write_again(calls.open(segment)?, &to));
    let is_replaced = match is_whole {
        Ok(true) => calls.rename(&copy, segment).map(|()| true),
        other => other,
    };
    if matches!(is_replaced, Ok(true)) {
        return sync_folder(disk);
    }
    let _missing = calls.remove(&copy);
    match is_replaced {
        Err(error) if !matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem) => {
            Err(BlockError::io(segment, &error))
        }
        _ => overwrite(disk, segment),
    }
}

/// Makes a segment durable by writing its own bytes to it again. On a read-only disk, it is dropped from memory instead, so
/// that only what is durable is read from now on.
pub(super) fn overwrite(disk: &Disk, segment: &Path) -> Result<(), BlockError> {
    let failed = |error| BlockError::io(segment, &error);
    let from = || disk.calls.open(segment);
    let written =
        disk.calls.open_with(OpenOptions::new().write(true), segment).and_then(|to| write_again(from()?, &to));
    if unless_read_only(written.map(drop)).map_err(failed)? {
        return sync_folder(disk);
    }
    let forget = |file: &File| {
        drop_cached(file, 0, 0);
        Ok(())
    };
    from().and_then(|file| file.quick(forget)).map_err(failed)
}

/// Copies a segment durably. Returns whether it has no bad sectors, for which the copy has zeros.
pub(super) fn write_again(from: DiskFile, to: &DiskFile) -> io::Result<bool> {
    let mut reader = Reader::new(from);
    reader.write_to(to).map(|()| !reader.has_gaps())
}

/// Changes a segment durably.
fn change(disk: &Disk, path: &Path, write: impl FnOnce(&File) -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let file = disk.calls.open_with(OpenOptions::new().write(true), path)?;
    file.slow(move |file| write(file).and_then(|()| file.sync_all()))
}
