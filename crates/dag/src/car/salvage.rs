//! Finds the whole blocks in a damaged CAR file of version 1, whose lengths cannot be trusted.

use crate::hash::{can_verify, verify};
use cid::Cid;
use std::ops::Range;
use unsigned_varint::decode;

/// How many times the size of its input a search hashes. The data of a damaged block can look like many long sections.
const EFFORT_MAX: usize = 8;

/// Returns each section that matches its CID, with the place of its data. One can begin at any byte.
#[must_use]
pub fn salvage(bytes: &[u8]) -> Vec<(Cid, Range<usize>)> {
    let mut found = Vec::new();
    let mut effort = bytes.len().saturating_mul(EFFORT_MAX);
    let mut at = 0;
    while at < bytes.len() {
        let section = section_at(bytes, at);
        at += 1;
        let Some((cid, data)) = section else { continue };
        let Some(left) = effort.checked_sub(data.len()) else { break };
        effort = left;
        if verify(&cid, &bytes[data.clone()]) {
            at = data.end;
            found.push((cid, data));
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
}
