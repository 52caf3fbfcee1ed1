//! Finds free ports, for configurations where the number does not matter.

use std::collections::BTreeSet;
use std::net::{IpAddr, TcpListener};
use std::ops::Range;

/// The range to choose from. It is below the ports that Linux uses for outgoing connections, so a port that is free now
/// will most likely still be free when the peer listens on it.
const QUIET: Range<u16> = 20_000..32_000;

/// Finds ports that no program listens on, and never returns the same one twice.
#[derive(Debug, Default)]
pub struct FreePorts {
    given: BTreeSet<u16>,
}

impl FreePorts {
    /// Returns the address with a free port. If it is not an IP address with a port, it is returned unchanged.
    ///
    /// # Errors
    /// When no free port is found.
    pub(crate) fn put_into(&mut self, address: &str) -> std::io::Result<String> {
        let mut parts: Vec<String> = address.split('/').map(str::to_owned).collect();
        let Some(at) = parts.iter().position(|part| part == "tcp" || part == "udp") else {
            return Ok(address.to_owned());
        };
        let ip: Option<IpAddr> = at.checked_sub(1).and_then(|before| parts[before].parse().ok());
        if let (Some(ip), Some(port)) = (ip, parts.get_mut(at + 1)) {
            *port = self.find(ip)?.to_string();
        }
        Ok(parts.join("/"))
    }

    fn find(&mut self, ip: IpAddr) -> std::io::Result<u16> {
        let mut tries = (0..32).map(|_| rand::random_range(QUIET));
        let mut found = tries.find(|port| !self.given.contains(port) && TcpListener::bind((ip, *port)).is_ok());
        loop {
            let port = match found.take() {
                Some(port) => port,
                None => TcpListener::bind((ip, 0))?.local_addr()?.port(),
            };
            if self.given.insert(port) {
                return Ok(port);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_replace_fixed_ones() {
        let mut ports = FreePorts::default();
        let given = ports.put_into("/ip4/127.0.0.1/tcp/9094").expect("a port");
        assert!(given.starts_with("/ip4/127.0.0.1/tcp/") && !given.ends_with("/9094"), "{given}");
        assert_eq!(ports.put_into("/unix/run/x").expect("as it is"), "/unix/run/x");
    }

    #[test]
    fn no_port_is_given_twice() {
        let mut ports = FreePorts::default();
        let given: BTreeSet<String> = (0..1000).map(|_| ports.put_into("/ip4/127.0.0.1/tcp/1").expect("one")).collect();
        assert_eq!(given.len(), 1000);
    }
}
