//! Disks that fail, for real processes on Linux. A preloaded library (`disk.c`) replaces `write`, `pread64`, `rename`,
//! `fsync` and `fdatasync`.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// Names the link that controls the library.
const CONTROL: &str = "CLUSTER_TEST_DISK";

/// How a disk misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// Syncs fail with `EIO`.
    FailingSyncs,
    /// Writes fail with `ENOSPC`.
    Full,
    /// Writes and renames fail with `ENOSPC`.
    FullFolders,
    /// Syncs take this long.
    Slow(Duration),
    /// Writes, syncs and reads at an offset wait until the fault ends.
    Hanging,
}

/// The disk of the processes that get its [`variables`](Self::variables).
#[derive(Debug)]
pub struct Disk {
    control: PathBuf,
    _folder: Option<TempDir>,
}

impl Disk {
    /// Builds the library. On other systems than Linux, this reports that the test is skipped.
    ///
    /// # Panics
    /// When there is no C compiler.
    #[must_use]
    pub fn build() -> Option<Self> {
        if !cfg!(all(target_os = "linux", target_env = "gnu")) {
            crate::skip("disk faults need Linux and glibc");
            return None;
        }
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("disk.c"), include_str!("disk.c")).expect("written");
        let built =
            Command::new("cc").args(["-shared", "-fPIC", "-o", "disk.so", "disk.c"]).current_dir(&folder).status();
        assert!(built.expect("a C compiler").success());
        Some(Self { control: folder.path().join("fault"), _folder: Some(folder) })
    }

    /// Runs the calling test again in a process of its own, and there calls `test` with the disk of that process.
    ///
    /// # Panics
    /// When the test fails.
    pub fn of_this_test(test: impl FnOnce(Self)) {
        if let Some(control) = std::env::var_os(CONTROL) {
            return test(Self { control: control.into(), _folder: None });
        }
        let Some(disk) = Self::build() else { return };
        let mut again = Command::new(std::env::current_exe().expect("this program"));
        again.args(["--exact", std::thread::current().name().expect("the name of the test")]);
        let output = again.envs(disk.variables()).output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    }

    /// The environment of a process that uses this disk.
    #[must_use]
    pub fn variables(&self) -> [(&'static str, String); 2] {
        [
            ("LD_PRELOAD", self.control.with_file_name("disk.so").display().to_string()),
            (CONTROL, self.control.display().to_string()),
        ]
    }

    /// Sets how the disk misbehaves from now on.
    ///
    /// # Panics
    /// When the temporary folder cannot be written.
    pub fn set(&self, fault: Option<DiskFault>) {
        let _there_was_none = fs::remove_file(&self.control);
        let target = match fault {
            None => return,
            Some(DiskFault::FailingSyncs) => "e".to_owned(),
            Some(DiskFault::Full) => "f".to_owned(),
            Some(DiskFault::FullFolders) => "F".to_owned(),
            Some(DiskFault::Hanging) => "h".to_owned(),
            Some(DiskFault::Slow(span)) => format!("s{}", span.as_millis()),
        };
        std::os::unix::fs::symlink(target, &self.control).expect("a link");
    }
}

/// Bytes of a file that a failed sync did not store. Linux serves them from memory until it needs that or the power
/// fails, and no later sync stores them.
#[derive(Debug)]
pub struct LostPages {
    file: File,
    from: u64,
    to: u64,
}

impl LostPages {
    /// The bytes from this offset to the present end of the file.
    ///
    /// # Panics
    /// When the file is missing, or has no such bytes.
    #[must_use]
    pub fn of(path: &Path, from: u64) -> Self {
        let file = OpenOptions::new().write(true).open(path).expect("the file");
        let to = file.metadata().expect("its length").len();
        assert!(from < to, "nothing was written to {}", path.display());
        Self { file, from, to }
    }

    /// Replaces them by zeros, as far as the file still has them.
    ///
    /// # Panics
    /// When the file cannot be written.
    pub fn drop_from_memory(self) {
        let count = self.to.min(self.file.metadata().expect("its length").len()).saturating_sub(self.from);
        self.file.write_all_at(&vec![0; count as usize], self.from).expect("written");
    }
}
