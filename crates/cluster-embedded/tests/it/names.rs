//! Tests lookups of domains.

use crate::support::{Made, node_with};
use cluster_component::component::IpfsConnector;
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

#[tokio::test]
async fn while_dns_is_away_a_website_keeps_its_last_answer_and_a_pin_gets_none() {
    let server = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let dnslink_servers = vec![server.local_addr().expect("an address").to_string()];
    let Made { node, clock, folder: _folder, .. } =
        node_with(EmbeddedConfig { dnslink_servers, ..EmbeddedConfig::default() }, None, None);
    let resolve = || node.resolve("/ipns/site.test");
    let (known, ()) = tokio::join!(resolve(), answer_once(&server, "dnslink=/ipfs/bafkqaaa"));
    assert_eq!(known.expect("resolved").to_string(), "bafkqaaa");

    for pause in [120, 1] {
        clock.advance(Duration::from_secs(pause));
        let mut resolving = resolve();
        assert!((&mut resolving).now_or_never().is_none(), "it asks again");
        clock.advance(Duration::from_secs(6));

        assert!(resolving.await.is_err_and(|error| error.to_string().contains("no DNS server answered")));
        assert!(node.content().lookup("site.test".into()).await.is_ok());
    }
}

/// Answers a query with one TXT record, which must not be cached.
async fn answer_once(server: &UdpSocket, text: &str) {
    let mut query = [0; 512];
    let (_, client) = server.recv_from(&mut query).await.expect("a query");
    let name_bytes = query[12..].iter().position(|byte| *byte == 0).expect("the end of the name");
    let (id, question) = (&query[..2], &query[12..12 + name_bytes + 5]);
    let length = u8::try_from(text.len()).expect("a short text");
    let head = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
    let record = [0xc0, 12, 0, 16, 0, 1, 0, 0, 0, 0, 0, length + 1, length];
    server.send_to(&[id, &head, question, &record, text.as_bytes()].concat(), client).await.expect("sent");
}
