//! Questions about a single address: whether it is relayed, whether this host can dial it, which peer it belongs to.

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use std::net::{IpAddr, UdpSocket};

/// Whether an address begins with an IP address of this machine.
pub fn is_of_this_machine(address: &Multiaddr) -> bool {
    let ip: IpAddr = match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.into(),
        Some(Protocol::Ip6(ip)) => ip.into(),
        _ => return false,
    };
    // The system refuses all other addresses.
    !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok()
}

/// Whether an address goes through a relay.
pub fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// Whether an address begins with a DNS name that must be resolved.
pub fn is_named(address: &Multiaddr) -> bool {
    let first = address.iter().next();
    matches!(first, Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)))
}

/// Whether an address stands for those in the DNS records of a name.
pub fn is_dnsaddr(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Dnsaddr(_)))
}

/// Splits the peer ID (`/p2p/<id>`) off the end of an address. A peer ID in the middle is that of a relay, and stays.
pub fn split(address: &Multiaddr) -> (Multiaddr, Option<PeerId>) {
    let mut rest = address.clone();
    match rest.pop() {
        Some(Protocol::P2p(peer)) => (rest, Some(peer)),
        _ => (address.clone(), None),
    }
}

/// Whether an address is one of QUIC version 1, directly or as that of a relay. Only hosts [with
/// QUIC](crate::with_quic) can use it.
pub fn is_quic(address: &Multiaddr) -> bool {
    let mut parts = address.iter().skip(1);
    matches!(
        (parts.next(), parts.next(), parts.next()),
        (Some(Protocol::Udp(_)), Some(Protocol::QuicV1), None | Some(Protocol::P2p(_)))
    )
}

/// Whether every host can dial an address or listen on it: TCP and WebSocket, directly or through a relay.
pub fn is_supported(address: &Multiaddr) -> bool {
    let refused = |part: &Protocol<'_>| {
        matches!(
            part,
            Protocol::Udp(_) | Protocol::Quic | Protocol::QuicV1 | Protocol::WebTransport | Protocol::Unix(_)
        )
    };
    let carried = |part: &Protocol<'_>| matches!(part, Protocol::Tcp(_) | Protocol::P2pCircuit | Protocol::Dnsaddr(_));
    !address.iter().any(|part| refused(&part)) && address.iter().any(|part| carried(&part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tcp_based_addresses_are_supported_and_quic_is_not() {
        let supported = |text: &str| is_supported(&text.parse().expect(text));
        for text in ["/ip4/0.0.0.0/udp/9096/quic", "/ip4/1.2.3.4/udp/1/quic-v1/webtransport", "/ip4/1.2.3.4"] {
            assert!(!supported(text), "{text}");
        }
        for text in
            ["/ip4/0.0.0.0/tcp/9096", "/ip6/::/tcp/0/ws", "/dns4/example.org/tcp/443/wss", "/dnsaddr/example.org"]
        {
            assert!(supported(text), "{text}");
        }
    }

    #[test]
    fn this_machine_knows_its_own_addresses() {
        let here = |text: &str| is_of_this_machine(&text.parse().expect(text));
        assert!(here("/ip4/127.0.0.1/tcp/1"));
        // The last one is reserved for documentation.
        assert!(!here("/ip4/0.0.0.0/tcp/1") && !here("/dns4/localhost/tcp/1") && !here("/ip4/192.0.2.1/tcp/1"));
    }

    #[test]
    fn a_trailing_peer_id_is_split_off() {
        let peer = PeerId::random();
        let (address, name) = split(&format!("/ip4/1.2.3.4/tcp/5/p2p/{peer}").parse().expect("address"));
        assert_eq!((address.to_string().as_str(), name), ("/ip4/1.2.3.4/tcp/5", Some(peer)));
    }
}
