//! A further disk of an embedded node. It is a real folder, which is moved away from its mount point and back, or hangs.

use cluster_embedded::Embedded;
use cluster_testkit::Chance;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) struct SimDisk {
    parent: PathBuf,
    /// Since when the mount point is empty, or has an older state of the disk.
    pub(super) away_since: Option<Duration>,
    /// Since when a call of the running node hangs, and that call.
    pub(super) hang: Option<(Duration, Box<dyn Send>)>,
}

impl SimDisk {
    pub(super) fn new(parent: &Path) -> Self {
        let disk = Self { parent: parent.into(), away_since: None, hang: None };
        fs::create_dir(disk.mount_point()).expect("made");
        disk
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        self.parent.join("disk")
    }

    /// Where its files are.
    pub(super) fn place(&self) -> PathBuf {
        if self.away_since.is_some() { self.parent.join("away") } else { self.mount_point() }
    }

    pub(super) fn unusable_since(&self) -> Option<Duration> {
        self.away_since.or(self.hang.as_ref().map(|(since, _)| *since))
    }

    /// One random thing happens to it. Returns what that is.
    pub(super) fn befall(&mut self, node: Option<&Embedded>, chance: &Chance, now: Duration) -> &'static str {
        let snapshot = self.parent.join("snapshot");
        if self.unusable_since().is_some() {
            self.mount();
            return "its disk returns";
        }
        if let Some(node) = node.filter(|_| chance.one_in(4)) {
            self.hang = Some((now, node.hang_disks()));
            return "its disk hangs";
        }
        if !snapshot.exists() && chance.one_in(2) {
            copy(&self.mount_point(), &snapshot);
            return "a snapshot of its disk is made";
        }
        let generation = |folder: &Path| fs::read(folder.join("generation")).ok();
        let is_stale = generation(&snapshot).is_some_and(|old| generation(&self.mount_point()) != Some(old));
        self.unmount(now);
        if is_stale {
            fs::rename(snapshot, self.mount_point()).expect("moved");
            return "its disk is back at its snapshot";
        }
        "its disk vanishes"
    }

    pub(super) fn unmount(&mut self, now: Duration) {
        self.away_since = Some(now);
        fs::rename(self.mount_point(), self.place()).expect("moved");
        fs::create_dir(self.mount_point()).expect("made");
    }

    /// What was written to the mount point meanwhile is hidden.
    pub(super) fn mount(&mut self) {
        self.hang = None;
        if self.away_since.is_some() {
            fs::remove_dir_all(self.mount_point()).expect("removed");
            fs::rename(self.place(), self.mount_point()).expect("moved");
            self.away_since = None;
        }
    }
}

fn copy(from: &Path, to: &Path) {
    if !from.is_dir() {
        fs::copy(from, to).expect("copied");
        return;
    }
    fs::create_dir(to).expect("made");
    for entry in fs::read_dir(from).expect("a folder") {
        let name = entry.expect("an entry").file_name();
        copy(&from.join(&name), &to.join(&name));
    }
}
