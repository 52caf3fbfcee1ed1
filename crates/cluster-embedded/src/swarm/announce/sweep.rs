//! Announces many roots in one DHT, region by region. Each server gets all its roots of a region in one stream.

use super::survey::{Place, Survey, Zone, place};
use crate::swarm::dht::Table;
use async_trait::async_trait;
use cluster_component::memory::scaled;
use cluster_types::Cid;
use futures::{Stream, StreamExt, stream};
use libp2p::kad::PeerInfo;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// How many regions are worked on at a time. Each needs about 50 connections, and 20 MB with them.
const REGIONS_AT_ONCE: usize = 16;

/// The same for each 512 MiB of the peer's memory.
const REGIONS_PER_UNIT: usize = 4;

/// How many servers of a region are written to at a time.
const SERVERS_AT_ONCE: usize = 20;

/// After so many lookups for the neighborhood of one root, it gets one of its own. Only false servers need that.
const GAPS_MAX: usize = 4;

/// The requests to a DHT that an announcement needs.
#[async_trait]
pub(in crate::swarm) trait Requests: Send + Sync {
    /// Looks up the closest servers of a key that answer. Fewer than 20 are all that there are.
    async fn closest(&self, table: Table, key: Vec<u8>) -> Result<Vec<PeerInfo>, String>;

    /// Sends the records of these roots. Returns how many of them the server has read.
    async fn write(&self, table: Table, server: &PeerInfo, roots: &[&Root]) -> usize;
}

/// A root, and its place in the DHT.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::swarm) struct Root {
    pub(super) place: Place,
    pub(super) cid: Cid,
}

impl Root {
    pub(in crate::swarm) fn of(cid: Cid) -> Self {
        Self { place: place(&cid.hash().to_bytes()), cid }
    }

    /// As in Kubo, the key does not depend on the codec of the CID.
    pub(super) fn key(&self) -> Vec<u8> {
        self.cid.hash().to_bytes()
    }
}

/// The roots of a region, and for each whether at least half of its servers have read its record.
pub(super) type Outcome = Result<Vec<(Root, bool)>, String>;

/// Announces roots in one DHT.
pub(in crate::swarm) struct Sweep {
    requests: Arc<dyn Requests>,
    table: Table,
    /// The number of bits of a region, which has the servers of one lookup. `None` before the first one.
    bits: Mutex<Option<u32>>,
    turns: Semaphore,
}

impl Sweep {
    pub(super) fn new(requests: Arc<dyn Requests>, table: Table) -> Self {
        let turns = Semaphore::new(scaled(REGIONS_PER_UNIT).min(REGIONS_AT_ONCE));
        Self { requests, table, bits: Mutex::default(), turns }
    }

    /// Announces sorted roots, and returns the outcomes in their order.
    pub(super) async fn announce<'a>(&'a self, roots: &'a [Root]) -> impl Stream<Item = Outcome> + Send + Unpin + 'a {
        if let [first, _, ..] = roots
            && self.bits.lock().is_none()
        {
            let _the_region_reports_it = self.look_up(&mut Survey::new(), first.key()).await;
        }
        let bits = self.bits.lock().unwrap_or(0);
        let regions = roots.chunk_by(|one, other| Zone::around(one.place, bits).contains(other.place));
        let regions: Vec<_> = regions.map(|roots| Box::pin(self.region(roots))).collect();
        // More than there are turns, so that a slow region does not hold up those after it.
        stream::iter(regions).buffered(4 * REGIONS_AT_ONCE)
    }

    async fn region(&self, roots: &[Root]) -> Outcome {
        let _turn = self.turns.acquire().await;
        let (mut survey, mut roots_of) = (Survey::new(), BTreeMap::<Place, Vec<usize>>::new());
        // How many more servers of each root must read it.
        let mut needed = Vec::with_capacity(roots.len());
        for (at, root) in roots.iter().enumerate() {
            let servers = self.servers_of(root, &mut survey).await?;
            needed.push(servers.len().div_ceil(2).max(1));
            servers.into_iter().for_each(|server| roots_of.entry(server).or_default().push(at));
            tokio::task::consume_budget().await;
        }
        let write = |(server, mut numbers): (Place, Vec<usize>)| {
            let server = &survey.servers[&server];
            async move {
                let its_roots: Vec<&Root> = numbers.iter().map(|at| &roots[*at]).collect();
                numbers.truncate(self.requests.write(self.table, server, &its_roots).await);
                numbers
            }
        };
        let mut written = stream::iter(roots_of).map(write).buffer_unordered(SERVERS_AT_ONCE);
        while let Some(numbers) = written.next().await {
            numbers.into_iter().for_each(|at| needed[at] = needed[at].saturating_sub(1));
        }
        Ok(roots.iter().zip(needed).map(|(root, needed)| (*root, needed == 0)).collect())
    }

    async fn servers_of(&self, root: &Root, survey: &mut Survey<PeerInfo>) -> Result<Vec<Place>, String> {
        for gaps in 0.. {
            let Some(gap) = survey.gap(root.place) else { break };
            match Some(gap).filter(|gap| gaps < GAPS_MAX && !gap.contains(root.place)).and_then(Zone::key) {
                Some(key) => self.look_up(survey, key).await?,
                None => {
                    self.look_up(survey, root.key()).await?;
                    break;
                }
            }
        }
        Ok(survey.closest(root.place))
    }

    async fn look_up(&self, survey: &mut Survey<PeerInfo>, key: Vec<u8>) -> Result<(), String> {
        let (target, found) = (place(&key), self.requests.closest(self.table, key).await?);
        let found = found.into_iter().map(|server| (place(&server.peer_id.to_bytes()), server)).collect();
        let bits = survey.note(target, found);
        // Servers can gather around a key on purpose, so one lookup changes the size by one step.
        let mut known = self.bits.lock();
        *known = Some(known.map_or(bits, |known| bits.clamp(known.saturating_sub(1), known + 1)));
        Ok(())
    }
}
