//! Makes the DAG that an IPFS daemon pins to keep a shard.
//!
//! A recursive pin follows all links. The last shard of a file contains the file's root, so a recursive pin of that
//! shard would include the whole file. A cover links to the same blocks as raw data, which has no links. This works
//! because daemons store, request and collect blocks by their hashes, whatever codec a CID names.
//!
//! ```text
//! root ─"shard"──→ the shard's node, as raw data
//!   └──"blocks"──→ list ──→ each block of the shard, as raw data
//! ```
//!
//! The root is small enough to be contained in its own CID, by the identity hash. So the daemon's list of pins shows
//! which shards it keeps.

use crate::hash::Naming;
use crate::links::{DAG_CBOR, LinksError, links_of};
use crate::{Block, RAW, shard};
use crate::{IDENTITY, is_inline};
use bytes::Bytes;
use cid::multihash::Multihash;
use cid::{Cid, CidGeneric};
use ipld_core::ipld::Ipld;
use std::collections::BTreeMap;

/// The maximum number of bytes that Kubo accepts in an identity hash. A root has 96, or more if the shard's node has an
/// unusual hash.
const ROOT_MAX: usize = 128;

/// The DAG that keeps a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cover {
    /// The CID that must be pinned recursively, as text.
    pub root: String,
    /// The only block of the cover that must be stored. It has about 240 KiB at most.
    pub list: Block,
}

impl Cover {
    /// Makes the cover of a shard from the node that [links](shard::node) to its blocks. It is always the same.
    ///
    /// # Errors
    /// When the block is not such a node.
    pub fn of(shard: &Block) -> Result<Self, LinksError> {
        let blocks = shard::links(shard)?.iter().map(|link| Ipld::Link(raw(link))).collect();
        let data = encoded(&Ipld::List(blocks));
        let list = Block { cid: Naming { version_1: true, ..Naming::default() }.cid(DAG_CBOR, &data), data };
        let root = BTreeMap::from([
            ("shard".to_owned(), Ipld::Link(raw(&shard.cid))),
            ("blocks".to_owned(), Ipld::Link(list.cid)),
        ]);
        let root = Multihash::<ROOT_MAX>::wrap(IDENTITY, &encoded(&Ipld::Map(root)));
        let root = root.map_err(|_| LinksError::Damaged(shard.cid, "dag-cbor"))?;
        Ok(Self { root: CidGeneric::new_v1(DAG_CBOR, root).to_string(), list })
    }
}

/// Returns the CID of the shard's node if this is the root of a cover.
#[must_use]
pub fn shard_of(root: &str) -> Option<Cid> {
    let root: CidGeneric<ROOT_MAX> = root.parse().ok()?;
    if root.codec() != DAG_CBOR || !is_inline(&root) {
        return None;
    }
    let links: BTreeMap<String, Ipld> = serde_ipld_dagcbor::from_slice(root.hash().digest()).ok()?;
    match (links.len(), links.get("shard"), links.get("blocks")) {
        (2, Some(Ipld::Link(shard)), Some(Ipld::Link(_))) => Some(Cid::new_v1(DAG_CBOR, *shard.hash())),
        _ => None,
    }
}

/// Returns the links of a root that is contained in its CID, as that of a cover is. Such a CID can be too long for [`Cid`].
#[must_use]
pub fn links_of_inline(root: &str) -> Vec<Cid> {
    let Some(root) = root.parse::<CidGeneric<ROOT_MAX>>().ok().filter(is_inline) else { return Vec::new() };
    let data = Bytes::copy_from_slice(root.hash().digest());
    links_of(&Cid::new_v1(root.codec(), Multihash::default()), &data).unwrap_or_default()
}

/// The CID under which a block has no links.
fn raw(cid: &Cid) -> Cid {
    Cid::new_v1(RAW, *cid.hash())
}

fn encoded(data: &Ipld) -> Bytes {
    serde_ipld_dagcbor::to_vec(data).map(Bytes::from).expect("links are CBOR")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DAG_PB;

    /// The two blocks of the shard are a leaf and a node with links.
    fn shard() -> (Block, [Cid; 2]) {
        let naming = Naming { version_1: true, ..Naming::default() };
        let blocks = [naming.cid(RAW, b"leaf"), naming.cid(DAG_PB, b"root")];
        (shard::node(&blocks), blocks)
    }

    #[test]
    fn a_cover_reaches_only_the_blocks_of_its_shard() {
        let (shard, blocks) = shard();
        let cover = Cover::of(&shard).expect("a shard");

        assert_eq!(links_of(&cover.list.cid, &cover.list.data), Ok(blocks.iter().map(raw).collect()));
        let links = links_of_inline(&cover.root);
        assert_eq!(BTreeMap::from_iter(links.iter().map(|link| (link, ()))).len(), 2);
        assert!(links.contains(&raw(&shard.cid)) && links.contains(&cover.list.cid));
    }

    /// The covers of earlier versions must be found again, so that their shards can be unpinned.
    #[test]
    fn the_root_of_a_cover_never_changes() {
        let (shard, _) = shard();
        let cover = Cover::of(&shard).expect("a shard");

        let root = "bafyqayfcmvzwqylsmtmcuwbfaaavkeraaywjqabsydlybqhlmiknepf34taogzhf6aovkiwoq5urqjg56wagmytmn5rww46yfjmckaaboejcb2\
                    fxhnf73peumfwpsxhhu7joyf7k2xtazkblfqu6hlepnjh7kxt3";
        assert_eq!(cover.root, root);
        assert_eq!(shard_of(&cover.root), Some(shard.cid));
    }

    #[test]
    fn other_pins_are_not_covers() {
        let (shard, blocks) = shard();
        let identity = |data: &Ipld, codec| {
            let hash = Multihash::<ROOT_MAX>::wrap(IDENTITY, &encoded(data)).expect("short");
            CidGeneric::new_v1(codec, hash).to_string()
        };
        let one = BTreeMap::from([("shard".to_owned(), Ipld::Link(shard.cid))]);
        for other in [
            shard.cid.to_string(),
            blocks[0].to_string(),
            identity(&Ipld::Map(one), DAG_CBOR),
            identity(&Ipld::String("a file of many bytes".repeat(5)), RAW),
            "no CID".into(),
        ] {
            assert_eq!(shard_of(&other), None, "{other}");
        }
        assert!(Cover::of(&Block { cid: blocks[0], data: Bytes::from_static(b"leaf") }).is_err());
    }
}
