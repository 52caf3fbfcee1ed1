//! Explains why a CID is not pinned everywhere it should be, and what to do about it. It uses only the pin and
//! the status that each peer has reported, and sends no requests.

use crate::copies::{self, CopyState, Counting, PeerCopy, Reason};
use crate::{Cid, GlobalPinInfo, PeerId, Pin, PinInfoShort, PinProgress, PinType, Timestamp, TrackerStatus};
use serde::{Deserialize, Serialize};

/// What follows the name of content that a denylist denies, in an error. As in Kubo: clients recognize these words.
pub const BLOCKED: &str = "is blocked and cannot be provided";

/// The state of a pin, explained in words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The pin's CID.
    pub cid: Cid,
    /// The pin's name.
    pub name: String,
    /// Whether it is in the pinset.
    pub in_pinset: bool,
    /// How many peers must pin it at least. -1: all.
    pub wanted_min: i32,
    /// How many peers have pinned it.
    pub holders: u64,
    /// The state in one sentence.
    pub summary: String,
    /// Each peer. Those that should hold the pin come first.
    pub peers: Vec<ExplainedPeer>,
}

/// The state of a pin at one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedPeer {
    /// The peer's ID.
    pub peer: PeerId,
    /// The peer's name.
    pub peername: String,
    /// Whether this peer should hold the pin.
    pub should_hold: bool,
    /// The status that the peer reports.
    pub status: TrackerStatus,
    /// Since when the pin has this status.
    pub since: Timestamp,
    /// The error, or empty.
    pub error: String,
    /// The number of attempts.
    pub attempts: u32,
    /// The time of the next retry, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Timestamp>,
    /// Progress while the content is being pinned, or its size once it is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<PinProgress>,
    /// What the user can do, or empty if there is nothing to do.
    pub advice: String,
}

/// Whether a peer has announced a root in the DHT, so that other nodes can find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// Whether the peer announces its roots, and knows when it has.
    pub is_enabled: bool,
    /// When at least half of the root's servers last read the record. `None`: not yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// Whether the root is queued, because it is new or the last attempt has failed.
    pub is_queued: bool,
}

/// Explains the state of a CID. `pin` is its entry in the pinset, if it has one.
#[must_use]
pub fn explain(cid: Cid, pin: Option<&Pin>, status: &GlobalPinInfo) -> Explanation {
    // No peer holds the meta pin of sharded content itself: its shards are pins of their own.
    let held = pin.filter(|pin| pin.kind != PinType::Meta);
    let everywhere = held.is_some_and(|pin| pin.is_everywhere() || pin.allocations.is_empty());
    let is_for = |peer: &PeerId| held.is_some_and(|pin| everywhere || pin.allocations.contains(peer));
    let mut peers: Vec<ExplainedPeer> =
        status.peer_map.iter().map(|(peer, short)| explained(*peer, short, is_for(peer))).collect();
    peers.sort_by_key(|peer| !peer.should_hold);
    let all = PeerCopy::all(status);
    let holders = all.iter().filter(|copy| copy.state.counts(Counting::Staying)).count();
    let found = copies::count(&all, Counting::Staying);
    let wanted = peers.iter().filter(|peer| peer.should_hold).count();
    let min = pin.map_or(0, |pin| pin.options.replication_factor_min);
    let needed = copies::needed(min);
    let summary = match pin {
        None if peers.iter().all(|peer| peer.status == TrackerStatus::UNPINNED) => {
            "This CID is not in the pinset, and no peer has pending work for it.".to_owned()
        }
        None => "This CID is not in the pinset any more, but a peer has yet to unpin it.".to_owned(),
        Some(pin) if pin.kind == PinType::Meta => {
            "The content is sharded, with one pin per shard: `ipfs-cluster-ctl pin ls --filter shard-pin` lists them."
                .to_owned()
        }
        Some(_) if found < needed && holders >= needed => format!(
            "Pinned on {holders} of {wanted} peers. Some share an IPFS daemon, so the copies are below the minimum of {needed}."
        ),
        Some(pin) if holders >= wanted && found >= needed && (everywhere || pin.allocations.len() >= needed) => {
            format!("Fully replicated: pinned on {holders} of {wanted} peers.")
        }
        Some(_) if holders >= needed => {
            format!("Pinned on {holders} of {wanted} peers, which meets the minimum of {needed}; the rest are pending.")
        }
        Some(_) => format!("Pinned on {holders} of {wanted} peers, below the minimum of {needed}."),
    };
    let name = pin.map(|pin| pin.options.name.clone()).unwrap_or_default();
    Explanation { cid, name, in_pinset: pin.is_some(), wanted_min: min, holders: holders as u64, summary, peers }
}

fn explained(peer: PeerId, short: &PinInfoShort, should_hold: bool) -> ExplainedPeer {
    ExplainedPeer {
        peer,
        peername: short.peername.to_string(),
        should_hold,
        status: short.status,
        since: short.timestamp,
        error: short.error.clone(),
        attempts: short.attempt_count,
        retry_at: short.retry_at,
        progress: short.progress,
        advice: advice(short).to_owned(),
    }
}

/// What a user can do about a pin with this status.
fn advice(short: &PinInfoShort) -> &'static str {
    use CopyState::{Damaged, Dropped, Elsewhere, Failed, Fetching, Kept, KeptDamaged, NotUnpinned, Retrying, Unknown};
    let state = CopyState::of(short.status, &short.error);
    match state {
        Fetching | Retrying(_) if short.progress.is_some() => "",
        // A retry that has fetched nothing yet has the same problem as the attempt before it.
        Failed(Reason::Full) | Retrying(Reason::Full) | Damaged(Reason::Full) => {
            "The disk of the IPFS daemon is full: free up space (`ipfs-cluster-ctl ipfs gc`), or pin elsewhere."
        }
        Failed(Reason::Quota) | Retrying(Reason::Quota) => {
            "The content does not fit into the quota of its owner (see `ipfs-cluster-ctl usage`). Unpin something, or raise the \
             quota and run `ipfs-cluster-ctl recover CID`."
        }
        Failed(Reason::Blocked) | Retrying(Reason::Blocked) | Damaged(Reason::Blocked) => {
            "A denylist of this peer names a part of the content. Unpin it, or remove the rule and run `ipfs-cluster-ctl \
             recover CID`."
        }
        Failed(Reason::Unreadable) | Retrying(Reason::Unreadable) | Damaged(Reason::Unreadable) => {
            "The IPFS daemon cannot read a disk or a file, whose bytes can be good. Check that it is mounted, and its owner \
             and permissions."
        }
        Damaged(_) => {
            "The peer repairs its copy from other copies, and retries until it is whole. If no other peer has the damaged \
             blocks, add the content again with `ipfs-cluster-ctl add`."
        }
        Failed(Reason::NotConnected) | Retrying(Reason::NotConnected) => {
            "No member has the content. Upload it with `ipfs-cluster-ctl add`, or connect the peer to the public IPFS \
             network with `ipfs-cluster-service up --public`. The pin is retried automatically."
        }
        Failed(Reason::NoProvider) | Retrying(Reason::NoProvider) => {
            "No provider was found for the content: check that a node that has it is online, or pass its address in the \
             `origins` option of `POST /pins/{cid}`. A Kubo and an embedded node can fetch from each other only if that node has \
             joined the IPFS network. The pin is retried automatically."
        }
        Failed(reason) | Retrying(reason) | NotUnpinned(reason) | Unknown(reason) if reason == Reason::DaemonSilent => {
            "The IPFS daemon does not answer: check that it is running at the address set in `ipfs_connector`. The \
             operation is retried automatically."
        }
        Unknown(Reason::PeerSilent) => {
            "The peer does not answer: check that it is running and reachable. If it is gone permanently, remove it \
             with `ipfs-cluster-ctl peers rm`."
        }
        Unknown(_) => "The peer cannot determine the status: check its log.",
        Failed(_) | NotUnpinned(_) => {
            "The operation is retried automatically; run `ipfs-cluster-ctl recover` to retry now."
        }
        Dropped => {
            "The content was unpinned directly on the IPFS daemon. It is pinned again automatically; run \
             `ipfs-cluster-ctl recover` to do so now."
        }
        Fetching if short.status == TrackerStatus::PIN_QUEUED => "",
        // The attempt that is under way is counted too.
        Fetching | Retrying(_) if state != Fetching || short.attempt_count > 1 => {
            "An earlier attempt failed; the pin is being retried."
        }
        Fetching => {
            "The peer is searching for the content; no blocks have arrived yet. If none arrive, the attempt fails with a reason \
             after `pin_timeout`."
        }
        KeptDamaged => {
            "Other peers can fetch the good blocks from here. If no peer has the damaged ones, add the content again with \
             `ipfs-cluster-ctl add`."
        }
        Kept | Elsewhere if !short.error.is_empty() => {
            "The content is kept here until enough of the allocated peers have pinned it."
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PinOptions;
    use crate::integrity::DAMAGED;

    fn short(status: TrackerStatus, error: &str) -> PinInfoShort {
        PinInfoShort { status, error: error.into(), ..PinInfoShort::default() }
    }

    #[test]
    fn an_explanation_gives_the_problem_the_peer_and_advice() {
        let (one, other, third) = (PeerId::random(), PeerId::random(), PeerId::random());
        let options = PinOptions { replication_factor_min: 2, replication_factor_max: 2, ..PinOptions::default() };
        let cid = Cid(Default::default());
        let pin = Pin { allocations: vec![one, other], ..Pin::new(cid, options) };
        let mut status = GlobalPinInfo::default();
        status.peer_map.insert(one, short(TrackerStatus::PINNED, ""));
        status.peer_map.insert(other, short(TrackerStatus::PIN_ERROR, "the daemon made no progress for 120 s"));
        status.peer_map.insert(third, short(TrackerStatus::REMOTE, "kept for now"));

        let told = explain(cid, Some(&pin), &status);
        assert_eq!((told.holders, told.wanted_min, told.peers.len()), (1, 2, 3));
        assert!(told.summary.contains("below the minimum of 2"), "{}", told.summary);
        assert!(!told.peers[2].should_hold && told.peers[2].advice.contains("kept here"));
        let failed = told.peers.iter().find(|peer| peer.peer == other).expect("the peer is listed");
        assert!(failed.should_hold && failed.advice.contains("No provider"), "{failed:?}");

        status.peer_map.insert(other, short(TrackerStatus::PINNED, ""));
        assert!(explain(cid, Some(&pin), &status).summary.starts_with("Fully replicated"));
        assert!(explain(cid, None, &status).summary.contains("not in the pinset"));
    }

    #[test]
    fn peers_with_one_daemon_are_not_fully_replicated() {
        let cid = Cid(Default::default());
        let options = PinOptions { replication_factor_min: 2, replication_factor_max: 2, ..PinOptions::default() };
        let pin = Pin { allocations: vec![PeerId::random(), PeerId::random()], ..Pin::new(cid, options) };
        let pinned = PinInfoShort { ipfs_peer_id: Some(PeerId::random()), ..short(TrackerStatus::PINNED, "") };
        let mut status = GlobalPinInfo::default();
        status.peer_map.extend(pin.allocations.iter().map(|peer| (*peer, pinned.clone())));

        let told = explain(cid, Some(&pin), &status);

        assert!(told.holders == 2 && told.summary.contains("below the minimum of 2"), "{told:?}");
    }

    /// The texts are real errors of the connectors, and of calls between peers.
    #[test]
    fn the_advice_matches_the_error() {
        const ITEM: &str = "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4";
        let (pin, cluster) = (TrackerStatus::PIN_ERROR, TrackerStatus::CLUSTER_ERROR);
        let full = "the embedded IPFS node is full (9 bytes): unpin, or raise ipfs_connector.embedded.storage_max";
        let late = "it cannot be pinned: block x did not come within 120 s (no peer that was asked has it)";
        let no_room = "no room is left on the device, but for 9 bytes that the embedded IPFS node leaves free";
        let unreachable = "failed to dial 12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5: no addresses";
        let refused = format!("IPFS error (pin/add?arg={ITEM}&recursive=true&progress=true). Code: 500. Message: pin:");
        let silent = "Post \"http://127.0.0.1:5001/api/v0/pin/ls\":";
        for (status, error, words) in [
            (pin, full.to_owned(), "free up space"),
            (pin, no_room.into(), "free up space"),
            (pin, format!("{refused} write /data/ipfs/blocks/x: no space left on device"), "free up space"),
            (pin, late.into(), "No provider"),
            (pin, format!("{DAMAGED}, and the repair failed: {late}"), "repairs its copy"),
            (
                pin,
                late.replace("no peer that was asked has it", "this peer is not connected to the IPFS network"),
                "--public",
            ),
            (pin, format!("the daemon made no progress on {ITEM} for 120 s, at block 3"), "No provider"),
            (
                pin,
                format!("{refused} block was not found locally (offline): ipld: could not find {ITEM}"),
                "No provider",
            ),
            (pin, format!("{silent} dial tcp 127.0.0.1:5001: connect: connection refused"), "daemon does not answer"),
            (TrackerStatus::UNPIN_ERROR, format!("{silent} context deadline exceeded"), "daemon does not answer"),
            (pin, format!("{refused} protobuf: (PBNode) invalid wireType, expected 2, got 5"), "recover"),
            (cluster, format!("could not get pinset from IPFS: {silent} EOF"), "daemon does not answer"),
            (TrackerStatus::PINNING, late.into(), "No provider"),
            (TrackerStatus::PINNING, format!("{refused} invalid block"), "being retried"),
            (cluster, "context deadline exceeded".into(), "peer does not answer"),
            (cluster, unreachable.into(), "peers rm"),
            (cluster, "error reading the status index: damaged".into(), "its log"),
        ] {
            let advice = advice(&short(status, &error));
            assert!(advice.contains(words), "{error}: {advice}");
        }
    }

    #[test]
    fn a_sharded_pin_is_healthy_although_no_peer_holds_it_directly() {
        let cid = Cid(Default::default());
        let pin = Pin { kind: PinType::Meta, ..Pin::new(cid, PinOptions::default()) };
        let mut status = GlobalPinInfo::default();
        status.peer_map.insert(PeerId::random(), short(TrackerStatus::SHARDED, ""));

        let told = explain(cid, Some(&pin), &status);

        assert!(told.summary.contains("shard-pin") && !told.peers[0].should_hold, "{told:?}");
    }
}
