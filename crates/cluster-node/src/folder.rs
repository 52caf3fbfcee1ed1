//! The folder of a peer: where its files are, and the lock that prevents a second process from using it.

use cluster_component::errors::io_text;
use cluster_component::file::{self, PRIVATE};
use cluster_component::text::read_text_file;
use cluster_types::{Multiaddr, PeerId};
use rustix::fs::{FlockOperation, fcntl_lock};
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The folder with a peer's configuration and data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder(PathBuf);

impl Folder {
    /// Returns the folder at this path. It need not exist yet.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Returns its path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the path of `service.json`.
    #[must_use]
    pub fn service_json(&self) -> PathBuf {
        self.0.join("service.json")
    }

    /// Returns the path of the last configuration that was fetched, if `service.json` only contains a URL.
    #[must_use]
    pub fn fetched_json(&self) -> PathBuf {
        self.0.join("fetched.json")
    }

    /// Returns the path of `identity.json`.
    #[must_use]
    pub fn identity_json(&self) -> PathBuf {
        self.0.join("identity.json")
    }

    /// Returns the path of the file of peer addresses. `file` is the value of `cluster.peerstore_file`.
    #[must_use]
    pub fn peerstore(&self, file: &str) -> PathBuf {
        self.0.join(if file.is_empty() { "peerstore" } else { file })
    }

    /// Returns the peers in the file of peer addresses, which has one address per line. Invalid lines are ignored, and
    /// a missing file counts as empty.
    #[must_use]
    pub fn peers_in(&self, file: &str) -> BTreeSet<PeerId> {
        self.addresses_in(file).iter().filter_map(crate::config::peer_id_of).collect()
    }

    /// As [`peers_in`](Self::peers_in), with the addresses.
    #[must_use]
    pub fn addresses_in(&self, file: &str) -> Vec<Multiaddr> {
        let text = read_text_file(self.peerstore(file)).unwrap_or_default();
        text.lines().filter_map(|line| line.trim().parse().ok()).collect()
    }

    /// Whether the peer that wrote the file of peer addresses knew of users. So they are known after a restore of the settings alone.
    pub(crate) fn had_users(&self, file: &str) -> bool {
        let text = read_text_file(self.peerstore(file)).unwrap_or_default();
        text.lines().any(|line| line.trim() == cluster_net::HAS_USERS_LINE)
    }

    /// Whether the ports of the peer need a login.
    pub(crate) fn has_users(&self) -> bool {
        self.0.join(cluster_http::access::USERS_MARK).exists()
    }

    /// Makes the ports of the peer need a login from its next start on.
    pub(crate) fn note_users(&self) -> io::Result<()> {
        self.write_private(&self.0.join(cluster_http::access::USERS_MARK), "")
    }

    /// Makes an address the first in the file of peer addresses, and keeps its other lines.
    ///
    /// # Errors
    /// When a system call fails.
    pub fn add_peer(&self, file: &str, address: &Multiaddr) -> io::Result<()> {
        let (path, first) = (self.peerstore(file), address.to_string());
        let text = read_text_file(&path).unwrap_or_default();
        let others = text.lines().filter(|line| line.trim() != first);
        write_file(&path, &String::from_iter([first.as_str()].into_iter().chain(others).flat_map(|line| [line, "\n"])))
    }

    /// Returns the peers that the file of peer addresses notes as removed.
    #[must_use]
    pub fn removed_in(&self, file: &str) -> BTreeSet<PeerId> {
        let text = read_text_file(self.peerstore(file)).unwrap_or_default();
        text.lines()
            .filter_map(|line| line.trim().strip_prefix(cluster_net::REMOVED_LINE)?.trim().parse().ok())
            .collect()
    }

    /// Replaces the peers in the file of peer addresses. Returns the path of the file.
    ///
    /// # Errors
    /// When a system call fails.
    pub fn write_peers(&self, file: &str, addresses: &[Multiaddr]) -> io::Result<PathBuf> {
        let path = self.peerstore(file);
        let mut lines: String = addresses.iter().map(|address| format!("{address}\n")).collect();
        lines.extend(self.had_users(file).then(|| format!("{}\n", cluster_net::HAS_USERS_LINE)));
        std::fs::write(&path, lines)?;
        Ok(path)
    }

    /// Returns the folder of the embedded IPFS node.
    #[must_use]
    pub fn embedded(&self) -> PathBuf {
        self.0.join("embedded")
    }

    /// Returns the folder of the denylists that the embedded IPFS node obeys.
    #[must_use]
    pub fn denylists(&self) -> PathBuf {
        self.0.join("denylists")
    }

    /// Creates the folder and its parent folders, accessible only to the owner.
    ///
    /// # Errors
    /// When a system call fails; the text names the folder.
    pub fn create(&self) -> io::Result<()> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        made.map_err(|e| io::Error::new(e.kind(), format!("cannot create {}: {}", self.0.display(), io_text(&e))))
    }

    /// Writes a file that only the owner can read. The file is replaced in one step, so it is never half written. Only
    /// if it is mounted (into a container, for example) or is a link to a file elsewhere, that file is overwritten
    /// instead, and keeps its owner and mode.
    ///
    /// # Errors
    /// When a system call fails; the text names the file. Unless it is overwritten, the old file is then
    /// unchanged.
    pub fn write_private(&self, path: &Path, text: &str) -> io::Result<()> {
        let written = write_file(path, text);
        written.map_err(|e| io::Error::new(e.kind(), format!("cannot write {}: {}", path.display(), io_text(&e))))
    }

    /// Locks the folder for this process, until the returned lock is dropped.
    ///
    /// # Errors
    /// When another process has locked it, or the lock file cannot be written. The text is that of the reference, and
    /// says what to do.
    pub fn lock(&self) -> Result<FolderLock, LockError> {
        let path = self.0.join("cluster.lock");
        let refused = |reason: String| LockError { path: path.clone(), reason, is_running: false };
        self.create().map_err(|e| refused(e.to_string()))?;
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
        let file = file.map_err(|e| refused(format!("lock {}: {}", path.display(), io_text(&e))))?;
        if file.metadata().is_ok_and(|metadata| metadata.len() > 0) {
            // As in the reference: if somebody has written something into this file, we must not remove it.
            let reason = format!("can't Lock file \"{}\": has non-zero size", path.display());
            return Err(refused(format!("cannot acquire lock: {reason}")));
        }
        // The same kind of lock as in the reference, so that a Go peer and a Rust peer cannot use the folder at the
        // same time.
        fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
            let reason = format!("lock {}: someone else has the lock", path.display());
            LockError { is_running: true, ..refused(reason) }
        })?;
        Ok(FolderLock { path, _file: file })
    }
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    if path.is_symlink() {
        return overwrite(path, text);
    }
    match file::replace(path, text.as_bytes(), PRIVATE) {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => overwrite(path, text),
        replaced => replaced,
    }
}

fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    // The mode only matters if the path is a link to a file that does not exist yet.
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(PRIVATE).open(path)?;
    io::Write::write_all(&mut file, text.as_bytes())?;
    file.sync_all()
}

/// Keeps a [`Folder`] locked until it is dropped.
#[derive(Debug)]
pub struct FolderLock {
    path: PathBuf,
    _file: File,
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        let _best_effort = std::fs::remove_file(&self.path); // An empty file that is left behind locks nobody out.
    }
}

/// Why a folder could not be locked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{reason}. If no other ipfs-cluster-service process is running, remove {}, or make sure that the config folder is \
     writable for the user running ipfs-cluster-service.",
    path.display()
)]
pub struct LockError {
    path: PathBuf,
    reason: String,
    is_running: bool,
}

impl LockError {
    /// Whether another process has the lock, such as a running peer.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_running
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_files_are_for_the_owner_only_and_replace_the_old_one() {
        use std::os::unix::fs::PermissionsExt;
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path().join("a/b"));
        folder.create().expect("created");

        folder.write_private(&folder.service_json(), "one").expect("written");
        folder.write_private(&folder.service_json(), "two").expect("written again");

        assert_eq!(std::fs::read_to_string(folder.service_json()).expect("read"), "two");
        let mode = std::fs::metadata(folder.service_json()).expect("metadata").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_file_that_cannot_be_written_is_named() {
        let folder = Folder::new("/nowhere/at/all");
        let error = folder.write_private(&folder.service_json(), "x").expect_err("no folder");
        assert!(error.to_string().starts_with("cannot write /nowhere/at/all/service.json: "), "{error}");
    }

    /// `init -f` must keep a symbolic link and update its target.
    #[test]
    fn a_file_is_written_through_a_link() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        let elsewhere = temp.path().join("elsewhere.json");
        std::os::unix::fs::symlink(&elsewhere, folder.service_json()).expect("linked");

        for text in ["one, and longer", "two"] {
            folder.write_private(&folder.service_json(), text).expect("written");
            assert_eq!(std::fs::read_to_string(&elsewhere).expect("read"), text);
        }
        assert!(folder.service_json().is_symlink());
    }

    /// `init -f` must work if `service.json` is mounted into a container. The test reruns itself in a namespace where
    /// it can mount files. It is skipped where the system does not allow such namespaces.
    #[test]
    fn a_mounted_file_is_overwritten() {
        const MOUNTED: &str = "CLUSTER_TEST_MOUNTED";
        if let Some(folder) = std::env::var_os(MOUNTED) {
            let folder = Folder::new(folder);
            return folder.write_private(&folder.service_json(), "new").expect("written");
        }
        let unshare = || {
            let mut command = std::process::Command::new("unshare");
            command.args(["--map-root-user", "--mount", "sh", "-c"]);
            command
        };
        let temp = tempfile::tempdir().expect("temp folder");
        let file = temp.path().join("service.json");
        std::fs::write(&file, "old and longer").expect("written");
        let mount = "mount --bind \"$0\" \"$0\"";
        if !unshare().arg(mount).arg(&file).output().is_ok_and(|ended| ended.status.success()) {
            cluster_testkit::skip("nothing can be mounted here");
            return;
        }

        let mut again = unshare();
        again.arg(format!("{mount} && exec \"$1\" --exact folder::tests::a_mounted_file_is_overwritten")).arg(&file);
        let ended = again.arg(std::env::current_exe().expect("this program")).env(MOUNTED, temp.path()).output();

        let ended = ended.expect("it runs");
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stdout));
        assert_eq!(std::fs::read_to_string(&file).expect("read"), "new");
        assert_eq!(std::fs::read_dir(temp.path()).expect("a folder").count(), 1);
    }

    #[test]
    fn a_non_empty_lock_file_is_left_unchanged() {
        let temp = tempfile::tempdir().expect("temp folder");
        std::fs::write(temp.path().join("cluster.lock"), "x").expect("written");

        let error = Folder::new(temp.path()).lock().expect_err("not ours");
        assert!(error.to_string().contains("has non-zero size. If no other"), "{error}");
    }

    #[test]
    fn the_lock_file_is_removed_when_the_lock_is_released() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());

        let lock = folder.lock().expect("free");
        assert!(temp.path().join("cluster.lock").exists());
        drop(lock);

        assert!(!temp.path().join("cluster.lock").exists());
        folder.lock().expect("free again");
    }
}
