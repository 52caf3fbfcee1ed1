//! Splits a stream into frames, each of which follows its length as an unsigned varint.

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncReadExt, BufReader};
use futures::stream::{self, BoxStream, StreamExt};
use std::io;
use unsigned_varint::decode;

/// Small frames are read together, up to this many bytes.
const BUFFER: usize = 16 << 10;

/// A frame; or `None` for a part of one, which shows that the other side is still sending.
pub(crate) type Frames = BoxStream<'static, io::Result<Option<Bytes>>>;

/// Reads frames of at most `most` bytes. The end of the stream is an error.
pub(crate) fn frames(reader: impl AsyncRead + Send + Unpin + 'static, most: usize) -> Frames {
    let start = (BufReader::with_capacity(BUFFER, reader), None);
    let frames = stream::try_unfold(start, move |(mut reader, begun): (_, Option<(Vec<u8>, usize)>)| async move {
        let (mut frame, mut filled) = match begun {
            Some(begun) => begun,
            None => (vec![0; read_length(&mut reader, most).await?], 0),
        };
        if !frame.is_empty() {
            match reader.read(&mut frame[filled..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => filled += read,
            }
        }
        Ok(Some(match filled == frame.len() {
            true => (Some(frame.into()), (reader, None)),
            false => (None, (reader, Some((frame, filled)))),
        }))
    });
    frames.fuse().boxed()
}

/// Waits for the next whole frame.
pub(crate) async fn next_frame(frames: &mut Frames) -> io::Result<Bytes> {
    loop {
        if let Some(frame) = frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)?? {
            return Ok(frame);
        }
    }
}

async fn read_length(reader: &mut (impl AsyncRead + Unpin), most: usize) -> io::Result<usize> {
    let mut bytes = [0; 4];
    for at in 0..bytes.len() {
        reader.read_exact(&mut bytes[at..=at]).await?;
        match decode::usize(&bytes[..=at]) {
            Ok((length, _)) if length <= most => return Ok(length),
            Err(decode::Error::Insufficient) => {}
            _ => break,
        }
    }
    Err(io::Error::other(format!("the length of a frame is invalid, or more than {most} bytes")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use unsigned_varint::encode;

    #[test]
    fn fuzz_frames() {
        let framed = |frame: &[u8]| [encode::usize(frame.len(), &mut encode::usize_buffer()), frame].concat();
        let read = |bytes: &[u8]| -> Vec<u8> {
            let frames = frames(futures::io::Cursor::new(bytes.to_vec()), 2 * BUFFER);
            futures::executor::block_on_stream(frames).flatten().flatten().flat_map(|frame| framed(&frame)).collect()
        };
        let valid = [framed(b"one"), framed(b""), framed(&[7; 2 * BUFFER]), framed(b"two")].concat();

        assert_eq!(read(&valid), valid);
        assert_eq!(read(&framed(&[7; 2 * BUFFER + 1])), b"");
        let samples = [valid[..300].to_vec(), valid];
        cluster_testkit::mutate::fuzz("the reader of frames", &samples, |bytes| {
            assert!(bytes.starts_with(&read(bytes)))
        });
    }
}
