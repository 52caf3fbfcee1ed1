//! How many peers an allocation needs, and which result follows from the allocator's order. As in the reference:
//! `allocate.go`.

use cluster_types::{Metric, MetricName, PeerId};
use std::collections::{BTreeMap, BTreeSet};

/// Metrics by name, and then by peer.
pub type Metrics = BTreeMap<MetricName, BTreeMap<PeerId, Metric>>;

/// The peers that have all needed metrics, in three groups.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// Those that the pin is allocated to already.
    pub current: Metrics,
    /// Those that the user prefers.
    pub priority: Metrics,
    /// The others.
    pub candidates: Metrics,
}

/// Divides the peers into groups. Peers that lack a metric, or that `may_hold` excludes, are left out.
///
/// `metrics` must contain only valid metrics.
#[must_use]
pub fn classify(
    needs: &[MetricName],
    metrics: &Metrics,
    current: &[PeerId],
    user: &[PeerId],
    may_hold: &dyn Fn(&PeerId) -> bool,
) -> Peers {
    let of = |name: &MetricName| metrics.get(name);
    let everyone: BTreeSet<PeerId> = metrics.values().flat_map(|by_peer| by_peer.keys().copied()).collect();
    let complete = |peer: &PeerId| needs.iter().all(|name| of(name).is_some_and(|m| m.contains_key(peer)));
    let mut peers = Peers::default();
    for peer in everyone.iter().filter(|peer| complete(peer) && may_hold(peer)) {
        let part = if current.contains(peer) {
            &mut peers.current
        } else if user.contains(peer) {
            &mut peers.priority
        } else {
            &mut peers.candidates
        };
        for name in needs {
            let metric = of(name).and_then(|by_peer| by_peer.get(peer)).cloned();
            part.entry(name.clone()).or_default().extend(metric.map(|metric| (*peer, metric)));
        }
    }
    peers
}

/// How many peers a group has.
#[must_use]
pub fn count(part: &Metrics) -> usize {
    part.values().next().map_or(0, BTreeMap::len)
}

/// How many peers must be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// None: keep the stored allocations.
    Keep,
    /// There are too many: keep this many of the current ones.
    Trim(usize),
    /// At least `needed` and at most `wanted` more.
    More {
        /// Minimum number of peers to add.
        needed: usize,
        /// Maximum number of peers to add.
        wanted: usize,
    },
}

/// There are too few peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    /// Peers that are missing to reach the minimum.
    pub needed: i64,
    /// Maximum number of peers that would be added.
    pub wanted: i64,
    /// Peers that are available.
    pub available: usize,
}

/// How many peers must be found in addition to the current ones with valid metrics. `stored` counts all current ones,
/// also those without valid metrics.
///
/// # Errors
/// When fewer peers are available than needed.
pub fn wanted(peers: &Peers, stored: usize, min: i32, max: i32) -> Result<Wanted, Shortage> {
    let current = i64::try_from(count(&peers.current)).unwrap_or(i64::MAX);
    let (needed, wanted) = (i64::from(min) - current, i64::from(max) - current);
    let available = count(&peers.priority) + count(&peers.candidates);
    let most = usize::try_from(max).unwrap_or(0);
    // The reference would keep more peers than the maximum if the surplus ones do not answer.
    if wanted < 0 || (needed <= 0 && stored > most) {
        return Ok(Wanted::Trim(most));
    }
    if needed <= 0 {
        return Ok(Wanted::Keep);
    }
    let enough = usize::try_from(needed).is_ok_and(|needed| available >= needed);
    if !enough {
        return Err(Shortage { needed, wanted, available });
    }
    Ok(Wanted::More {
        needed: usize::try_from(needed).unwrap_or(usize::MAX),
        wanted: usize::try_from(wanted).unwrap_or(usize::MAX),
    })
}

/// The resulting allocations.
pub type Outcome = Vec<PeerId>;

/// Returns the allocations: the current peers with valid metrics, in their stored order, and as many others as are
/// wanted.
#[must_use]
pub fn conclude(peers: &Peers, stored: &[PeerId], wanted: Wanted, order: &[PeerId]) -> Outcome {
    let valid = |peer: &&PeerId| peers.current.values().next().is_some_and(|by_peer| by_peer.contains_key(*peer));
    match wanted {
        Wanted::Keep => stored.to_vec(),
        Wanted::Trim(max) => stored.iter().filter(valid).take(max).copied().collect(),
        Wanted::More { wanted, .. } => {
            let kept = stored.iter().filter(valid).copied();
            kept.chain(order.iter().take(wanted).copied()).collect()
        }
    }
}
