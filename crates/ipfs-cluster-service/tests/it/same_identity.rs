//! Two running peers with the same identity, as after a machine was copied.

use crate::crdt_cluster::{ALONE, talkative};
use crate::managed::status_of;
use crate::peer::{Peer, look_again};
use crate::pins::{cid, named};
use crate::place::Place;
use crate::raft_cluster::has_all;
use std::time::Instant;

/// Returns whether a peer accepts a pin. If it does not, it must say why.
async fn accepts(peer: &Peer, number: u8) -> bool {
    let Err(error) = peer.client().pin(&cid(number), &named("p")).await else { return true };
    assert!(error.to_string().contains("has the same identity"), "{error}");
    false
}

#[tokio::test(flavor = "multi_thread")]
async fn proc_peers_with_the_same_identity_report_it_and_lose_no_acknowledged_change() {
    let _alone = ALONE.lock().await;
    let places: Vec<Place> = (1..=3).map(|number| Place::new(&[], &format!("127.0.0.{number}"))).collect();
    places[0].configure(&[], talkative);
    places[1..].iter().for_each(|place| place.configure(&[places[0].address.clone()], talkative));
    let identities: Vec<_> = places.iter().map(|place| place.path().join("identity.json")).collect();
    let own = std::fs::read(&identities[2]).expect("there");
    std::fs::copy(&identities[1], &identities[2]).expect("copied");
    let neighbor = places[0].start();
    // They take changes before they have heard the others.
    let one = Peer::start_until(places[1].path(), &[], "IPFS is ready");
    assert!(accepts(&one, 0).await);
    let mut two = Peer::start_until(places[2].path(), &[], "IPFS is ready");

    // They need some seconds to notice each other. On a slow machine, not all pins fit into these.
    let mut acknowledged = 1;
    for number in 1..50 {
        acknowledged += usize::from(accepts(if number % 2 == 0 { &one } else { &two }, number).await);
    }
    for peer in [&one, &two] {
        let begun = Instant::now();
        while peer.last_said(|line| line.contains("another running peer has the same identity (")).is_none() {
            look_again(begun, format_args!("it does not notice the other peer"));
        }
        assert!(!accepts(peer, 0).await, "it goes on to make changes");
        let answer = status_of(peer, "/health/ready");
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("has the same identity"), "{answer}");
    }

    assert!(two.stop().success(), "{:#?}", two.said_since());
    std::fs::write(&identities[2], own).expect("written");
    let two = two.again();
    for peer in [&neighbor, &one, &two] {
        has_all(peer, acknowledged);
    }
}
