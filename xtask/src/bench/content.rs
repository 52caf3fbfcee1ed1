//! Random files and folders, and downloads that are compared with them.

use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Longer than any download takes.
pub(super) const DOWNLOAD_MAX: Duration = Duration::from_secs(600);

/// A file or a folder on disk.
pub(super) struct Content {
    pub(super) path: PathBuf,
    /// The paths of the files below `path`, each with a leading slash. A single file has the empty path.
    pub(super) files: Vec<String>,
}

impl Content {
    pub(super) fn file(path: PathBuf, mib: u64) -> Result<Self> {
        Self::files(path, [String::new()], mib << 20)
    }

    /// Writes files of the same size.
    pub(super) fn files(path: PathBuf, files: impl IntoIterator<Item = String>, bytes: u64) -> Result<Self> {
        let (content, random) = (Self { path, files: files.into_iter().collect() }, File::open("/dev/urandom")?);
        for file in content.files.iter().map(|file| content.path_of(file)) {
            fs::create_dir_all(file.parent().context("a file is in a folder")?)?;
            io::copy(&mut (&random).take(bytes), &mut File::create(file)?)?;
        }
        Ok(content)
    }

    pub(super) fn path_of(&self, file: &str) -> PathBuf {
        format!("{}{file}", self.path.display()).into()
    }

    /// Writes the bytes of all files into one.
    pub(super) fn join_into(&self, path: &Path) -> Result<()> {
        let mut joined = File::create(path)?;
        for file in &self.files {
            io::copy(&mut File::open(self.path_of(file))?, &mut joined)?;
        }
        Ok(())
    }
}

/// Sends a request, and returns the body of its successful response. With HTTP/1.0, the body has no chunks. Each read
/// can take as long as `limit`.
pub(super) fn request(host: &str, method: &str, path: &str, limit: Duration) -> Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(host).with_context(|| format!("cannot connect to {host}"))?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(format!("{method} {path} HTTP/1.0\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n").as_bytes())?;
    let (mut response, mut line) = (BufReader::new(stream), String::new());
    response.read_line(&mut line)?;
    ensure!(matches!(line.split(' ').nth(1), Some("200" | "204")), "{method} {host}{path}: {}", line.trim());
    while !line.trim().is_empty() {
        line.clear();
        response.read_line(&mut line)?;
    }
    Ok(response)
}

/// Downloads a file, and fails if it differs from `original` or takes longer than `limit`.
pub(super) fn download(host: &str, path: &str, original: &Path, limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    compare(request(host, "GET", path, limit)?, File::open(original)?, deadline)
        .with_context(|| format!("cannot download {host}{path}"))
}

fn compare(mut copy: impl Read, mut original: impl Read, deadline: Instant) -> Result<()> {
    let (mut received, mut expected) = (vec![0; 64 << 10], vec![0; 64 << 10]);
    while let count @ 1.. = copy.read(&mut received)? {
        ensure!(Instant::now() < deadline, "it takes too long");
        original.read_exact(&mut expected[..count]).context("it is longer than the original")?;
        ensure!(received[..count] == expected[..count], "it differs from the original");
    }
    ensure!(original.read(&mut expected)? == 0, "it is shorter than the original");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_and_equal_copy_is_accepted() {
        let accepts = |copy: &str| compare(copy.as_bytes(), &b"abc"[..], Instant::now() + DOWNLOAD_MAX).is_ok();
        assert_eq!(["abc", "abd", "ab", "abcd", ""].map(accepts), [true, false, false, false, false]);
    }
}
