//! Signs and verifies the records of IPNS names (<https://specs.ipfs.tech/ipns/ipns-record/>).

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use bytes::Bytes;
use cluster_component::content::NameTarget;
use cluster_types::protobuf::{Reader, Value, Writer};
use cluster_types::{Cid, IpfsPath, PeerId, Timestamp};
use ipld_core::ipld::Ipld;
use libp2p_identity::{Keypair, PublicKey};
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum size of a record in bytes, by the specification.
const RECORD_MAX: usize = 10 << 10;

/// What is signed before the data.
const SIGNED_PREFIX: &[u8] = b"ipns-signature:";

/// The numbers of the fields in a record.
const VALUE: u64 = 1;
const SIGNATURE_V1: u64 = 2;
const PUBLIC_KEY: u64 = 7;
const SIGNATURE: u64 = 8;
const DATA: u64 = 9;

/// The fields of version 1, each with the key of its signed copy in the data.
const COPIES: [(u64, &str); 5] = [(VALUE, "Value"), (3, "ValidityType"), (4, "Validity"), (5, "Sequence"), (6, "TTL")];

/// A record with a valid signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(super) path: IpfsPath,
    pub(super) sequence: u64,
    pub(super) expires: Timestamp,
    pub(super) ttl: Duration,
    /// Whether it has a signature of version 1 too.
    pub(super) has_version_1: bool,
    pub(super) bytes: Bytes,
}

type Fields = BTreeMap<u64, Ipld>;

impl Record {
    /// Verifies the record of a name. The error says why it is invalid.
    pub(crate) fn verify(name: PeerId, bytes: Bytes, now: Timestamp) -> Result<Self, String> {
        if bytes.len() > RECORD_MAX {
            return Err(format!("it has more than {RECORD_MAX} bytes"));
        }
        let fields = fields(&bytes).ok_or("it is not a protocol buffer")?;
        let data = signed_data(name, &fields)?;
        if number(&data, "ValidityType")? != 0 {
            return Err("its type of validity is unknown".into());
        }
        let expires = std::str::from_utf8(text(&data, "Validity")?).ok().and_then(|text| text.parse().ok());
        let expires: Timestamp = expires.ok_or("its validity is not a time")?;
        if expires <= now {
            return Err(format!("it expired at {expires}"));
        }
        let path = path(text(&data, "Value")?).ok_or("its value is not a path")?;
        let (sequence, ttl) = (number(&data, "Sequence")?, Duration::from_nanos(number(&data, "TTL")?));
        Ok(Self { path, sequence, expires, ttl, has_version_1: fields.contains_key(&SIGNATURE_V1), bytes })
    }

    /// Signs a record. Old resolvers need the fields of version 1.
    pub(super) fn sign(
        key: &Keypair,
        path: &IpfsPath,
        sequence: u64,
        expires: Timestamp,
        ttl: Duration,
        with_version_1: bool,
    ) -> Result<Self, String> {
        let (value, validity) = (path.as_str().as_bytes(), expires.to_string().into_bytes());
        let ttl = u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX).min(i64::MAX.unsigned_abs());
        let data = [
            ("Value", Ipld::Bytes(value.into())),
            ("Validity", Ipld::Bytes(validity.clone())),
            ("ValidityType", Ipld::Integer(0)),
            ("Sequence", Ipld::Integer(sequence.into())),
            ("TTL", Ipld::Integer(ttl.into())),
        ];
        let data = serde_ipld_dagcbor::to_vec(&BTreeMap::from(data)).map_err(|error| error.to_string())?;
        let sign = |parts: &[&[u8]]| key.sign(&parts.concat()).map_err(|error| error.to_string());
        let (mut record, name) = (Writer::default(), key.public().to_peer_id());
        if with_version_1 {
            record.bytes(VALUE, value);
            record.bytes(SIGNATURE_V1, &sign(&[value, &validity, b"EOL"])?);
            record.required_number(3, 0);
            record.bytes(4, &validity);
            record.required_number(5, sequence);
            record.required_number(6, ttl);
        }
        if PublicKey::try_decode_protobuf(name.as_ref().digest()).is_err() {
            record.bytes(PUBLIC_KEY, &key.public().encode_protobuf());
        }
        record.bytes(SIGNATURE, &sign(&[SIGNED_PREFIX, &data])?);
        record.bytes(DATA, &data);
        Self::verify(name, record.0.into(), Timestamp::ZERO)
    }

    /// Of two records, the one with the higher rank counts.
    pub(crate) fn rank(&self) -> (u64, Timestamp) {
        (self.sequence, self.expires)
    }

    pub(super) fn target(self, now: Timestamp) -> NameTarget {
        NameTarget { path: self.path, ttl: self.ttl.min(self.expires.saturating_since(now)), record: Some(self.bytes) }
    }
}

fn fields(bytes: &[u8]) -> Option<Fields> {
    let (mut reader, mut fields) = (Reader(bytes), Fields::new());
    while let Some((number, value)) = reader.field().ok()? {
        match value {
            Value::Number(value) => fields.insert(number, Ipld::Integer(value.into())),
            Value::Bytes(value) => fields.insert(number, Ipld::Bytes(value.to_vec())),
            Value::Fixed => None,
        };
    }
    Some(fields)
}

/// Returns the data of a record, if the key of the name has signed it. Signatures of version 1 do not count, because
/// they do not cover the sequence number.
fn signed_data(name: PeerId, fields: &Fields) -> Result<BTreeMap<String, Ipld>, String> {
    let bytes = |number| match fields.get(&number) {
        Some(Ipld::Bytes(bytes)) if !bytes.is_empty() => Some(bytes.as_slice()),
        _ => None,
    };
    let (signature, data) = bytes(SIGNATURE).zip(bytes(DATA)).ok_or("it has no signature of version 2")?;
    // A short key is part of its name.
    let key = PublicKey::try_decode_protobuf(bytes(PUBLIC_KEY).unwrap_or(name.as_ref().digest()));
    let key = key.ok().filter(|key| key.to_peer_id() == name).ok_or("it does not have the public key of the name")?;
    if !key.verify(&[SIGNED_PREFIX, data].concat(), signature) {
        return Err("its signature is invalid".into());
    }
    let Ok(Ipld::Map(data)) = serde_ipld_dagcbor::from_slice(data) else { return Err("its data is not a map".into()) };
    let is_copy = |(number, key): &(u64, &str)| {
        fields.get(number).unwrap_or(&Ipld::Integer(0)) == data.get(*key).unwrap_or(&Ipld::Null)
    };
    if bytes(SIGNATURE_V1).or(bytes(VALUE)).is_some() && !COPIES.iter().all(is_copy) {
        return Err("its fields differ from the signed data".into());
    }
    Ok(data)
}

fn number(data: &BTreeMap<String, Ipld>, key: &str) -> Result<u64, String> {
    let number = if let Some(Ipld::Integer(number)) = data.get(key) { u64::try_from(*number).ok() } else { None };
    number.ok_or_else(|| format!("its {key} is missing"))
}

fn text<'a>(data: &'a BTreeMap<String, Ipld>, key: &str) -> Result<&'a [u8], String> {
    if let Some(Ipld::Bytes(bytes)) = data.get(key) { Ok(bytes) } else { Err(format!("its {key} is missing")) }
}

/// Reads a value. Old records contain a binary CID.
fn path(value: &[u8]) -> Option<IpfsPath> {
    let text =
        Cid::from_bytes(value).map_or_else(|_| String::from_utf8_lossy(value).into_owned(), |cid| cid.to_string());
    IpfsPath::parse_lenient(&text).ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::fuzzing::field;
    use super::*;
    use libp2p_identity::Keypair;

    pub(crate) const PATH: &str = "/ipfs/bafkqaaa/a";

    /// A record of version 2 that expires at the end of the year 2999.
    pub(crate) fn signed(key: &Keypair, path: &str, sequence: u64) -> Bytes {
        fuzzing::signed(key, &fuzzing::data(path, sequence)).into()
    }

    #[test]
    fn only_unexpired_records_that_the_key_of_the_name_has_signed_are_valid() {
        let (key, stranger, now) =
            (Keypair::generate_ed25519(), Keypair::generate_ed25519(), Timestamp::from_unix(1, 0));
        let verify = |bytes: &[u8], now| Record::verify(key.public().to_peer_id(), bytes.to_vec().into(), now);
        let good = signed(&key, PATH, 1);

        let target = NameTarget {
            path: PATH.parse().expect("a path"),
            ttl: Duration::from_secs(300),
            record: Some(good.clone()),
        };
        assert_eq!(verify(&good, now).map(|record| record.target(now)), Ok(target));
        let with_own_key =
            [&signed(&stranger, PATH, 1)[..], &field(PUBLIC_KEY, &stranger.public().encode_protobuf())].concat();
        for (bytes, why) in [
            (signed(&stranger, PATH, 1).to_vec(), "its signature is invalid"),
            (with_own_key, "it does not have the public key of the name"),
            ([&good[..], &field(VALUE, b"/ipfs/bafkqaaa")].concat(), "its fields differ from the signed data"),
            (field(VALUE, PATH.as_bytes()), "it has no signature of version 2"),
            (signed(&key, "nonsense", 1).to_vec(), "its value is not a path"),
        ] {
            assert_eq!(verify(&bytes, now), Err(why.to_owned()));
        }
        let later = "3000-01-01T00:00:00Z".parse().expect("a time");
        assert_eq!(verify(&good, later), Err("it expired at 2999-12-31T00:00:00Z".into()));
        for at in 0..good.len() {
            let mut flipped = good.to_vec();
            flipped[at] ^= 1;
            assert!(verify(&flipped, now).is_err(), "byte {at}");
        }
    }
}
