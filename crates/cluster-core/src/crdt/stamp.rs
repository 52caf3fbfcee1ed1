//! What a node of this program says about itself, in a field of its delta that the reference and earlier versions ignore.
//!
//! ```text
//! stamp: 1 generation │ 2 author │ 3 sequence │ at most one of: 4 copy: cut │ 5 late │ 6 cleanup │ 7 seal: seen │ 8 merged: seen
//!        │ 9 open
//! ```

use super::seen::Seen;
use cluster_types::protobuf::{Malformed, Reader, Value, Writer};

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
        let mut out = Writer::default();
        out.number(1, self.generation.into());
        out.number(2, self.author);
        out.number(3, self.sequence);
        match &self.purpose {
            Purpose::Change => {}
            Purpose::Copy(cut) => out.required_number(4, *cut),
            Purpose::Open => out.number(9, 1),
            Purpose::Late => out.number(5, 1),
            Purpose::Cleanup => out.number(6, 1),
            Purpose::Seal(seen) => out.bytes(7, &seen.encode()),
            Purpose::Merged(seen) => out.bytes(8, &seen.encode()),
        }
        out.0
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut stamp, mut fields) = (Self::default(), Reader(bytes));
        while let Some(field) = fields.field()? {
            match field {
                (1, Value::Number(number)) => {
                    stamp.generation =
                        number.try_into().ok().filter(|read| *read <= GENERATION_MAX).ok_or(Malformed)?;
                }
                (2, Value::Number(author)) => stamp.author = author,
                (3, Value::Number(sequence)) => stamp.sequence = sequence,
                (4, Value::Number(cut)) => stamp.purpose = Purpose::Copy(cut),
                (5, _) => stamp.purpose = Purpose::Late,
                (6, _) => stamp.purpose = Purpose::Cleanup,
                (7, Value::Bytes(seen)) => stamp.purpose = Purpose::Seal(Seen::decode(seen)?),
                (8, Value::Bytes(seen)) => stamp.purpose = Purpose::Merged(Seen::decode(seen)?),
                (9, _) => stamp.purpose = Purpose::Open,
                _ => {}
            }
        }
        Ok(stamp)
    }
}
