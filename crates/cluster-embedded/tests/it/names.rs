//! Tests lookups of domains.

use crate::support::{Made, node_with};
use cluster_embedded::EmbeddedConfig;
use futures::FutureExt;
use std::time::Duration;
use tokio::net::UdpSocket;

#[tokio::test]
async fn only_the_first_request_waits_for_a_dns_server_that_does_not_answer() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let dnslink_servers = vec![silent.local_addr().expect("an address").to_string()];
    let Made { node, clock, folder: _folder, .. } =
        node_with(EmbeddedConfig { dnslink_servers, ..EmbeddedConfig::default() }, None, None);
    let content = node.content();
    let lookup = || content.lookup("site.test".into());
    let mut first = lookup();
    assert!((&mut first).now_or_never().is_none());
    clock.advance(Duration::from_secs(6));
    let error = first.await.expect_err("no answer");

    clock.advance(Duration::from_secs(60));

    assert_eq!(lookup().now_or_never().map(Result::err), Some(Some(error)));
}
