//! Finding peers whose addresses are not configured.

use crate::peer::{Peer, options, within};
use cluster_component::ports::{Network, Wire};
use cluster_net::Options;
use cluster_testkit::tasks::eventually;
use libp2p_identity::Keypair;

/// `one` knows `two`, and `two` knows `three`: `one` finds `three` by asking `two`.
#[tokio::test]
async fn a_peer_is_found_by_its_id_alone() {
    let [one, two, three] = [Peer::start(options()).await, Peer::start(options()).await, Peer::start(options()).await];
    three.connect(&two).await;
    one.connect(&two).await;
    finds(&one, &two, &three).await;
}

/// Whether a peer is in the local network depends on where its DNS name leads.
#[tokio::test]
async fn peers_that_join_by_a_dns_name_find_each_other() {
    let [one, two, three] = [Peer::start(options()).await, Peer::start(options()).await, Peer::start(options()).await];
    let name = two.address().to_string().replace("/ip4/127.0.0.1/", "/dns4/localhost/").parse().expect("an address");
    for joining in [&one, &three] {
        assert_eq!(joining.host.connect(&name).await, Ok(two.id()));
    }
    finds(&one, &two, &three).await;
}

/// Waits until `one` has found `three` by asking `two`.
async fn finds(one: &Peer, two: &Peer, three: &Peer) {
    eventually("two knows where three is", || !two.host.addresses_of(&three.id()).is_empty()).await;

    let opened = within("three was found", async {
        // It takes a moment until `two` has added `three` to its table.
        loop {
            match one.host.open(&three.id()).await {
                Ok(stream) => return stream,
                Err(error) => assert!(error.to_string().contains("no addresses are known"), "{error}"),
            }
        }
    })
    .await;
    drop(opened);
    assert!(one.host.connected().contains(&three.id()));
}

#[tokio::test]
async fn the_search_for_an_unknown_peer_fails() {
    let (one, two) = (Peer::start(options()).await, Peer::start(options()).await);
    one.connect(&two).await;
    eventually("addresses were exchanged", || !two.host.addresses_of(&one.id()).is_empty()).await;

    let nobody = libp2p_identity::PeerId::random();
    let error = within("the search ended", one.host.open(&nobody)).await.err().expect("nobody");
    assert!(error.to_string().contains("no addresses are known"), "{error}");
}

#[tokio::test]
async fn peers_of_the_previous_run_are_dialed_again() {
    let temp = tempfile::tempdir().expect("temp folder");
    let peerstore = Some(temp.path().join("peerstore"));
    let with = Options { peerstore: peerstore.clone(), key: Keypair::generate_ed25519(), ..options() };
    let (one, two) = (Peer::start(with.clone()).await, Peer::start(options()).await);
    one.connect(&two).await;
    one.tasks.stop().await;

    let text = std::fs::read_to_string(temp.path().join("peerstore")).expect("written");
    assert_eq!(text, format!("{}\n", two.address()));

    let again = Peer::start(with).await;
    eventually("they are connected again", || again.host.connected().contains(&two.id())).await;
}

/// Otherwise the members would not find each other after a power failure.
#[tokio::test]
async fn the_peerstore_file_is_written_while_the_peer_runs() {
    let temp = tempfile::tempdir().expect("temp folder");
    let path = temp.path().join("peerstore");
    let one = Peer::start(Options { peerstore: Some(path.clone()), ..options() }).await;
    let two = Peer::start(options()).await;
    one.connect(&two).await;

    let expected = format!("{}\n", two.address());
    eventually("the file is written", || std::fs::read_to_string(&path).is_ok_and(|text| text == expected)).await;
}

/// An address must not use up its timeout while it waits for dials to other addresses.
#[tokio::test]
async fn silent_addresses_do_not_hide_the_right_one() {
    let temp = tempfile::tempdir().expect("temp folder");
    let path = temp.path().join("peerstore");
    let two = Peer::start(options()).await;
    // Nobody accepts these connections.
    let silent: Vec<_> = (0..20).map(|_| std::net::TcpListener::bind("127.0.0.1:0").expect("port")).collect();
    let ports = silent.iter().map(|silent| silent.local_addr().expect("port").port());
    let lines = ports.map(|port| format!("/ip4/127.0.0.1/tcp/{port}/p2p/{}\n", two.id()));
    std::fs::write(&path, lines.chain([two.address().to_string()]).collect::<String>()).expect("written");

    let one = Peer::start(Options { peerstore: Some(path), ..options() }).await;

    eventually("they are connected", || one.host.connected().contains(&two.id())).await;
}

/// The file only contains hints, so the peer must start even if a folder has its name.
#[tokio::test]
async fn a_peer_starts_with_an_unreadable_peerstore_file() {
    let temp = tempfile::tempdir().expect("temp folder");
    let one = Peer::start(Options { peerstore: Some(temp.path().into()), ..options() }).await;
    let two = Peer::start(options()).await;
    one.connect(&two).await;
}

/// Blocks are only fetched over direct connections. So all members should connect to each other, although each knows
/// only one address at first.
#[tokio::test]
async fn all_members_connect_to_each_other() {
    let first = Peer::start(options()).await;
    let mut others = Vec::new();
    for _ in 0..5 {
        others.push(Peer::start(Options { peers: vec![first.address()], ..options() }).await);
    }

    eventually("everybody is connected to everybody", || {
        others.iter().chain([&first]).all(|peer| peer.host.connected().len() == others.len())
    })
    .await;
}
