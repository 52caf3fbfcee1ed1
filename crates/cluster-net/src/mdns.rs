//! Finds peers on the local network by mDNS, with the same service type as the reference.
//!
//! A service instance has a random name, and a TXT entry `dnsaddr=<address>/p2p/<id>` for each address. The library
//! keeps only one entry for each key. Therefore we register one instance for each of our addresses. From an instance of
//! another peer we read the first entry, and combine it with the IP addresses of the instance.

use crate::addresses::{Kind, is_relayed, is_supported, kind, split};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use mdns_sd::{Receiver, ResolvedService, ServiceDaemon, ServiceEvent, ServiceInfo};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The service type.
const SERVICE: &str = "_ipfs-cluster-discovery._udp.local.";

/// The key of the TXT entries.
const TEXT: &str = "dnsaddr";

/// The port that is announced. It is the same as in the reference, which states that it is not used.
const PORT: u16 = 4001;

/// How many addresses are announced or read at most.
const REPORTED_MAX: usize = 8;

/// A peer on the local network, and its addresses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) peer: PeerId,
    pub(crate) addresses: Vec<Multiaddr>,
}

/// Announces this peer on the local network, and finds others.
pub(crate) struct Mdns {
    me: PeerId,
    /// `None`: mDNS is turned off, or the system does not allow it.
    running: Option<Running>,
}

struct Running {
    daemon: ServiceDaemon,
    events: Receiver<ServiceEvent>,
    /// The announced addresses, and the name of the instance of each.
    told: BTreeMap<Multiaddr, String>,
}

impl Running {
    fn start() -> Result<Self, mdns_sd::Error> {
        let daemon = ServiceDaemon::new()?;
        // The service type is longer than the standard allows.
        daemon.set_service_name_len_max(30)?;
        let events = daemon.browse(SERVICE)?;
        Ok(Self { daemon, events, told: BTreeMap::new() })
    }

    fn register(&mut self, address: &Multiaddr, me: PeerId) -> Result<(), mdns_sd::Error> {
        let Some(ip) = ip(address) else { return Ok(()) };
        // A unique name of 40 characters. The reference uses 32 to 63 random ones.
        let name: String = PeerId::random().to_string().to_lowercase().chars().rev().take(40).collect();
        let text = address.clone().with(Protocol::P2p(me)).to_string();
        let host = format!("{name}.local.");
        let service = ServiceInfo::new(SERVICE, &name, &host, ip, PORT, &[(TEXT, text.as_str())][..])?;
        let full = service.get_fullname().to_owned();
        self.daemon.register(service)?;
        self.told.insert(address.clone(), full);
        Ok(())
    }
}

impl Mdns {
    /// Starts mDNS if `wanted`. If the system does not allow it, this is logged, and the peer works without it.
    pub(crate) fn new(wanted: bool, me: PeerId) -> Self {
        let running = wanted.then(Running::start).and_then(|started| {
            started.map_err(|error| tracing::warn!(%error, "cannot start mDNS discovery on the local network")).ok()
        });
        Self { me, running }
    }

    /// Announces our present addresses on the local network.
    pub(crate) fn announce(&mut self, addresses: &[Multiaddr]) {
        let Some(running) = &mut self.running else { return };
        let wanted = worth_reporting(addresses);
        let gone: Vec<Multiaddr> = running.told.keys().filter(|told| !wanted.contains(told)).cloned().collect();
        for address in gone {
            if let Some(name) = running.told.remove(&address) {
                let _it_ends_by_itself = running.daemon.unregister(&name);
            }
        }
        for address in wanted.iter().filter(|address| !running.told.contains_key(address)).cloned().collect::<Vec<_>>()
        {
            if let Err(error) = running.register(&address, self.me) {
                tracing::debug!(%address, %error, "cannot announce an address by mDNS");
            }
        }
    }

    /// Returns the next peer that is found, which may be this one, or another with the same ID. *Cancel safety:* if
    /// this is dropped, no peer is lost.
    pub(crate) async fn found(&self) -> Found {
        let Some(running) = &self.running else { return std::future::pending().await };
        loop {
            match running.events.recv_async().await {
                Ok(ServiceEvent::ServiceResolved(service)) => {
                    if let Some(found) = read(&service) {
                        return found;
                    }
                }
                Ok(_) => {}
                Err(_) => return std::future::pending().await,
            }
        }
    }
}

impl Drop for Mdns {
    fn drop(&mut self) {
        if let Some(running) = &self.running {
            let _it_ends_with_the_process = running.daemon.shutdown();
        }
    }
}

fn ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

/// Returns the addresses that other machines on the local network can use.
fn worth_reporting(addresses: &[Multiaddr]) -> Vec<Multiaddr> {
    let direct = addresses.iter().filter(|address| !is_relayed(address) && ip(address).is_some());
    direct.filter(|address| kind(address) != Kind::Loopback).take(REPORTED_MAX).cloned().collect()
}

fn read(service: &ResolvedService) -> Option<Found> {
    let text = service.get_property_val_str(TEXT)?;
    let numbers = service.get_addresses().iter().map(mdns_sd::ScopedIp::to_ip_addr);
    found(text, numbers)
}

/// Reads a peer from a TXT entry: its address, and the same address with each of the other IP addresses of the
/// instance.
fn found(text: &str, numbers: impl Iterator<Item = IpAddr>) -> Option<Found> {
    let (address, peer) = split(&text.parse().ok()?);
    let peer = peer.filter(|_| is_supported(&address))?;
    let at = |number: IpAddr| address.replace(0, |_| Some(number.into()));
    let mut addresses = vec![address.clone()];
    for other in numbers.filter(|_| ip(&address).is_some()).filter_map(at).take(REPORTED_MAX) {
        if !addresses.contains(&other) {
            addresses.push(other);
        }
    }
    Some(Found { peer, addresses })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Multiaddr {
        text.parse().expect(text)
    }

    #[test]
    fn a_txt_entry_is_combined_with_the_ip_addresses_of_its_instance() {
        let peer = PeerId::random();
        let text = format!("/ip4/127.0.0.1/tcp/9096/p2p/{peer}");
        let numbers: [IpAddr; 2] = ["127.0.0.1".parse().expect("ip"), "192.168.1.7".parse().expect("ip")];

        let addresses = vec![parse("/ip4/127.0.0.1/tcp/9096"), parse("/ip4/192.168.1.7/tcp/9096")];
        assert_eq!(found(&text, numbers.into_iter()), Some(Found { peer, addresses }));
    }

    #[test]
    fn a_txt_entry_without_a_dialable_peer_is_skipped() {
        for text in ["", "/ip4/1.2.3.4/tcp/1", &format!("/ip4/1.2.3.4/udp/1/quic-v1/p2p/{}", PeerId::random())] {
            assert_eq!(found(text, std::iter::empty()), None, "{text}");
        }
    }

    #[test]
    fn loopback_and_dns_addresses_are_not_announced() {
        let all = ["/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1", "/dns4/example.org/tcp/1"].map(parse);
        assert_eq!(worth_reporting(&all), all[1..2]);
    }
}
