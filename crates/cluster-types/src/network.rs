//! Networks that clients can make a peer connect to. Clients choose the origins of their pins, but the operator decides
//! which networks a peer can reach for them.

use crate::Multiaddr;
use multiaddr::Protocol;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A range of IP addresses such as `10.0.0.0/8`, or a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Network {
    base: IpAddr,
    bits: u32,
}

/// Networks that are not public: this machine, and networks of homes, companies and providers.
const PRIVATE: [Network; 10] = [
    v4([0, 0, 0, 0], 8),
    v4([10, 0, 0, 0], 8),
    v4([100, 64, 0, 0], 10),
    v4([127, 0, 0, 0], 8),
    v4([169, 254, 0, 0], 16),
    v4([172, 16, 0, 0], 12),
    v4([192, 168, 0, 0], 16),
    v6(0, 127),
    v6(0xfc00, 7),
    v6(0xfe80, 10),
];

const fn v4([a, b, c, d]: [u8; 4], bits: u32) -> Network {
    Network { base: IpAddr::V4(Ipv4Addr::new(a, b, c, d)), bits }
}

const fn v6(start: u16, bits: u32) -> Network {
    Network { base: IpAddr::V6(Ipv6Addr::new(start, 0, 0, 0, 0, 0, 0, 0)), bits }
}

impl FromStr for Network {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (base, bits) = text.split_once('/').map_or((text, None), |(base, bits)| (base, Some(bits)));
        let base: IpAddr = base.parse().map_err(drop)?;
        let most = if base.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(most), |bits| bits.parse().map_err(drop))?;
        if bits <= most { Ok(Self { base, bits }) } else { Err(()) }
    }
}

impl Network {
    fn holds(self, ip: IpAddr) -> bool {
        let alike = match (self.base, ip) {
            (IpAddr::V4(base), IpAddr::V4(ip)) => (u32::from(base) ^ u32::from(ip)).leading_zeros(),
            (IpAddr::V6(base), IpAddr::V6(ip)) => (u128::from(base) ^ u128::from(ip)).leading_zeros(),
            _ => return false,
        };
        alike >= self.bits
    }
}

/// The networks that clients can use: the public Internet, and those in this list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Networks(Vec<Network>);

/// A text that is not a network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("contains an invalid network: {0:?} (use a form such as 10.0.0.0/8)")]
pub struct NetworkError(String);

impl Networks {
    /// The list that allows every network, as it is written in the configuration.
    pub const EVERYWHERE: [&str; 2] = ["0.0.0.0/0", "::/0"];

    /// Reads the list from the configuration.
    ///
    /// # Errors
    /// When a text is not a network. The error names the first one.
    pub fn parse(texts: &[String]) -> Result<Self, NetworkError> {
        let network = |text: &String| text.parse().map_err(|()| NetworkError(text.clone()));
        texts.iter().map(network).collect::<Result<_, _>>().map(Self)
    }

    /// Whether clients can use any address.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        let has_all = |is_v4: bool| self.0.iter().any(|network| network.bits == 0 && network.base.is_ipv4() == is_v4);
        has_all(true) && has_all(false)
    }

    /// Whether an address is public, or in one of these networks. DNS names are not allowed, because they would have to
    /// be resolved first.
    #[must_use]
    pub fn allow(&self, address: &Multiaddr) -> bool {
        let ip: IpAddr = match address.iter().next() {
            Some(Protocol::Ip4(ip)) => ip.into(),
            Some(Protocol::Ip6(ip)) => ip.into(),
            _ => return false,
        };
        let held_by = |networks: &[Network]| networks.iter().any(|network| network.holds(ip.to_canonical()));
        held_by(&self.0) || !held_by(&PRIVATE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(texts: &[&str]) -> Result<Networks, NetworkError> {
        Networks::parse(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    fn allowed(texts: &[&str], address: &str) -> bool {
        networks(texts).expect("networks").allow(&address.parse().expect(address))
    }

    #[test]
    fn private_networks_are_allowed_only_if_configured() {
        let private = ["0.0.0.0", "10.1.2.3", "100.127.0.1", "127.0.0.1", "169.254.1.1", "172.31.0.1", "192.168.1.1"];
        for ip in private {
            assert!(!allowed(&[], &format!("/ip4/{ip}/tcp/1")), "{ip}");
            assert!(!allowed(&[], &format!("/ip6/::ffff:{ip}/tcp/1")), "{ip}");
            assert!(allowed(&["0.0.0.0/0"], &format!("/ip4/{ip}/tcp/1")), "{ip}");
        }
        for ip in ["::", "::1", "fd00::1", "fe80::1"] {
            assert!(!allowed(&["0.0.0.0/0"], &format!("/ip6/{ip}/tcp/1")), "{ip}");
            assert!(allowed(&["::/0"], &format!("/ip6/{ip}/tcp/1")), "{ip}");
        }
        for address in
            ["/ip4/1.2.3.4/tcp/1", "/ip4/172.32.0.1/tcp/1", "/ip4/100.128.0.1/tcp/1", "/ip6/2001:db8::1/tcp/1"]
        {
            assert!(allowed(&[], address) && allowed(&["10.0.0.0/8"], address), "{address}");
        }
        assert!(allowed(&["10.0.0.0/8"], "/ip6/::ffff:10.1.2.3/tcp/1"));
        assert!(!allowed(&["10.0.0.0/16"], "/ip4/10.1.2.3/tcp/1"));
        assert!(allowed(&["10.1.2.3"], "/ip4/10.1.2.3/tcp/1"));
        assert!(!allowed(&Networks::EVERYWHERE, "/dns4/example.org/tcp/1"), "a DNS name can resolve to any address");
    }

    #[test]
    fn networks_are_read_as_people_write_them() {
        assert!(networks(&["10.0.0.0/8", "::/0", "192.168.1.7", "fd00::/8"]).is_ok());
        for text in ["10.0.0.0/33", "::/129", "10.0.0", "lan", "", "10.0.0.0/"] {
            assert_eq!(networks(&["10.0.0.0/8", text]), Err(NetworkError(text.into())));
        }
        assert!(networks(&Networks::EVERYWHERE).is_ok_and(|networks| networks.is_everywhere()));
        assert!(networks(&["0.0.0.0/0", "fd00::/8"]).is_ok_and(|networks| !networks.is_everywhere()));
    }
}
