//! The types for openraft: members, proposals, and how they are encoded.

use bytes::{BufMut, Bytes, BytesMut};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, peer_id};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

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
    /// Set the shared request and the placement. The pin is encoded as protobuf, as it is stored.
    Put(Vec<u8>),
    /// Remove the pin of this CID.
    Remove(Cid),
    /// Any edits, in format 2. Without edits, it only switches the cluster to that format.
    Edits(Vec<Edit>),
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
const EDITS: u8 = 3;

impl Group {
    /// Appends a change to the encoded changes of a group.
    pub(crate) fn write(out: &mut BytesMut, change: &Change) {
        let (kind, bytes) = match change {
            Change::Put(bytes) => (PUT, bytes.clone()),
            Change::Remove(cid) => (REMOVE, cid.to_bytes()),
            Change::Edits(edits) => (EDITS, crate::edits::write(edits)),
        };
        out.put_u8(kind);
        out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        out.put_slice(&bytes);
    }

    /// Appends the decoded changes to `edits`. Invalid ones are skipped, by every peer alike, and logged.
    pub(crate) fn read(&self, edits: &mut Vec<Edit>) {
        edits.extend(self.read_each().flatten());
    }

    /// The edits of each change. An invalid one has none.
    pub(crate) fn read_each(&self) -> impl Iterator<Item = Vec<Edit>> {
        let mut rest = &self.changes[..];
        std::iter::from_fn(move || next(&mut rest)).map(|(kind, bytes)| {
            let mut edits = Vec::new();
            let read = match kind {
                PUT => {
                    Pin::from_proto(bytes, None).map(|pin| edits.push(Edit::Request(Owner::SHARED, pin))).map_err(text)
                }
                REMOVE => Cid::from_bytes(bytes).map(|cid| edits.push(Edit::Unpin(cid))).map_err(text),
                EDITS => crate::edits::read(bytes).map(|read| edits.extend(read)).ok_or_else(|| text("invalid edits")),
                other => Err(format!("kind {other}")),
            };
            if let Err(error) = read {
                tracing::warn!(from = %self.from, error, "skipping an invalid change");
            }
            edits
        })
    }
}

/// Whether the changes of a group need format 2.
pub(crate) fn has_edits(mut changes: &[u8]) -> bool {
    std::iter::from_fn(|| next(&mut changes)).any(|(kind, _)| kind == EDITS)
}

/// Whether a log entry needs format 2.
pub(crate) fn entry_has_edits(entry: &openraft::Entry<TypeConfig>) -> bool {
    let openraft::EntryPayload::Normal(proposal) = &entry.payload else { return false };
    proposal.groups.iter().any(|group| has_edits(&group.changes))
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

/// The latest format. Only values that contain edits, or describe a state that can, are written in it: a program that
/// knows only format 1 would skip the edits, so it must refuse these values.
pub(crate) const FORMAT: u8 = 2;

/// Encodes a value, to be stored or sent: the version (1 byte), a checksum (4 bytes), and DAG-CBOR.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, FormError> {
    encode_as(value, false)
}

/// As [`encode`], in the format that the value needs.
pub(crate) fn encode_as<T: Serialize>(value: &T, has_edits: bool) -> Result<Bytes, FormError> {
    let mut out = vec![if has_edits { FORMAT } else { 1 }, 0, 0, 0, 0];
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
    if !(1..=FORMAT).contains(version) {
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
        "it has format {0}, but this version reads formats 1 to {FORMAT}: export the pinset with the version that \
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
        let mut read = Vec::new();
        group.read(&mut read);
        assert!(matches!(&read[0], Edit::Request(_, pin) if pin.options.name == "one"));
        assert_eq!(read[1], Edit::Unpin(cid(2)));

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
                    Edit::Request(_, pin) => Change::Put(pin.to_proto()),
                    Edit::Unpin(cid) => Change::Remove(cid),
                    other => Change::Edits(vec![other]),
                };
                let mut read = Vec::new();
                group.read(&mut read);
                prop_assert_eq!(read.into_iter().map(again).collect::<Vec<_>>(), changes);
            }
            let mut turned = bytes.to_vec();
            let bit = bit % (turned.len() * 8);
            turned[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode::<Proposal>(&turned).is_err());
        }
    }
}
