//! Tests what the replica and the tracker store and send: it can be read back, and invalid bytes cause no panic.

use cluster_core::crdt::bridge::blocks;
use cluster_core::crdt::bridge::delta::{self, Delta, Element, Node, decode_heads, encode_heads, links_of};
use cluster_core::tracker::row::{Class, Row, attention_key, read_attention_key};
use cluster_types::{Cid, PinProgress, Timestamp, TrackerStatus};
use proptest::collection::vec;
use proptest::prelude::*;

fn cid() -> impl Strategy<Value = Cid> {
    any::<[u8; 8]>().prop_map(|seed| delta::cid_of(&seed))
}

fn element() -> impl Strategy<Value = Element> {
    (".{0,12}", ".{0,12}", vec(any::<u8>(), 0..40), vec(any::<u8>(), 0..9))
        .prop_map(|(key, id, value, carried)| Element { key, id, value, carried })
}

fn node() -> impl Strategy<Value = Node> {
    let delta = (vec(element(), 0..4), vec(element(), 0..4), any::<u64>());
    (delta, vec(cid(), 0..5)).prop_map(|((elements, tombstones, priority), links)| Node {
        delta: Delta { elements, tombstones, priority, stamp: None },
        links,
    })
}

fn row() -> impl Strategy<Value = Row> {
    let waiting = proptest::option::of((0..Class::ALL.len(), any::<u64>()));
    let since = (any::<i64>(), 0..1_000_000_000_u32);
    let told = (proptest::option::of((any::<u64>(), any::<u64>())), ".{0,40}");
    (0..0x2000_u16, since, any::<u32>(), waiting, told).prop_map(|(status, since, attempts, waiting, (size, error))| {
        Row {
            status: TrackerStatus(status),
            since: Timestamp::from_unix(since.0, since.1),
            attempts,
            waiting: waiting.map(|(class, due)| (Class::ALL[class], due)),
            size: size.map(|(blocks, bytes)| PinProgress { blocks, bytes }),
            checked: (attempts % 2 == 0).then(|| Timestamp::from_unix(since.0, 0)),
            error,
        }
    })
}

/// CIDs, their keys in the pinset, and the keys of blocks with their hash, as the reference writes them.
#[test]
fn keys_match_the_reference() {
    for (cid, key, block_key) in [
        (
            "QmdfTbBqBPQ7VNxZEYEj14VmRuZBkqFbiwReogJgS1zR1n",
            "/CIQOHMGEIKMPYHAUTL57JSEZN64SIJ5OIHSGJG4TJSSJLGI3PBJLQVI",
            "/CIQOHMGEIKMPYHAUTL57JSEZN64SIJ5OIHSGJG4TJSSJLGI3PBJLQVI",
        ),
        (
            "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku",
            "/AFKREIHDWDCEFGH4DQKJV67UZCMW7OJEE6XEDZDETOJUZJEVTENXQUVYKU",
            "/CIQOHMGEIKMPYHAUTL57JSEZN64SIJ5OIHSGJG4TJSSJLGI3PBJLQVI",
        ),
        (
            "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi",
            "/AFYBEIGDYRZT5SFP7UDM7HU76UH7Y26NF3EFUYLQABF3OCLGTQY55FBZDI",
            "/CIQMHRDTH3EK77IGZ6PJ75IP7RV42LWILJQXAACLW4EWNHBR32KDSGQ",
        ),
    ] {
        let cid: Cid = cid.parse().expect("a CID");
        assert_eq!(delta::key_of_cid(&cid), key);
        assert_eq!(delta::cid_of_key(key), Some(cid));
        assert_eq!(delta::block_key(&cid.hash().to_bytes()), block_key);
    }
}

proptest! {
    #[test]
    fn nodes_and_heads_are_read_back(node in node(), heads in vec(cid(), 0..6)) {
        let block = node.encode();
        prop_assert_eq!(Node::decode(&block), Ok(node.clone()));
        prop_assert_eq!(&links_of(&block).collect::<Vec<_>>(), &node.links);
        prop_assert_eq!(node.delta.encoded_len() <= block.len(), true);
        prop_assert_eq!(decode_heads(&encode_heads(&heads)), Ok(heads));
    }

    #[test]
    fn rows_and_their_keys_are_read_back(row in row(), cid in cid(), due in any::<u64>()) {
        prop_assert_eq!(Row::decode(&row.encode()), Some(row));
        for class in Class::ALL {
            let key = attention_key(class, due, &cid.sort_key());
            prop_assert_eq!(read_attention_key(&key), Some((class, due, cid)));
        }
    }

    /// Keys follow each other, are cut off, have a wrong length, lower case, or bits left over.
    #[test]
    fn any_block_is_unpacked_as_it_was(parts in vec("[!9;<]?/[A-Z2-7]{31,58}a?|[/;A]{0,3}", 0..6)) {
        let block = parts.concat().into_bytes();
        prop_assert_eq!(blocks::unpack(blocks::pack(&block).into()), Ok(block.into()));
    }

    #[test]
    fn keys_of_elements_are_read_back(cid in cid()) {
        prop_assert_eq!(delta::cid_of_key(&delta::key_of_cid(&cid)), Some(cid));
        let hash = cid.hash().to_bytes();
        prop_assert_eq!(delta::multihash_of_block_key(&delta::block_key(&hash)), Some(hash));
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in vec(any::<u8>(), 0..200), text in ".{0,20}") {
        let _either = (Node::decode(&bytes), decode_heads(&bytes), Row::decode(&bytes), read_attention_key(&bytes));
        let _either = (delta::cid_of_key(&text), delta::multihash_of_block_key(&text));
    }

    /// One byte of a valid value is changed, or the end is missing.
    #[test]
    fn almost_valid_bytes_cause_no_panic(
        node in node(), row in row(), at in any::<usize>(), byte in any::<u8>(), cut in any::<bool>(),
    ) {
        let spoil = |mut bytes: Vec<u8>| {
            let at = at % bytes.len().max(1);
            if cut { bytes.truncate(at) } else if let Some(place) = bytes.get_mut(at) { *place = byte }
            bytes
        };
        if let Ok(read) = Node::decode(&spoil(node.encode())) {
            prop_assert_eq!(Node::decode(&read.encode()), Ok(read));
        }
        let _either = (decode_heads(&spoil(encode_heads(&node.links))), Row::decode(&spoil(row.encode())));
    }
}
