//! Replaces small files durably: keys, tokens, markers and the configuration.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// The mode of a file that only its owner can read.
pub const PRIVATE: u32 = 0o600;

/// The mode of a file whose permissions are left to the umask.
pub const SHARED: u32 = 0o666;

/// Creates or replaces a file in one step, so that it is never half written. The content and the name are durable when
/// this returns. It blocks, and uses the same path with the extension `new` meanwhile, so calls for one path must not
/// overlap.
///
/// # Errors
/// When a system call fails. The file then has its old content, or the new one if only the sync of the folder has failed.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let new = path.with_extension("new");
    // Root must not write through a link that the owner of the folder has made.
    let _creating_it_reports_that = fs::remove_file(&new);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&new)?;
    let renamed = keep_owner(&file, path)
        .and_then(|()| file.write_all(bytes))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&new, path));
    if renamed.is_err() {
        let _best_effort = fs::remove_file(&new); // If it stays, the next call removes it.
    }
    renamed?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// The account of a peer must still read a file that root has replaced. Other users cannot give a file away.
fn keep_owner(new: &File, old: &Path) -> io::Result<()> {
    let Ok(old) = fs::symlink_metadata(old) else { return Ok(()) };
    if old.uid() == new.metadata()?.uid() {
        return Ok(());
    }
    match fchown(new, Some(old.uid()), Some(old.gid())) {
        // The second is for an owner whom this user namespace does not know.
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => Ok(()),
        changed => changed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn names(folder: &Path) -> Vec<std::ffi::OsString> {
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_file_is_replaced_and_its_readers_keep_the_old_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        fs::write(&path, "old and longer").unwrap();
        let reader = File::open(&path).unwrap();

        replace(&path, b"new", PRIVATE).unwrap();

        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(io::read_to_string(reader).unwrap(), "old and longer");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE);
        assert_eq!(names(folder.path()), ["key"]);
    }

    #[test]
    fn the_owner_stays_and_no_link_is_followed() {
        let folder = tempfile::tempdir().unwrap();
        let [path, other] = ["key", "other"].map(|name| folder.path().join(name));
        [&path, &other].iter().for_each(|path| fs::write(path, "old").unwrap());
        let _only_root_can = std::os::unix::fs::chown(&path, Some(4242), None);
        std::os::unix::fs::symlink(&other, path.with_extension("new")).unwrap();
        let owners = || [&path, &other].map(|path| fs::metadata(path).unwrap().uid());
        let before = owners();

        replace(&path, b"new", PRIVATE).unwrap();

        assert_eq!((owners(), fs::read(&other).unwrap()), (before, b"old".into()));
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        fs::create_dir(&path).unwrap();

        replace(&path, b"secret", PRIVATE).expect_err("a file cannot replace a folder");

        assert_eq!(names(folder.path()), ["key"]);
    }
}
