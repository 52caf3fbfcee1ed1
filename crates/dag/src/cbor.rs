//! Finds the links in DAG-CBOR without decoding it. As Kubo, this accepts what strict decoders refuse and old data has,
//! such as map keys that are not UTF-8.

use crate::inlined::Target;

const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

/// The tag of a link. It is the only one that DAG-CBOR allows.
const LINK: u64 = 42;

/// Returns the links in their order. `None` unless the bytes are exactly one value.
pub(crate) fn links(mut rest: &[u8]) -> Option<Vec<Target>> {
    let (mut links, mut values_left) = (Vec::new(), 1_u64);
    while values_left > 0 {
        values_left -= 1;
        match head(&mut rest)? {
            (BYTES | TEXT, length) => take(&mut rest, length).map(|_skipped| ())?,
            (LIST, count) => values_left = values_left.checked_add(count)?,
            (MAP, count) => values_left = values_left.checked_add(count.checked_mul(2)?)?,
            (TAG, LINK) => {
                let (BYTES, length) = head(&mut rest)? else { return None };
                links.push(Target::read(take(&mut rest, length)?.strip_prefix(&[0])?)?);
            }
            (TAG, _) => return None,
            _ => {}
        }
    }
    rest.is_empty().then_some(links)
}

/// Reads the type of a value, and its number or length.
fn head(rest: &mut &[u8]) -> Option<(u8, u64)> {
    let first = *rest.split_off_first()?;
    let number = match first & 31 {
        small @ 0..24 => u64::from(small),
        size @ 24..28 => take(rest, 1 << (size - 24))?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
        _ => return None,
    };
    Some((first >> 5, number))
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Option<&'a [u8]> {
    rest.split_off(..usize::try_from(length).ok()?)
}

#[cfg(test)]
mod tests {
    use cid::Cid;

    fn links(block: &[u8]) -> Option<Vec<Cid>> {
        Some(super::links(block)?.iter().map(super::Target::cid).collect())
    }

    #[test]
    fn links_are_found_below_keys_that_are_not_text_and_only_in_whole_values() {
        let cid: Cid = "bafkqaaa".parse().unwrap();
        let block = [&b"\x82\xa1\x61\xff\xd8\x2a\x45\x00"[..], &cid.to_bytes(), b"\x19\xd8\x2a"].concat();

        assert_eq!(links(&block), Some(vec![cid]));
        assert!((0..block.len()).all(|end| links(&block[..end]).is_none()));
        assert_eq!(links(&[&block[..], &[0]].concat()), None);
    }
}
