//! Multiaddrs as users write them.

use crate::{Multiaddr, peer_id};
use multiaddr::Protocol;
use serde::de::{Deserialize, Deserializer, Error};

/// A text that is not a multiaddr. The message is worded as in the reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse multiaddr {text:?}: {reason}")]
pub struct AddressError {
    text: String,
    reason: String,
}

/// The longest text that is read as a multiaddr, in bytes. Peer IDs in it take time that grows with the square of their
/// length.
const TEXT_MAX: usize = 4096;

/// Reads a multiaddr. Everything after `/unix/` is the path of the socket; the library would take only one segment.
/// Peer IDs can also be given as CIDs.
///
/// # Errors
/// When the text is not a multiaddr.
pub fn parse(text: &str) -> Result<Multiaddr, AddressError> {
    // As in the reference: slashes at the end are ignored.
    let text = text.trim_end_matches('/');
    let wrong = |reason: String| AddressError { text: text.to_owned(), reason };
    if text.is_empty() {
        return Err(wrong("empty multiaddr".into()));
    }
    if !text.starts_with('/') {
        return Err(wrong("must begin with /".into()));
    }
    if text.len() > TEXT_MAX {
        let text = text.chars().take(60).collect::<String>() + "…";
        return Err(AddressError { text, reason: format!("it is longer than {TEXT_MAX} bytes") });
    }
    match text.strip_prefix("/unix/") {
        Some(path) => Ok(Multiaddr::empty().with(Protocol::Unix(path.to_owned().into()))),
        None => text.parse().or_else(|_| with_base58_ids(text).parse()).map_err(|e: multiaddr::Error| {
            wrong(e.to_string().replace("unknown protocol string: ", "unknown protocol "))
        }),
    }
}

/// Writes peer IDs in base58 that are given as CIDs, which the library does not accept.
fn with_base58_ids(text: &str) -> String {
    let mut segments: Vec<String> = text.split('/').map(str::to_owned).collect();
    for at in 1..segments.len() {
        if matches!(&*segments[at - 1], "p2p" | "ipfs")
            && let Ok(id) = peer_id::parse(&segments[at])
        {
            segments[at] = id.to_string();
        }
    }
    segments.join("/")
}

/// Reads a list of multiaddrs that another machine has sent, each as [`parse`] does. Their own `Deserialize` has no
/// limit.
///
/// # Errors
/// When one of the texts is not a multiaddr.
pub fn list<'de, D: Deserializer<'de>, L: From<Vec<Multiaddr>> + Default>(deserializer: D) -> Result<L, D::Error> {
    let Some(texts) = Option::<Vec<String>>::deserialize(deserializer)? else { return Ok(L::default()) };
    let read: Result<Vec<Multiaddr>, AddressError> = texts.iter().map(|text| parse(text)).collect();
    read.map(L::from).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_keep_their_whole_path() {
        let address = parse("/unix/run/cluster/api.sock").expect("a socket");
        assert_eq!(address.to_string(), "/unix/run/cluster/api.sock");
        assert_eq!(address.iter().next(), Some(Protocol::Unix("run/cluster/api.sock".into())));
    }

    #[test]
    fn an_invalid_multiaddr_is_rejected_with_the_message_of_the_reference() {
        let text = |given: &str| parse(given).expect_err(given).to_string();
        assert_eq!(text("zz"), "failed to parse multiaddr \"zz\": must begin with /");
        assert_eq!(text(""), "failed to parse multiaddr \"\": empty multiaddr");
        assert!(text("/nope/1").contains("unknown protocol nope"));
        assert!(text(&format!("/p2p/{}", "1".repeat(1_000_000))).ends_with("it is longer than 4096 bytes"));
    }

    #[test]
    fn peers_may_be_named_by_a_cid_and_are_shown_in_base58() {
        let shown = "/dns4/p2p/tcp/9096/p2p/12D3KooWB2pyAPqKinENSFY7hmXwP69xfqNhzpvxvkqtFHzHrVji/p2p-circuit";
        let id: crate::PeerId = shown.split('/').nth(6).and_then(|id| id.parse().ok()).expect("a peer ID");
        let hash = cid::multihash::Multihash::from_bytes(&id.to_bytes()).expect("a hash");
        let cid = cid::Cid::new_v1(0x72, hash);
        for (start, base) in [("bafz", multibase::Base::Base32Lower), ("k51", multibase::Base::Base36Lower)] {
            let name = cid.to_string_of_base(base).expect("a text");
            assert!(name.starts_with(start), "{name}");
            let given = shown.replace(&id.to_string(), &name);
            assert_eq!(parse(&given).map(|address| address.to_string()), Ok(shown.to_owned()));
        }
        let other = cid::Cid::new_v1(0x55, hash);
        assert!(parse(&format!("/p2p/{other}")).is_err(), "it names content");
    }

    /// Configurations of the reference can contain them.
    #[test]
    fn trailing_slashes_are_ignored() {
        assert_eq!(parse("/ip4/0.0.0.0/tcp/9094/").expect("an address").to_string(), "/ip4/0.0.0.0/tcp/9094");
        assert_eq!(parse("/unix/run/api.sock/").expect("a socket").to_string(), "/unix/run/api.sock");
    }
}
