//! Compares walks and CAR files with exports of Kubo 0.44.

use bytes::Bytes;
use cid::Cid;
use dag::car;
use dag::car::read::{CarError, Item, Reader};
use dag::hash::Naming;
use dag::links::{LinksError, Walk};
use std::collections::HashMap;

/// Reads the root and the blocks of an export with one root.
pub(crate) fn open(file: &[u8]) -> (Cid, HashMap<Cid, Bytes>) {
    let mut rest = Bytes::copy_from_slice(file);
    let mut part = || {
        let (length, after) = unsigned_varint::decode::usize(&rest).expect("a length");
        let prefix = rest.len() - after.len();
        drop(rest.split_to(prefix));
        (rest.split_to(length), rest.is_empty())
    };
    let (header, mut ended) = part();
    // The header is {"roots": [42(h'00 cid')], "version": 1}: the root is between two texts of known length.
    let root = &header[b"..roots..X%.".len() + 1..header.len() - b".version.".len()];
    let root = Cid::try_from(root).or_else(|_| Cid::try_from(&root[1..])).expect("a root");
    let mut blocks = HashMap::new();
    while !ended {
        let (section, last) = part();
        let mut data = &section[..];
        let cid = Cid::read_bytes(&mut data).expect("a CID");
        blocks.insert(cid, section.slice(section.len() - data.len()..));
        ended = last;
    }
    (root, blocks)
}

fn written(root: Cid, blocks: &HashMap<Cid, Bytes>) -> Vec<u8> {
    let mut out = car::header(&root).to_vec();
    let mut walk = Walk::new(root);
    while let Some(cid) = walk.next() {
        let data = &blocks[&cid];
        assert!(dag::hash::verify(&cid, data));
        out.extend_from_slice(&car::section(&cid, data));
        walk.supply(&cid, data).expect("links");
    }
    out
}

#[test]
fn car_files_match_kubo() {
    for file in [
        include_bytes!("../data/car/dir_nested_v1.car").as_slice(),
        include_bytes!("../data/car/hamt_small.car"),
        include_bytes!("../data/car/dag_cbor.car"),
        include_bytes!("../data/car/inline_dir.car"),
        include_bytes!("../data/car/trickle.car"),
        include_bytes!("../data/car/file_dedup.car"),
        include_bytes!("../data/car/hash_blake3.car"),
    ] {
        let (root, blocks) = open(file);
        assert!(written(root, &blocks) == file, "{root}");
    }
}

#[test]
fn a_block_with_unreadable_links_is_not_walked() {
    let cid = Naming { version_1: true, ..Naming::default() }.cid(0x012a, b"{}");
    let mut walk = Walk::new(cid);
    assert_eq!(walk.next(), Some(cid));
    assert_eq!(walk.supply(&cid, &Bytes::from_static(b"{}")), Err(LinksError::UnknownCodec(cid, 0x012a)));
}

/// Reads the roots and the blocks of a file that is pushed in pieces of this many bytes.
fn read(file: &[u8], piece: usize) -> Result<(Vec<Cid>, Vec<Cid>), CarError> {
    let (mut reader, mut roots, mut blocks) = (Reader::default(), Vec::new(), Vec::new());
    for piece in file.chunks(piece) {
        reader.push(piece, &mut |item| match item {
            Item::Roots(listed) => roots = listed,
            Item::Block(block) => blocks.push(block.cid),
        })?;
    }
    reader.finish()?;
    Ok((roots, blocks))
}

#[test]
fn a_root_that_inlines_too_many_bytes_is_refused_with_the_reason() {
    let link = [&[0xd8, 42, 0x58, 70, 0, 1, 0x55, 0, 65][..], &[b'x'; 65]].concat();
    let header = [&b"\xa2\x65roots\x81"[..], &link, b"\x67version\x01"].concat();

    let refused = read(&[&[header.len() as u8][..], &header].concat(), 1_000).expect_err("refused");

    assert!(refused.to_string().contains("a lower inline-limit"), "{refused}");
}

/// The recorded files, with the number of their roots and blocks, or the reason why they are refused. Kubo refuses the
/// same ones.
#[test]
fn files_of_every_kind_are_read_or_refused() {
    let roots_and_blocks = |file: &[u8]| {
        let one = read(file, 1);
        assert_eq!(one, read(file, 1000), "in other pieces");
        one.map(|(roots, blocks)| (roots.len(), blocks.len())).map_err(|error| error.to_string())
    };
    macro_rules! file {
        ($name:literal) => {
            roots_and_blocks(include_bytes!(concat!("../data/car/", $name, ".car")))
        };
    }
    assert_eq!(file!("dir_nested_v1"), Ok((1, 7)));
    assert_eq!(file!("carv2_no_index"), Ok((1, 7)));
    assert_eq!(file!("carv2_index_sorted"), Ok((1, 7)));
    assert_eq!(file!("multi_root"), Ok((2, 8)));
    assert_eq!(file!("no_roots"), Ok((0, 1)));
    assert_eq!(file!("header_only"), Ok((1, 0)));
    assert_eq!(file!("duplicate_blocks"), Ok((1, 3)));
    assert_eq!(file!("identity_section"), Ok((1, 0)));
    assert_eq!(file!("hash_blake3"), Ok((1, 2)));
    let refused = |text: &str| Err(text.to_owned());
    assert_eq!(roots_and_blocks(&[]), refused("EOF"));
    for truncated in [file!("truncated_block"), file!("truncated_header"), file!("truncated_in_varint_or_cid")] {
        assert_eq!(truncated, refused("unexpected EOF"));
    }
    let wrong = file!("wrong_hash").expect_err("wrong hash");
    assert!(wrong.starts_with("mismatch in content integrity, name: bafkreibkndny6z"), "{wrong}");
    assert!(wrong.ends_with("data: bafkreif2kmx7me6x35mzczmj4op4nxe5y4nwdp372ffczggbfqrcu3h5he"), "{wrong}");
    assert_eq!(file!("version_3"), refused("invalid car version: 3"));
    for refused in [file!("trailing_zero"), file!("garbage"), file!("section_too_long")] {
        assert!(refused.is_err());
    }
}

/// The inner file of version 2 ends in the middle of a length. An index that arrives in the same piece must not be read
/// as the rest of that length.
#[test]
fn bytes_after_the_inner_file_are_not_part_of_it() {
    let numbers = [51_u64, 1, 52]; // Start of the inner file, its length, start of the index.
    let numbers = numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<_>>();
    let cut = [&b"\x0a\xa1\x67version\x02"[..], &[0; 16], &numbers, &[0x80], &[0xff; 10]].concat();

    for piece in [1, 7, cut.len()] {
        assert_eq!(read(&cut, piece), Err(CarError::Truncated), "{piece} bytes at a time");
    }
}

#[test]
fn no_file_makes_the_reader_panic() {
    let files: [&[u8]; 2] =
        [include_bytes!("../data/car/carv2_index_sorted.car"), include_bytes!("../data/car/multi_root.car")];
    // Changes every byte of the headers and the first blocks, and cuts the file after each of them.
    for file in files {
        for at in 0..400 {
            for bit in 0..8 {
                let mut changed = file.to_vec();
                changed[at] ^= 1 << bit;
                let _refused_or_not = read(&changed, 777);
            }
            let cut = read(&file[..at], 777);
            // Version 2 records its length. A file of version 1 can end after any block.
            assert!(cut.is_err() || file == files[1], "it ends after {at} bytes");
        }
    }
}
