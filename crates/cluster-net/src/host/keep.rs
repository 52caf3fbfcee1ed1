//! Manages connections: dials known peers while few are connected, and closes connections when there are too many.

use super::driver::Driver;
use super::lock;
use crate::addresses::{Kind, is_named, is_relayed, kind};
use crate::options::{Connections, RPC_PROTOCOL};
use cluster_types::{Multiaddr, PeerId};
use libp2p::relay::HOP_PROTOCOL_NAME;
use libp2p::swarm::StreamProtocol;
use libp2p::swarm::dial_opts::DialOpts;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often known peers are dialed, as in the reference.
pub(super) const DIAL_EVERY: Duration = Duration::from_secs(30);

/// How many peers are dialed each time.
const DIALED_AT_A_TIME: usize = 16;

/// What we know about a connected peer.
#[derive(Debug, Clone)]
pub(super) struct Standing {
    /// When it connected.
    pub(super) since: Instant,
    /// The address of its connection. It may begin with a DNS name.
    pub(super) address: Multiaddr,
    /// From where the other end of its connection can be reached.
    pub(super) kind: Kind,
    /// Whether it is a peer of a cluster, which means that it supports the RPC protocol.
    pub(super) member: bool,
    /// Whether it relays connections for others.
    pub(super) relays: bool,
}

impl Standing {
    pub(super) fn new(address: Multiaddr, now: Instant) -> Self {
        Self { since: now, kind: kind(&address), address, member: false, relays: false }
    }

    /// Notes one more connection. A direct connection replaces the relayed one that the peer may have begun with.
    pub(super) fn also_over(&mut self, address: Multiaddr) {
        if is_relayed(&self.address) {
            self.kind = kind(&address);
            self.address = address;
        }
    }

    /// Notes where a connection to a DNS name leads.
    pub(super) fn reached(&mut self, address: &Multiaddr) {
        if is_named(&self.address) && !is_relayed(&self.address) {
            self.kind = kind(address);
        }
    }
}

impl Driver {
    /// Dials known peers while fewer than `low_water` are connected. Peers from the configuration come first.
    pub(super) fn gather(&mut self) {
        let known = lock(&self.shared.book).by_priority(Instant::now());
        let room = self.connections.low_water.saturating_sub(self.standing.len()).min(DIALED_AT_A_TIME);
        let missing: Vec<PeerId> =
            known.into_iter().map(|(peer, _)| peer).filter(|peer| !self.standing.contains_key(peer)).collect();
        // The peer that answers there leads us to the others. Those that are connected already may be strangers.
        let is_connected = |peer: &Option<PeerId>| peer.is_some_and(|peer| self.standing.contains_key(&peer));
        for address in self.unnamed.iter().filter(|(_, peer)| !is_connected(peer)).map(|(address, _)| address) {
            let options = DialOpts::unknown_peer_id().address(address.clone()).build();
            if let Err(error) = self.swarm.dial(options) {
                tracing::debug!(%address, %error, "cannot dial");
            }
        }
        // Each time it goes on with the next ones, so that none is left out when many are offline.
        let begin = if missing.is_empty() { 0 } else { self.gathered % missing.len() };
        self.gathered = self.gathered.wrapping_add(room.max(1));
        for at in 0..room.min(missing.len()) {
            self.connect_unasked(missing[(begin + at) % missing.len()]);
        }
        let written_down = lock(&self.shared.book).written_down();
        if room == 0
            && let Some(peer) = missed(&written_down, &self.standing, self.gathered)
        {
            self.connect_unasked(peer);
        }
    }

    /// Closes connections when there are too many.
    pub(super) fn trim(&mut self) {
        let leaving = {
            let protected = lock(&self.shared.protected);
            let peers = self.standing.iter().map(|(peer, standing)| (*peer, standing.clone())).collect();
            chosen(peers, &protected, self.connections, Instant::now())
        };
        for peer in leaving {
            tracing::debug!(%peer, "disconnecting a peer: too many connections");
            let _ended_by_itself = self.swarm.disconnect_peer_id(peer);
        }
    }

    pub(super) fn note_standing(&mut self, peer: PeerId, protocols: &[StreamProtocol]) {
        let Some(standing) = self.standing.get_mut(&peer) else { return };
        let was_member = standing.member;
        standing.member = protocols.contains(&StreamProtocol::new(RPC_PROTOCOL));
        standing.relays = protocols.contains(&HOP_PROTOCOL_NAME);
        if standing.member && !was_member {
            // While dials succeed, the next ones follow: messages cost least when all members are connected.
            self.gather_soon = true;
            self.keep_addresses();
        }
    }
}

/// Returns a peer to dial even if enough others are connected: one from the configuration, when none of those is
/// connected. Otherwise strangers that surround this peer could control everything that it hears. `turn` chooses
/// another one each time.
fn missed(written_down: &[PeerId], connected: &BTreeMap<PeerId, Standing>, turn: usize) -> Option<PeerId> {
    let any = written_down.iter().any(|peer| connected.contains_key(peer));
    if any { None } else { written_down.get(turn % written_down.len().max(1)).copied() }
}

/// Returns the peers to disconnect. When there are more than `high_water`, their number is reduced to `low_water`, but
/// young connections and protected peers stay. Relayed connections go first, then those of peers that are not members,
/// then the youngest.
fn chosen(
    mut peers: Vec<(PeerId, Standing)>,
    protected: &BTreeSet<PeerId>,
    marks: Connections,
    now: Instant,
) -> Vec<PeerId> {
    if peers.len() <= marks.high_water {
        return Vec::new();
    }
    let surplus = peers.len() - marks.low_water;
    let old = |standing: &Standing| now.saturating_duration_since(standing.since) > marks.grace;
    peers.retain(|(peer, standing)| old(standing) && !protected.contains(peer));
    let worth = |standing: &Standing| (!is_relayed(&standing.address), standing.member);
    peers.sort_by(|(_, one), (_, other)| worth(one).cmp(&worth(other)).then(other.since.cmp(&one.since)));
    peers.into_iter().take(surplus).map(|(peer, _)| peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use cluster_component::component::Component;
    use cluster_component::ports::Network;
    use cluster_component::tasks::TaskScope;
    use cluster_testkit::tasks::TokioSpawn;
    use futures::StreamExt;
    use std::sync::Arc;

    const MARKS: Connections = Connections { high_water: 4, low_water: 2, grace: Duration::from_secs(60) };

    fn peer(now: Instant, age: u64, address: &str, member: bool) -> (PeerId, Standing) {
        let since = now.checked_sub(Duration::from_secs(age)).expect("the machine has run for a while");
        let standing = Standing::new(address.parse().expect("address"), since);
        (PeerId::random(), Standing { member, ..standing })
    }

    #[test]
    fn the_least_useful_connections_are_closed_first_and_young_or_protected_ones_never() {
        let now = Instant::now() + Duration::from_secs(3600);
        let direct = "/ip4/1.2.3.4/tcp/1";
        let relayed = format!("/ip4/1.2.3.4/tcp/1/p2p/{}/p2p-circuit", PeerId::random());
        let (young, guarded) = (peer(now, 10, direct, false), peer(now, 100, &relayed, false));
        let (old, older) = (peer(now, 200, direct, true), peer(now, 300, direct, true));
        let (stranger, through) = (peer(now, 900, direct, false), peer(now, 900, &relayed, true));
        let all = vec![old.clone(), young, through.clone(), guarded.clone(), older, stranger.clone()];

        let leaving = chosen(all, &BTreeSet::from([guarded.0]), MARKS, now);

        assert_eq!(leaving, [through.0, stranger.0, old.0, leaving[3]]);
    }

    /// Otherwise such peers would be the first to be disconnected when there are too many.
    #[test]
    fn a_peer_no_longer_counts_as_relayed_once_it_is_connected_directly() {
        let relayed = format!("/ip4/1.2.3.4/tcp/1/p2p/{}/p2p-circuit", PeerId::random());
        let (_, mut standing) = peer(Instant::now(), 0, &relayed, true);
        for address in ["/ip4/5.6.7.8/tcp/1", &relayed] {
            standing.also_over(address.parse().expect("address"));
            assert_eq!(standing.address.to_string(), "/ip4/5.6.7.8/tcp/1");
        }
    }

    #[test]
    fn one_configured_peer_is_always_dialed_if_none_is_connected() {
        let now = Instant::now() + Duration::from_secs(3600);
        let (stranger, one, other) = (PeerId::random(), PeerId::random(), PeerId::random());
        let connected = |id| BTreeMap::from([(id, peer(now, 1, "/ip4/1.2.3.4/tcp/1", true).1)]);

        assert_eq!(missed(&[one, other], &connected(stranger), 1), Some(other));
        assert_eq!(missed(&[one, other], &connected(one), 1), None);
        assert_eq!(missed(&[], &connected(stranger), 1), None);
    }

    /// Followers on one LAN that find each other before they reach the internet must still look for their cluster.
    #[tokio::test]
    async fn an_address_without_a_peer_id_is_dialed_although_others_are_connected() {
        let (one, two) = (Host::on_loopback(None).await, Arc::new(Host::on_loopback(None).await));
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        Arc::clone(&two).start(&tasks).await.expect("it starts");
        let mut driver = lock(&one.driver).take().expect("it was not started");
        let dialed = |driver: &Driver| driver.swarm.network_info().connection_counters().num_pending_outgoing();
        // Like a `/dnsaddr`, this address does not say who is there.
        let address = two.addresses().remove(0);
        driver.unnamed.insert(address.clone(), None);
        driver.standing.insert(PeerId::random(), Standing::new(address, Instant::now()));

        driver.gather();
        assert_eq!(dialed(&driver), 1);
        while !driver.standing.contains_key(&two.me()) {
            let event = driver.swarm.select_next_some().await;
            driver.on_event(event, &tasks);
        }
        driver.gather();
        assert_eq!(dialed(&driver), 0, "it is connected");
        tasks.stop().await;
    }

    #[test]
    fn no_peer_is_disconnected_below_high_water() {
        let now = Instant::now() + Duration::from_secs(3600);
        let all: Vec<_> = (0..4).map(|_| peer(now, 100, "/ip4/1.2.3.4/tcp/1", true)).collect();
        assert_eq!(chosen(all, &BTreeSet::new(), MARKS, now), []);
    }
}
