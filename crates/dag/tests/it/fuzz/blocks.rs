//! Invariants of the readers of dag-pb, UnixFS and links for any input. The programs in `fuzz/` use this file
//! too.

use bytes::Bytes;
use cid::Cid;
use dag::car::read::{Item, Reader};
use dag::links::links_of;
use dag::pb::{Node, UnixFs};
use dag::read::content_of;

/// A CID for each codec that has links. Its hash does not matter to the readers.
const DAG_PB: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
const DAG_CBOR: &str = "bafyreigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";

/// The nodes of the recorded files.
pub(crate) fn samples() -> Vec<Bytes> {
    let files = [
        include_bytes!("../../data/car/dir_nested_v1.car").as_slice(),
        include_bytes!("../../data/car/hamt_small.car"),
        include_bytes!("../../data/car/trickle.car"),
        include_bytes!("../../data/car/dag_cbor.car"),
    ];
    let mut samples = Vec::new();
    for file in files {
        let mut nodes = Vec::new();
        let mut keep = |item| match item {
            Item::Block(block) if block.cid.codec() != dag::RAW => nodes.push(block.data),
            _ => {}
        };
        Reader::default().push(file, &mut keep).expect("a recorded file");
        // A few are enough: most nodes of a file are similar.
        samples.extend(nodes.into_iter().take(20));
    }
    samples
}

/// Panics if a reader is wrong about this block.
pub(crate) fn check(bytes: &[u8]) {
    let block = Bytes::copy_from_slice(bytes);
    let [pb, cbor] = [DAG_PB, DAG_CBOR].map(|text| text.parse::<Cid>().expect("a CID"));
    for cid in [pb, cbor] {
        let links = links_of(&cid, &block).map_or(0, |links| links.len());
        assert!(links <= block.len(), "more links than bytes");
    }
    let _any_answer = content_of(&pb, &block);
    let Ok(node) = Node::decode(&block) else { return };
    // A decoded node stays the same when it is encoded and decoded again.
    assert_eq!(Node::decode(&node.encode()).as_ref(), Ok(&node));
    if let Ok(unixfs) = UnixFs::decode(&node.data) {
        assert_eq!(UnixFs::decode(&unixfs.encode()).as_ref(), Ok(&unixfs));
    }
}
