//! Recognizes a disk in an older state, such as a snapshot or the stale half of a mirror. Its segments would take the
//! place of newer ones, and what is written to it would be gone when the right one is back.
//!
//! Each further disk has a file with an ID and a number, which grows after its segments have changed. The index has the
//! last number of each ID. The file is durable first, so only a disk that has lost changes is behind the index.
//!
//! Before that, the index has the number that is about to be written. So a disk is ahead of that only if the datastore is in
//! an older state, and can lack the pins of its blocks. The node's own folder has such a file only for this.
//!
//! The index also has the ID of each listed path. A wrong disk there would hide that the right one is away, and get blocks that are
//! gone when that is back.

use super::disks::{Disk, Disks};
use super::index::{COMING, Index};
use super::open::sizes;
use super::{BlockError, Blockstore, lock};
use cluster_component::file::{self, PRIVATE};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

const OLDER: &str = "it is in an older state than the peer has left it in. If the newer one is lost, \
                     `ipfs-cluster-service embedded rebuild` accepts this one";

const MISPLACED: &str = "it is not the disk that was at this path, but an older state or a replaced one";

/// The content of the file: `ID NUMBER`.
#[derive(Clone)]
pub(super) struct Generation {
    id: String,
    number: u64,
}

impl Disk {
    /// It stays the same wherever the disk is mounted.
    pub(super) fn id(&self) -> Option<String> {
        self.generation.lock().as_ref().map(|generation| generation.id.clone())
    }
}

impl Generation {
    fn path(disk: &Disk) -> PathBuf {
        disk.segments.with_file_name("generation")
    }

    /// `None` if the disk has no valid one. One that cannot be read can be any.
    fn read(disk: &Disk) -> io::Result<Option<Self>> {
        match disk.calls.read(&Self::path(disk)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Self::parse(&bytes?)),
        }
    }

    /// Whether a disk still has this generation, or a later one.
    pub(super) fn has_lasted(&self, disk: &Disk) -> io::Result<bool> {
        Ok(Self::read(disk)?.is_some_and(|found| found.id == self.id && found.number >= self.number))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (id, number) = str::from_utf8(bytes).ok()?.trim().split_once(' ')?;
        Some(Self { id: id.to_owned(), number: number.parse().ok()? })
    }

    fn first() -> io::Result<Self> {
        Ok(Self { id: crate::marker::random_id()?, number: 0 })
    }

    /// The ID under which the index has the number that is about to be written.
    fn coming_id(&self) -> String {
        format!("{}{COMING}", self.id)
    }

    fn is_ahead(&self, index: &Index) -> Result<bool, BlockError> {
        let known = index.generation(&self.coming_id())?.max(index.generation(&self.id)?);
        Ok(self.number > known && (known > 0 || !index.adopts_disks()?))
    }

    fn is_behind(&self, index: &Index) -> Result<bool, BlockError> {
        Ok(self.number < index.generation(&self.id)?)
    }
}

/// Whether a disk is in an older state. If not, its generation is remembered.
fn is_older(disks: &Disks, disk: &Disk, index: &Index) -> Result<bool, BlockError> {
    let found = Generation::read(disk).map_err(|error| BlockError::io(&Generation::path(disk), &error))?;
    let is_older = found.as_ref().map_or(Ok(false), |found| found.is_behind(index))?;
    if found.as_ref().map_or(Ok(false), |found| found.is_ahead(index))?
        && let Some(folder) = &disks.node_folder
    {
        cluster_component::pins_lost::note_older(folder).map_err(|error| BlockError::io(folder, &error))?;
    }
    *disk.generation.lock() = found.filter(|_| !is_older);
    Ok(is_older)
}

/// Why a further disk is not what the datastore has left at any listed path. If it is, its generation is remembered.
fn staleness(disks: &Disks, disk: &Disk, index: &Index) -> Result<Option<String>, BlockError> {
    let ids = index.disk_ids()?;
    let former = ids.get(&disk.name().to_string());
    if is_older(disks, disk, index)? {
        let found = Generation::read(disk).ok().flatten();
        let is_of_other_path = found.is_some_and(|it| former != Some(&it.id) && ids.values().any(|id| *id == it.id));
        return Ok(Some(if is_of_other_path { MISPLACED } else { OLDER }.into()));
    }
    let (Some(former), Some(found)) = (former, disk.generation.lock().clone()) else { return Ok(None) };
    // An unknown ID shows an older datastore instead. A rebuild has forgotten the former one, and takes what is there.
    let is_retired = !ids.values().any(|id| *id == found.id) && index.generation(&found.coming_id())? > 0;
    if is_retired && index.generation(former)? > 0 {
        disk.generation.lock().take();
        return Ok(Some(MISPLACED.into()));
    }
    Ok(None)
}

/// Why a lost disk that has returned cannot be used. Two disks with one ID would make each other look older.
pub(super) fn refusal(disks: &Disks, disk: &Disk, index: &Index) -> Result<Option<String>, BlockError> {
    if let Some(reason) = staleness(disks, disk, index)? {
        return Ok(Some(reason));
    }
    let id = disk.id();
    let twin = disks.all.iter().find(|other| !other.is_lost() && id.is_some() && other.id() == id);
    Ok(twin.map(copy_of))
}

fn copy_of(original: &Disk) -> String {
    format!("a copy of the disk {} is in its place", original.name())
}

/// Has these segments of a disk read again if the index does not know its state: the index was built without the disk, or is older. It can
/// have used their numbers for other segments. Call this after [`is_older`].
pub(super) fn doubt_if_unseen(
    disk: &Disk,
    index: &Index,
    segments: impl Iterator<Item = u32>,
) -> Result<(), BlockError> {
    let Some(found) = disk.generation.lock().clone() else { return Ok(()) };
    if index.generation(&found.id)? == 0 || found.is_ahead(index)? {
        doubt(index, segments)?;
        index.set_generation(&found.id, found.number)?;
    }
    Ok(())
}

fn doubt(index: &Index, segments: impl Iterator<Item = u32>) -> Result<(), BlockError> {
    let unknown = Vec::from_iter(segments.map(|number| (number, 0)));
    if !unknown.is_empty() {
        index.set_untraced(true)?;
    }
    Ok(index.set_lengths(unknown)?)
}

/// Gives up the disks that are in an older state. Call this before their segments are read.
pub(super) fn check(disks: &Disks, index: &Index) -> Result<(), BlockError> {
    // An older state of the own folder is repaired like damage.
    let own = &disks.all[0];
    if disks.node_folder.is_some() && is_older(disks, own, index)? {
        let segments = sizes(&own.calls, &own.segments).map_err(|error| BlockError::io(&own.segments, &error))?;
        doubt(index, segments.into_keys())?;
    }
    for disk in disks.all.iter().skip(1).filter(|disk| !disk.is_lost()) {
        match staleness(disks, disk, index) {
            Ok(None) => {}
            Ok(Some(reason)) => disk.lose(reason),
            Err(BlockError::Index(error)) => return Err(error.into()),
            Err(error) => disk.lose(error.to_string()),
        }
    }
    separate_copies(disks, index)
}

/// Of the disks with one ID, the one whose path had it is the original. A copy of that at a new path goes its own way from now on. Any
/// other can hide a disk that is away, and a collection would take the blocks of the original for its duplicates.
fn separate_copies(disks: &Disks, index: &Index) -> Result<(), BlockError> {
    let former = index.disk_ids()?;
    let former_id = |disk: &Disk| former.get(&disk.name().to_string()).cloned();
    let mut usable = Vec::from_iter(disks.all.iter().filter(|disk| !disk.is_lost()));
    usable[1..].sort_by_key(|disk| former_id(disk) != disk.id());
    let mut originals = BTreeMap::new();
    for disk in usable {
        let Some(id) = disk.id() else { continue };
        let original = *originals.entry(id).or_insert(disk);
        if std::ptr::eq(original, disk) {
            continue;
        }
        disk.generation.lock().take();
        if former_id(disk).is_none() && former_id(original) == original.id() {
            let _read_only = disk.calls.remove(&Generation::path(disk));
        } else {
            disk.lose(copy_of(original));
        }
    }
    Ok(())
}

impl Blockstore {
    /// Gives the disks new IDs, and makes all states with the former ones count as older. Call this after a rebuild: the state that
    /// it has not seen can have a number that this one reaches later.
    pub(crate) fn begin_generations(&self) -> Result<(), BlockError> {
        for disk in &self.disks.all {
            let Some(former) = disk.generation.lock().take() else { continue };
            match self.advance_generation(disk) {
                Ok(()) => self.index.set_generation(&former.id, u64::MAX)?,
                // It cannot be written, and keeps its state.
                Err(_) => *disk.generation.lock() = Some(former),
            }
        }
        Ok(self.index.sync()?)
    }

    /// Gives a new generation to each disk whose segments have changed. One that cannot be written keeps its own, and gets no further blocks.
    pub(super) fn advance_generations(&self) {
        let mut counted = lock(&self.held_in_generation);
        let held = lock(&self.log).held().to_vec();
        for (at, disk) in
            self.disks.all.iter().enumerate().skip(usize::from(self.disks.node_folder.is_none() || held[0] == 0))
        {
            if disk.is_lost() || counted.get(&at) == Some(&held[at]) {
                continue;
            }
            match self.advance_generation(disk) {
                Ok(()) => {
                    counted.insert(at, held[at]);
                    disk.unrecorded.lock().take();
                }
                Err(error) if at == 0 || disk.is_emptied || matches!(error, BlockError::Index(_)) => {
                    tracing::debug!(%error, disk = %disk.name(), "cannot record the state of a disk");
                }
                Err(error) => {
                    counted.remove(&at);
                    self.disks.note_failure(at, &error);
                    *disk.unrecorded.lock() = Some(error);
                }
            }
        }
        let adopted = if self.lost_disk().is_none() { self.end_adoption() } else { Ok(()) };
        if let Err(error) = adopted.and(self.remember_ids()) {
            tracing::debug!(%error, "cannot record the IDs of the disks");
        }
    }

    /// A lost disk keeps its ID. If that is at another path now, it gets the one that was there: disks can change places one by one.
    fn remember_ids(&self) -> Result<(), BlockError> {
        let former = self.index.disk_ids()?;
        let (lost, usable): (Vec<_>, Vec<_>) = self.disks.all.iter().skip(1).partition(|disk| disk.is_lost());
        let mut ids = BTreeMap::from_iter(usable.iter().filter_map(|disk| Some((disk.name().to_string(), disk.id()?))));
        let present = ids.clone();
        let displaced_by = |id: &&String| former.get(present.iter().find(|(_, other)| other == id)?.0);
        for path in lost.iter().map(|disk| disk.name().to_string()) {
            let mut chain = std::iter::successors(former.get(&path), displaced_by).take(present.len() + 1);
            ids.extend(chain.find(|id| !present.values().any(|other| other == *id)).map(|id| (path, id.clone())));
        }
        Ok(if ids == former { Ok(()) } else { self.index.set_disk_ids(&ids) }?)
    }

    /// Has a new datastore take no further disks as they are. Any other ID then shows that it has gone back to an older state.
    pub(crate) fn end_adoption(&self) -> Result<(), BlockError> {
        if !self.index.adopts_disks()? {
            return Ok(());
        }
        for found in self.disks.all.iter().filter_map(|disk| disk.generation.lock().clone()) {
            self.index.set_generation(&found.coming_id(), found.number)?;
        }
        Ok(self.index.end_adoption()?)
    }

    fn advance_generation(&self, disk: &Disk) -> Result<(), BlockError> {
        let path = Generation::path(disk);
        let failed = |error| BlockError::io(&path, &error);
        disk.check_marker();
        if disk.is_lost() {
            return Err(BlockError::Io("the disk has failed".into()));
        }
        let last = disk.generation.lock().clone().map_or_else(Generation::first, Ok).map_err(failed)?;
        let next = Generation { number: last.number.saturating_add(1), ..last };
        self.index.set_generation(&next.coming_id(), next.number)?;
        // After a crash, a new ID must not look like a retired one.
        if last.number == 0 {
            let mut ids = self.index.disk_ids()?;
            ids.entry(disk.name().to_string()).and_modify(|id| id.clone_from(&next.id));
            self.index.set_disk_ids(&ids)?;
        }
        self.index.sync()?;
        let text = format!("{} {}\n", next.id, next.number);
        let file = path.clone();
        disk.calls.slow(move || file::replace(&file, text.as_bytes(), PRIVATE)).map_err(failed)?;
        *disk.generation.lock() = Some(next.clone());
        Ok(self.index.set_generation(&next.id, next.number)?)
    }
}
