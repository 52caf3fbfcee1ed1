//! Replicas with the same heads have the same pinset. Once healed, all replicas have the same one.

use super::WorldView;
use cluster_types::{Cid, Pin};
use std::collections::{BTreeMap, BTreeSet};

/// At any time: peers with the same heads, and no missing blocks below them, have the same pins.
///
/// # Errors
/// Which peers differ.
pub fn same_heads_same_pins(world: &WorldView) -> Result<(), String> {
    let mut by_heads: BTreeMap<&BTreeSet<Cid>, (_, &BTreeMap<Cid, Pin>)> = BTreeMap::new();
    for (peer, view) in world.peers.iter().filter(|(_, view)| !view.is_behind) {
        let Some(heads) = &view.heads else { continue };
        let (first, pins) = *by_heads.entry(heads).or_insert((peer, &view.pins));
        if *pins != view.pins {
            return Err(format!("{first} and {peer} have the same heads but different pins"));
        }
    }
    Ok(())
}

/// At any time: two peers have the same digest if and only if they have the same pins.
///
/// # Errors
/// Which peers' digests are wrong.
pub fn digests_distinguish_pinsets(world: &WorldView) -> Result<(), String> {
    for (peer, view) in &world.peers {
        for (other, seen) in &world.peers {
            let (same_digest, same_pins) = (view.digest == seen.digest, view.pins == seen.pins);
            if same_digest != same_pins {
                return Err(format!("{peer} and {other}: same digest is {same_digest}, same pins is {same_pins}"));
            }
        }
    }
    Ok(())
}

/// Once healed: the same pins at all peers.
///
/// # Errors
/// Which peers differ, or lack something.
pub fn same_everywhere(world: &WorldView) -> Result<(), String> {
    let mut peers = world.peers.iter();
    let Some((first, expected)) = peers.next() else { return Ok(()) };
    if let Some((peer, _)) = world.peers.iter().find(|(_, view)| view.is_behind && !world.one_is_lost) {
        return Err(format!("{peer} still wants blocks"));
    }
    match peers.find(|(_, view)| view.pins != expected.pins) {
        Some((other, view)) => {
            let differs = |cid: &&Cid| view.pins.get(cid) != expected.pins.get(cid);
            let cid = view.pins.keys().chain(expected.pins.keys()).find(differs);
            Err(format!("{first} and {other} have different pins, such as {cid:?}"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::tests::{cid, healthy, pin};
    use cluster_types::PinsetDigest;

    #[test]
    fn different_pins_under_the_same_heads_are_detected() {
        let (mut world, _, other) = healthy();
        world.peers.entry(other).or_default().pins.insert(cid(2), pin(2, -1, -1, &[]));
        assert!(same_heads_same_pins(&world).is_err());

        // This is allowed while blocks are missing, but not once everything is healed.
        world.peers.entry(other).or_default().is_behind = true;
        assert_eq!(same_heads_same_pins(&world), Ok(()));
        assert!(same_everywhere(&world).is_err());
    }

    #[test]
    fn a_digest_that_does_not_match_its_pins_is_detected() {
        let (mut world, one, other) = healthy();
        assert_eq!(digests_distinguish_pinsets(&world), Ok(()));

        // A change that was not counted, and one that was counted and not made.
        world.peers.entry(other).or_default().pins.clear();
        assert!(digests_distinguish_pinsets(&world).is_err());
        let pins = world.peers.entry(one).or_default().pins.clone();
        let view = world.peers.entry(other).or_default();
        (view.pins, view.digest) = (pins, PinsetDigest::from_bytes(&[1; 32]));
        assert!(digests_distinguish_pinsets(&world).is_err());
    }

    #[test]
    fn peers_that_do_not_converge_are_detected() {
        let (mut world, _, other) = healthy();
        let view = world.peers.entry(other).or_default();
        view.heads = Some([cid(8)].into());
        view.pins.clear();
        assert_eq!(same_heads_same_pins(&world), Ok(()));
        assert!(same_everywhere(&world).is_err());
    }
}
