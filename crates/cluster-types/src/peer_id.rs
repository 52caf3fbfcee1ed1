//! Peer IDs as text.

use crate::PeerId;
use crate::cid::TEXT_MAX;
use serde::de::{Deserialize, Deserializer, Error};

/// The codec of a CID that is a peer ID or an IPNS name.
pub const LIBP2P_KEY: u64 = 0x72;

/// Reads a peer ID: in base58, or as the CID of a libp2p key.
///
/// # Errors
/// When the text is neither. The message is worded as in the reference.
pub fn parse(text: &str) -> Result<PeerId, PeerIdError> {
    if text.len() > TEXT_MAX {
        return Err(PeerIdError(format!("too long ({} characters)", text.len())));
    }
    if text.starts_with("Qm") || text.starts_with('1') {
        let bytes = bs58::decode(text).into_vec().map_err(|e| PeerIdError(e.to_string()))?;
        return PeerId::from_bytes(&bytes).map_err(|e| PeerIdError(e.to_string()));
    }
    let cid: crate::Cid = text.parse().map_err(|e: crate::cid::CidError| PeerIdError(e.to_string()))?;
    if cid.codec() != LIBP2P_KEY {
        return Err(PeerIdError(format!("can't convert CID of type {:#x} to a peer ID", cid.codec())));
    }
    PeerId::from_bytes(&cid.hash().to_bytes()).map_err(|e| PeerIdError(e.to_string()))
}

/// Reads a peer ID that another machine has sent, as [`parse`] does. Its own `Deserialize` has no limit.
pub(crate) fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PeerId>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| parse(&text)).transpose().map_err(D::Error::custom)
}

/// Why a text is not a peer ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse peer ID: {0}")]
pub struct PeerIdError(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_name_the_same_peer() {
        let id: PeerId = "12D3KooWB2pyAPqKinENSFY7hmXwP69xfqNhzpvxvkqtFHzHrVji".parse().expect("base58");
        let hash = cid::multihash::Multihash::from_bytes(&id.to_bytes()).expect("multihash");
        let as_cid = cid::Cid::new_v1(0x72, hash).to_string();

        assert_eq!(parse(&id.to_string()), Ok(id));
        assert_eq!(parse(&as_cid), Ok(id));
    }

    #[test]
    fn an_invalid_peer_id_is_rejected_with_the_message_of_the_reference() {
        assert_eq!(parse("").expect_err("empty").to_string(), "failed to parse peer ID: invalid cid: cid too short");
        assert!(parse("1").is_err());
        let error = parse(&"1".repeat(1_000_000)).expect_err("too long").to_string();
        assert_eq!(error, "failed to parse peer ID: too long (1000000 characters)");
    }
}
