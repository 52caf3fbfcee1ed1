//! The address of the daemon's API: parsed from the configured multiaddress, and shown as a URL in errors.

use http::{HeaderValue, Uri};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// What to connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// An IP address and a port.
    Ip(SocketAddr),
    /// A domain name, which is resolved for every new connection.
    Name {
        /// The domain name.
        host: String,
        /// The port.
        port: u16,
        /// Which of its addresses are used.
        family: Family,
    },
    /// The path of a Unix socket.
    Unix(PathBuf),
}

/// Which IP addresses of a domain name are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    /// All: `/dns/…`.
    Any,
    /// Version 4 only: `/dns4/…`.
    V4,
    /// Version 6 only: `/dns6/…`.
    V6,
}

/// The address of a daemon's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeAddress {
    /// What to connect to.
    pub(crate) target: Target,
    /// The URL of the API as errors show it, without the path.
    pub(crate) base_url: String,
    /// The `Host` header.
    pub(crate) host: HeaderValue,
}

impl NodeAddress {
    /// Parses `/ip4/…/tcp/…`, `/ip6/…/tcp/…`, `/dns{,4,6}/…/tcp/…` and `/unix/<path without its first slash>`. As the
    /// reference: everything after the port is ignored.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        cluster_types::address::parse(text).map_err(|e| e.to_string())?;
        if let Some(path) = text.strip_prefix("/unix/") {
            return Self::new(Target::Unix(PathBuf::from(format!("/{path}"))), "http+unix://", "ipfs".to_owned());
        }
        let mut parts = text.split('/').skip(1);
        let target = (|| {
            let (kind, host) = (parts.next()?, parts.next()?);
            let port = parts.next().filter(|p| *p == "tcp").and_then(|_| parts.next())?.parse().ok()?;
            let name = |family| Some(Target::Name { host: host.to_owned(), port, family });
            match kind {
                "ip4" | "ip6" => Some(Target::Ip(SocketAddr::new(host.parse::<IpAddr>().ok()?, port))),
                "dns" => name(Family::Any),
                "dns4" => name(Family::V4),
                "dns6" => name(Family::V6),
                _ => None,
            }
        })();
        let target = target.ok_or_else(|| {
            format!("cannot connect to {text}: use /ip4/<address>/tcp/<port>, /dns/<name>/tcp/<port> or /unix/<path>")
        })?;
        let authority = match &target {
            Target::Ip(address) => address.to_string(),
            Target::Name { host, port, .. } => format!("{host}:{port}"),
            Target::Unix(_) => String::new(),
        };
        Self::new(target, "http://", authority)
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
        let (host, port) = (url.host().ok_or_else(wrong)?, url.port_u16().unwrap_or(80));
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let target = match bare.parse::<IpAddr>() {
            Ok(address) => Target::Ip(SocketAddr::new(address, port)),
            Err(_) => Target::Name { host: host.to_owned(), port, family: Family::Any },
        };
        Self::new(target, "http://", format!("{host}:{port}"))
    }

    fn new(target: Target, scheme: &str, authority: String) -> Result<Self, String> {
        let host = HeaderValue::from_str(&authority).map_err(|_| format!("invalid host name {authority:?}"))?;
        Ok(Self { target, base_url: format!("{scheme}{authority}"), host })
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

        assert_eq!(address.target, Target::Unix("/mnt/ipfs/api.sock".into()));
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
    fn the_dns_protocol_selects_the_address_family() {
        let family = |text| match NodeAddress::parse(text).unwrap().target {
            Target::Name { family, .. } => family,
            other => panic!("{other:?} is not a domain name"),
        };

        assert_eq!(family("/dns/ipfs/tcp/1"), Family::Any);
        assert_eq!(family("/dns4/ipfs/tcp/1"), Family::V4);
        assert_eq!(family("/dns6/ipfs/tcp/1"), Family::V6);
    }

    #[test]
    fn an_unsupported_address_is_rejected_with_the_supported_forms() {
        for text in ["/ip4/1.2.3.4/udp/5001", "/ip4/1.2.3.4", "/p2p-circuit", "/tcp/5001"] {
            let error = NodeAddress::parse(text).unwrap_err();
            assert!(error.starts_with(&format!("cannot connect to {text}: use /ip4/")), "{error}");
        }
    }
}
