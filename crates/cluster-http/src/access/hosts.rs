//! Keeps web pages out of a port on the loopback interface. A page can make its own host name resolve to that interface
//! (DNS rebinding), but cannot change the name in `Host`.

use super::Refused;
use cluster_types::Multiaddr;
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, StatusCode};
use multiaddr::Protocol;
use std::net::IpAddr;

/// Whether only this machine can reach a listener at this address.
#[must_use]
pub fn is_local(address: &Multiaddr) -> bool {
    is_loopback(address) || matches!(address.iter().next(), Some(Protocol::Unix(_)))
}

pub(super) fn is_loopback(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.to_canonical().is_loopback(),
        Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => name == "localhost",
        _ => false,
    }
}

/// A client on the loopback interface must name an address, `localhost`, or one of `names`.
pub(super) fn check(from: &str, headers: &HeaderMap, names: &[String]) -> Result<(), Refused> {
    let ip = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>();
    let name_in = |text: &[u8]| Some(Authority::try_from(text).ok()?.host().trim_end_matches('.').to_ascii_lowercase());
    let Some(host) = headers.get(HOST).filter(|_| ip(from).is_ok_and(|ip| ip.to_canonical().is_loopback())) else {
        return Ok(());
    };
    let is_listed =
        |name: &String| names.iter().any(|listed| listed == "*" || name_in(listed.as_bytes()).as_ref() == Some(name));
    if name_in(host.as_bytes()).is_some_and(|name| name == "localhost" || ip(&name).is_ok() || is_listed(&name)) {
        return Ok(());
    }
    let text = "forbidden: this API has no users, so it answers only under its address or localhost (add a user, or list the host name in allowed_hosts)";
    Err(Refused::new(StatusCode::FORBIDDEN, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_localhost_and_listed_names_pass() {
        let passes = |from, host: &str| {
            check(from, &HeaderMap::from_iter([(HOST, host.parse().unwrap())]), &["Pins.example:80".into()]).is_ok()
        };
        for host in ["127.0.0.1:9094", "[::1]:9094", "LOCALHOST", "localhost.:1", "pins.example:9094"] {
            assert!(passes("127.0.0.1", host), "{host}");
        }
        for host in ["page.test:9094", "127.0.0.1.page.test", "localhost.page.test", "x.ipfs.localhost", "a b"] {
            assert_eq!(["127.0.0.1", "::1", "@"].map(|from| passes(from, host)), [false, false, true], "{host}");
        }
    }
}
