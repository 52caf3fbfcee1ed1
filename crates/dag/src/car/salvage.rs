//! Finds the whole blocks in a damaged CAR file of version 1, whose lengths cannot be trusted.

use crate::hash::{can_verify, verify};
use cid::Cid;
use std::ops::Range;
use unsigned_varint::decode;

/// How many bytes a search hashes in vain. Damaged data can look like many long sections: the largest block, if it is full of CIDs, has
/// about 7 GiB of them.
const EFFORT_MAX_BYTES: u64 = 16 << 30;

/// Returns each section that matches its CID, with the place of its data. One can begin at any byte.
#[must_use]
pub fn salvage(bytes: &[u8]) -> Vec<(Cid, Range<usize>)> {
    let mut found = Vec::new();
    let mut effort = 0;
    let mut at = 0;
    while at < bytes.len() && effort < EFFORT_MAX_BYTES {
        let section = section_at(bytes, at);
        at += 1;
        let Some((cid, data)) = section else { continue };
        if verify(&cid, &bytes[data.clone()]) {
            at = data.end;
            found.push((cid, data));
        } else {
            effort += data.len() as u64;
        }
    }
    found
}

fn section_at(bytes: &[u8], at: usize) -> Option<(Cid, Range<usize>)> {
    let (length, rest) = decode::usize(&bytes[at..]).ok()?;
    let mut data = rest.get(..length)?;
    let cid = Cid::read_bytes(&mut data).ok().filter(can_verify)?;
    let end = bytes.len() - rest.len() + length;
    (data.len() <= crate::BLOCK_MAX).then_some((cid, end - data.len()..end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::car::{header, section};
    use crate::hash::Naming;

    #[test]
    fn a_changed_byte_costs_only_its_own_block() {
        let blocks =
            [&b"first"[..], b"", &[7; 200], b"last"].map(|data| (Naming::default().cid(crate::RAW, data), data));
        let parts = [header(&blocks[0].0)].into_iter().chain(blocks.iter().map(|(cid, data)| section(cid, data)));
        let parts = Vec::from_iter(parts);
        let owners = parts.iter().enumerate().flat_map(|(number, part)| vec![number; part.len()]);
        for (at, owner) in owners.enumerate() {
            let mut bytes = parts.concat();
            bytes[at] ^= 0x80;

            let found = Vec::from_iter(salvage(&bytes).into_iter().map(|(cid, data)| (cid, &bytes[data])));

            let others = blocks.iter().zip(1..).filter(|(_, number)| *number != owner).map(|(block, _)| *block);
            assert_eq!(found, Vec::from_iter(others), "byte {at}");
        }
    }

    #[test]
    fn a_damaged_block_that_is_full_of_cids_hides_no_later_one() {
        let cid_of = |data: &[u8]| Naming { version_1: true, ..Naming::default() }.cid(crate::RAW, data);
        let cids = Vec::from_iter((0..2_000_u32).flat_map(|number| cid_of(&number.to_be_bytes()).to_bytes()));
        let later = vec![7; 100_000];
        let bytes = [section(&cid_of(b"other"), &cids), section(&cid_of(&later), &later)].concat();

        assert_eq!(salvage(&bytes), [(cid_of(&later), bytes.len() - later.len()..bytes.len())]);
    }
}
