//! Runs the contract suite for connectors, with a fake Kubo.

use crate::connector;
use cluster_component::component::IpfsConnector;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::kubo::FakeKubo;
use cluster_testkit::{ManualClock, contract};
use cluster_types::PeerId;
use std::sync::Arc;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpStream, UnixListener};

#[tokio::test]
async fn ipfshttp_meets_the_connector_contract() {
    contract::connector::run(|| async {
        let kubo = FakeKubo::start();
        let (connector, tasks) = connector(&kubo).await;
        (connector as Arc<dyn IpfsConnector>, (kubo, tasks))
    })
    .await;
}

/// The fake Kubo listens only on TCP, so the connections to the socket are passed on to it.
#[tokio::test]
async fn a_daemon_is_reachable_at_a_unix_socket() {
    let (kubo, folder) = (FakeKubo::start(), tempfile::tempdir().expect("temp folder"));
    let (path, address) = (folder.path().join("api.sock"), kubo.address());
    let listener = UnixListener::bind(&path).expect("a socket");
    drop(tokio::spawn(async move {
        while let Ok((mut asking, _)) = listener.accept().await {
            let mut daemon = TcpStream::connect(address).await.expect("it listens");
            drop(tokio::spawn(async move { copy_bidirectional(&mut asking, &mut daemon).await }));
        }
    }));

    let node_multiaddress = format!("/unix{}", path.display());
    let clock = Arc::new(ManualClock::default());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
    let config = IpfsHttpConfig { node_multiaddress, ..IpfsHttpConfig::default() };
    let connector = IpfsHttp::new(config, parts).expect("an address");

    assert_eq!(connector.repo_stat().await.expect("answered").storage_max, 10_000_000_000);
}
