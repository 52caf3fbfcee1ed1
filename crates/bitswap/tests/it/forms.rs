//! Encodes and decodes random messages: they must stay the same, as far as the version supports their content.

use bitswap::{Entry, Message, Presence, Version, Want};
use bytes::Bytes;
use cid::Cid;
use multihash_codetable::{Code, MultihashDigest};
use proptest::collection::vec;
use proptest::prelude::*;

fn cid() -> impl Strategy<Value = Cid> {
    (any::<[u8; 4]>(), 0..3).prop_map(|(seed, kind)| match kind {
        0 => Cid::new_v0(Code::Sha2_256.digest(&seed)).expect("sha2-256"),
        1 => Cid::new_v1(0x70, Code::Sha2_256.digest(&seed)),
        _ => Cid::new_v1(0x55, Code::Blake2b256.digest(&seed)),
    })
}

fn entry() -> impl Strategy<Value = Entry> {
    (cid(), any::<i32>(), any::<bool>(), any::<bool>(), any::<bool>()).prop_map(
        |(cid, priority, cancel, have, send_dont_have)| {
            let want = if have { Want::Have } else { Want::Block };
            Entry { cid, priority, cancel, want, send_dont_have }
        },
    )
}

/// A block with its correct CID.
fn block() -> impl Strategy<Value = (Cid, Bytes)> {
    vec(any::<u8>(), 0..60).prop_map(|data| (Cid::new_v1(0x55, Code::Sha2_256.digest(&data)), data.into()))
}

fn message() -> impl Strategy<Value = Message> {
    let presence =
        (cid(), any::<bool>()).prop_map(|(cid, has)| (cid, if has { Presence::Have } else { Presence::DontHave }));
    (any::<bool>(), vec(entry(), 0..5), vec(block(), 0..4), vec(presence, 0..5), any::<i32>()).prop_map(
        |(full, wants, blocks, presences, pending_bytes)| Message { full, wants, blocks, presences, pending_bytes },
    )
}

proptest! {
    #[test]
    fn messages_are_read_back(message in message()) {
        prop_assert_eq!(Message::decode(message.encode(Version::V1_2_0).into()), Ok(message));
    }

    /// The older versions cannot express whether a peer has a block.
    #[test]
    fn older_versions_encode_the_fields_that_they_support(message in message()) {
        for version in [Version::V1_0_0, Version::V1_1_0] {
            let read = Message::decode(message.encode(version).into()).expect("a message");
            prop_assert_eq!(&read.presences, &[]);
            let cancels = |message: &Message| message.wants.iter().filter(|want| want.cancel).count();
            prop_assert_eq!(cancels(&read), cancels(&message));
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..200)) {
        let _either = Message::decode(bytes.into());
    }
}
