//! The rules of the pinset: which pins are allowed, how they are completed, when they can be removed.
//!
//! As in the reference: `cluster.go`, setupPin, checkPinType, setupReplicationFactor, PinUpdate, Unpin. Errors have the
//! reference's texts, because clients compare them.

pub mod arrival;
pub mod complete;
pub mod derived;
pub mod digest;
pub mod editions;
pub mod expiry;
pub mod follow;
pub mod following;
pub mod labels;
pub mod leaving;
pub mod minimums;
pub mod overlaps;
pub mod replaced;
pub mod requests;
pub mod sharded;
pub mod share;
pub mod terms;
pub mod totals;

use cluster_types::{Cid, Pin, PinMode, PinOptions, PinType, Timestamp};

/// The most bytes of a pin's name, metadata and origins together. With a full delta, this stays below the 2 MiB of the
/// largest block that a peer of the reference accepts.
pub const PIN_BYTES_MAX: usize = 512 << 10;

/// Why a pin is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A direct pin would replace a recursive one.
    #[error(
        "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as direct). Unpin it first."
    )]
    PinnedRecursively,
    /// It breaks another rule.
    #[error("{0}")]
    Invalid(String),
}

fn refuse<T>(text: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Invalid(text.into()))
}

/// The peer's default replication factors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultFactors {
    /// Minimum number of peers.
    pub min: i32,
    /// Maximum number of peers.
    pub max: i32,
}

impl DefaultFactors {
    /// Fills in the factors that are 0. If a default contradicts the one factor that is given, both get its value.
    #[must_use]
    pub fn complete(self, min: i32, max: i32) -> (i32, i32) {
        let filled = (if min == 0 { self.min } else { min }, if max == 0 { self.max } else { max });
        match (min, max) {
            (given @ (-1 | 1..), 0) | (0, given @ (-1 | 1..)) if check_factors(filled.0, filled.1).is_err() => {
                (given, given)
            }
            _ => filled,
        }
    }
}

/// Prepares a pin for allocation and logging: fills in defaults, and checks the pin, also against the existing one.
///
/// # Errors
/// When the pin is not allowed.
pub fn prepare(mut pin: Pin, existing: Option<&Pin>, defaults: DefaultFactors, now: Timestamp) -> Result<Pin, Refusal> {
    let options = &mut pin.options;
    (options.replication_factor_min, options.replication_factor_max) =
        defaults.complete(options.replication_factor_min, options.replication_factor_max);
    check_factors(options.replication_factor_min, options.replication_factor_max)?;
    if !options.expire_at.is_zero() && options.expire_at < now {
        return refuse("pin.ExpireAt set before current time");
    }
    if pin.is_everywhere() {
        pin.allocations.clear();
    }
    if let Some(existing) = existing {
        check_change(&pin, existing)?;
    }
    // The reference checks the type only if the pin exists already. Here, a malformed new pin is refused too.
    check_type(&pin)?;
    check_size(&pin.options)?;
    pin.timestamp = now;
    Ok(pin)
}

/// Checks a pair of replication factors.
///
/// # Errors
/// When they are invalid. Texts and their order are the reference's.
pub fn check_factors(min: i32, max: i32) -> Result<(), Refusal> {
    match (min, max) {
        (0, _) | (_, 0) => refuse("cluster.replication_factor_min and max must be set"),
        _ if min > max => refuse("cluster.replication_factor_min is larger than max"),
        _ if min < -1 => refuse("cluster.replication_factor_min is wrong"),
        _ if max < -1 => refuse("cluster.replication_factor_max is wrong"),
        _ if (min == -1) != (max == -1) => {
            refuse("cluster.replication_factor_min and max must be -1 when one of them is")
        }
        _ => Ok(()),
    }
}

fn check_size(options: &PinOptions) -> Result<(), Refusal> {
    /// What protobuf needs around an entry, at most.
    const ENTRY_BYTES: usize = 12;
    let metadata = options.metadata.iter().flat_map(|map| map.iter()).map(|(key, value)| key.len() + value.len());
    let origins = options.origins.iter().flatten().map(|origin| origin.len());
    let bytes = options.name.len() + metadata.chain(origins).map(|bytes| bytes + ENTRY_BYTES).sum::<usize>();
    if bytes <= PIN_BYTES_MAX {
        return Ok(());
    }
    refuse(format!(
        "the pin is too large: its name, metadata and origins have {bytes} bytes, and the limit is {PIN_BYTES_MAX}. Add \
         large metadata as a file, and put its CID into the pin"
    ))
}

fn check_change(pin: &Pin, existing: &Pin) -> Result<(), Refusal> {
    if existing.kind != pin.kind {
        return refuse(format!(
            "cannot repin CID with different tracking method, clear state with pin rm to proceed. New: {}. Was: {}",
            pin.kind.as_str(),
            existing.kind.as_str()
        ));
    }
    // The request of a root for its list is always direct. Only that of another owner can have made the pin recursive.
    if existing.options.mode == PinMode::Recursive
        && pin.options.mode != PinMode::Recursive
        && pin.kind != PinType::ClusterDag
    {
        return Err(Refusal::PinnedRecursively);
    }
    Ok(())
}

fn check_type(pin: &Pin) -> Result<(), Refusal> {
    match pin.kind {
        PinType::Data if pin.reference.is_some() => refuse("data pins should not reference other pins"),
        PinType::Shard if pin.max_depth != 1 => refuse("must pin shards go depth 1"),
        PinType::ClusterDag if pin.max_depth != 0 => refuse("must pin roots directly"),
        PinType::ClusterDag if pin.reference.is_none() => refuse("clusterDAG pins should reference a Meta pin"),
        PinType::Meta if !pin.allocations.is_empty() => refuse("meta pin should not specify allocations"),
        PinType::Meta if pin.reference.is_none() => refuse("metaPins should reference a ClusterDAG"),
        PinType::Bad => refuse("unrecognized pin type"),
        _ => Ok(()),
    }
}

/// The pin that `pin update` creates: a copy of the existing pin, with the name and the expiry time of the request if
/// it has them. What it copies shortens neither the life nor the depth of the pin `at_target` that it replaces.
///
/// # Errors
/// When pins of this type cannot be updated.
pub fn update(
    existing: &Pin,
    to: Cid,
    at_target: Option<&Pin>,
    request: &PinOptions,
    now: Timestamp,
) -> Result<Pin, Refusal> {
    if existing.kind != PinType::Data {
        return refuse("this pin type cannot be updated");
    }
    let mut pin = existing.clone();
    pin.options.pin_update = Some(existing.cid);
    pin.cid = to;
    pin.timestamp = now;
    if let Some(replaced) = at_target {
        if replaced.options.mode == PinMode::Recursive && pin.options.mode == PinMode::Direct {
            pin.options.mode = PinMode::Recursive;
            pin.max_depth = replaced.max_depth;
        }
        requests::outlive(&mut pin, replaced);
    }
    if !request.name.is_empty() {
        pin.options.name.clone_from(&request.name);
    }
    if !request.expire_at.is_zero() {
        if request.expire_at < now {
            return refuse("pin.ExpireAt set before current time");
        }
        pin.options.expire_at = request.expire_at;
    }
    if pin.is_expired(now) {
        return refuse(format!(
            "the pin of {} has expired: give the new one an expiry, or pin it by itself",
            existing.cid
        ));
    }
    check_size(&pin.options)?;
    Ok(pin)
}

/// Checks that a pin can be removed by itself.
///
/// # Errors
/// When it is a part of another pin. The text is the reference's.
pub fn check_unpin(pin: &Pin) -> Result<(), Refusal> {
    match pin.kind {
        PinType::Data | PinType::Meta => Ok(()),
        PinType::Shard => refuse("cannot unpin a shard directly. Unpin content root CID instead"),
        PinType::ClusterDag => refuse("cannot unpin a Cluster DAG directly. Unpin content root CID instead"),
        PinType::Bad => refuse("unrecognized pin type"),
    }
}

#[cfg(test)]
mod tests;
