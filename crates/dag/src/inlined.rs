//! Links whose CID contains a block of 65 to 128 bytes, as `ipfs add --inline-limit` makes them. A [`Cid`] has room for
//! 64 bytes only. So walks take the links of such a block for links of its parent, and readers get a substitute: the
//! CID that the block has with SHA2-256.

use crate::Block;
use crate::hash::Naming;
use bytes::Bytes;
use cid::{Cid, CidGeneric};

/// The size of the largest block in a CID that Kubo accepts.
const BYTES_MAX: usize = 128;

/// What a link refers to.
pub(crate) enum Target {
    Cid(Cid),
    /// The block in a long CID, with its substitute.
    Long(Block),
}

impl Target {
    /// Reads the binary form of a CID.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        if let Ok(cid) = Cid::try_from(bytes) {
            return Some(Self::Cid(cid));
        }
        let long = CidGeneric::<BYTES_MAX>::try_from(bytes).ok().filter(crate::is_inline)?;
        let data = Bytes::copy_from_slice(long.hash().digest());
        let cid = Naming { version_1: true, ..Naming::default() }.cid(long.codec(), &data);
        Some(Self::Long(Block { cid, data }))
    }

    /// The CID, or its substitute.
    pub(crate) fn cid(&self) -> Cid {
        match self {
            Self::Cid(cid) | Self::Long(Block { cid, .. }) => *cid,
        }
    }
}
