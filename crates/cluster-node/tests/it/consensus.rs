//! Both consensus components pass the same contract suite, with the datastore that real peers use.

use cluster_component::component::{Consensus, State};
use cluster_component::errors::NetError;
use cluster_component::ports::{Clock, PubSub};
use cluster_component::tasks::TaskScope;
use cluster_crdt::{CrdtConfig, CrdtConsensus};
use cluster_datastore::MemoryStore;
use cluster_datastore::{FjallOptions, FjallStore};
use cluster_node::ports::SystemClock;
use cluster_peer::state::dsstate::DsState;
use cluster_peer::state::replicastate::ReplicaState;
use cluster_raft::{Courier, RaftConfig, RaftConsensus};
use cluster_testkit::contract::consensus::{Subject, run};
use cluster_testkit::{Chance, Net, TokioSpawn};
use cluster_types::PeerId;
use cluster_types::store::Datastore;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A network without other peers.
struct Nobody;

#[async_trait::async_trait]
impl Courier for Nobody {
    async fn ask(&self, peer: &PeerId, _: bytes::Bytes) -> Result<bytes::Bytes, NetError> {
        Err(NetError::Unreachable { peer: *peer, reason: "there is nobody else".into() })
    }
}

fn store(folder: &tempfile::TempDir) -> Arc<dyn Datastore> {
    Arc::new(FjallStore::open(folder.path().join("fjall"), FjallOptions::default()).expect("a store"))
}

async fn keeps_contract<C: Consensus>(consensus: C, me: PeerId) {
    let consensus = Arc::new(consensus);
    let tasks = TaskScope::new(Arc::new(TokioSpawn));
    Arc::clone(&consensus).start(&tasks).await.expect("started");
    run(&Subject { consensus: Arc::clone(&consensus) as Arc<dyn Consensus>, me }).await;
    tasks.stop().await;
    consensus.clean().await.expect("a stopped consensus can be cleaned");
    assert_eq!(consensus.state().len(), Ok(0));
}

fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock::new())
}

#[tokio::test]
async fn the_crdt_meets_the_contract() {
    let (folder, me) = (tempfile::tempdir().expect("a folder"), PeerId::random());
    let store = store(&folder);
    let port = Net::new(0, clock(), Arc::new(TokioSpawn)).join(me);
    let parts = cluster_crdt::Parts {
        me,
        state: Arc::new(ReplicaState::new(Arc::clone(&store))),
        store,
        clock: clock(),
        pubsub: Arc::clone(&port) as Arc<dyn PubSub>,
        entropy: Arc::new(Chance::new(1)),
        rpc: cluster_component::rpc::Rpc::new(me),
        is_follower: false,
        exchange: port,
        members: Arc::new(BTreeSet::new),
        ping_interval: std::time::Duration::ZERO,
        metrics: Arc::default(),
    };
    let config = CrdtConfig { trusted_peers: Vec::new(), ..CrdtConfig::default() };
    keeps_contract(CrdtConsensus::new(config, parts).expect("configured"), me).await;
}

#[tokio::test]
async fn raft_meets_the_contract_with_either_state() {
    let on_disk =
        |store: &Arc<dyn Datastore>| -> Arc<dyn State> { Arc::new(DsState::open(Arc::clone(store)).expect("opened")) };
    let in_memory = |_: &Arc<dyn Datastore>| -> Arc<dyn State> { Arc::new(DsState::empty(MemoryStore::volatile())) };
    for state in [&on_disk as &dyn Fn(&Arc<dyn Datastore>) -> Arc<dyn State>, &in_memory] {
        let (folder, me) = (tempfile::tempdir().expect("a folder"), PeerId::random());
        let store = store(&folder);
        let parts = cluster_raft::Parts {
            me,
            state: state(&store),
            store,
            courier: Arc::new(Nobody),
            clock: clock(),
            entropy: Arc::new(Chance::new(1)),
            join: Vec::new(),
            backups: Some(folder.path().to_owned()),
        };
        keeps_contract(RaftConsensus::new(RaftConfig::default(), parts), me).await;
        assert!(folder.path().join("raft.old.0.json").exists(), "the removed state is backed up");
    }
}
