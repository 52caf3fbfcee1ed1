//! Reads the engine's list of the files of a table, and compares the files with it. The engine stores a checksum of the
//! list and of each file, but compares neither (lsm-tree, `version/recovery.rs`), and its errors name no file.
//!
//! ```text
//! current    number of the list, 8 bytes │ its XXH3, 16 bytes │ 0
//! vNUMBER    an archive with the sections `tables` and `blob_files` (lsm-tree, `Version::encode_into`)
//! archive    sections │ contents │ "SFA!" 1 0 │ XXH3 of the contents │ their position │ their length   (the crate `sfa`)
//! ```
//!
//! The files in `tables/` and `blobs/` are such archives too. Numbers are little-endian.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// The file that names the list.
pub(super) const CURRENT: &str = "current";

/// The folders of a table with its sorted files, and with its large values.
pub(super) const FOLDERS: [&str; 2] = ["tables", "blobs"];

const TRAILER_BYTES: usize = 38;

/// An archive has about ten sections.
const CONTENTS_BYTES_MAX: u64 = 1 << 16;

/// The files of a table.
pub(super) struct Listing {
    /// It rises with each change of the files.
    pub(super) number: u64,
    files: Vec<(PathBuf, u128)>,
}

/// What is wrong with a file.
#[derive(Debug)]
pub(super) enum Fault {
    Missing(PathBuf),
    Damaged(PathBuf),
    /// It is from an earlier time than the rest of the store.
    Older(PathBuf),
    /// The device has failed, so nothing is known about the file.
    Unreadable(PathBuf, io::Error),
}

impl Fault {
    pub(super) fn of(file: &Path, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Missing(file.to_owned()),
            _ => Self::Unreadable(file.to_owned(), error),
        }
    }

    pub(super) fn file(&self) -> &Path {
        let (Self::Missing(file) | Self::Damaged(file) | Self::Older(file) | Self::Unreadable(file, _)) = self;
        file
    }
}

impl Listing {
    /// Reads the list of the table in this folder, and compares its checksum.
    pub(super) fn read(table: &Path) -> Result<Self, Fault> {
        Self::read_with(table, true)
    }

    /// As [`read`](Self::read), for a table of a running store. After a failed sync, the engine writes the same list
    /// again, and the checksum only later (lsm-tree, `version/persist.rs`).
    pub(super) fn read_unverified(table: &Path) -> Result<Self, Fault> {
        Self::read_with(table, false)
    }

    fn read_with(table: &Path, verifies: bool) -> Result<Self, Fault> {
        let current = table.join(CURRENT);
        let bytes = fs::read(&current).map_err(|error| Fault::of(&current, error))?;
        let (number, checksum) = parse_current(&bytes).ok_or(Fault::Damaged(current))?;
        let path = table.join(format!("v{number}"));
        let list = fs::read(&path).map_err(|error| Fault::of(&path, error))?;
        let files =
            parse_list(&list).filter(|_| !verifies || xxh3_128(&list) == checksum).ok_or(Fault::Damaged(path))?;
        let files = files.into_iter().map(|(folder, id, checksum)| (table.join(format!("{folder}/{id}")), checksum));
        Ok(Self { number, files: files.collect() })
    }

    pub(super) fn contains(&self, file: &Path) -> bool {
        self.files.iter().any(|(listed, _)| listed == file)
    }

    /// Checks that each file is there, with an intact end. The engine reserves as much memory as that end says.
    pub(super) fn check_ends(&self) -> Result<(), Fault> {
        self.check(|file, _| has_intact_end(&file))
    }

    /// Reads all files, and compares their checksums.
    pub(super) fn check_bytes(&self) -> Result<(), Fault> {
        self.check(|file, checksum| Ok(hash(file)? == checksum))
    }

    fn check(&self, is_intact: impl Fn(File, u128) -> io::Result<bool>) -> Result<(), Fault> {
        self.files.iter().try_for_each(|(path, checksum)| {
            let checked = File::open(path).and_then(|file| is_intact(file, *checksum));
            checked.map_err(|error| Fault::of(path, error))?.then_some(()).ok_or_else(|| Fault::Damaged(path.clone()))
        })
    }
}

fn hash(mut file: File) -> io::Result<u128> {
    let (mut hasher, mut buffer) = (Xxh3Default::new(), vec![0; 256 << 10]);
    while let read @ 1.. = file.read(&mut buffer)? {
        hasher.update(&buffer[..read]);
    }
    Ok(hasher.digest128())
}

fn has_intact_end(file: &File) -> io::Result<bool> {
    let Some(end) = file.metadata()?.len().checked_sub(TRAILER_BYTES as u64) else { return Ok(false) };
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, end)?;
    let fits = |(_, at): &(u128, u64)| end.checked_sub(*at).is_some_and(|bytes| bytes <= CONTENTS_BYTES_MAX);
    let Some((checksum, at)) = parse_trailer(&trailer).filter(fits) else { return Ok(false) };
    let mut contents = vec![0; (end - at) as usize];
    file.read_exact_at(&mut contents, at)?;
    Ok(xxh3_128(&contents) == checksum)
}

fn parse_current(mut rest: &[u8]) -> Option<(u64, u128)> {
    let parsed = (u64::from_le_bytes(take(&mut rest)?), u128::from_le_bytes(take(&mut rest)?));
    (rest == [0]).then_some(parsed)
}

/// Returns the checksum and the position of the contents.
fn parse_trailer(trailer: &[u8; TRAILER_BYTES]) -> Option<(u128, u64)> {
    let mut rest = trailer.strip_prefix(b"SFA!\x01\0")?;
    Some((u128::from_le_bytes(take(&mut rest)?), u64::from_le_bytes(take(&mut rest)?)))
}

/// Returns the folder, the number and the checksum of each file.
fn parse_list(list: &[u8]) -> Option<Vec<(&'static str, u64, u128)>> {
    let mut files = Vec::new();
    let mut read_files = |folder, rest: &mut &[u8], unused_bytes: usize| {
        (0..u32::from_le_bytes(take(rest)?)).try_for_each(|_| {
            let (id, [_kind_of_checksum]) = (u64::from_le_bytes(take(rest)?), take(rest)?);
            files.push((folder, id, u128::from_le_bytes(take(rest)?)));
            rest.split_off(..unused_bytes).map(drop)
        })
    };
    let mut rest = section(list, b"tables")?;
    let [levels] = take(&mut rest)?;
    for _ in 0..levels {
        let [runs] = take(&mut rest)?;
        (0..runs).try_for_each(|_| read_files(FOLDERS[0], &mut rest, 8))?;
    }
    read_files(FOLDERS[1], &mut section(list, b"blob_files")?, 0)?;
    Some(files)
}

fn section<'a>(archive: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let from = |at: u64| archive.get(usize::try_from(at).ok()?..);
    let mut rest = from(parse_trailer(archive.last_chunk()?)?.1)?.strip_prefix(b"TOC!")?;
    for _ in 0..u32::from_le_bytes(take(&mut rest)?) {
        let (at, bytes) = (u64::from_le_bytes(take(&mut rest)?), u64::from_le_bytes(take(&mut rest)?));
        let name_bytes = u16::from_le_bytes(take(&mut rest)?);
        if rest.split_off(..usize::from(name_bytes))? == name {
            return from(at)?.get(..usize::try_from(bytes).ok()?);
        }
    }
    None
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// For fuzzing: reads any bytes as a list of files, as the file `current`, and as the inventory of a store.
///
/// # Panics
/// When a list has more files than bytes.
#[doc(hidden)]
pub fn read_any_listing(bytes: &[u8]) {
    assert!(parse_list(bytes).is_none_or(|files| files.len() < bytes.len()));
    parse_current(bytes);
    super::inventory::Inventory::parse_lines(&String::from_utf8_lossy(bytes));
}
