//! A simulated cluster of several peers, with helpers to query and control it.

use super::peer::{Directory, Ground, Peer, Setup};
use cluster_component::component::{Members as _, Pins as _};
use cluster_peer::cluster::MainCluster;
use cluster_testkit::{Chance, Net, Scheduler};
use cluster_types::{Cid, GlobalPinInfo, PeerId, Pin, PinOptions, TrackerStatus};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// More than any request can take, in simulated time.
const ORDER_MAX: Duration = Duration::from_secs(400);

pub(super) struct Cluster {
    pub(super) scheduler: Scheduler,
    pub(super) net: Net,
    chance: Chance,
    pub(super) directory: Directory,
    pub(super) peers: Vec<Peer>,
}

pub(super) fn cid(number: u8) -> Cid {
    let mut bytes = vec![0x01, 0x55, 0x12, 0x20];
    bytes.extend([number; 32]);
    Cid::from_bytes(&bytes).expect("a CID")
}

pub(super) fn copies(count: i32) -> PinOptions {
    PinOptions { replication_factor_min: count, replication_factor_max: count, ..PinOptions::default() }
}

impl Cluster {
    pub(super) fn of(count: usize, setup: &Setup) -> Self {
        Self::with(vec![setup.clone(); count])
    }

    pub(super) fn with(setups: Vec<Setup>) -> Self {
        Self::from_seed(1, setups)
    }

    pub(super) fn from_seed(seed: u64, setups: Vec<Setup>) -> Self {
        let scheduler = Scheduler::new(seed);
        let chance = Chance::new(seed + 1);
        let net = Net::new(seed + 2, scheduler.clock(0), scheduler.spawner(0));
        let directory = Directory::new(&net);
        let mut cluster = Self { scheduler, net, chance, directory, peers: Vec::new() };
        setups.into_iter().for_each(|setup| cluster.add_peer(setup));
        cluster.run(20);
        cluster
    }

    /// Starts a further peer.
    pub(super) fn add_peer(&mut self, setup: Setup) {
        let number = self.peers.len();
        self.peers.push(Peer::new(number, setup, &self.ground()));
        self.change(number, Peer::start);
    }

    pub(super) fn ground(&self) -> Ground<'_> {
        Ground { scheduler: &self.scheduler, net: &self.net, chance: &self.chance, directory: &self.directory }
    }

    pub(super) fn change(&mut self, number: usize, change: impl FnOnce(&mut Peer, &Ground<'_>)) {
        let Self { scheduler, net, chance, directory, peers } = self;
        change(&mut peers[number], &Ground { scheduler, net, chance, directory });
    }

    pub(super) fn crash(&mut self, number: usize) {
        self.change(number, |peer, ground| peer.crash(ground, false));
    }

    pub(super) fn run(&self, secs: u64) {
        self.scheduler.run_for(Duration::from_secs(secs));
    }

    /// Calls the main component of a peer.
    pub(super) fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        number: usize,
        question: impl FnOnce(Arc<MainCluster>) -> F,
    ) -> T {
        let cluster = self.peers[number].cluster().expect("it runs");
        self.scheduler.complete(ORDER_MAX, question(cluster)).expect("it ends")
    }

    pub(super) fn pin(&self, number: usize, item: u8) -> Pin {
        self.ask(number, move |c| async move { c.pin(Pin::new(cid(item), PinOptions::default())).await })
            .expect("pinned")
    }

    /// Pins a CID, and chooses the peer that should hold it.
    pub(super) fn pin_at(&self, number: usize, item: u8, holder: PeerId) -> Pin {
        let options = PinOptions { user_allocations: Some(vec![holder]), ..PinOptions::default() };
        self.ask(number, move |c| async move { c.pin(Pin::new(cid(item), options)).await }).expect("pinned")
    }

    pub(super) fn stored(&self, number: usize, item: u8) -> Option<Pin> {
        self.ask(number, move |c| async move { c.pin_get(&cid(item)).await }).ok()
    }

    pub(super) fn status(&self, number: usize, item: u8) -> GlobalPinInfo {
        self.ask(number, move |c| async move { c.status(&cid(item)).await }).expect("a status")
    }

    pub(super) fn status_all(&self, number: usize) -> Vec<GlobalPinInfo> {
        self.ask(number, |c| async move {
            let mut pages = c.status_all(TrackerStatus::UNDEFINED);
            let mut all = Vec::new();
            while let Some(page) = pages.next().await {
                all.extend(page.expect("a page"));
            }
            all
        })
    }

    pub(super) fn members(&self, number: usize) -> BTreeSet<PeerId> {
        let info = self.ask(number, |c| async move { c.id().await });
        info.cluster_peers.unwrap_or_default().into_iter().collect()
    }

    pub(super) fn id(&self, number: usize) -> PeerId {
        self.peers[number].id
    }

    pub(super) fn is_removed(&self, number: usize) -> bool {
        *self.peers[number].cluster().expect("it runs").removal().borrow()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.peers.len()).for_each(|number| self.crash(number));
        self.scheduler.end();
    }
}
