//! Checks that hold for the reader of IPNS records, whatever bytes it reads.

use super::{DATA, Record, SIGNATURE, SIGNED_PREFIX, fields};
use cluster_types::Timestamp;
use ipld_core::ipld::Ipld;
use libp2p_identity::Keypair;
use std::collections::BTreeMap;
use std::sync::LazyLock;

static KEY: LazyLock<Keypair> = LazyLock::new(|| Keypair::ed25519_from_bytes([7; 32]).expect("any 32 bytes are a key"));

/// The data of a record, and the record.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let data = data("/ipfs/bafkqaaa/a", 1);
    vec![signed(&KEY, &data), data]
}

/// # Panics
/// When a record counts that the key has not signed.
pub fn check(bytes: &[u8]) {
    let (name, now) = (KEY.public().to_peer_id(), Timestamp::from_unix(1, 0));
    if Record::verify(name, bytes.to_vec().into(), now).is_ok() {
        let Some(Ipld::Bytes(data)) = fields(bytes).and_then(|mut fields| fields.remove(&DATA)) else { unreachable!() };
        let signature = |record: &[u8]| fields(record).and_then(|mut fields| fields.remove(&SIGNATURE));
        assert_eq!(signature(bytes), signature(&signed(&KEY, &data)));
    }
    // The owner of a name can sign anything. Signing is slow, so only what can be a map is signed.
    if bytes.first().is_some_and(|first| first >> 5 == 5)
        && let Ok(record) = Record::verify(name, signed(&KEY, bytes).into(), now)
    {
        assert!(record.expires > now && record.clone().target(now).ttl <= record.ttl);
    }
}

/// The data of a record that expires at the end of the year 2999.
pub(super) fn data(path: &str, sequence: u64) -> Vec<u8> {
    let data = [
        ("Value", Ipld::Bytes(path.into())),
        ("Validity", Ipld::Bytes("2999-12-31T00:00:00Z".into())),
        ("ValidityType", Ipld::Integer(0)),
        ("Sequence", Ipld::Integer(sequence.into())),
        ("TTL", Ipld::Integer(300_000_000_000)),
    ];
    serde_ipld_dagcbor::to_vec(&BTreeMap::from(data)).expect("written")
}

/// A record of version 2.
pub(super) fn signed(key: &Keypair, data: &[u8]) -> Vec<u8> {
    let signature = key.sign(&[SIGNED_PREFIX, data].concat()).expect("signed");
    [field(SIGNATURE, &signature), field(DATA, data)].concat()
}

pub(super) fn field(number: u64, bytes: &[u8]) -> Vec<u8> {
    let mut field = cluster_types::protobuf::Writer::default();
    field.bytes(number, bytes);
    field.0
}

#[test]
fn fuzz_names() {
    cluster_testkit::mutate::fuzz("the reader of IPNS records", &samples(), check);
}
