//! Tests to which origins of a pin the daemon is asked to connect. The origins are chosen by the clients of the
//! cluster.

use cluster_component::component::IpfsConnector;
use cluster_component::config::ComponentConfig;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::kubo::FakeKubo;
use cluster_testkit::{ManualClock, eventually};
use cluster_types::{PeerId, Pin, PinOptions};
use std::sync::Arc;

const ITEM: &str = "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4";

/// An address in a private network, one with a domain name, and a public one.
const ORIGINS: [&str; 3] = ["/ip4/10.1.2.3/tcp/4001", "/dns4/daemon.lan/tcp/4001", "/ip4/1.2.3.4/tcp/4001"];

/// Pins a CID, and waits until the daemon was asked to connect to exactly these origins.
async fn assert_origins(config: IpfsHttpConfig, expected: &[&str]) {
    let kubo = FakeKubo::start();
    kubo.world().hang_pins = true;
    let config = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..config };
    let clock = Arc::new(ManualClock::default());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
    let connector = IpfsHttp::new(config, parts).expect("a configuration");
    let origins = ORIGINS.map(|origin| origin.parse().expect("an address")).to_vec();
    let pin = Pin::new(ITEM.parse().expect("a CID"), PinOptions { origins: Some(origins), ..PinOptions::default() });

    let told = || {
        let mut told = kubo.world().connects.clone();
        told.sort_by_key(|origin| ORIGINS.iter().position(|known| known == origin));
        told == expected
    };
    tokio::select! {
        ended = connector.pin(&pin, None) => panic!("the daemon does not answer: {ended:?}"),
        () = eventually("the daemon gets the origins", told) => {}
    }
}

#[tokio::test]
async fn the_daemon_connects_to_all_origins_by_default() {
    assert_origins(IpfsHttpConfig::default(), &ORIGINS).await;
}

/// Otherwise anybody who can pin could make the daemon connect to any address in its own network.
#[tokio::test]
async fn the_daemon_does_not_connect_to_origins_in_disallowed_networks() {
    let allow = |networks: &[&str]| IpfsHttpConfig {
        origin_networks: networks.iter().map(|network| (*network).to_owned()).collect(),
        ..IpfsHttpConfig::default()
    };
    assert_origins(allow(&[]), &ORIGINS[2..]).await;
    assert_origins(allow(&["10.0.0.0/8"]), &[ORIGINS[0], ORIGINS[2]]).await;

    let mistake = allow(&["lan"]).validate().expect_err("an invalid network").to_string();
    assert!(mistake.contains("ipfshttp.origin_networks"), "{mistake}");
}
