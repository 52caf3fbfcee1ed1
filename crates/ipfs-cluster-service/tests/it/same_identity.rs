//! Two running peers with the same identity, as after a machine was copied.

use crate::crdt_cluster::{ALONE, talkative};
use crate::managed::status_of;
use crate::peer::{Peer, look_again};
use crate::pins::{cid, named};
use crate::place::Place;
use crate::raft_cluster::has_all;
use std::time::Instant;

/// Waits until a peer refuses a change, and says why.
async fn refuses_changes(peer: &Peer) {
    let (begun, client) = (Instant::now(), peer.client());
    loop {
        match client.pin(&cid(0), &named("p")).await {
            Ok(_) => look_again(begun, format_args!("it goes on to make changes")),
            Err(error) => return assert!(error.to_string().contains("has the same identity"), "{error}"),
        }
    }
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
    let [one, mut two] = [1, 2].map(|at| Peer::start_until(places[at].path(), &[], "IPFS is ready"));

    // They need some seconds to notice each other.
    for number in 0..50 {
        let peer = if number % 2 == 0 { &one } else { &two };
        peer.client().pin(&cid(number), &named("p")).await.expect("acknowledged");
    }
    for peer in [&one, &two] {
        refuses_changes(peer).await;
        let answer = status_of(peer, "/health/ready");
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("has the same identity"), "{answer}");
        assert!(peer.last_said(|line| line.contains("another running peer has the same identity")).is_some());
    }

    assert!(two.stop().success());
    std::fs::write(&identities[2], own).expect("written");
    let two = two.again();
    for peer in [&neighbor, &one, &two] {
        has_all(peer, 50);
    }
}
