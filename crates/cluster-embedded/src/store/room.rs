//! Limits the space that blocks can take: to a number of bytes, and so that some space on the device stays free for
//! others, such as the peer's datastore.

use super::calls::Calls;
use super::error::BlockError;
use cluster_component::tasks::blocking;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// How many bytes can be written before the free space on the device is read again.
const UNLOOKED_MAX: u64 = 32 << 20;

/// A segment takes this part of the device, within these limits: a collection needs room for a copy of one.
const SEGMENT_PART: u64 = 32;
const SEGMENT_MIN: u64 = 1 << 20;
const SEGMENT_MAX: u64 = 128 << 20;

/// The limits of the space for blocks. Shares are of the device's size at the moment, because a device can grow while
/// the node is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The most that blocks can take.
    pub most: Size,
    /// What must stay free on the device.
    pub reserved: Size,
}

/// A number of bytes, or a share of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// This many bytes.
    Bytes(u64),
    /// Of the device, in thousandths of a percent.
    Share(u64),
}

impl Limits {
    /// No limit, except the size of the device.
    pub const NONE: Self = Self { most: Size::Bytes(u64::MAX), reserved: Size::Bytes(0) };
}

impl Size {
    fn bytes(self, device: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Share(share) => {
                let bytes = u128::from(device) * u128::from(share) / 100_000;
                u64::try_from(bytes).unwrap_or(u64::MAX)
            }
        }
    }
}

pub(super) struct Room {
    folder: PathBuf,
    limits: Limits,
    calls: Calls,
    /// How much can be written before the device is measured again.
    unlooked: AtomicU64,
    /// The most bytes that blocks can take, when the device was last measured.
    most: AtomicU64,
}

/// The space of the device at one moment, in bytes.
struct Measured {
    size: u64,
    /// Free space, including the reserved bytes.
    free: u64,
    reserved: u64,
    /// The most that blocks can take.
    most: u64,
}

impl Room {
    pub(super) fn new(folder: &Path, limits: Limits, calls: Calls) -> Self {
        let zero = || AtomicU64::new(0);
        Self { folder: folder.to_path_buf(), limits, calls, unlooked: zero(), most: zero() }
    }

    fn measure(&self) -> Result<Measured, BlockError> {
        let folder = self.folder.clone();
        let system = blocking(|| self.calls.quick(move || Ok(rustix::fs::statvfs(&folder)?)));
        let system = system.map_err(|e| BlockError::io(&self.folder, &e))?;
        let size = system.f_blocks.saturating_mul(system.f_frsize);
        let free = system.f_bavail.saturating_mul(system.f_frsize);
        Ok(Measured { size, free, reserved: self.limits.reserved.bytes(size), most: self.limits.most.bytes(size) })
    }

    /// The size at which a segment is full. That of one disk among several also follows its capacity, so that the disks
    /// fill evenly.
    pub(super) fn segment_max(&self, is_one_of_several: bool) -> Result<u64, BlockError> {
        let Measured { size, most, .. } = self.measure()?;
        Ok(segment_max(if is_one_of_several { size.min(most) } else { size }))
    }

    /// The free bytes on the device. A collection can also use the reserved ones, because it frees more than it takes.
    pub(super) fn on_device(&self) -> Result<u64, BlockError> {
        Ok(self.measure()?.free)
    }

    /// The ID of the device, and the bytes that blocks can still take there.
    pub(super) fn spare_on_device(&self) -> Result<(u64, u64), BlockError> {
        let Measured { free, reserved, .. } = self.measure()?;
        let folder = blocking(|| self.calls.metadata(&self.folder)).map_err(|e| BlockError::io(&self.folder, &e))?;
        Ok((folder.dev(), free.saturating_sub(reserved)))
    }

    /// The most bytes that blocks can take on the device, if those that are there take `held` bytes.
    pub(super) fn most(&self, held: u64) -> Result<u64, BlockError> {
        let Measured { free, reserved, most, .. } = self.measure()?;
        Ok(most.min(held.saturating_add(free.saturating_sub(reserved))))
    }

    /// Checks that there is space for `coming` more bytes, besides the `held` bytes of the present blocks. Callers must
    /// not run at the same time.
    pub(super) fn check(&self, held: u64, coming: u64) -> Result<(), BlockError> {
        let (unlooked, then) = (self.unlooked.load(Ordering::Relaxed), held.saturating_add(coming));
        if coming <= unlooked && then <= self.most.load(Ordering::Relaxed) {
            self.unlooked.store(unlooked - coming, Ordering::Relaxed);
            return Ok(());
        }
        let Measured { free, reserved, most, .. } = self.measure()?;
        if then > most {
            return Err(BlockError::Full(format!(
                "the embedded IPFS node is full ({most} bytes): unpin and run `ipfs-cluster-ctl ipfs gc`, or raise \
                 ipfs_connector.embedded.storage_max (automatic collection spares what was unpinned within unpin_grace)"
            )));
        }
        let Some(left) = free.saturating_sub(reserved).checked_sub(coming) else {
            return Err(BlockError::Full(format!(
                "no room is left on the device, except for the {reserved} bytes that the embedded IPFS node keeps \
                 free: free some space, unpin and run gc, or lower ipfs_connector.embedded.storage_reserved"
            )));
        };
        self.most.store(most, Ordering::Relaxed);
        self.unlooked.store(left.min(UNLOOKED_MAX), Ordering::Relaxed);
        Ok(())
    }
}

fn segment_max(device: u64) -> u64 {
    (device / SEGMENT_PART).clamp(SEGMENT_MIN, SEGMENT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room_in(folder: &Path, limits: Limits) -> Room {
        Room::new(folder, limits, Calls::default())
    }

    #[test]
    fn segments_are_smaller_on_a_small_device() {
        let mebibytes = [8, 160, 4_096, 1 << 20].map(|device: u64| segment_max(device << 20) >> 20);
        assert_eq!(mebibytes, [1, 5, 128, 128]);
    }

    #[test]
    fn reserved_space_stays_free() {
        let folder = tempfile::tempdir().expect("a folder");
        let free = room_in(folder.path(), Limits::NONE).on_device().expect("a device");
        let room = |reserved| room_in(folder.path(), Limits { reserved: Size::Bytes(reserved), ..Limits::NONE });

        assert_eq!(room(free / 2).check(0, 1 << 10), Ok(()));
        let full = room(u64::MAX).check(0, 1).expect_err("nothing is free");
        assert!(matches!(&full, BlockError::Full(text) if text.contains("storage_reserved")), "{full}");
        let room = room(free / 2);
        assert!(room.check(0, free).is_err());
    }

    #[test]
    fn space_used_by_other_programs_is_noticed() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut room = room_in(folder.path(), Limits::NONE);
        room.check(0, 1).expect("room");
        room.limits.reserved = Size::Bytes(u64::MAX);

        let taken = (1..=64).take_while(|_| room.check(0, 1 << 20).is_ok()).count() as u64;

        assert!(taken <= UNLOOKED_MAX >> 20, "{taken} MiB");
    }

    /// The growth is simulated by a larger share, because the size of the test's device is fixed.
    #[test]
    fn a_full_node_has_space_as_soon_as_the_device_grows() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut room = room_in(folder.path(), Limits { most: Size::Share(1), ..Limits::NONE });
        let held = room.measure().expect("a device").most;
        room.check(held - 1, 1).expect("exactly full");
        assert!(room.check(held, 1).is_err());

        room.limits.most = Size::Share(2);

        assert_eq!(room.check(held, 1), Ok(()));
        assert!(room.most(held).expect("a device") > held);
    }
}
