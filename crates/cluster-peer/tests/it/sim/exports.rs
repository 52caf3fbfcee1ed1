//! Exports of a pinset that changes meanwhile, or has a damaged pin.

use super::cluster::{Cluster, copies};
use super::peer::{Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Accounts as _, Pins as _};
use cluster_testkit::chance::numbered_cid;
use cluster_types::store::{Batch, Table};
use cluster_types::{Edit, Owner, Pin, StateEntry};
use futures::{StreamExt, TryStreamExt};

const PINS: u64 = 80;

#[test]
fn an_export_has_the_pins_of_one_moment_while_they_are_replaced() {
    // They are so large that they need several pages, and a file.
    let request = |number| {
        let mut pin = Pin::new(numbered_cid(number), copies(-1));
        pin.options.name = "n".repeat(10_000);
        Edit::Request(if number % 2 == 0 { Owner::SHARED } else { Owner::user("ann") }, pin)
    };
    for (raft, is_tenant) in [(Some(founded_by(1)), false), (None, false), (None, true)] {
        let cluster = Cluster::of(1, &Setup { raft, ..setup(-1, -1) });
        let consensus = cluster.peers[0].consensus();
        cluster.ask(0, |_| async move { consensus.log_edits((0..PINS).map(request).collect()).await }).expect("logged");
        cluster.run(5);
        let consensus = cluster.peers[0].consensus();
        let entry = |number| StateEntry::from(consensus.state().requests(&numbered_cid(number)).expect("read"));
        let mut before = Vec::from_iter((0..PINS).filter(|number| !is_tenant || number % 2 == 1).map(entry));
        before.sort_by_key(|entry| entry.cid().expect("a pin").sort_key());

        let [first, rest] = cluster.ask(0, move |c| async move {
            let mut pages = if is_tenant { c.tenant(Owner::user("ann")).export() } else { c.export() };
            let first = pages.try_next().await.expect("read").expect("a page");
            let edits = (0..PINS).flat_map(|number| [Edit::Unpin(numbered_cid(number)), request(number + PINS)]);
            consensus.log_edits(edits.collect()).await.expect("logged");
            consensus.wait_for_sync().await.expect("applied");
            [first, pages.try_concat().await.expect("read")]
        });

        assert!(!rest.is_empty() && [first, rest].concat() == before);
    }
}

#[test]
fn an_export_ends_with_the_error_of_a_damaged_pin() {
    let cluster = Cluster::of(1, &setup(-1, -1));
    for number in 0..3 {
        cluster
            .ask(0, move |c| async move { c.pin(Pin::new(numbered_cid(number), copies(-1))).await })
            .expect("pinned");
    }
    let mut batch = Batch::new();
    batch.put(Table::CrdtPins, numbered_cid(1).sort_key(), vec![0xff]);
    cluster.peers[0].consensus().state().store().expect("a store").write(batch).expect("written");

    let pages: Vec<_> = cluster.ask(0, |c| c.export().collect());

    let [Ok(others), Err(error)] = &pages[..] else { panic!("{pages:?}") };
    assert!(others.len() == 2 && error.to_string().contains(&numbered_cid(1).to_string()), "{pages:?}");
    let of_tenant = cluster.ask(0, |c| c.tenant(Owner::user("ann")).export().try_concat()).expect_err("incomplete");
    assert!(!of_tenant.to_string().contains(&numbered_cid(1).to_string()), "{of_tenant}");
}
