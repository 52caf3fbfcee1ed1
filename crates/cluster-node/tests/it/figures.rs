//! Metrics whose values depend on the chosen implementations.

use cluster_node::choice::ConnectorChoice;
use cluster_node::config::{Configuration, EmbeddedConfig, RaftConfig};
use cluster_node::folder::Folder;
use cluster_node::identity::Identity;
use cluster_node::node::Node;
use cluster_types::Multiaddr;
use multiaddr::Protocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ANY_PORT: &str = "/ip4/127.0.0.1/tcp/0";

async fn page(address: &Multiaddr) -> String {
    let port = address.iter().find_map(|part| if let Protocol::Tcp(port) = part { Some(port) } else { None });
    let mut stream = TcpStream::connect(("127.0.0.1", port.expect("a port"))).await.expect("it listens");
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.expect("sent");
    let mut page = String::new();
    stream.read_to_string(&mut page).await.expect("an answer");
    page
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_are_counted_with_either_consensus() {
    let home = tempfile::tempdir().expect("a folder");
    let embedded = EmbeddedConfig { gateway_multiaddress: String::new(), ..EmbeddedConfig::default() };
    let mut configuration = Configuration {
        raft: Some(RaftConfig::default()),
        restapi: None,
        ipfsproxy: None,
        pinsvcapi: None,
        connector: ConnectorChoice::Embedded(embedded),
        ..Configuration::new()
    };
    configuration.cluster.listen_multiaddress.0 = vec![ANY_PORT.into()];
    let metrics = &mut configuration.metrics;
    (metrics.enable_stats, metrics.prometheus_endpoint) = (true, ANY_PORT.into());
    let identity = Identity::generate().expect("an identity");
    let node = Node::start(configuration, identity, Folder::new(home.path())).await.expect("started");

    let page = page(&node.api_addresses()[0]).await;
    node.stop().await;

    assert!(page.contains("\nipfscluster_pins 0\n"), "{page}");
}
