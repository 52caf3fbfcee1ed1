//! Encrypts objects in the format of age, with the X25519 key of a file of `age-keygen`. Whoever knows the public key can make such
//! objects, so manifests also have a tag that needs the secret one.
//!
//! After its header, an object has chunks of 64 KiB, each with its own checksum (c2sp.org/age). So a range can be read alone,
//! and damage costs only its chunk.

use age::secrecy::ExposeSecret;
use age::stream::StreamReader;
use age::{Decryptor, x25519};
use bytes::Bytes;
use ring::{hkdf, hmac};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

/// The library adds a stanza of random length. With it, a header has 184 to about 500 bytes.
pub(crate) const HEADER_BYTES: Range<u64> = 184..1_024;

const CHUNK_BYTES: u64 = 64 << 10;
const TAG_BYTES: u64 = 16;
const STORED_CHUNK_BYTES: u64 = CHUNK_BYTES + TAG_BYTES;

#[derive(Clone)]
pub(crate) struct Key {
    identity: x25519::Identity,
    tags: hmac::Key,
}

/// The content of an object.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plain {
    /// Zeros stand for the chunks that are damaged. It is empty if the header is.
    pub(crate) bytes: Bytes,
    pub(crate) is_damaged: bool,
}

/// The header of an object, and a part of the rest. All else reads as its end.
pub(crate) struct Excerpt<'a> {
    pub(crate) header: &'a [u8],
    pub(crate) part: &'a [u8],
    /// Where the part begins.
    pub(crate) start: u64,
    pub(crate) size: u64,
}

impl Key {
    /// `None` unless the text has exactly one key, next to comments.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let lines =
            Vec::from_iter(text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')));
        let [line] = lines[..] else { return None };
        let identity: x25519::Identity = line.parse().ok()?;
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(identity.to_string().expose_secret().as_bytes());
        let tags = secret.expand(&[b"ipfs-cluster backup manifest"], hmac::HMAC_SHA256).ok()?.into();
        Some(Self { identity, tags })
    }

    pub(crate) fn tag(&self, bytes: &[u8]) -> String {
        hex::encode(hmac::sign(&self.tags, bytes))
    }

    /// Tells keys apart, without showing the public one.
    pub(crate) fn name(&self) -> String {
        self.tag(b"name")[..16].into()
    }

    pub(crate) fn encrypt(&self, bytes: &[u8]) -> Bytes {
        age::encrypt(&self.identity.to_public(), bytes).expect("the key is valid, and memory takes all writes").into()
    }

    pub(crate) fn decrypt(&self, stored: &[u8]) -> Plain {
        let header = &stored[..header_bytes(stored).unwrap_or(0)];
        let excerpt = Excerpt { header, part: stored, start: 0, size: stored.len() as u64 };
        self.decrypt_range(excerpt, 0..u64::MAX)
    }

    /// The excerpt must have the [stored range](stored_range). The result ends with the content.
    pub(crate) fn decrypt_range(&self, excerpt: Excerpt<'_>, range: Range<u64>) -> Plain {
        let body = excerpt.size.saturating_sub(excerpt.header.len() as u64);
        let size = body.saturating_sub(body.div_ceil(STORED_CHUNK_BYTES) * TAG_BYTES);
        let end = range.end.min(size);
        let decryptor = Decryptor::new(Reader { excerpt, position: 0 });
        let reader = decryptor.and_then(|it| it.decrypt([&self.identity as &dyn age::Identity].into_iter()));
        let Ok(mut reader) = reader else { return Plain { bytes: Bytes::new(), is_damaged: true } };
        let first = range.start - range.start % CHUNK_BYTES;
        let mut bytes = vec![0; end.saturating_sub(first) as usize];
        let mut is_damaged = false;
        for (chunk, start) in bytes.chunks_mut(CHUNK_BYTES as usize).zip((first..).step_by(CHUNK_BYTES as usize)) {
            is_damaged |= read_chunk(&mut reader, start, chunk).is_err();
        }
        let skipped = bytes.len().min((range.start - first) as usize);
        Plain { bytes: Bytes::from(bytes).split_off(skipped), is_damaged }
    }
}

/// The size of the header with which these bytes begin. The library reads no byte beyond it.
pub(crate) fn header_bytes(start: &[u8]) -> Option<usize> {
    let mut rest = start;
    Decryptor::new(&mut rest).map(drop).ok()?;
    Some(start.len() - rest.len())
}

/// Where the chunks with a range of the content are.
pub(crate) fn stored_range(header: &[u8], range: &Range<u64>) -> Range<u64> {
    let start_of = |chunk: u64| header.len() as u64 + chunk * STORED_CHUNK_BYTES;
    start_of(range.start / CHUNK_BYTES)..start_of(range.end.div_ceil(CHUNK_BYTES))
}

/// Whether an object of this size can have so many bytes of content.
pub(crate) fn fits(stored: u64, content: u64) -> bool {
    stored.checked_sub(stored_bytes(0, content)).is_some_and(|it| HEADER_BYTES.contains(&it))
}

/// The size of an object with a header and a content of these sizes.
pub(crate) fn stored_bytes(header: usize, content: u64) -> u64 {
    header as u64 + content + content.div_ceil(CHUNK_BYTES) * TAG_BYTES
}

/// How many bytes of content can be decrypted in an object that is cut to this size.
pub(crate) fn bytes_before_cut(header: usize, size: u64) -> u64 {
    size.saturating_sub(header as u64) / STORED_CHUNK_BYTES * CHUNK_BYTES
}

/// A seek to the first byte of a chunk would read the last chunk too, unless the reader is in that chunk already.
fn read_chunk(reader: &mut StreamReader<Reader<'_>>, start: u64, chunk: &mut [u8]) -> io::Result<()> {
    reader.seek(SeekFrom::Start(start + 1))?;
    reader.seek(SeekFrom::Start(start))?;
    reader.read_exact(chunk)
}

struct Reader<'a> {
    excerpt: Excerpt<'a>,
    position: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Excerpt { header, part, start, .. } = self.excerpt;
        let in_header = header.get(self.position as usize..).filter(|rest| !rest.is_empty());
        let in_part = || part.get(self.position.checked_sub(start)? as usize..);
        let count = in_header.or_else(in_part).unwrap_or_default().read(buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for Reader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = match to {
            SeekFrom::Start(position) => position,
            SeekFrom::Current(offset) => self.position.saturating_add_signed(offset),
            SeekFrom::End(offset) => self.excerpt.size.saturating_add_signed(offset),
        };
        Ok(self.position)
    }
}

#[cfg(any(test, fuzzing))]
impl Key {
    #[allow(deprecated)] // An attack by a quantum computer needs the public key, which no backup shows.
    pub(crate) fn generate() -> Self {
        Self::parse(x25519::Identity::generate().to_string().expose_secret()).expect("a new key")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::xorshift;

    const CHUNK: usize = CHUNK_BYTES as usize;

    #[test]
    fn a_range_needs_only_the_header_and_its_chunks() {
        let key = Key::generate();
        for size in [1, CHUNK, CHUNK + 1, 3 * CHUNK, 3 * CHUNK + 7] {
            let content = xorshift(1, size);
            let stored = key.encrypt(&content);
            assert!(fits(stored.len() as u64, size as u64));
            let header = &stored[..header_bytes(&stored).unwrap()];
            let ends = Vec::from_iter([0, 1, CHUNK - 1, CHUNK, 2 * CHUNK, size].into_iter().filter(|end| *end <= size));
            for (start, end) in ends.iter().flat_map(|a| ends.iter().map(move |b| (*a, *b))).filter(|(a, b)| a < b) {
                let range = start as u64..end as u64;
                let at = stored_range(header, &range);
                let part = &stored[at.start as usize..stored.len().min(at.end as usize)];

                let read =
                    key.decrypt_range(Excerpt { header, part, start: at.start, size: stored.len() as u64 }, range);

                assert!(read.bytes == content[start..end] && !read.is_damaged, "{start}..{end} of {size}");
            }
        }
    }

    #[test]
    fn damage_costs_only_its_chunk() {
        let key = Key::generate();
        let content = xorshift(1, 3 * CHUNK);
        for chunk in 0..3 {
            let mut stored = key.encrypt(&content).to_vec();
            stored[chunk * CHUNK + 2_000] ^= 1;
            let mut expected = content.clone();
            expected[chunk * CHUNK..][..CHUNK].fill(0);

            assert!(key.decrypt(&stored) == Plain { bytes: expected.into(), is_damaged: true }, "{chunk}");
        }
        assert_eq!(Key::generate().decrypt(&key.encrypt(&content)), Plain { bytes: Bytes::new(), is_damaged: true });
    }
}
