//! Pins in the form of this API: the pin that a client requests, its status, its request ID and its creation time.

use cluster_component::rpc::Rpc;
use cluster_types::{Cid, GlobalPinInfo, Multiaddr, Pin, PinInfoShort, PinOptions, Timestamp, TrackerStatus, address};
use multiaddr::Protocol;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum length of a name, in characters.
pub(super) const NAME_MAX: usize = 255;

/// The maximum number of a pin's origins, and of the delegates in a response.
const ADDRESSES_MAX: usize = 20;

/// The maximum number of entries in the metadata.
const META_MAX: usize = 1000;

/// A pin as clients request it. Responses contain it in the same form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Wanted {
    pub(super) cid: Cid,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "address::list")]
    pub(super) origins: Option<Vec<Multiaddr>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) meta: Option<BTreeMap<String, String>>,
}

impl Wanted {
    /// Parses the body of a request. The error explains what is wrong.
    pub(super) fn read(body: &[u8]) -> Result<Self, String> {
        if body.is_empty() {
            return Err("the body is empty: it must be a JSON object with a \"cid\"".into());
        }
        // Otherwise a list with these values, in the right order, would be accepted too.
        if matches!(body.trim_ascii_start().first(), Some(b'[' | b'n')) {
            return Err("the body must be a JSON object with a \"cid\"".into());
        }
        let wanted: Self = serde_json::from_slice(body).map_err(|e| e.to_string())?;
        if wanted.name.as_ref().is_some_and(|name| name.chars().count() > NAME_MAX) {
            return Err(format!("pin name is over {NAME_MAX} chars"));
        }
        if wanted.origins.as_ref().is_some_and(|list| list.len() > ADDRESSES_MAX) {
            return Err(format!("more than {ADDRESSES_MAX} origins"));
        }
        if wanted.meta.as_ref().is_some_and(|meta| meta.len() > META_MAX) {
            return Err(format!("more than {META_MAX} entries in meta"));
        }
        Ok(wanted)
    }

    /// Changes the options of a pin to those of the request. Options that the request does not contain stay unchanged.
    pub(super) fn apply(&self, options: &mut PinOptions) {
        if let Some(name) = &self.name {
            options.name.clone_from(name);
        }
        if self.origins.is_some() {
            options.origins.clone_from(&self.origins);
        }
        if self.meta.is_some() {
            options.metadata.clone_from(&self.meta);
        }
    }

    fn of(pin: &Pin) -> Self {
        let options = &pin.options;
        Self {
            cid: pin.cid,
            name: Some(options.name.clone()).filter(|name| !name.is_empty()),
            origins: options.origins.clone().filter(|list| !list.is_empty()),
            meta: options.metadata.clone().filter(|meta| !meta.is_empty()),
        }
    }
}

/// The status of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Queued,
    Pinning,
    Pinned,
    Failed,
}

impl Status {
    /// Combines the statuses at the peers. The worst one counts, as in the reference. If no peer has started with the
    /// pin, it is queued.
    pub(super) fn of(info: Option<&GlobalPinInfo>) -> Self {
        let states = info.into_iter().flat_map(|info| info.peer_map.values());
        let all = states.fold(TrackerStatus::UNDEFINED, |all, peer| all | peer.status);
        let rules = [
            (TrackerStatus::ERROR, Self::Failed),
            (TrackerStatus::PIN_QUEUED, Self::Queued),
            (TrackerStatus::PINNING, Self::Pinning),
            (TrackerStatus::PINNED, Self::Pinned),
        ];
        rules.into_iter().find(|(bits, _)| all.intersects(*bits)).map_or(Self::Queued, |(_, status)| status)
    }
}

/// A tenant's pin does not fail because one of several holders cannot be asked: `ipfs pin remote` would give up, and
/// hide the pin. Other callers get the reference's answer.
pub(super) fn for_caller(rpc: &Rpc, mut info: GlobalPinInfo) -> GlobalPinInfo {
    let answers = |at: &PinInfoShort| at.status != TrackerStatus::CLUSTER_ERROR;
    if rpc.tenant().is_some() && info.peer_map.values().any(|at| answers(at) && at.status != TrackerStatus::REMOTE) {
        info.peer_map.retain(|_, at| answers(at));
    }
    info
}

/// Removes the errors of peers that are not allocated to the pin. If a peer cannot be reached, a list of all pins
/// contains an error of this peer for every pin. The status of a single pin does not.
pub(super) fn without_strangers(mut info: GlobalPinInfo, pin: &Pin) -> GlobalPinInfo {
    if !pin.allocations.is_empty() {
        let failed = |short: &PinInfoShort| short.status.intersects(TrackerStatus::ERROR);
        info.peer_map.retain(|peer, short| pin.allocations.contains(peer) || !failed(short));
    }
    info
}

/// The creation time of a pin. Its seconds are those that the cluster stores. Its fraction is a hash of the pin. So
/// pins of the same second have different times, and each time is the same at every peer and never changes.
pub(super) fn created(pin: &Pin) -> Timestamp {
    const SECOND: u64 = 1_000_000_000;
    let asked = cluster_types::json::to_go_json(&Wanted::of(pin));
    let [a, b, c, d, e, f, g, h, ..] = <[u8; 32]>::from(Sha256::digest(&asked));
    let fraction = u64::from_be_bytes([a, b, c, d, e, f, g, h]) % SECOND;
    Timestamp::from_unix(pin.timestamp.unix_secs(), u32::try_from(fraction).unwrap_or(0))
}

/// A request ID and what it contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequestId {
    pub(super) cid: Cid,
    /// The creation time of the pin, in our format. Request IDs of the reference consist of a CID only; such an ID
    /// matches any pin of this CID.
    made: Option<String>,
}

impl RequestId {
    pub(super) fn of(pin: &Pin) -> Self {
        let created = created(pin);
        let made = format!("{:x}{:08x}", created.unix_secs(), created.subsec_nanos());
        Self { cid: pin.cid, made: Some(made) }
    }

    /// Parses `CID.TIME` or a CID.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        let is_time = |tail: &str| !tail.is_empty() && tail.bytes().all(|b| b.is_ascii_hexdigit());
        let (cid, made) = match text.rsplit_once('.') {
            Some((head, tail)) if is_time(tail) => (head, Some(tail.to_owned())),
            _ => (text, None),
        };
        let cid = cid.parse().map_err(|e| format!("error decoding requestID: {e}"))?;
        Ok(Self { cid, made })
    }

    /// Whether this ID matches this pin.
    pub(super) fn means(&self, pin: &Pin) -> bool {
        self.cid == pin.cid && (self.made.is_none() || *self == Self::of(pin))
    }
}

impl std::fmt::Display for RequestId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.made {
            Some(made) => write!(f, "{}.{made}", self.cid),
            None => write!(f, "{}", self.cid),
        }
    }
}

/// A pin and its status, as answers contain it.
#[derive(Debug, Serialize)]
pub(super) struct PinStatus {
    pub(super) requestid: String,
    status: Status,
    created: Timestamp,
    pin: Wanted,
    delegates: Vec<Multiaddr>,
    info: BTreeMap<&'static str, String>,
}

impl PinStatus {
    /// `info` is the status at the pin's peers.
    pub(super) fn new(pin: &Pin, info: Option<&GlobalPinInfo>) -> Self {
        let mut more = BTreeMap::from([("source", "IPFS cluster API".to_owned())]);
        let errors = info.into_iter().flat_map(|info| info.peer_map.values());
        if let Some(error) = errors.map(|peer| &peer.error).find(|error| !error.is_empty()) {
            more.insert("status_details", error.clone());
        }
        Self {
            requestid: RequestId::of(pin).to_string(),
            status: Status::of(info),
            created: created(pin),
            pin: Wanted::of(pin),
            delegates: info.map(delegates).unwrap_or_default(),
            info: more,
        }
    }

    /// The response to an accepted request: it says `queued`, and later responses show the real status, as in the
    /// reference.
    pub(super) fn taken(self) -> Self {
        Self { status: Status::Queued, ..self }
    }
}

/// The addresses of the IPFS daemons at the pin's peers. Peers that hold the pin come first. If no daemon has an
/// address that others can use, the response contains their peer IDs, by which they can be looked up: the specification
/// requires at least one delegate.
fn delegates(info: &GlobalPinInfo) -> Vec<Multiaddr> {
    let mut peers: Vec<_> = info.peer_map.values().collect();
    peers.sort_by_key(|peer| peer.status == TrackerStatus::REMOTE);
    let mut seen = BTreeSet::new();
    let known = peers.iter().flat_map(|peer| peer.ipfs_peer_addresses.iter().cloned());
    let known: Vec<Multiaddr> = known.filter(|address| seen.insert(address.to_string())).take(ADDRESSES_MAX).collect();
    if !known.is_empty() {
        return known;
    }
    let names = peers.iter().filter_map(|peer| peer.ipfs_peer_id).collect::<BTreeSet<_>>();
    names.into_iter().map(|id| Multiaddr::empty().with(Protocol::P2p(id))).take(ADDRESSES_MAX).collect()
}
