//! Remembers at which addresses other peers see this one.

use libp2p::Multiaddr;
use std::time::{Duration, Instant};

/// How many addresses are kept. A peer with a fixed port has only few.
const MAX: usize = 8;

/// An address can be replaced when no peer has seen us at its IP address for this long. Peers report every five minutes
/// where they see us.
const GIVES_WAY: Duration = Duration::from_secs(15 * 60);

/// The addresses at which other peers see this one, and when its IP address was last reported, for each.
#[derive(Default)]
pub(crate) struct Observed(Vec<(Multiaddr, Instant)>);

impl Observed {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Multiaddr> {
        self.0.iter().map(|(address, _)| address)
    }

    /// Notes that a peer sees us at this IP address, on any port. Some routers use another port for each connection, so
    /// the number of such addresses has no limit.
    pub(crate) fn host_seen(&mut self, seen: &Multiaddr, now: Instant) {
        let host = seen.iter().next();
        for (_, last) in self.0.iter_mut().filter(|(address, _)| address.iter().next() == host) {
            *last = now;
        }
    }

    /// Adds an address. If there are too many, it replaces an outdated one; if none is outdated, the new one is
    /// ignored. Returns whether anything changed.
    pub(crate) fn add(&mut self, address: Multiaddr, now: Instant) -> bool {
        if self.all().any(|known| *known == address) {
            return false;
        }
        if self.0.len() == MAX {
            let oldest =
                (0..MAX).min_by_key(|at| self.0[*at].1).filter(|at| now.duration_since(self.0[*at].1) > GIVES_WAY);
            let Some(oldest) = oldest else { return false };
            self.0.remove(oldest);
        }
        self.0.push((address, now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: u8, port: u16) -> Multiaddr {
        format!("/ip4/203.0.113.{host}/tcp/{port}").parse().expect("an address")
    }

    /// If the internet provider assigns a new address each day, addresses after the eighth must still be announced.
    #[test]
    fn a_new_address_replaces_one_that_is_no_longer_observed() {
        let (mut observed, mut now) = (Observed::default(), Instant::now());
        for day in 0..30 {
            assert!(observed.add(address(day, 9096), now), "day {day}");
            assert!(!observed.add(address(day, 9096), now), "it is known");
            now += Duration::from_secs(24 * 3600);
        }
        assert_eq!(observed.all().count(), MAX);
    }

    /// There must be few changes, because each is sent to all connected peers.
    #[test]
    fn a_router_that_gives_each_connection_a_port_changes_little() {
        let (mut observed, mut now) = (Observed::default(), Instant::now());
        let mut changes = 0;
        for port in 1_000..5_000 {
            observed.host_seen(&address(1, port), now);
            changes += usize::from(observed.add(address(1, port), now));
            now += Duration::from_secs(20);
        }
        assert_eq!(changes, MAX);

        for _ in 0..=3 {
            now += Duration::from_secs(5 * 60);
            observed.host_seen(&address(2, 7_000), now);
            observed.add(address(2, 7_000), now);
        }
        assert!(observed.all().any(|known| *known == address(2, 7_000)), "another line, a quarter of an hour later");
    }
}
