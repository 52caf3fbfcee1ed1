//! The address of the daemon's API: parsed from the configured multiaddress, and shown as a URL in errors.

use cluster_transport::{Endpoint, Family};
use http::{HeaderValue, Uri};
use std::net::{IpAddr, SocketAddr};

/// The address of a daemon's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeAddress {
    /// What to connect to.
    pub(crate) endpoint: Endpoint,
    /// The URL of the API as errors show it, without the path.
    pub(crate) base_url: String,
    /// The `Host` header.
    pub(crate) host: HeaderValue,
}

impl NodeAddress {
    /// Parses `/ip4/…/tcp/…`, `/ip6/…/tcp/…`, `/dns{,4,6}/…/tcp/…` and `/unix/<path without its first slash>`. As the
    /// reference: everything after the port is ignored.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let address = cluster_types::address::parse(text).map_err(|e| e.to_string())?;
        let endpoint = Endpoint::try_from(&address).map_err(|_| {
            format!("cannot connect to {text}: use /ip4/<address>/tcp/<port>, /dns/<name>/tcp/<port> or /unix/<path>")
        })?;
        match endpoint.authority() {
            Some(authority) => Self::new(endpoint, "http://", authority),
            None => Self::new(endpoint, "http+unix://", "ipfs".to_owned()),
        }
    }

    /// Parses the same addresses as [`parse`](Self::parse), and URLs such as `http://127.0.0.1:5001`.
    pub(crate) fn parse_url(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a Kubo address: use http://127.0.0.1:5001 or /ip4/127.0.0.1/tcp/5001");
        let url: Uri = match text {
            multiaddress if multiaddress.starts_with('/') => return Self::parse(multiaddress),
            url => url.parse().map_err(|_| wrong())?,
        };
        match url.scheme_str() {
            Some("http") => {}
            Some("https") => {
                return Err(format!(
                    "{text:?}: only connections over plain HTTP are supported: use a tunnel to the Kubo"
                ));
            }
            _ => return Err(wrong()),
        }
        let host = url.host().ok_or_else(wrong)?;
        let port = url.port_u16().unwrap_or(80);
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let endpoint = match bare.parse::<IpAddr>() {
            Ok(address) => Endpoint::Ip(SocketAddr::new(address, port)),
            Err(_) => Endpoint::Name { host: host.to_owned(), port, family: Family::Any },
        };
        Self::new(endpoint, "http://", format!("{host}:{port}"))
    }

    fn new(endpoint: Endpoint, scheme: &str, authority: String) -> Result<Self, String> {
        let host = HeaderValue::from_str(&authority).map_err(|_| format!("invalid host name {authority:?}"))?;
        Ok(Self { endpoint, base_url: format!("{scheme}{authority}"), host })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base(text: &str) -> String {
        NodeAddress::parse(text).unwrap().base_url
    }

    #[test]
    fn urls_match_the_reference() {
        assert_eq!(base("/ip4/127.0.0.1/tcp/5001"), "http://127.0.0.1:5001");
        assert_eq!(base("/ip6/::1/tcp/5001"), "http://[::1]:5001");
        assert_eq!(base("/dns4/ipfs0/tcp/5001"), "http://ipfs0:5001");
        assert_eq!(base("/ip4/10.0.0.1/tcp/80/http"), "http://10.0.0.1:80");
        assert_eq!(base("/unix/mnt/ipfs/api.sock"), "http+unix://ipfs");
    }

    #[test]
    fn a_socket_keeps_its_whole_path() {
        let address = NodeAddress::parse("/unix/mnt/ipfs/api.sock").unwrap();

        assert_eq!(address.endpoint, Endpoint::Unix("/mnt/ipfs/api.sock".into()));
    }

    #[test]
    fn urls_are_read_too() {
        let read = |text| NodeAddress::parse_url(text).map(|address| address.base_url);
        assert_eq!(read("http://127.0.0.1:5001"), Ok("http://127.0.0.1:5001".into()));
        assert_eq!(read("http://[::1]:5001/"), Ok("http://[::1]:5001".into()));
        assert_eq!(read("http://kubo.example"), Ok("http://kubo.example:80".into()));
        assert_eq!(read("/ip4/127.0.0.1/tcp/5001"), Ok("http://127.0.0.1:5001".into()));
        for text in ["", "127.0.0.1:5001", "ftp://x", "kubo"] {
            assert!(read(text).expect_err("no address").contains("is not a Kubo address: use http://"), "{text}");
        }
        assert!(read("https://kubo.example").expect_err("TLS").contains("over plain HTTP"));
    }

    #[test]
    fn an_unsupported_address_is_rejected_with_the_supported_forms() {
        for text in ["/ip4/1.2.3.4/udp/5001", "/ip4/1.2.3.4", "/p2p-circuit", "/tcp/5001"] {
            let error = NodeAddress::parse(text).unwrap_err();
            assert!(error.starts_with(&format!("cannot connect to {text}: use /ip4/")), "{error}");
        }
    }
}
