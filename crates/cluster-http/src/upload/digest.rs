//! Checks an upload end to end. A client that sends `X-Upload-Digest: blake3` ends its body with the hash of all bytes
//! before, as 64 hexadecimal digits. That is after the last boundary of the form, where other servers ignore it.
//! Proxies would drop a trailer.

use super::multipart::Body;
use crate::server::{BodyError, UPLOAD_DIGEST_HEADER};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;

const DIGEST_BYTES: usize = 64;

/// The digest and the `--\r\n` that ends the form are held back. So no form can end before it is checked.
const HELD_BYTES: usize = DIGEST_BYTES + 4;

/// The body, which ends in an error if it has a digest and does not match it.
pub(super) fn checked(body: Body, headers: &HeaderMap) -> Body {
    if headers.get(UPLOAD_DIGEST_HEADER).is_none_or(|name| name != "blake3") {
        return body;
    }
    let next = |state: Option<(Body, Box<blake3::Hasher>, Bytes)>| async move {
        let Some((mut body, mut hasher, held)) = state else { return Ok(None) };
        let Some(piece) = body.try_next().await? else {
            let (end, digest) = held.split_at(held.len().saturating_sub(DIGEST_BYTES));
            if hasher.update(end).finalize().to_hex().as_bytes() != digest {
                return Err(BodyError::Altered);
            }
            return Ok(Some(([held.slice(..end.len()), Bytes::new()], None)));
        };
        // Only small pieces are copied.
        let (first, mut rest) =
            if piece.len() < HELD_BYTES { (Bytes::new(), [held, piece].concat().into()) } else { (held, piece) };
        let second = rest.split_to(rest.len().saturating_sub(HELD_BYTES));
        hasher.update(&first).update(&second);
        Ok(Some(([first, second], Some((body, hasher, rest)))))
    };
    let pairs = stream::try_unfold(Some((body, Box::default(), Bytes::new())), next);
    pairs.map_ok(|pair| stream::iter(pair.into_iter().filter(|piece| !piece.is_empty()).map(Ok))).try_flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::super::multipart::parts;
    use super::*;
    use futures::executor::block_on;

    const FORM: &[u8] = b"--b\r\nContent-Disposition: form-data; filename=\"f\"\r\n\r\nhello\r\n--b--\r\n";

    fn signed() -> Vec<u8> {
        [FORM, blake3::hash(FORM).to_hex().as_bytes()].concat()
    }

    fn received(body: &[u8], piece: usize) -> Body {
        let pieces: Vec<_> = body.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        let header = (http::HeaderName::from_static(UPLOAD_DIGEST_HEADER), http::HeaderValue::from_static("blake3"));
        checked(stream::iter(pieces).boxed(), &HeaderMap::from_iter([header]))
    }

    fn is_accepted(body: &[u8], piece: usize) -> bool {
        block_on(parts(received(body, piece), "b".into()).try_for_each(|_| std::future::ready(Ok(())))).is_ok()
    }

    #[test]
    fn the_form_arrives_unchanged_however_it_is_split() {
        for piece in 1..=signed().len() {
            let pieces: Vec<Bytes> = block_on(received(&signed(), piece).try_collect()).expect("it matches");
            assert_eq!(pieces.concat(), FORM, "pieces of {piece}");
            assert!(is_accepted(&signed(), piece));
        }
    }

    #[test]
    fn a_form_with_any_byte_changed_or_missing_is_refused() {
        for (at, piece) in (0..signed().len()).flat_map(|at| [(at, 1), (at, 70), (at, 999)]) {
            let (mut changed, mut shorter) = (signed(), signed());
            changed[at] ^= 1;
            shorter.remove(at);
            for body in [&changed[..], &shorter, &signed()[..at]] {
                assert!(!is_accepted(body, piece), "byte {at}, pieces of {piece}");
            }
        }
    }
}
