//! The output of an export or a drawing: standard output, or a file.

use crate::failure::{Doing, Failure};
use cluster_component::errors::io_text;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

/// An output to write to. A regular file is replaced only when everything has been written, so that a failed export
/// does not destroy an older one.
pub(super) struct Output {
    out: BufWriter<Box<dyn Write>>,
    replacement: Option<Replacement>,
}

impl Output {
    /// Opens the file, or standard output if no file is given.
    pub(super) fn open(file: Option<&Path>) -> Result<Self, Failure> {
        let (out, replacement): (Box<dyn Write>, _) = match file {
            Some(path) => {
                let created = create(path).map_err(|e| not_opened(path, &e)).doing("creating output file")?;
                (Box::new(created.0), created.1)
            }
            None => (Box::new(io::stdout().lock()), None),
        };
        Ok(Self { out: BufWriter::with_capacity(1 << 20, out), replacement })
    }

    /// Must be called when everything has been written. Without this call, the existing file stays.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.out.flush()?;
        self.replacement.as_mut().map_or(Ok(()), Replacement::take_place)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A new file next to the one that it will replace.
struct Replacement {
    file: File,
    new: PathBuf,
    old: PathBuf,
    /// Whether the old file exists. It keeps its owner, its mode and its place then, because it may be a mount point.
    exists: bool,
}

impl Replacement {
    fn take_place(&mut self) -> io::Result<()> {
        self.file.sync_all()?;
        if !self.exists {
            return fs::rename(&self.new, &self.old);
        }
        self.copy().map_err(|error| {
            let new = std::mem::take(&mut self.new); // It is kept: the old one may be lost.
            io::Error::new(error.kind(), format!("{}; the complete output is in {}", io_text(&error), new.display()))
        })
    }

    fn copy(&self) -> io::Result<()> {
        let mut old = File::create(&self.old)?;
        io::copy(&mut File::open(&self.new)?, &mut old)?;
        old.sync_all()
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        let _best_effort = fs::remove_file(&self.new); // It is gone if it was renamed.
    }
}

/// Returns the file to write to, and how it replaces the existing one, unless that is written directly.
fn create(path: &Path) -> io::Result<(File, Option<Replacement>)> {
    let exists = path.exists();
    if exists {
        let there = File::options().write(true).open(path)?;
        if !there.metadata()?.is_file() {
            return Ok((there, None)); // Pipes and devices are written directly.
        }
    }
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".new");
    let new = path.with_file_name(name);
    match File::create(&new) {
        Ok(file) => {
            let replacement = Replacement { file: file.try_clone()?, new, old: path.to_owned(), exists };
            Ok((file, Some(replacement)))
        }
        // Without permission to create a file in this folder, the existing one may still be writable.
        Err(_) if exists => Ok((File::create(path)?, None)),
        Err(error) => Err(error),
    }
}

pub(super) fn not_opened(path: &Path, error: &io::Error) -> String {
    format!("open {}: {}", path.display(), io_text(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An export that cannot even open the store must not replace the previous export with an empty file.
    #[test]
    fn an_export_that_fails_leaves_the_older_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("pins.json");
        fs::write(&path, "old").expect("written");

        let mut failed = Output::open(Some(&path)).expect("opened");
        failed.write_all(b"half").expect("written");
        drop(failed);
        assert_eq!(fs::read_to_string(&path).expect("there"), "old");
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 1);

        let mut whole = Output::open(Some(&path)).expect("opened");
        whole.write_all(b"new").expect("written");
        whole.finish().expect("replaced");
        assert_eq!(fs::read_to_string(&path).expect("there"), "new");
    }
}
