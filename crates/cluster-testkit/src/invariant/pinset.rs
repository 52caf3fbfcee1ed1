//! Digests tell pinsets apart. Once healed, all replicas have the same pinset.

use super::WorldView;
use cluster_types::Cid;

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
        return Err(format!("{peer} is still behind"));
    }
    match peers.find(|(_, view)| view.pins != expected.pins) {
        Some((other, view)) => {
            let differs = |cid: &&Cid| view.pins.get(cid) != expected.pins.get(cid);
            let cid = view.pins.keys().chain(expected.pins.keys()).find(differs);
            let pins = [expected, view].map(|view| view.pins.get(cid?));
            Err(format!("{first} and {other} have different pins, such as {pins:?}"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::tests::healthy;
    use cluster_types::PinsetDigest;

    #[test]
    fn a_peer_that_stays_behind_is_detected() {
        let (mut world, _, other) = healthy();
        world.peers.entry(other).or_default().is_behind = true;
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
        view.pins.clear();
        assert!(same_everywhere(&world).is_err());
    }
}
