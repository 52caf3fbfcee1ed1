//! Chooses the address of this peer that is given to a new machine.

use cluster_types::Multiaddr;
use std::net::{IpAddr, UdpSocket};

/// The address that another machine most likely reaches. A machine can have several, such as that of a container
/// bridge.
#[must_use]
pub fn best(addresses: &[Multiaddr]) -> Option<String> {
    reachable(addresses, default_route())
}

fn reachable(addresses: &[Multiaddr], default_route: Option<IpAddr>) -> Option<String> {
    let rank = |text: &String| match text.split('/').nth(2).map(str::parse::<IpAddr>) {
        _ if text.contains("/p2p-circuit") || !text.contains("/tcp/") => None,
        Some(Ok(ip)) if ip.is_loopback() || ip.is_unspecified() => None,
        Some(Ok(IpAddr::V6(ip))) if ip.is_unicast_link_local() => None,
        Some(Ok(ip)) if Some(ip) != default_route => Some(if ip.is_ipv4() { 1 } else { 2 }),
        _ => Some(0),
    };
    let ranked = addresses.iter().map(ToString::to_string).filter_map(|text| Some((rank(&text)?, text)));
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, text)| text)
}

/// The address of this machine on its default route. Connecting a UDP socket sends nothing, and the address that it
/// connects to is reserved for documentation.
fn default_route() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_machine_gets_an_address_that_it_can_reach() {
        let texts = [
            "/ip4/127.0.0.1/tcp/1",
            "/ip6/fe80::1/tcp/1",
            "/ip4/172.17.0.1/tcp/1",
            "/ip4/10.0.0.5/tcp/1",
            "/dns4/a.example/tcp/1",
        ];
        let addresses = texts.map(|text| text.parse::<Multiaddr>().unwrap());
        let route = "10.0.0.5".parse().ok();

        assert_eq!(reachable(&addresses[..4], route).as_deref(), Some(texts[3]));
        assert_eq!(reachable(&addresses[..4], None).as_deref(), Some(texts[2]));
        assert_eq!(reachable(&addresses, None).as_deref(), Some(texts[4]));
        assert_eq!(reachable(&addresses[..2], route), None);
    }
}
