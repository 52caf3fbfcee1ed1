//! Peers that are not running: reading and importing a pinset, and going on with one peer of many.

use crate::identities::identities;
use crate::world::{Kind, World, peer};
use cluster_component::component::{Consensus, State};
use cluster_component::errors::StateError;
use cluster_datastore::MemoryStore;
use cluster_peer::state::dsstate::DsState;
use cluster_raft::offline::{self, Pinset};
use cluster_testkit::contract::{cid, pin};
use cluster_types::store::Datastore;
use cluster_types::{Cid, Pin};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) fn state_of(store: &Arc<dyn Datastore>, kind: Kind) -> Arc<dyn State> {
    match kind {
        Kind::Disk => Arc::new(DsState::open(Arc::clone(store)).expect("opened")),
        Kind::Memory => Arc::new(DsState::empty(MemoryStore::volatile())),
    }
}

/// Returns the pins of a peer that is not running.
fn all_of(store: &Arc<dyn Datastore>, kind: Kind) -> Vec<Cid> {
    let pinset = Pinset::with_whole_log(store, &state_of(store, kind)).expect("read");
    pinset.pins().map(|pin| pin.expect("a pin").cid).collect()
}

fn pins(numbers: std::ops::Range<u64>) -> impl Iterator<Item = Result<Pin, StateError>> {
    numbers.map(|number| Ok(pin(number, "imported")))
}

#[tokio::test(start_paused = true)]
async fn acknowledged_changes_can_be_read_offline() {
    for kind in [Kind::Disk, Kind::Memory] {
        let mut world = World::new(60, 1, kind);
        world.config.snapshot_threshold = 20;
        world.start(0).await.expect("started");
        world.at(0).ready().await.expect("ready");
        for number in 0..50 {
            world.at(0).log_pin(pin(number, "p")).await.expect("pinned");
        }
        world.at(0).log_unpin(&cid(3)).await.expect("unpinned");
        world.stop(0).await;

        let store: Arc<dyn Datastore> = world.peers[0].store.clone();
        let all = all_of(&store, kind);
        assert_eq!((all.len(), all.contains(&cid(3))), (49, false), "{kind:?}");
    }
}

/// A follower learns only with the next message that its last entry is committed.
#[tokio::test(start_paused = true)]
async fn a_majority_keeps_acknowledged_changes_when_all_peers_lose_power() {
    for kind in [Kind::Disk, Kind::Memory] {
        let mut world = World::started(65, 3, kind).await;
        let leader = world.leader().await;
        for number in 0..7 {
            world.at(leader).log_pin(pin(number, "p")).await.expect("pinned");
        }

        let left = world.peers.iter().map(|peer| -> Arc<dyn Datastore> { Arc::new(peer.store.crash()) });
        let whole = left.filter(|store| all_of(store, kind).len() == 7).count();

        assert!(whole >= 2, "{kind:?}: {whole}");
        world.stop_all().await;
    }
}

/// Switching from `mapstate` to `dsstate` must not restore a pinset from before a cleanup or an import.
#[tokio::test(start_paused = true)]
async fn a_removed_or_replaced_pinset_does_not_reappear_with_another_kind_of_state() {
    type Change = fn(&Arc<dyn Datastore>, &Arc<dyn State>) -> Result<(), offline::OfflineError>;
    let import: Change = |store, state| offline::import(store, state, &[peer(1)].into(), &mut pins(50..53)).map(drop);
    let clean: Change = |store, state| offline::clean(&**store, &**state);
    for (change, count) in [(import, 3), (clean, 0)] {
        let mut world = World::started(66, 1, Kind::Disk).await;
        for number in 0..11 {
            world.at(0).log_pin(pin(number, "old")).await.expect("pinned");
        }
        world.stop(0).await;

        let store: Arc<dyn Datastore> = world.peers[0].store.clone();
        change(&store, &state_of(&store, Kind::Memory)).expect("changed");

        assert_eq!(all_of(&store, Kind::Disk).len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_import_the_same_pinset_form_one_cluster() {
    for kind in [Kind::Disk, Kind::Memory] {
        let mut world = World::new(61, 3, kind);
        let members: BTreeSet<_> = (1..=3).map(peer).collect();
        for peer in &world.peers {
            let store: Arc<dyn Datastore> = peer.store.clone();
            let state = state_of(&store, kind);
            assert_eq!(offline::import(&store, &state, &members, &mut pins(0..40)).expect("imported"), 40);
        }
        world.start_all().await;
        for at in 0..3 {
            world.at(at).ready().await.expect("ready");
            assert_eq!(world.at(at).state().len(), Ok(40), "{kind:?}");
        }
        world.at(1).log_pin(pin(100, "later")).await.expect("pinned");
        let new = world.stage(4).await;
        world.at(0).add_peer(peer(4)).await.expect("added");
        world.at(new).ready().await.expect("ready");
        assert_eq!(world.at(new).state().len(), Ok(41), "{kind:?}: a peer without any of it gets all of it");
        world.stop_all().await;
        let identities = identities(&world, kind);
        assert!(identities[0].is_some() && identities.iter().all(|identity| *identity == identities[0]), "{kind:?}");
    }
}

fn import_for_all(world: &World, at: usize, numbers: impl Iterator<Item = u64>) {
    let store: Arc<dyn Datastore> = world.peers[at].store.clone();
    let members = world.peers.iter().map(|peer| peer.id).collect();
    let mut pins = numbers.map(|number| Ok::<_, StateError>(pin(number, "imported")));
    offline::import(&store, &state_of(&store, Kind::Disk), &members, &mut pins).expect("imported");
}

async fn assert_refused_for_its_import(world: &World, at: usize, pins: u64) {
    let refusal = world.at(at).ready().await.expect_err("it is in no cluster").to_string();
    assert!(refusal.contains("did not import the same pins"), "{refusal}");
    assert_eq!(world.at(at).state().len(), Ok(pins));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_imported_other_pins_stays_out_of_the_cluster_and_keeps_them() {
    let mut world = World::new(67, 3, Kind::Disk);
    import_for_all(&world, 0, 0..40);
    import_for_all(&world, 1, (0..40).rev());
    import_for_all(&world, 2, 0..41);

    world.start_all().await;

    world.at(0).ready().await.expect("ready: the order of the pins does not matter");
    world.at(0).log_unpin(&cid(3)).await.expect("unpinned");
    assert_refused_for_its_import(&world, 2, 41).await;
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn an_import_at_one_member_is_not_undone_by_the_cluster_that_began_with_the_same_pins() {
    let mut world = World::new(68, 3, Kind::Disk);
    (0..3).for_each(|at| import_for_all(&world, at, 0..40));
    world.start_all().await;
    world.at(2).ready().await.expect("ready");
    world.at(2).log_unpin(&cid(3)).await.expect("unpinned");
    world.stop(2).await;

    let store: Arc<dyn Datastore> = world.peers[2].store.clone();
    offline::clean(&*store, &*state_of(&store, Kind::Disk)).expect("cleaned");
    import_for_all(&world, 2, 0..40);
    world.start(2).await.expect("started");

    assert_refused_for_its_import(&world, 2, 40).await;
    world.stop_all().await;
    (0..2).for_each(|at| import_for_all(&world, at, 0..40));
    world.start_all().await;
    for at in 0..3 {
        world.at(at).ready().await.expect("ready");
        assert_eq!(world.at(at).state().len(), Ok(40), "peer {at}");
    }
    world.stop_all().await;
}

/// The member that has not imported has the longer log and the later term.
#[tokio::test(start_paused = true)]
async fn the_import_of_a_majority_is_not_undone_by_the_leader_of_the_cluster_before() {
    for is_emptied in [false, true] {
        let mut world = World::new(70, 3, Kind::Disk);
        (0..3).for_each(|at| import_for_all(&world, at, 0..40));
        world.start_all().await;
        let leader = world.leader().await;
        world.at(leader).ready().await.expect("ready");
        world.at(leader).log_unpin(&cid(3)).await.expect("unpinned");
        let others = [1, 2].map(|next| (leader + next) % 3);

        for at in others {
            world.stop(at).await;
            if is_emptied {
                world.peers[at].store = Arc::new(MemoryStore::new());
            }
            import_for_all(&world, at, 0..40);
        }
        for at in others {
            world.start(at).await.expect("started");
        }

        for at in others {
            world.at(at).ready().await.expect("ready");
            world.at(at).log_pin(pin(100, "later")).await.expect("pinned");
            assert_eq!(world.at(at).state().len(), Ok(41), "emptied: {is_emptied}");
        }
        assert_eq!(world.at(leader).state().len(), Ok(39));
        world.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_starts_late_joins_those_that_have_made_the_same_import() {
    let mut world = World::new(71, 3, Kind::Disk);
    (0..3).for_each(|at| import_for_all(&world, at, 0..40));
    for at in 0..2 {
        world.start(at).await.expect("started");
    }
    world.at(0).ready().await.expect("ready");
    world.at(0).log_unpin(&cid(3)).await.expect("unpinned");

    world.start(2).await.expect("started");

    world.at(2).ready().await.expect("ready");
    assert_eq!(world.at(2).state().len(), Ok(39));
    world.stop_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_lost_its_log_supports_no_outdated_one_by_repeating_the_first_import() {
    // A member that was the leader resumes that role without an election.
    for was_leader in [true, false] {
        let mut world = World::new(72, 3, Kind::Disk);
        (0..3).for_each(|at| import_for_all(&world, at, 0..40));
        world.start_all().await;
        let first = world.leader().await + usize::from(!was_leader);
        let [outdated, emptied, current] = [0, 1, 2].map(|next| (first + next) % 3);
        world.at(outdated).ready().await.expect("ready");
        world.stop(outdated).await;
        world.at(current).log_pin(pin(100, "acknowledged")).await.expect("pinned");
        world.stop(current).await;
        world.stop(emptied).await;
        world.peers[emptied].store = Arc::new(MemoryStore::new());
        import_for_all(&world, emptied, 0..40);

        for at in [outdated, emptied] {
            world.start(at).await.expect("started");
        }
        world.at(outdated).ready().await.expect_err("it lacks the last pin");

        world.start(current).await.expect("started");
        for at in [current, outdated, emptied] {
            world.at(at).ready().await.expect("ready");
            assert_eq!(world.at(at).state().len(), Ok(41), "peer {at}, leader: {was_leader}");
        }
        world.stop_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_partner_of_a_member_that_has_imported_copies_its_pins() {
    let mut world = World::new(69, 2, Kind::Disk);
    import_for_all(&world, 0, 0..40);

    world.start_all().await;

    world.at(1).ready().await.expect("ready");
    assert_eq!(world.at(1).state().len(), Ok(40));
    world.stop_all().await;
}

/// This is how a cluster moves from the reference to this program. The configurations that come with it list all
/// members.
#[tokio::test(start_paused = true)]
async fn a_pinset_imported_alone_is_replicated_to_peers_that_join() {
    for kind in [Kind::Disk, Kind::Memory] {
        let mut world = World::new(63, 3, kind);
        let store: Arc<dyn Datastore> = world.peers[0].store.clone();
        offline::import(&store, &state_of(&store, kind), &[peer(1)].into(), &mut pins(0..40)).expect("imported");
        world.start(0).await.expect("started");
        world.at(0).ready().await.expect("ready, alone");

        for at in 1..3 {
            world.start_as(at, vec![peer(1)]).await.expect("started");
            world.at(at).add_peer(world.peers[at].id).await.expect("added");
            world.at(at).ready().await.expect("ready");
            assert_eq!(world.at(at).state().len(), Ok(40), "{kind:?}");
        }
        assert_eq!(world.at(0).peers().await.expect("members"), (1..=3).map(peer).collect());
        world.stop_all().await;
    }
}

/// The peer with the pinset needs the votes of members that have no data yet, and may have confirmed something else
/// before.
#[tokio::test(start_paused = true)]
async fn a_peer_that_imports_for_all_members_waits_for_the_others_to_import_too() {
    let mut world = World::new(64, 3, Kind::Disk);
    import_for_all(&world, 0, 0..40);
    world.start_all().await;
    let (with, without) = (world.at(0), world.at(1));
    let (with, without) = tokio::join!(with.ready(), without.ready());
    let said = [with, without].map(|refused| refused.expect_err("nobody is elected").to_string());
    assert!(said[0].contains("no leader was elected") && said[1].contains("has lost its raft state"), "{said:?}");

    world.stop(1).await;
    import_for_all(&world, 1, 0..40);
    world.start(1).await.expect("restarted");
    for at in 0..3 {
        world.at(at).ready().await.expect("ready: two of three are a majority, and add the third");
        assert_eq!(world.at(at).state().len(), Ok(40), "peer {at}");
    }
    world.stop_all().await;
}

/// Two of three peers are lost permanently. The one that is left goes on alone with the whole pinset, and adds new
/// members.
#[tokio::test(start_paused = true)]
async fn the_last_surviving_peer_starts_a_new_cluster_with_the_whole_pinset() {
    let mut world = World::started(62, 3, Kind::Disk).await;
    // The old cluster has had some elections.
    for _ in 0..3 {
        let leader = world.leader().await;
        world.stop(leader).await;
        world.leader().await;
        world.start(leader).await.expect("restarted");
    }
    for number in 0..30 {
        world.at(0).log_pin(pin(number, "p")).await.expect("pinned");
    }
    world.at(2).wait_for_sync().await.expect("in sync");
    world.stop_all().await;

    let store: Arc<dyn Datastore> = world.peers[2].store.clone();
    let state = state_of(&store, Kind::Disk);
    drop(Pinset::with_whole_log(&store, &state).expect("caught up"));
    let all: Vec<_> = state.page(None, 100).expect("a page").into_iter().map(Ok).collect();
    assert_eq!(all.len(), 30);
    offline::import(&store, &state, &[peer(3)].into(), &mut all.into_iter()).expect("imported");

    world.start(2).await.expect("started");
    world.at(2).ready().await.expect("ready, alone");
    assert_eq!(world.at(2).peers().await.expect("members"), [peer(3)].into());
    let new = world.stage(5).await;
    world.at(2).add_peer(peer(5)).await.expect("added");
    world.at(new).ready().await.expect("ready");
    assert_eq!(world.at(new).state().len(), Ok(30));

    // One of the others was not lost after all, and has a longer log. The members of the new cluster must not elect it,
    // since it lacks the changes that they acknowledged.
    for number in 30..40 {
        world.at(new).log_pin(pin(number, "p")).await.expect("pinned");
    }
    world.stop(new).await;
    world.stop(2).await;
    for at in [0, 2, new] {
        world.start(at).await.expect("started");
    }
    let error = world.at(0).ready().await.expect_err("it is not a member").to_string();
    assert!(error.contains(&format!("Now in another cluster: {}", peer(3))), "{error}");
    for number in 40..50 {
        world.at(new).log_pin(pin(number, "p")).await.expect("pinned");
    }
    world.at(2).wait_for_sync().await.expect("in sync");
    assert_eq!((world.at(2).state().len(), world.at(0).state().len()), (Ok(50), Ok(30)));
    world.stop_all().await;
}

/// Otherwise a part of a pinset, or an empty one, would be taken for the whole, and the rest unpinned.
#[test]
fn the_state_is_rejected_until_an_interrupted_operation_is_repeated() {
    type Again = fn(&Arc<dyn Datastore>, &Arc<dyn State>) -> Result<(), offline::OfflineError>;
    let import: Again = |store, state| offline::import(store, state, &[peer(1)].into(), &mut pins(0..100)).map(drop);
    let clean: Again = |store, state| offline::clean(&**store, &**state);
    for (again, kind) in [import, clean].into_iter().flat_map(|again| [(again, Kind::Disk), (again, Kind::Memory)]) {
        let memory = Arc::new(cluster_datastore::MemoryStore::new());
        let store: Arc<dyn Datastore> = memory.clone();
        import(&store, &state_of(&store, kind)).expect("imported");

        // The log and its snapshots are removed, and then the power fails.
        memory.break_syncs(Some(cluster_types::store::StoreError::Io("interrupted".into())));
        again(&store, &state_of(&store, kind)).expect_err("interrupted");
        memory.break_syncs(None);

        let refused = Pinset::with_whole_log(&store, &state_of(&store, kind)).err().expect("refused");
        assert!(refused.to_string().contains("interrupted: run `state cleanup`"), "{refused}");
        again(&store, &state_of(&store, kind)).expect("done again");
        drop(Pinset::with_whole_log(&store, &state_of(&store, kind)).expect("whole"));
    }
}

#[test]
fn an_import_can_be_repeated_after_a_crash() {
    for kept in 0..6 {
        let memory = Arc::new(cluster_datastore::MemoryStore::new());
        let store: Arc<dyn Datastore> = memory.clone();
        let state = state_of(&store, Kind::Disk);
        offline::import(&store, &state, &[peer(1)].into(), &mut pins(0..100)).expect("imported");

        let store: Arc<dyn Datastore> = Arc::new(memory.crash_keeping(kept));
        let state = state_of(&store, Kind::Disk);
        offline::import(&store, &state, &[peer(1)].into(), &mut pins(5..60)).expect("imported again");
        assert_eq!((state.len(), state.contains(&cid(1))), (Ok(55), Ok(false)));
    }
}

#[test]
fn backups_are_complete_and_rotated() {
    let folder = tempfile::tempdir().expect("a folder");
    let state = Arc::new(DsState::empty(MemoryStore::volatile()));
    let pinset = Pinset::stored(Arc::clone(&state) as _);
    assert_eq!(offline::backup(&pinset, folder.path(), 3).expect("none"), None, "an empty pinset needs none");
    for round in 1..=5u64 {
        state.replace(&mut pins(0..round), None).expect("replaced");
        offline::backup(&pinset, folder.path(), 3).expect("written");
    }

    let lines = |number: usize| {
        let text = std::fs::read_to_string(folder.path().join(format!("raft.old.{number}.json"))).expect("a backup");
        let pins: Vec<Pin> = text.lines().map(|line| serde_json::from_str(line).expect("a pin")).collect();
        pins.len()
    };
    assert_eq!([lines(0), lines(1), lines(2)], [5, 4, 3]);
    let count = || std::fs::read_dir(folder.path()).expect("a folder").count();
    assert_eq!(count(), 3);

    offline::backup(&pinset, folder.path(), 1).expect("written");
    assert_eq!((lines(0), count()), (5, 1), "fewer are kept from now on");
}
