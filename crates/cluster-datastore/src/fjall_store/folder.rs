//! The folder of a store: checks that it belongs to this program and has the right format, and creates new folders in
//! one step.

use super::error::{from_engine, from_io};
use super::options::FjallOptions;
use cluster_types::store::StoreError;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

/// The name of the file that marks the folder as a datastore.
const MARKER: &str = "FORMAT";
/// The content of that file. The number changes if the format of the engine or of the keys of CIDs changes. Changes in
/// the format of rows are the concern of the crates that write them.
const MARK: &str = "ipfs-cluster datastore 2\n";

/// Makes sure that there is a store of this program, in the right format, at `path`.
pub(super) fn prepare(path: &Path, options: &FjallOptions) -> Result<(), StoreError> {
    // Nothing can be renamed to a symbolic link that leads to a folder.
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    match fs::read_to_string(path.join(MARKER)) {
        Ok(mark) if mark == MARK => Ok(()),
        Ok(mark) => Err(StoreError::Closed(format!(
            "{} was written in the format \"{}\", this program reads \"{}\"; use the version that wrote it",
            path.display(),
            mark.trim_end(),
            MARK.trim_end()
        ))),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            if is_vacant(path)? {
                create(path, options)
            } else {
                Err(StoreError::Closed(format!(
                    "{} is not a datastore of this program (it has no file {MARKER}); \
                     move it away or configure another folder",
                    path.display()
                )))
            }
        }
        Err(e) => Err(from_io(&e, &path.join(MARKER).display().to_string())),
    }
}

/// Whether there is nothing at `path`, or only an empty folder.
fn is_vacant(path: &Path) -> Result<bool, StoreError> {
    match fs::read_dir(path) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(true),
        Err(e) => Err(from_io(&e, &path.display().to_string())),
    }
}

/// Creates the store under another name, and then renames it. The engine cannot open a folder if its creation was
/// interrupted, but a peer that was killed in its first second must be able to start again.
fn create(path: &Path, options: &FjallOptions) -> Result<(), StoreError> {
    let fresh = sibling(path);
    let io = |e: &std::io::Error| from_io(e, &fresh.display().to_string());
    match fs::remove_dir_all(&fresh) {
        Ok(()) => {}
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
        Err(e) => return Err(io(&e)),
    }
    create_private(&fresh).map_err(|e| io(&e))?;
    let database = options.builder(&fresh).open().map_err(|e| from_engine(&e, &fresh))?;
    drop(database);
    super::journal::empty(&fresh).map_err(|e| io(&e))?;
    write_marker(&fresh).map_err(|e| io(&e))?;
    fs::rename(&fresh, path).map_err(|e| match e.kind() {
        std::io::ErrorKind::ResourceBusy => {
            let text = "is a mount point: set datastore.fjall.folder to a folder within it";
            StoreError::Closed(format!("{} {text}", path.display()))
        }
        _ => io(&e),
    })?;
    if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        sync_folder(parent).map_err(|e| from_io(&e, &parent.display().to_string()))?;
    }
    Ok(())
}

/// Creates a folder that only its owner can read, because names and metadata of pins can be private. The folder above
/// it may be open to everybody, as in a container.
fn create_private(path: &Path) -> std::io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// The temporary name `<path>.new`. It is in the same parent folder, so that the rename is a single step.
fn sibling(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    PathBuf::from(name)
}

fn write_marker(folder: &Path) -> std::io::Result<()> {
    let mut file = File::create(folder.join(MARKER))?;
    file.write_all(MARK.as_bytes())?;
    file.sync_all()?;
    sync_folder(folder)
}

/// Replaces a file of this folder durably, and in one step.
pub(super) fn replace_file(folder: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let (path, new) = (folder.join(name), sibling(&folder.join(name)));
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(new, path)?;
    sync_folder(folder)
}

pub(super) fn sync_folder(folder: &Path) -> std::io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Checks that the device has this much free space and a mebibyte more, and that it stores what is written.
pub(super) fn probe(folder: &Path, bytes: u64) -> Result<(), StoreError> {
    let needed = bytes + (1 << 20);
    // Some file systems report no size at all.
    let device = rustix::fs::statvfs(folder).ok().filter(|device| device.f_blocks > 0);
    if device.is_some_and(|device| device.f_bavail.saturating_mul(device.f_frsize) < needed) {
        let (folder, needed) = (folder.display(), needed.div_ceil(1 << 20));
        return Err(StoreError::Full(format!("no space left for {folder}: free at least {needed} MiB")));
    }
    let probe = folder.join("probe");
    let written = File::create(&probe).and_then(|mut file| file.write_all(&[1; 4096]).and_then(|()| file.sync_data()));
    let _best_effort = fs::remove_file(&probe); // If the file stays, the next check overwrites it.
    written.map_err(|e| from_io(&e, &folder.display().to_string()))
}

/// The space in bytes that the files of a folder use on the device. Unused parts of sparse files do not count.
pub(super) fn allocated_bytes(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(meta) if meta.is_dir() => allocated_bytes(&entry.path()),
            Ok(meta) => file_bytes(&meta),
            // The file is gone: compaction may remove files at any time.
            Err(_) => 0,
        })
        .sum()
}

#[cfg(unix)]
fn file_bytes(meta: &fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(meta) * 512
}

#[cfg(not(unix))]
fn file_bytes(meta: &fs::Metadata) -> u64 {
    meta.len()
}
