//! The two dangers of the set: rows that vanish, and dots that are used twice.

use super::peer::{Peer, put};
use super::set::{pair, trim};
use cluster_core::crdt::{Effect, Event, Halt};
use cluster_testkit::chance::numbered_cid;
use cluster_types::store::{Batch, Datastore, Table};

/// The process as it is now, with its memory.
fn snapshot(peer: &Peer) -> Peer {
    Peer { replica: peer.replica.clone(), ..peer.restarted() }
}

#[test]
fn a_vanished_row_stops_its_peer_and_does_not_spread() {
    let ((mut damaged, mut other), mut batch) = (pair(300), Batch::new());
    batch.delete(Table::CrdtPins, numbered_cid(1).sort_key());
    damaged.store.write(batch).expect("lost");
    damaged.edit([put(300, "new")]);
    trim(&mut damaged);
    assert_eq!((other.try_pull(&mut damaged, 999), other.pinset().len()), (Err(Halt::Damaged.into()), 300));
}

#[test]
fn changes_during_an_audit_are_no_damage() {
    let (mut busy, mut joining) = (pair(500).0.restarted(), Peer::new(3));
    for round in 0..9 {
        joining.try_pull(&mut busy, 1).expect("not damaged");
        busy.edit((0..500).map(|number| put(number, &round.to_string())));
    }
    joining.pull(&mut busy);
    assert_eq!(joining.pinset(), busy.pinset());
}

#[test]
fn a_resumed_process_that_hears_of_its_future_in_time_goes_on() {
    let (mut one, mut other) = pair(1);
    let mut resumed = snapshot(&one);
    one.edit([put(1, "before")]);
    other.pull(&mut one);
    resumed.try_pull(&mut other, 0).expect("heard");
    resumed.edit([put(2, "after")]);
    resumed.pull(&mut other);
    other.pull(&mut resumed);
    assert_eq!([resumed.names(), other.names()], [["0", "after", "before"]; 2]);
}

#[test]
fn a_resumed_process_that_has_reused_dots_stops_and_nobody_loses_a_pin() {
    for (before, after, is_trimmed) in [(1, 1, false), (1, 3, false), (3, 1, false), (3, 1, true)] {
        let (mut one, mut other) = pair(1);
        let mut resumed = snapshot(&one);
        (0..before).for_each(|number| one.edit([put(10 + number, "before")]));
        (0..after).for_each(|number| resumed.edit([put(20 + number, "after")]));
        other.pull(&mut one);
        if is_trimmed {
            trim(&mut other);
        } else if after <= before {
            let heard = Event::Announced(one.settings.me, resumed.replica.announcement().expect("news"));
            assert_eq!(other.step(heard), [Effect::Forked(one.settings.me)]);
        }
        other.pull(&mut resumed);
        assert_eq!(resumed.try_pull(&mut other, 999), Err(Halt::Forked.into()));
        assert_eq!((other.pinset(), resumed.replica.pin_count()), (one.pinset(), 1 + after));
    }
}
