//! The disks of a store: which segment is on which, which of them work, and which one gets the next blocks.

use super::calls::{Calls, DiskFile};
use super::error::BlockError;
use super::generation::Generation;
use super::room::{Limits, Room, Size};
use super::segment;
use parking_lot::{Mutex, RwLock};
use rustix::io::Errno;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The file by which a disk is tested after a failed write.
const PROBE: &str = "probe";

/// A folder for segments.
#[derive(Debug)]
pub(crate) struct Folder {
    pub(crate) segments: PathBuf,
    pub(crate) limits: Limits,
    pub(crate) calls: Calls,
    /// What shows that the disk is still there, or why it cannot be used. `None` for the node's own folder, without which
    /// it does not start.
    pub(crate) marker: Option<Result<Marker, Unusable>>,
}

/// Why a disk cannot be used, and what to do. The node goes on without it.
#[derive(Debug)]
pub(crate) struct Unusable(pub(crate) String);

/// The file that ties a disk to a node. It is locked, so that a copy of the peer cannot use the disk too.
#[derive(Debug)]
pub(crate) struct Marker {
    pub(crate) path: PathBuf,
    pub(crate) id: Vec<u8>,
    pub(crate) lock: DiskFile,
}

/// What is wrong with a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    /// A write has failed. It is still read, and gets new blocks only if no other disk can.
    Unwritable(String),
    /// Its segments count as missing until it returns.
    Lost(String),
}

pub(super) struct Disk {
    pub(super) segments: PathBuf,
    pub(super) room: Room,
    pub(super) calls: Calls,
    /// Whether its capacity is 0, so that its segments move to the others.
    pub(super) is_emptied: bool,
    marker: Mutex<Option<Arc<Marker>>>,
    /// The last one that it was seen to have.
    pub(super) generation: Mutex<Option<Generation>>,
    /// Why the last attempt to write the next one has failed. Nothing would show that a datastore lacks the pins of further blocks,
    /// so it gets none, also if no other disk can.
    pub(super) unrecorded: Mutex<Option<BlockError>>,
    fault: Mutex<Option<Fault>>,
}

/// The disks. The first is the node's own folder.
pub(super) struct Disks {
    pub(super) all: Vec<Disk>,
    /// `None` for a store that belongs to no node.
    pub(super) node_folder: Option<PathBuf>,
    /// The disk of each segment that is not on the first.
    places: RwLock<HashMap<u32, usize>>,
    refusals: AtomicU64,
}

/// Whether an error says that data is gone or unreadable, and not that this process lacks something for the moment.
pub(super) fn is_loss(error: &io::Error) -> bool {
    const OF_DEVICES: [Errno; 6] = [Errno::IO, Errno::BADMSG, Errno::NODEV, Errno::NXIO, Errno::NOTCONN, Errno::STALE];
    use io::ErrorKind::{NotADirectory, NotFound, TimedOut, UnexpectedEof};
    // The file systems of Linux report their own corruption in this way.
    #[cfg(target_os = "linux")]
    if Errno::from_io_error(error) == Some(Errno::UCLEAN) {
        return true;
    }
    matches!(error.kind(), NotFound | NotADirectory | UnexpectedEof | TimedOut)
        || Errno::from_io_error(error).is_some_and(|errno| OF_DEVICES.contains(&errno))
}

/// Whether a change was made. A file system that has become read-only is still read, as it is.
pub(super) fn unless_read_only(changed: io::Result<()>) -> io::Result<bool> {
    match changed {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(false),
        changed => changed.map(|()| true),
    }
}

impl Disk {
    /// The folder as the configuration names it.
    pub(super) fn name(&self) -> std::path::Display<'_> {
        self.segments.parent().unwrap_or(&self.segments).display()
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        self.fault.lock().clone()
    }

    pub(super) fn is_lost(&self) -> bool {
        matches!(*self.fault.lock(), Some(Fault::Lost(_)))
    }

    pub(super) fn lose(&self, reason: String) {
        if !self.is_lost() {
            tracing::error!(disk = %self.name(), "a disk cannot be used, and its blocks count as missing: {reason}");
            *self.fault.lock() = Some(Fault::Lost(reason));
        }
        let _closed_without_the_lock = self.marker.lock().take();
    }

    /// Records why a lost disk still cannot be used.
    pub(super) fn stays_lost(&self, Unusable(reason): Unusable) {
        *self.fault.lock() = Some(Fault::Lost(reason));
    }

    pub(super) fn use_with(&self, marker: Marker) {
        *self.fault.lock() = None;
        *self.marker.lock() = Some(Arc::new(marker));
    }

    /// Notices it if the disk is gone, hangs or is closed to this user, or another disk or an older state is in its place.
    pub(super) fn check_marker(&self) {
        let Some(marker) = self.marker.lock().clone() else { return };
        match self.is_the_same(&marker) {
            Ok(true) => {}
            Ok(false) => self.lose("another disk, or another state of it, is in its place".into()),
            Err(error) if is_loss(&error) || error.kind() == io::ErrorKind::PermissionDenied => {
                self.lose(format!("{}: {error}", marker.path.display()))
            }
            Err(_) => {}
        }
    }

    /// All disks of a node, and their snapshots, have equal markers. Only one of these files is the open one.
    fn is_the_same(&self, marker: &Marker) -> io::Result<bool> {
        let known = self.generation.lock().clone();
        Ok(self.calls.read(&marker.path)?.trim_ascii() == marker.id.trim_ascii()
            && marker.lock.is_at(&marker.path)?
            && known.map_or(Ok(true), |known| known.has_lasted(self))?)
    }

    /// Notices a read-only file system before a write goes there. A disk that is emptied needs none.
    fn check_writable(&self) {
        if self.is_emptied || self.fault().is_some() || self.marker.lock().is_none() {
            return;
        }
        let folder = self.segments.clone();
        let access = self.calls.quick(move || Ok(rustix::fs::access(folder, rustix::fs::Access::WRITE_OK)?));
        if matches!(unless_read_only(access), Ok(false)) {
            tracing::error!(disk = %self.name(), "a disk is read-only: new blocks go to the others");
            self.fault.lock().get_or_insert(Fault::Unwritable("it is read-only".into()));
        }
    }

    /// Ends a fault of writes if a file can be written again.
    fn probe(&self) {
        // The second is next to the file of its generation.
        let paths = [self.segments.join(PROBE), self.segments.with_file_name(PROBE)];
        let write = move || {
            paths.iter().try_for_each(|path| {
                File::create(path).and_then(|mut file| file.write_all(b"\n").and_then(|()| file.sync_data()))?;
                std::fs::remove_file(path)
            })
        };
        if matches!(self.fault(), Some(Fault::Unwritable(_))) && self.calls.slow(write).is_ok() {
            self.fault.lock().take_if(|fault| matches!(fault, Fault::Unwritable(_)));
            tracing::info!(disk = %self.name(), "a disk can be written again");
        }
    }
}

impl Disks {
    pub(super) fn new(folders: Vec<Folder>, node_folder: Option<PathBuf>) -> Self {
        let disk = |Folder { segments, limits, calls, marker }| {
            let room = Room::new(&segments, limits, calls.clone());
            let is_emptied = limits.most == Size::Bytes(0);
            let disk = Disk {
                segments,
                room,
                calls,
                generation: Mutex::default(),
                unrecorded: Mutex::default(),
                is_emptied,
                marker: Mutex::default(),
                fault: Mutex::default(),
            };
            match marker {
                Some(Ok(marker)) => disk.use_with(marker),
                Some(Err(Unusable(reason))) => disk.lose(reason),
                None => {}
            }
            disk
        };
        Self {
            all: folders.into_iter().map(disk).collect(),
            node_folder,
            places: RwLock::default(),
            refusals: AtomicU64::new(0),
        }
    }

    /// The number of the disk that has a segment.
    pub(super) fn place(&self, segment: u32) -> usize {
        self.places.read().get(&segment).copied().unwrap_or(0)
    }

    pub(super) fn set_place(&self, segment: u32, disk: usize) {
        let mut places = self.places.write();
        if disk == 0 {
            places.remove(&segment)
        } else {
            places.insert(segment, disk)
        };
    }

    pub(super) fn of(&self, segment: u32) -> &Disk {
        &self.all[self.place(segment)]
    }

    pub(super) fn path(&self, segment: u32) -> PathBuf {
        segment::path(&self.of(segment).segments, segment)
    }

    /// Does something with the file of a segment, which does not move meanwhile. Those of a lost disk are missing.
    pub(super) fn with_file<T>(&self, segment: u32, act: impl FnOnce(&Calls, &Path) -> io::Result<T>) -> io::Result<T> {
        let places = self.places.read();
        let disk = &self.all[places.get(&segment).copied().unwrap_or(0)];
        if disk.is_lost() {
            Err(io::ErrorKind::NotFound.into())
        } else {
            act(&disk.calls, &segment::path(&disk.segments, segment))
        }
    }

    /// Looks whether the disks are still there, and whether those that have failed work again.
    pub(super) fn check(&self) {
        for disk in &self.all {
            disk.check_marker();
            disk.check_writable();
            disk.probe();
        }
    }

    pub(super) fn unlock(&self) {
        for disk in &self.all {
            let _ends_with_the_process = disk.marker.lock().as_ref().map(|marker| marker.lock.quick(File::unlock));
        }
    }

    /// Records that a write has failed. Returns whether the disks should be chosen from again, which ends when each has
    /// failed once.
    pub(super) fn note_failure(&self, disk: usize, error: &BlockError) -> bool {
        let disk = &self.all[disk];
        if self.all.len() == 1 {
            return false;
        }
        disk.check_marker();
        let mut fault = disk.fault.lock();
        if fault.is_none() {
            tracing::error!(disk = %disk.name(), %error, "cannot write to a disk: new blocks go to the others");
            *fault = Some(Fault::Unwritable(error.to_string()));
            return true;
        }
        matches!(*fault, Some(Fault::Lost(_)))
    }

    /// The disks that get new blocks.
    fn takers(&self) -> Vec<usize> {
        let usable = || (0..self.all.len()).filter(|at| !self.all[*at].is_emptied && !self.all[*at].is_lost());
        let working: Vec<usize> = usable().filter(|at| self.all[*at].fault().is_none()).collect();
        if working.is_empty() { usable().collect() } else { working }
    }

    /// The disks that get new blocks: `current`, and then those with the most room. `held` has the bytes of each disk.
    fn ranked(&self, held: &[u64], current: Option<usize>) -> impl Iterator<Item = usize> {
        let mut takers = self.takers();
        let first = current.filter(|current| takers.contains(current));
        // The others are measured only if they are needed.
        let others = std::iter::once_with(move || {
            takers.retain(|at| Some(*at) != first);
            let free = |at: usize| self.all[at].room.most(held[at]).map_or(0, |most| most.saturating_sub(held[at]));
            takers.sort_by_cached_key(|at| std::cmp::Reverse(free(*at)));
            takers
        });
        first.into_iter().chain(others.flatten())
    }

    /// Chooses a disk that has room for `coming` bytes. Callers must not run at the same time.
    pub(super) fn with_room(&self, held: &[u64], current: Option<usize>, coming: u64) -> Result<usize, BlockError> {
        let mut refusal = None;
        for at in self.ranked(held, current) {
            let disk = &self.all[at];
            match disk.room.check(held[at], coming).and_then(|()| disk.unrecorded.lock().clone().map_or(Ok(()), Err)) {
                Ok(()) => return Ok(at),
                Err(error) => drop(refusal.get_or_insert(error)),
            }
        }
        self.refusals.fetch_add(1, Ordering::Relaxed);
        Err(match refusal.ok_or_else(no_disk)? {
            BlockError::Full(_) if self.all.len() > 1 => BlockError::Full(
                "the embedded IPFS node is full on all its disks: free space on one, raise its capacity, add one, or unpin \
                 and run `ipfs-cluster-ctl ipfs gc`"
                    .into(),
            ),
            error => error,
        })
    }

    /// Chooses a disk for `coming` bytes that replace others, and so can exceed its limits. They take only what is free on
    /// its device, if that is enough anywhere.
    pub(super) fn for_copies(&self, held: &[u64], current: Option<usize>, coming: u64) -> Result<usize, BlockError> {
        let ranked: Vec<usize> = self.ranked(held, current).collect();
        let fits = |at: &&usize| self.all[**at].room.most(held[**at]).is_ok_and(|most| held[**at] + coming <= most);
        let is_free = |at: &&usize| self.all[**at].room.on_device().is_ok_and(|free| free >= coming);
        let best = ranked.iter().find(fits).or_else(|| ranked.iter().find(is_free));
        best.or(ranked.first()).copied().ok_or_else(no_disk)
    }

    /// The most bytes that all segments can have. What is on a disk that is emptied needs room on the others.
    pub(super) fn most(&self, held: &[u64]) -> Result<u64, BlockError> {
        if let [only] = &self.all[..] {
            return only.room.most(held[0]);
        }
        // Folders on one device share its free space.
        let mut spare = HashMap::new();
        let most = |(disk, &held): (&Disk, &u64)| {
            let (None, Ok(most), Ok((device, bytes))) =
                (disk.fault(), disk.room.most(held), disk.room.spare_on_device())
            else {
                return held;
            };
            let spare = spare.entry(device).or_insert(bytes);
            let more = most.saturating_sub(held).min(*spare);
            *spare -= more;
            most.min(held) + more
        };
        Ok(self.all.iter().zip(held).map(most).fold(0, u64::saturating_add))
    }

    /// The size at which a segment is full.
    pub(super) fn segment_max(&self) -> Result<u64, BlockError> {
        let others = self.takers().into_iter().filter_map(|at| self.all[at].room.segment_max(self.all.len() > 1).ok());
        others.min().map_or_else(|| self.all[0].room.segment_max(false), Ok)
    }

    /// How often there was no space since the start.
    pub(super) fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }
}

fn no_disk() -> BlockError {
    BlockError::Io("no disk that takes blocks can be used: see `ipfs-cluster-ctl health`".into())
}
