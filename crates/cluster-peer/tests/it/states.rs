//! Runs the contract suite on every state that a consensus writes to, and tests what the state on disk has after a
//! crash.

use bytes::Bytes;
use cluster_component::component::{PinsetChange, State, StateRead};
use cluster_datastore::MemoryStore;
use cluster_peer::state::dsstate::DsState;
use cluster_testkit::FakeConsensus;
use cluster_testkit::contract::consensus::Subject;
use cluster_testkit::contract::{self, cid, pin};
use cluster_types::PeerId;
use cluster_types::store::Datastore;
use std::sync::Arc;

fn on_disk(store: &Arc<MemoryStore>) -> DsState {
    DsState::open(Arc::clone(store) as Arc<dyn Datastore>).expect("opened")
}

#[tokio::test]
async fn the_state_in_memory_keeps_the_contract() {
    contract::state::run(&mut || Arc::new(DsState::empty(MemoryStore::volatile()))).await;
}

#[tokio::test]
async fn the_state_on_disk_keeps_the_contract() {
    contract::state::run(&mut || Arc::new(on_disk(&Arc::new(MemoryStore::new())))).await;
}

#[tokio::test]
async fn the_fake_consensus_keeps_the_contract_on_both_states() {
    let me = PeerId::random();
    let of = |state| Subject { consensus: Arc::new(FakeConsensus::new(me, state)), me };
    contract::consensus::run(&of(Arc::new(DsState::empty(MemoryStore::volatile())))).await;
    let of = |state| Subject { consensus: Arc::new(FakeConsensus::new(me, state)), me };
    contract::consensus::run(&of(Arc::new(on_disk(&Arc::new(MemoryStore::new()))))).await;
}

#[test]
fn pins_and_mark_survive_a_crash_together() {
    let store = Arc::new(MemoryStore::new());
    let state = on_disk(&store);
    let put = |number| PinsetChange::Pinned(Arc::new(pin(number, "p")));
    state.apply(&[put(1)], Bytes::from_static(b"1")).expect("applied");
    store.sync().expect("synced");
    state.apply(&[put(2), PinsetChange::Unpinned(cid(1))], Bytes::from_static(b"2")).expect("applied");

    let lost = on_disk(&Arc::new(store.crash_keeping(0)));
    assert_eq!((lost.mark(), lost.len()), (Ok(Some(Bytes::from_static(b"1"))), Ok(1)));
    assert_eq!((lost.contains(&cid(1)), lost.contains(&cid(2))), (Ok(true), Ok(false)));

    let kept = on_disk(&Arc::new(store.crash_keeping(1)));
    assert_eq!((kept.mark(), kept.len()), (Ok(Some(Bytes::from_static(b"2"))), Ok(1)));
    assert_eq!((kept.contains(&cid(1)), kept.contains(&cid(2))), (Ok(false), Ok(true)));
}

/// A datastore keeps removed rows for a while, and a scan steps through all of them. With a scan for each new pin,
/// replacing a large pinset would not finish.
#[test]
fn a_replacement_looks_for_old_pins_only_as_long_as_there_are_any() {
    let store = Arc::new(MemoryStore::new());
    let state = on_disk(&store);
    let mut pins: Vec<_> = (0..2_000).map(|number| pin(number, "p")).collect();
    pins.sort_by_key(|pin| pin.cid.sort_key());
    let before = store.scans();

    state.replace(&mut pins.into_iter().map(Ok), None).expect("replaced");

    assert_eq!(state.len(), Ok(2_000));
    assert!(store.scans() - before < 10, "{} scans", store.scans() - before);
}

/// A crash can keep any number of the first batches of a replacement. After each such crash, either the mark is there
/// and so are all pins, or the mark is missing.
#[test]
fn a_replacement_interrupted_by_a_crash_has_no_mark() {
    for kept in 0..6 {
        let store = Arc::new(MemoryStore::new());
        let state = on_disk(&store);
        state.apply(&[PinsetChange::Pinned(Arc::new(pin(0, "old")))], Bytes::from_static(b"old")).expect("applied");
        store.sync().expect("synced");
        let before = store.syncs();
        state.replace(&mut (1..12_001).map(|n| Ok(pin(n, "new"))), Some(Bytes::from_static(b"new"))).expect("replaced");
        assert!(store.syncs() >= before + 2, "the removal of the mark is durable before the first new pin");

        let store = Arc::new(store.crash_keeping(kept));
        let state = on_disk(&store);
        if let Some(mark) = state.mark().expect("read") {
            assert_eq!((mark, state.len()), (Bytes::from_static(b"new"), Ok(12_000)));
        }
    }
}
