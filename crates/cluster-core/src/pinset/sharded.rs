//! The pins of sharded content. All of them follow from the options of its root.
//!
//! ```text
//! meta-pin(root) ─reference→ clusterdag-pin ─links→ shard-pin k ─links→ blocks
//!        ↑────reference────────────┘         shard-pin k ─reference→ shard-pin k-1
//! ```

use cluster_types::{Cid, Pin, PinMode, PinOptions, PinType};

/// The pin that stands for the whole content. No peer holds it.
#[must_use]
pub fn root(cid: Cid, list: Cid, options: &PinOptions) -> Pin {
    let options = PinOptions { mode: PinMode::Direct, ..options.clone() };
    Pin { kind: PinType::Meta, max_depth: 0, reference: Some(list), ..Pin::new(cid, options) }
}

/// The pin of the cluster DAG, which lists the shards. Every peer holds it.
#[must_use]
pub fn list(cid: Cid, root: Cid, options: &PinOptions) -> Pin {
    let (name, mode) = (format!("{}-clusterDAG", options.name), PinMode::Direct);
    let options = PinOptions { name, mode, replication_factor_min: -1, replication_factor_max: -1, ..options.clone() };
    Pin { kind: PinType::ClusterDag, max_depth: 0, reference: Some(root), ..Pin::new(cid, options) }
}

/// The pin of a shard, without allocations. Shards are numbered from 0.
#[must_use]
pub fn shard(cid: Cid, number: usize, previous: Option<Cid>, size_bytes: u64, options: &PinOptions) -> Pin {
    let name = format!("{}-shard-{number}", options.name);
    let options = PinOptions { name, mode: PinMode::Recursive, shard_size: size_bytes, ..options.clone() };
    Pin { kind: PinType::Shard, max_depth: 1, reference: previous, ..Pin::new(cid, options) }
}

/// The new root, if a client pins sharded content again and names its copies. Without them, the request is refused as
/// in the reference, since the default can be a copy at every peer. So is an upload, whose pin has allocations.
#[must_use]
pub fn with_other_copies(existing: &Pin, request: &Pin) -> Option<Pin> {
    let (list, asked) = (existing.reference.filter(|_| existing.kind == PinType::Meta)?, &request.options);
    let is_plain = request.kind == PinType::Data && request.allocations.is_empty() && asked.pin_update.is_none();
    let names_copies = (asked.replication_factor_min, asked.replication_factor_max) != (0, 0);
    let options = PinOptions { shard_size: existing.options.shard_size, ..asked.clone() };
    (is_plain && names_copies).then(|| root(existing.cid, list, &options))
}

/// Whether a pin asks for fewer copies than another: by the minimum, and then by the maximum.
#[must_use]
pub fn has_fewer_copies(pin: &Pin, other: &Pin) -> bool {
    let copies = |pin: &Pin| {
        let factors = [pin.options.replication_factor_min, pin.options.replication_factor_max];
        factors.map(|factor| u32::try_from(factor).unwrap_or(u32::MAX))
    };
    copies(pin) < copies(other)
}
