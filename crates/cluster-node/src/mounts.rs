//! Keeps a peer from taking a disk that is not mounted for an empty one. It would start without its pinset, or found a
//! new cluster, and hide its data behind new files.

use crate::folder::Folder;
use cluster_types::store::StoreError;
use std::fs;
use std::path::{Path, PathBuf};

/// The file in the peer's folder that has the value of `datastore.fjall.folder`, once a datastore was opened there.
const NOTE: &str = "datastore.path";

/// Returns the mount point at or above this folder that `/etc/fstab` lists, but at which nothing is mounted. `None`
/// also where the system does not show its mounts.
#[must_use]
pub fn unmounted_disk(folder: &Folder) -> Option<PathBuf> {
    let (planned, mounted) = (fs::read_to_string("/etc/fstab").ok()?, fs::read_to_string("/proc/self/mounts").ok()?);
    first_unmounted(&resolve(folder.path())?, &planned, &mounted)
}

/// Refuses an empty folder in the place of the datastore that this peer has had. If `store` itself was moved away, as
/// for a repair, a new one may be created.
pub(crate) fn check_datastore(folder: &Folder, store: &str) -> Result<(), StoreError> {
    let (path, note) = (folder.path().join(store), folder.path().join(NOTE));
    if path.is_symlink() && !path.exists() {
        return Err(StoreError::Closed(format!(
            "{} is a link to a folder that does not exist. No datastore was created. Mount its disk, or remove the link to start with \
             an empty datastore",
            path.display()
        )));
    }
    // The datastore can be the mount point, or be anywhere below it.
    let deepest = path.ancestors().find(|ancestor| ancestor.exists());
    let is_empty = |folder: &&Path| fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
    let Some(empty) = deepest.filter(is_empty).filter(|_| is_noted(folder, store)) else { return Ok(()) };
    Err(StoreError::Closed(format!(
        "{} is empty, but this peer has had its datastore there. No new one was created. Mount its disk, or remove {} to start \
         with an empty datastore",
        empty.display(),
        note.display()
    )))
}

/// Records that the peer has a datastore at `store`. A peer must be able to start on a full disk, so a failure is only
/// logged.
pub(crate) fn note_datastore(folder: &Folder, store: &str) {
    if !is_noted(folder, store)
        && let Err(error) = folder.write_private(&folder.path().join(NOTE), &format!("{store}\n"))
    {
        tracing::warn!(%error, "cannot record where the datastore is; the next start will retry");
    }
}

/// Whether the peer has had a datastore, wherever that was, and there is none at this path.
pub(crate) fn is_gone(folder: &Folder, store: &Path) -> bool {
    !has_files(store) && folder.path().join(NOTE).exists()
}

pub(crate) fn has_files(store: &Path) -> bool {
    match fs::read_dir(store) {
        // A new file system has this folder.
        Ok(entries) => entries.flatten().any(|entry| entry.file_name() != "lost+found"),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

fn is_noted(folder: &Folder, store: &str) -> bool {
    fs::read_to_string(folder.path().join(NOTE)).is_ok_and(|noted| noted.strip_suffix('\n') == Some(store))
}

/// Makes a path absolute, and follows its links as far as it exists.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|known| Some(fs::canonicalize(known).ok()?.join(path.strip_prefix(known).ok()?)))
}

/// `planned` and `mounted` have the format of `fstab`. The root is mounted also where it is not listed, as in a
/// `chroot`.
fn first_unmounted(path: &Path, planned: &str, mounted: &str) -> Option<PathBuf> {
    let is_mounted =
        |point: &PathBuf| mount_points(mounted).any(|mounted| mounted.starts_with(point) && path.starts_with(mounted));
    let mut above = mount_points(planned).filter_map(|point| resolve(&point)).filter(|point| path.starts_with(point));
    above.find(|point| point.parent().is_some() && !is_mounted(point))
}

fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| line.split_whitespace().nth(1)).filter(|point| point.starts_with('/'));
    points.map(|point| point.replace("\\040", " ").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_below_a_planned_mount_needs_that_mount() {
        let planned =
            "# /dev/a /no-such ext4\n/dev/b / ext4\n/dev/c none swap\n/dev/d /no-such/my\\040disk/ xfs nofail 0 2\n";
        let unmounted = |path: &str, mounted| first_unmounted(Path::new(path), planned, mounted);

        assert_eq!(unmounted("/no-such/my disk/peer", "/dev/b / ext4"), Some("/no-such/my disk".into()));
        assert_eq!(
            unmounted("/no-such/my disk", "/dev/e /no-such/my\\040disk/other xfs"),
            Some("/no-such/my disk".into())
        );
        assert_eq!(unmounted("/no-such/my disk/peer", "/dev/d /no-such/my\\040disk xfs"), None);
        assert_eq!(unmounted("/no-such/my disk/peer", "/dev/e /no-such/my\\040disk/peer xfs"), None);
        assert_eq!(unmounted("/no-such/my disks", ""), None);
    }

    #[test]
    fn a_datastore_is_gone_also_if_its_disk_is_new_or_its_path_has_changed() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        for made in ["fjall/tables", "empty", "new/lost+found"] {
            fs::create_dir_all(temp.path().join(made)).expect("created");
        }
        let gone = || ["fjall", "empty", "new", "typo"].map(|store| is_gone(&folder, &temp.path().join(store)));
        assert_eq!(gone(), [false; 4]);

        note_datastore(&folder, "fjall");

        assert_eq!(gone(), [false, true, true, true]);
    }

    #[test]
    fn an_empty_mount_point_is_refused_only_where_a_datastore_has_been() {
        for (store, mount_point) in [("fjall", "fjall"), ("disk/peer/fjall", "disk")] {
            let temp = tempfile::tempdir().expect("temp folder");
            let (folder, mount_point) = (Folder::new(temp.path()), temp.path().join(mount_point));
            fs::create_dir(&mount_point).expect("created");
            assert_eq!(check_datastore(&folder, store), Ok(()));
            note_datastore(&folder, "elsewhere");
            assert_eq!(check_datastore(&folder, store), Ok(()));
            note_datastore(&folder, store);

            let error = check_datastore(&folder, store).expect_err("refused").to_string();

            assert!(error.contains(&format!("{} is empty", mount_point.display())) && error.contains(NOTE), "{error}");
            fs::remove_dir(&mount_point).expect("moved away");
            assert_eq!(check_datastore(&folder, store), Ok(()));
        }
    }

    #[test]
    fn a_link_to_a_missing_disk_is_refused() {
        let temp = tempfile::tempdir().expect("temp folder");
        std::os::unix::fs::symlink(temp.path().join("disk/fjall"), temp.path().join("fjall")).expect("linked");

        let error = check_datastore(&Folder::new(temp.path()), "fjall").expect_err("refused").to_string();

        assert!(error.contains("fjall is a link to a folder that does not exist"), "{error}");
    }
}
