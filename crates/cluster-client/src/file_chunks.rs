//! Reads a file for an upload. The next chunk is read while the last one is sent, and buffers are used again. tokio's
//! files would copy each chunk once more.

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use tokio::task::spawn_blocking;

/// How much is read at a time. Each read wakes two threads, so chunks are large; small files get small buffers.
const CHUNK_BYTES_MIN: usize = 16 << 10;
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// How many buffers are kept for reuse. The connection holds about two at a time.
const BUFFERS_MAX: usize = 4;

/// Returns the content of a file. An error names the file.
pub(crate) fn read(path: PathBuf) -> BoxStream<'static, io::Result<Bytes>> {
    let next = |reading: tokio::task::JoinHandle<io::Result<(Bytes, Reader)>>| async move {
        let (chunk, reader) = reading.await??;
        Ok((!chunk.is_empty()).then(|| (chunk, spawn_blocking(|| reader.next()))))
    };
    let begin = async move { io::Result::Ok(stream::try_unfold(spawn_blocking(|| Reader::open(path)?.next()), next)) };
    stream::once(begin).try_flatten().boxed()
}

struct Reader {
    file: File,
    path: PathBuf,
    chunk_bytes: usize,
    /// The buffers of the latest chunks, the oldest first.
    used: VecDeque<Bytes>,
}

impl Reader {
    fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path).map_err(|error| io::Error::other(format!("open {}: {error}", path.display())))?;
        let length = file.metadata().ok().and_then(|metadata| usize::try_from(metadata.len()).ok());
        let chunk_bytes = length.unwrap_or(usize::MAX).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        Ok(Self { file, path, chunk_bytes, used: VecDeque::new() })
    }

    /// The next chunk is empty at the end of the file.
    fn next(mut self) -> io::Result<(Bytes, Self)> {
        let is_due = self.used.len() >= BUFFERS_MAX || self.used.front().is_some_and(Bytes::is_unique);
        let free = self.used.pop_front_if(|_| is_due).and_then(|oldest| oldest.try_into_mut().ok());
        let mut buffer = free.unwrap_or_else(|| BytesMut::zeroed(self.chunk_bytes));
        let length = loop {
            match self.file.read(&mut buffer) {
                Ok(length) => break length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(io::Error::other(format!("read {}: {error}", self.path.display()))),
            }
        };
        let buffer = buffer.freeze();
        let chunk = buffer.slice(..length);
        self.used.push_back(buffer);
        Ok((chunk, self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_keep_their_bytes_whether_or_not_earlier_ones_are_dropped() {
        let (folder, bytes) = (tempfile::tempdir().expect("a folder"), 10 * CHUNK_BYTES_MAX + 7);
        let (path, content) = (folder.path().join("f"), Vec::from_iter((0..bytes).map(|at| (at % 251) as u8)));
        std::fs::write(&path, &content).expect("written");

        let kept: Vec<Bytes> = read(path.clone()).try_collect().await.expect("read");
        let copied: Vec<Vec<u8>> = read(path).map_ok(|chunk| chunk.to_vec()).try_collect().await.expect("read");

        assert!(kept.concat() == content && copied.concat() == content);
    }
}
