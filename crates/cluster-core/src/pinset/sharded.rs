//! The pins of sharded content. All of them follow from the options of its root.
//!
//! ```text
//! meta-pin(root) ─reference→ clusterdag-pin ─links→ shard-pin k ─links→ blocks
//!        ↑────reference────────────┘         shard-pin k ─reference→ shard-pin k-1
//! ```
//!
//! The list and the shards are its *parts*. Each has a request for every root that uses it, and one for every upload
//! that *holds* it until its root exists. The reference and earlier versions give parts only the shared request.
//!
//! None of these pins is a version of a followed name, although the combined pin of a root can be.

use super::follow::unfollowed;
use cluster_types::{Cid, Owner, PeerId, Pin, PinMode, PinOptions, PinType, Requests, Timestamp, minimum, peer_id};
use std::time::Duration;

const HOLD: &str = "adding:";

/// A root, cut into the shards of one list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Whole {
    /// The root.
    pub root: Cid,
    /// The cluster DAG.
    pub list: Cid,
}

impl Whole {
    /// The sharded content whose root this pin is.
    #[must_use]
    pub fn of(pin: &Pin) -> Option<Self> {
        pin.reference.filter(|_| pin.kind == PinType::Meta).map(|list| Self { root: pin.cid, list })
    }

    /// The owner of its requests for its parts.
    #[must_use]
    pub fn owner(&self) -> Owner {
        Owner::sharded(self.root, self.list)
    }

    /// The sharded content that an owner stands for.
    #[must_use]
    pub fn of_owner(owner: &Owner) -> Option<Self> {
        owner.as_sharded().map(|(root, list)| Self { root, list })
    }
}

/// Whether this is a root that names no list, so that nothing keeps its content. An import by the reference or by an earlier
/// version can have written one.
#[must_use]
pub fn lacks_list(pin: &Pin) -> bool {
    pin.kind == PinType::Meta && pin.reference.is_none()
}

/// The owner under which a peer holds the parts of one upload.
#[must_use]
pub fn hold(peer: PeerId, begun: Timestamp, number: u64) -> Owner {
    Owner::from_text(format!("{HOLD}{peer}/{}-{number}", begun.unix_nanos()))
}

/// The peer whose [hold] an owner is.
#[must_use]
pub fn holder(owner: &Owner) -> Option<PeerId> {
    peer_id::parse(owner.as_str().strip_prefix(HOLD)?.split_once('/')?.0).ok()
}

/// Whether a pin of this list, or of one of its shards, keeps the blocks of that part. A direct pin of a shard does not.
#[must_use]
pub fn keeps_part(list: &Cid, pin: &Pin) -> bool {
    pin.cid == *list || pin.max_depth != 0
}

/// The requests of a root for its parts, without sizes and allocations: the shards in their order, and then the list.
pub fn parts(whole: Whole, shards: &[Cid], options: &PinOptions) -> impl Iterator<Item = Pin> {
    let pin = |(number, cid): (usize, &Cid)| shard(*cid, number, shards[..number].last().copied(), 0, options);
    shards.iter().enumerate().map(pin).chain([list(whole.list, whole.root, options)])
}

/// The request that a root makes for its content as a whole.
#[must_use]
pub fn as_whole(root: &Pin) -> Pin {
    let options = PinOptions { mode: PinMode::Recursive, shard_size: 0, ..root.options.clone() };
    Pin { timestamp: root.timestamp, ..Pin::new(root.cid, options) }
}

/// The request for a part again, with these options of its root.
#[must_use]
pub fn with_options(part: &Pin, options: &PinOptions) -> Pin {
    let number = part.options.name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0);
    let mut pin = match part.reference.filter(|_| part.kind == PinType::ClusterDag) {
        Some(root) => list(part.cid, root, options),
        None => shard(part.cid, number, part.reference, part.options.shard_size, options),
    };
    pin.options.user_allocations.clone_from(&part.options.user_allocations);
    Pin { allocations: part.allocations.clone(), ..pin }
}

/// Whether two pins ask for the same copies and the same life.
#[must_use]
pub fn has_same_terms(pin: &Pin, other: &Pin) -> bool {
    let terms = |PinOptions { replication_factor_min, replication_factor_max, expire_at, .. }: &PinOptions| {
        (*replication_factor_min, *replication_factor_max, *expire_at)
    };
    terms(&pin.options) == terms(&other.options) && pin.options.copies_needed() == other.options.copies_needed()
}

/// Whether the pin of a part has a lower minimum of copies than its root. Every peer holds the list.
#[must_use]
pub fn is_below_root(part: &Pin, root: &Pin) -> bool {
    // Without its sign, -1 is the greatest.
    part.options.replication_factor_min.cast_unsigned() < root.options.replication_factor_min.cast_unsigned()
}

/// Whether two pins have the same name and the same metadata.
#[must_use]
pub fn has_same_labels(pin: &Pin, other: &Pin) -> bool {
    fn labels(pin: &Pin) -> impl Iterator<Item = (&String, &String)> {
        pin.options.metadata.iter().flatten().filter(|(key, _)| *key != minimum::KEY)
    }
    pin.options.name == other.options.name && labels(pin).eq(labels(other))
}

/// Sets a request for a part. It is later than all that the part has. So it differs from the one that it replaces, and
/// a removal that was decided for that one is outdated.
pub fn request(requests: &mut Requests, owner: &Owner, pin: &Pin, now: Timestamp) {
    let later = requests.by_owner.values().map(|earlier| earlier.timestamp.saturating_add(Duration::from_secs(1)));
    let timestamp = later.fold(now, Timestamp::max);
    requests.by_owner.insert(owner.clone(), Pin { allocations: Vec::new(), timestamp, ..pin.clone() });
}

/// As in the reference, a part that several roots use is listed like that of the root which was pinned last. The
/// combined pin is named by the oldest request, so that one gets the labels.
pub fn relabel(requests: &mut Requests, pin: &Pin) {
    let Some(first) = requests.first_owner().cloned().and_then(|owner| requests.by_owner.get_mut(&owner)) else {
        return;
    };
    first.reference = pin.reference;
    first.options.name.clone_from(&pin.options.name);
    let needed = first.options.copies_needed();
    first.options.metadata.clone_from(&pin.options.metadata);
    first.options.keep_minimum(needed);
}

/// The pin that stands for the whole content. No peer holds it.
#[must_use]
pub fn root(cid: Cid, list: Cid, options: &PinOptions) -> Pin {
    let options = PinOptions { mode: PinMode::Direct, ..options.clone() };
    Pin { kind: PinType::Meta, max_depth: 0, reference: Some(list), ..unfollowed(Pin::new(cid, options)) }
}

/// The pin of the cluster DAG, which lists the shards. Every peer holds it.
#[must_use]
pub fn list(cid: Cid, root: Cid, options: &PinOptions) -> Pin {
    let (name, mode) = (format!("{}-clusterDAG", options.name), PinMode::Direct);
    let options = PinOptions { name, mode, replication_factor_min: -1, replication_factor_max: -1, ..options.clone() };
    Pin { kind: PinType::ClusterDag, max_depth: 0, reference: Some(root), ..unfollowed(Pin::new(cid, options)) }
}

/// The pin of a shard, without allocations. Shards are numbered from 0.
#[must_use]
pub fn shard(cid: Cid, number: usize, previous: Option<Cid>, size_bytes: u64, options: &PinOptions) -> Pin {
    let name = format!("{}-shard-{number}", options.name);
    let options = PinOptions { name, mode: PinMode::Recursive, shard_size: size_bytes, ..options.clone() };
    Pin { kind: PinType::Shard, max_depth: 1, reference: previous, ..unfollowed(Pin::new(cid, options)) }
}
