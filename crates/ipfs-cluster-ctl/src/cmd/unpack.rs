//! Saves a downloaded tar file. It is unpacked in a private directory next to the target, and gets its name only when
//! it is complete. Nothing in it is trusted.

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, ErrorKind, Read};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use tar::{Archive, Entry, EntryType};

const BUFFER_BYTES: usize = 256 << 10;

/// Saves the top entry as `target`, and returns the total size of the files.
pub(super) fn save(tar: impl Read, target: &Path, force: bool) -> io::Result<u64> {
    let staging = tempfile::Builder::new()
        .prefix(".ipfs-cluster-get-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(target.parent().unwrap_or(target))?;
    let (top, mut archive, mut size) = (staging.path().join("content"), Archive::new(tar), 0);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        let written = place(&top, &name).and_then(|path| write(&mut entry, &path));
        size += written.map_err(|error| io::Error::other(format!("entry {}: {error}", name.display())))?;
    }
    // `tar` stops at the end of the input, or after the first of the two final blocks. Only the second shows that
    // nothing is missing: a reverse proxy can turn a cut connection into a proper end.
    if io::copy(&mut archive.into_inner(), &mut io::sink())? < 512 {
        return Err(incomplete());
    }
    check_target(target, force)?;
    fs::rename(top, target).map(|()| size)
}

/// Fails if saving would replace something that the user wants to keep.
pub(super) fn check_target(target: &Path, force: bool) -> io::Result<()> {
    let problem = match target.symlink_metadata() {
        Ok(found) if found.is_dir() => "the directory exists (choose a new name with -o, or add a slash to save in it)",
        Ok(found) if !found.is_file() && !found.is_symlink() => "it is not a regular file (use `cat` to write to it)",
        Ok(_) if !force => "the file exists (choose a new name with -o, or replace it with --force)",
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => return Ok(()),
    };
    Err(io::Error::other(problem))
}

/// The path of an entry, with `top` for its first segment. Everything above it is then a real directory.
fn place(top: &Path, name: &Path) -> io::Result<PathBuf> {
    if !name.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::Error::other("it leads out of the target"));
    }
    name.components().skip(1).try_fold(top.to_owned(), |path, part| make_directory(&path).map(|()| path.join(part)))
}

fn make_directory(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => Ok(()),
        Ok(_) => Err(io::Error::other("a file or a symbolic link is in its way")),
        Err(_) => fs::create_dir(path),
    }
}

fn write(entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<u64> {
    match entry.header().entry_type() {
        EntryType::Regular => write_file(entry, path),
        EntryType::Directory => make_directory(path).map(|()| 0),
        EntryType::Symlink => symlink(entry.link_name()?.unwrap_or_default(), path).map(|()| 0),
        _ => Err(io::Error::other("it is not a file, a directory or a symbolic link")),
    }
}

fn write_file(entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<u64> {
    // `create_new` does not follow a link.
    let file = File::options().write(true).create_new(true).mode(entry.header().mode()? & 0o777).open(path)?;
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, file);
    if io::copy(entry, &mut writer)? != entry.size() {
        return Err(incomplete());
    }
    let file = writer.into_inner()?;
    if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(entry.header().mtime()?)) {
        let _unsupported_by_some_file_systems = file.set_modified(time);
    }
    Ok(entry.size())
}

fn incomplete() -> io::Error {
    io::Error::other("the download is incomplete, so nothing was saved (retry, or see the peer's log)")
}

#[cfg(test)]
mod tests {
    use super::*;
    use EntryType::{Directory, Link, Regular, Symlink};

    /// The last field is the content of a file, or the target of a link.
    fn tar(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for &(kind, name, text) in entries {
            let (mut header, data) = (tar::Header::new_gnu(), if kind == Regular { text } else { "" });
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(text).unwrap();
            header.set_entry_type(kind);
            header.set_mode(0o644);
            header.set_size(data.len() as u64);
            header.set_cksum();
            builder.append(&header, data.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    /// Whether it was saved, and how many entries the directory of the target has then.
    fn outcome(tar: &[u8]) -> (bool, usize) {
        let folder = tempfile::tempdir().unwrap();
        (save(tar, &folder.path().join("out"), false).is_ok(), fs::read_dir(&folder).unwrap().count())
    }

    #[test]
    fn a_download_that_is_cut_anywhere_leaves_nothing() {
        let whole = tar(&[(Directory, "d", ""), (Regular, "d/a", "first"), (Regular, "d/b", "second")]);
        assert_eq!(outcome(&whole), (true, 1));
        for length in (0..whole.len()).step_by(4) {
            assert_eq!(outcome(&whole[..length]), (false, 0), "{length}");
        }
    }

    #[test]
    fn nothing_is_written_outside_the_target_or_through_a_link() {
        for entries in [
            &[(Regular, "d/../../x", "x")][..],
            &[(Symlink, "d/l", "../.."), (Regular, "d/l/x", "x")],
            &[(Symlink, "d/l", "../../x"), (Regular, "d/l", "x")],
            &[(Symlink, "d", ".."), (Directory, "d/x", "")],
            &[(Link, "d/l", "../x")],
        ] {
            assert_eq!(outcome(&tar(entries)), (false, 0), "{entries:?}");
        }
    }

    #[test]
    fn only_force_replaces_a_link_and_its_target_stays() {
        let folder = tempfile::tempdir().unwrap();
        let ([link, kept], tar) =
            (["link", "kept"].map(|name| folder.path().join(name)), tar(&[(Regular, "a", "new")]));
        fs::write(&kept, "old").unwrap();
        symlink(&kept, &link).unwrap();

        assert_eq!([false, true].map(|force| save(&tar[..], &link, force).ok()), [None, Some(3)]);
        assert_eq!([link, kept].map(|path| fs::read_to_string(path).unwrap()), ["new", "old"]);
    }
}
