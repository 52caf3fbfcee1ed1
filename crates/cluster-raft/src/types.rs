//! The types for openraft: members, proposals, and how they are encoded.

use bytes::{BufMut, Bytes, BytesMut};
use cluster_component::component::PinsetChange;
use cluster_types::{Cid, PeerId, Pin, peer_id};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::sync::Arc;

openraft::declare_raft_types!(
    /// The types that openraft is configured with.
    pub(crate) TypeConfig:
        D = Proposal,
        R = (),
        NodeId = Member,
        Node = (),
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = crate::snapshot::SnapshotFile,
        AsyncRuntime = crate::runtime::EngineRuntime,
        Responder = openraft::impls::OneshotResponder<TypeConfig>,
);

pub(crate) type LogId = openraft::LogId<Member>;
pub(crate) type Membership = openraft::StoredMembership<Member, ()>;
pub(crate) type StorageError = openraft::StorageError<Member>;
pub(crate) type Engine = openraft::Raft<TypeConfig>;

/// A member: a peer, or nobody, since openraft needs a default value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Member(Option<PeerId>);

impl Member {
    /// The member with this peer ID.
    pub(crate) const fn new(peer: PeerId) -> Self {
        Self(Some(peer))
    }

    /// Its peer ID; `None` for nobody.
    pub(crate) fn peer(&self) -> Option<PeerId> {
        self.0
    }
}

impl Default for Member {
    /// Nobody.
    fn default() -> Self {
        Self(None)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(peer) => peer.fmt(f),
            None => f.write_str("nobody"),
        }
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Written as text, because a member can also be the key of a map.
impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(peer) => serializer.collect_str(peer),
            None => serializer.serialize_str(""),
        }
    }
}

impl<'de> Deserialize<'de> for Member {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_empty() {
            return Ok(Self(None));
        }
        peer_id::parse(&text).map(Self::new).map_err(serde::de::Error::custom)
    }
}

/// openraft's test suite has numbers for members. 0 is nobody, the default.
#[cfg(test)]
impl From<u64> for Member {
    fn from(number: u64) -> Self {
        if number == 0 {
            return Self(None);
        }
        let mut bytes = vec![0x12, 32];
        bytes.extend_from_slice(&[number as u8; 32]);
        Self(PeerId::from_bytes(&bytes).ok())
    }
}

/// One change of the pinset, as it is written in a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// Add or replace this pin. It is encoded as protobuf, as it is stored.
    Put(Vec<u8>),
    /// Remove the pin of this CID.
    Remove(Cid),
}

/// Changes that one peer proposed together. The number rises with each group of the same peer. So a group that was
/// proposed again, because its answer was lost, is applied only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) from: Member,
    pub(crate) number: u64,
    /// The encoded changes, as [`write`](Self::write) appends them.
    pub(crate) changes: Bytes,
}

const PUT: u8 = 1;
const REMOVE: u8 = 2;

impl Group {
    /// Appends a change to the encoded changes of a group.
    pub(crate) fn write(out: &mut BytesMut, change: &Change) {
        let (kind, bytes) = match change {
            Change::Put(bytes) => (PUT, bytes.clone()),
            Change::Remove(cid) => (REMOVE, cid.to_bytes()),
        };
        out.put_u8(kind);
        out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        out.put_slice(&bytes);
    }

    /// Decodes the changes. Invalid ones are skipped, by every peer alike, and logged.
    pub(crate) fn read(&self) -> Vec<PinsetChange> {
        let (mut rest, mut changes) = (&self.changes[..], Vec::new());
        while let Some((kind, bytes)) = next(&mut rest) {
            let change = match kind {
                PUT => Pin::from_proto(bytes, None).map(|pin| PinsetChange::Pinned(Arc::new(pin))).map_err(text),
                REMOVE => Cid::from_bytes(bytes).map(PinsetChange::Unpinned).map_err(text),
                other => Err(format!("kind {other}")),
            };
            match change {
                Ok(change) => changes.push(change),
                Err(error) => tracing::warn!(from = %self.from, error, "skipping an invalid change"),
            }
        }
        changes
    }
}

fn text(error: impl fmt::Display) -> String {
    error.to_string()
}

fn next<'a>(rest: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (kind, after) = rest.split_first()?;
    let (length, after) = after.split_first_chunk::<4>()?;
    let (bytes, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *rest = after;
    Some((*kind, bytes))
}

/// The content of a log entry: groups of one or more peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    pub(crate) groups: Vec<Group>,
}

/// The version of the format in which everything is stored and sent.
pub(crate) const FORMAT: u8 = 1;

/// Encodes a value, to be stored or sent: the version (1 byte), a checksum (4 bytes), and DAG-CBOR.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, FormError> {
    let mut out = vec![FORMAT, 0, 0, 0, 0];
    serde_ipld_dagcbor::to_writer(&mut out, value).map_err(|e| FormError::Unwritable(e.to_string()))?;
    let sum = crc32fast::hash(&out[5..]).to_be_bytes();
    out[1..5].copy_from_slice(&sum);
    Ok(out.into())
}

/// Decodes what [`encode`] returned.
pub(crate) fn decode<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, FormError> {
    serde_ipld_dagcbor::from_slice(body_of(bytes)?).map_err(|e| FormError::Unreadable(e.to_string()))
}

/// Checks the version and the checksum of a value that [`encode`] returned.
pub(crate) fn check_form(bytes: &[u8]) -> Result<(), FormError> {
    body_of(bytes).map(drop)
}

fn body_of(bytes: &[u8]) -> Result<&[u8], FormError> {
    let (version, rest) = bytes.split_first().ok_or(FormError::Cut)?;
    if *version != FORMAT {
        return Err(FormError::Version(*version));
    }
    let (sum, body) = rest.split_first_chunk::<4>().ok_or(FormError::Cut)?;
    if crc32fast::hash(body) != u32::from_be_bytes(*sum) {
        return Err(FormError::Checksum);
    }
    Ok(body)
}

/// Why a value cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FormError {
    #[error(
        "it has format {0}, but this version reads format {FORMAT}: export the pinset with the version that \
         wrote it"
    )]
    Version(u8),
    #[error("it is truncated")]
    Cut,
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it is missing")]
    Missing,
    #[error("it cannot be read: {0}")]
    Unreadable(String),
    #[error("it cannot be written: {0}")]
    Unwritable(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::contract::{cid, pin};
    use proptest::collection::vec;
    use proptest::prelude::*;

    #[test]
    fn values_round_trip_and_damage_is_detected() {
        let mut changes = BytesMut::new();
        Group::write(&mut changes, &Change::Put(pin(1, "one").to_proto()));
        Group::write(&mut changes, &Change::Remove(cid(2)));
        let group = Group { from: Member::new(PeerId::random()), number: 7, changes: changes.freeze() };
        let proposal = Proposal { groups: vec![group.clone()] };

        let bytes = encode(&proposal).expect("written");
        assert_eq!(decode::<Proposal>(&bytes), Ok(proposal));
        let read = group.read();
        assert!(matches!(&read[0], PinsetChange::Pinned(pin) if pin.options.name == "one"));
        assert_eq!(read[1], PinsetChange::Unpinned(cid(2)));

        let mut damaged = bytes.to_vec();
        *damaged.last_mut().expect("not empty") ^= 1;
        assert_eq!(decode::<Proposal>(&damaged), Err(FormError::Checksum));
        assert_eq!(decode::<Proposal>(&[9, 0, 0, 0, 0]), Err(FormError::Version(9)));
        assert_eq!(decode::<Proposal>(&bytes[..4]), Err(FormError::Cut));
    }

    #[test]
    fn members_including_the_default_can_be_map_keys() {
        let map = std::collections::BTreeMap::from([(Member::default(), ()), (Member::new(PeerId::random()), ())]);
        assert_eq!(decode::<std::collections::BTreeMap<Member, ()>>(&encode(&map).expect("written")), Ok(map));
    }

    fn change() -> impl Strategy<Value = Change> {
        let put =
            (any::<u8>(), ".{0,12}").prop_map(|(number, name)| Change::Put(pin(u64::from(number), &name).to_proto()));
        prop_oneof![put, any::<u8>().prop_map(|number| Change::Remove(cid(u64::from(number))))]
    }

    /// Random proposals, each with the changes of its groups.
    fn proposal() -> impl Strategy<Value = (Proposal, Vec<Vec<Change>>)> {
        vec((any::<bool>(), any::<u64>(), vec(change(), 0..4)), 0..4).prop_map(|groups| {
            let group = |(nobody, number, changes): &(bool, u64, Vec<Change>)| {
                let mut bytes = BytesMut::new();
                changes.iter().for_each(|change| Group::write(&mut bytes, change));
                let from = if *nobody { Member::default() } else { Member::new(PeerId::random()) };
                Group { from, number: *number, changes: bytes.freeze() }
            };
            let proposal = Proposal { groups: groups.iter().map(group).collect() };
            (proposal, groups.into_iter().map(|(_, _, changes)| changes).collect())
        })
    }

    proptest! {
        #[test]
        fn proposals_round_trip_and_bit_flips_are_detected((proposal, changes) in proposal(), bit in any::<usize>()) {
            let bytes = encode(&proposal).expect("written");
            prop_assert_eq!(decode::<Proposal>(&bytes), Ok(proposal.clone()));
            for (group, changes) in proposal.groups.iter().zip(changes) {
                let again = |change| match change {
                    PinsetChange::Pinned(pin) => Change::Put(pin.to_proto()),
                    PinsetChange::Unpinned(cid) => Change::Remove(cid),
                    PinsetChange::Resync => unreachable!("no group asks for it"),
                };
                prop_assert_eq!(group.read().into_iter().map(again).collect::<Vec<_>>(), changes);
            }
            let mut turned = bytes.to_vec();
            let bit = bit % (turned.len() * 8);
            turned[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode::<Proposal>(&turned).is_err());
        }
    }
}
