//! What a node of this program says about itself, in a field of its delta that the reference and earlier versions
//! ignore.
//!
//! ```text
//! stamp: 1 generation │ 2 author │ 3 sequence │ at most one of: 4 copy: cut │ 5 late │ 6 cleanup │ 7 seal: seen │ 8 merged: seen
//!        │ 9 open
//! ```

use super::seen::Seen;
use cluster_types::protobuf::Malformed;
use prost::Message;

/// The history is divided into generations. The first is 0, and each compaction opens the next one.
pub type Generation = u32;

/// The last generation: it must fit into the number of a node. That is one compaction per minute for 60 years.
pub const GENERATION_MAX: Generation = (1 << 25) - 1;

/// A digest of all nodes before a generation. Peers that have the same nodes have the same cut.
pub type Cut = u64;

/// The stamp of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stamp {
    /// The generation. While it is not sealed, its nodes link only to each other.
    pub generation: Generation,
    /// Identifies one run of one peer.
    pub author: u64,
    /// The author numbers its nodes from 0, without gaps.
    pub sequence: u64,
    /// Why the node was written.
    pub purpose: Purpose,
}

/// Why a node was written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Purpose {
    /// It has changes that were made in its generation.
    #[default]
    Change,
    /// It begins its generation.
    Open,
    /// It adds pins again that the nodes of this cut have added.
    Copy(Cut),
    /// It adds pins again whose additions missed a compaction.
    Late,
    /// It removes forgotten additions, for peers that do not forget. All others ignore its delta.
    Cleanup,
    /// The nodes below it replace all earlier generations. These are the nodes that they account for.
    Seal(Seen),
    /// The nodes below it account for these nodes, which missed a compaction.
    Merged(Seen),
}

impl Stamp {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Self { generation, author, sequence, .. } = *self;
        let mut proto = StampProto { generation: generation.into(), author, sequence, ..StampProto::default() };
        match &self.purpose {
            Purpose::Change => {}
            Purpose::Copy(cut) => proto.copy = Some(*cut),
            Purpose::Late => proto.late = true,
            Purpose::Cleanup => proto.cleanup = true,
            Purpose::Seal(seen) => proto.seal = Some(seen.encode()),
            Purpose::Merged(seen) => proto.merged = Some(seen.encode()),
            Purpose::Open => proto.open = true,
        }
        proto.encode_to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let proto = StampProto::decode(bytes).map_err(|_| Malformed)?;
        let purpose = match &proto {
            StampProto { open: true, .. } => Purpose::Open,
            StampProto { merged: Some(seen), .. } => Purpose::Merged(Seen::decode(seen)?),
            StampProto { seal: Some(seen), .. } => Purpose::Seal(Seen::decode(seen)?),
            StampProto { cleanup: true, .. } => Purpose::Cleanup,
            StampProto { late: true, .. } => Purpose::Late,
            StampProto { copy: Some(cut), .. } => Purpose::Copy(*cut),
            _ => Purpose::Change,
        };
        let generation = proto.generation.try_into().ok().filter(|read| *read <= GENERATION_MAX).ok_or(Malformed)?;
        Ok(Self { generation, author: proto.author, sequence: proto.sequence, purpose })
    }
}

/// A stamp on the wire. At most one of the fields from `copy` on is set.
#[derive(Message)]
struct StampProto {
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(uint64, tag = "2")]
    author: u64,
    #[prost(uint64, tag = "3")]
    sequence: u64,
    #[prost(uint64, optional, tag = "4")]
    copy: Option<u64>,
    #[prost(bool, tag = "5")]
    late: bool,
    #[prost(bool, tag = "6")]
    cleanup: bool,
    #[prost(bytes, optional, tag = "7")]
    seal: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "8")]
    merged: Option<Vec<u8>>,
    #[prost(bool, tag = "9")]
    open: bool,
}
