//! Reads the providers in the answer of a router, by the specification "Delegated Routing V1 HTTP API".

use cluster_transport::split;
use cluster_types::{Multiaddr, PeerId};
use libp2p::multiaddr::Protocol;
use serde::Deserialize;
use serde_json::Value;
use url::Url;

/// How many providers of each kind are used of one answer, and how many addresses of each.
pub(super) const PROVIDERS_MAX: usize = 10;
const ADDRESSES_MAX: usize = 16;

/// Where content can be fetched.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Providers {
    /// Those that may support bitswap. The DHT can know addresses that the router does not.
    pub(super) peers: Vec<(PeerId, Vec<Multiaddr>)>,
    pub(super) gateways: Vec<Url>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    providers: Option<Vec<Value>>,
}

/// The fields that the schemas `peer` and `bitswap` have in common.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    #[serde(rename = "ID")]
    id: Option<String>,
    addrs: Option<Vec<String>>,
    protocols: Option<Vec<String>>,
}

impl Providers {
    /// Records and addresses that cannot be used are skipped.
    pub(super) fn read(json: &[u8]) -> serde_json::Result<Self> {
        let records = serde_json::from_slice::<Answer>(json)?.providers.unwrap_or_default();
        let mut found = Self::default();
        for record in records.into_iter().filter_map(|record| Record::deserialize(record).ok()) {
            let addresses = record.addrs.iter().flatten().filter_map(|text| text.parse().ok());
            let (web, others): (Vec<Multiaddr>, Vec<_>) = addresses.partition(|address| gateway(address).is_some());
            let is_only_web = !web.is_empty() && others.is_empty();
            let protocols = record.protocols.unwrap_or_default();
            let has_bitswap = protocols.is_empty() || protocols.iter().any(|name| name == "transport-bitswap");
            found.gateways.extend(web.iter().filter_map(gateway));
            if let Some(peer) = record.id.and_then(|id| peer_id(&id)).filter(|_| has_bitswap && !is_only_web) {
                let usable = others.iter().map(|address| split(address).0).filter(crate::swarm::gate::is_supported);
                found.peers.push((peer, usable.take(ADDRESSES_MAX).collect()));
            }
        }
        found.peers.truncate(PROVIDERS_MAX);
        found.gateways.truncate(PROVIDERS_MAX);
        Ok(found)
    }
}

/// An ID is written in base 58, or as a CID.
fn peer_id(text: &str) -> Option<PeerId> {
    text.parse().ok().or_else(|| PeerId::from_multihash(*text.parse::<cid::Cid>().ok()?.hash()).ok())
}

/// The URL of an address such as `/dns4/example.org/tcp/443/https`.
fn gateway(address: &Multiaddr) -> Option<Url> {
    let address = split(address).0;
    let parts: Vec<Protocol<'_>> = address.iter().collect();
    let (port, scheme) = match parts.get(1..)? {
        [Protocol::Tcp(port), Protocol::Http] => (*port, "http"),
        [Protocol::Tcp(port), Protocol::Https] | [Protocol::Tcp(port), Protocol::Tls, Protocol::Http] => {
            (*port, "https")
        }
        [Protocol::Https] | [Protocol::Tls, Protocol::Http] => (443, "https"),
        _ => return None,
    };
    let host = match &parts[0] {
        Protocol::Ip4(ip) => url::Host::Ipv4(*ip),
        Protocol::Ip6(ip) => url::Host::Ipv6(*ip),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => url::Host::parse(name).ok()?,
        _ => return None,
    };
    format!("{scheme}://{host}:{port}/").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn sample(peer: PeerId) -> Vec<u8> {
        let as_cid = cid::Cid::new_v1(0x72, *peer.as_ref()).to_string();
        let records = json!({"Providers": [
            {"Schema": "peer", "ID": peer, "Addrs": ["/dnsaddr/pins.example", "nonsense", "/ip4/1.2.3.4/udp/1/webrtc-direct"]},
            {"Schema": "peer", "ID": as_cid, "Addrs": null, "Protocols": ["transport-bitswap"]},
            {"Schema": "peer", "ID": peer, "Addrs": ["/dns4/dag.example/tcp/443/https", "/ip6/2001:db8::1/tcp/8/http"]},
            {"Schema": "peer", "ID": peer, "Addrs": ["/ip4/1.2.3.4/tcp/1"], "Protocols": ["transport-graphsync-filecoinv1"]},
            {"Schema": "peer", "Addrs": ["/dns/other.example/tls/http", "/dns/me@other.example/tcp/1/https"]},
            {"Schema": "unknown", "ID": 7},
        ]});
        records.to_string().into_bytes()
    }

    #[test]
    fn peers_and_gateways_are_found_among_records_that_cannot_be_used() {
        let peer = PeerId::random();
        let gateways = ["https://dag.example", "http://[2001:db8::1]:8", "https://other.example"];
        let expected = Providers {
            peers: vec![(peer, vec!["/dnsaddr/pins.example".parse().expect("valid")]), (peer, Vec::new())],
            gateways: gateways.map(|url| url.parse().expect("valid")).into(),
        };
        assert_eq!(Providers::read(&sample(peer)).expect("read"), expected);
        assert_eq!(Providers::read(br#"{"Providers":null}"#).expect("read"), Providers::default());
    }

    #[test]
    fn fuzz_providers() {
        cluster_testkit::mutate::fuzz("the reader of providers", &[sample(PeerId::random())], |bytes| {
            let gateways = Providers::read(bytes).unwrap_or_default().gateways;
            assert!(gateways.iter().all(|url| url.path() == "/" && url.username().is_empty() && url.query().is_none()));
        });
    }
}
