//! The trash of a cluster in which a peer has missed changes.

use super::cluster::{Cluster, cid, copies};
use super::peer::{Peer, Setup, setup};
use super::raft::founded_by;
use cluster_component::component::{Accounts as _, Basis, Decision, Pins as _, Verdict};
use cluster_component::ports::Clock as _;
use cluster_raft::RaftConfig;
use cluster_types::trash::{Remains, Removed, TrashQuery};
use cluster_types::{Edit, Owner, Pin, PinMode, PinOptions, Requests};
use futures::TryStreamExt;
use std::time::Duration;

/// Clusters whose logs are short, so that a peer which returns gets a snapshot or a merge.
fn clusters() -> impl Iterator<Item = Cluster> {
    let raft = RaftConfig { snapshot_threshold: 4, trailing_logs: 1, ..founded_by(3) };
    [Some(raft), None].into_iter().map(|raft| {
        println!("raft: {}", raft.is_some());
        Cluster::of(3, &Setup { raft, trims: true, repins: false, ..setup(1, 1) })
    })
}

fn pin(cluster: &Cluster, options: PinOptions) {
    cluster.ask(0, |c| async move { c.pin(Pin::new(cid(1), options)).await }).expect("pinned");
    cluster.run(5);
}

fn unpin(cluster: &Cluster, item: u8) {
    cluster.ask(0, move |c| async move { c.unpin(&cid(item)).await }).expect("unpinned");
    cluster.run(5);
}

/// Pins and unpins the CID while the last peer is down. Returns what that peer has recorded after its return.
fn miss(cluster: &mut Cluster, options: PinOptions) -> Pin {
    cluster.change(2, Peer::stop);
    cluster.run(60);
    pin(cluster, options);
    unpin(cluster, 1);
    for item in 2..40 {
        cluster.pin(0, item);
        unpin(cluster, item);
    }
    cluster.change(2, Peer::start);
    cluster.run(120);
    let recorded = cluster.ask(2, |c| async move { c.removed_terms(vec![(cid(1), Owner::SHARED)]).await });
    recorded.expect("an answer").remove(0).expect("a removal").pin
}

fn listed(cluster: &Cluster, number: usize) -> Removed {
    let mut query = TrashQuery::default();
    query.cid = Some(cid(1));
    cluster.ask(number, |c| c.trash(query).try_concat()).expect("a list").remove(0)
}

#[test]
fn a_peer_that_has_missed_a_renewal_restores_the_renewed_pin() {
    for mut cluster in clusters() {
        let now = cluster.peers[0].clock.now().wall.trunc_secs();
        let [soon, later] = [3_600, 7_200].map(|secs| now.saturating_add(Duration::from_secs(secs)));
        pin(&cluster, PinOptions { expire_at: soon, mode: PinMode::Direct, ..copies(1) });
        assert_eq!(miss(&mut cluster, PinOptions { expire_at: later, ..copies(2) }).options.expire_at, soon);

        let removed = listed(&cluster, 2);
        cluster.ask(2, |c| async move { c.restore(removed, false).await }).expect("restored");
        cluster.run(5);

        let pin = cluster.stored(2, 1).expect("restored");
        assert_eq!((pin.options.expire_at, pin.options.replication_factor_min, pin.max_depth), (later, 2, -1));
    }
}

#[test]
fn a_member_that_knows_only_an_earlier_request_does_not_change_the_trash() {
    for mut cluster in clusters() {
        pin(&cluster, copies(3));
        unpin(&cluster, 1);
        assert_eq!(miss(&mut cluster, copies(1)).options.replication_factor_min, 3);

        assert_eq!(listed(&cluster, 0).pin.options.replication_factor_min, 1);
    }
}

#[test]
fn content_is_not_called_gone_while_a_member_is_down_that_has_lost_its_pin_to_a_repair() {
    let mut cluster = Cluster::of(3, &setup(1, 1));
    cluster.peers[..2].iter().for_each(|peer| peer.daemon.hold(cid(1)));
    let pinned = cluster.pin_at(0, 1, cluster.id(2));
    cluster.run(5);
    cluster.crash(2);
    let (consensus, moved) = (cluster.peers[0].consensus(), Edit::Place(pinned.cid, vec![cluster.id(1)]));
    cluster.ask(0, |_| async move { consensus.log_edits(vec![moved]).await }).expect("logged");
    cluster.run(60);
    unpin(&cluster, 1);

    let removed = listed(&cluster, 0);
    let restored = cluster.ask(0, |c| async move { c.restore(removed, true).await }).expect("planned");

    assert_eq!(restored.content, Remains::Unknown);
}

#[test]
fn a_restore_looks_at_the_other_members_if_a_collection_takes_the_content_of_its_holder() {
    for (has_other, expected) in [(true, Remains::Stored), (false, Remains::Gone)] {
        let cluster = Cluster::of(3, &setup(1, 1));
        let store = |at: usize| cluster.peers[at].daemon.world().blocks.insert(cid(1), Default::default());
        store(1);
        cluster.pin_at(0, 1, cluster.id(1));
        cluster.run(5);
        unpin(&cluster, 1);
        if has_other {
            store(2);
        }
        cluster.peers[1].daemon.world().is_collecting = true;

        let removed = listed(&cluster, 0);
        let restored = cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("restored");

        assert_eq!((restored.content, restored.error.as_str()), (expected, ""));
    }
}

#[test]
fn content_whose_blocks_are_spread_over_the_members_is_not_gone() {
    for (lost_leaves, expected) in [(0, Remains::Unknown), (1, Remains::Gone)] {
        let cluster = Cluster::of(3, &setup(1, 1));
        let mut blocks = super::uploads::blocks(1);
        let root = blocks.pop().expect("a root");
        let cid = root.cid;
        cluster.ask(0, move |c| async move { c.pin(Pin::new(cid, copies(1))).await }).expect("pinned");
        cluster.run(5);
        cluster.ask(0, move |c| async move { c.unpin(&cid).await }).expect("unpinned");
        cluster.run(5);
        cluster.peers[1].daemon.world().blocks.insert(cid, root.data);
        cluster.peers[1].daemon.world().has_only_roots = true;
        cluster.peers[2].daemon.world().blocks.extend(blocks.into_iter().map(|block| (block.cid, block.data)));
        let first_leaves = super::uploads::blocks(1).into_iter().take(lost_leaves);
        first_leaves.for_each(|leaf| drop(cluster.peers[2].daemon.world().blocks.remove(&leaf.cid)));

        let removed = cluster.ask(0, |c| c.trash(TrashQuery::default()).try_concat()).expect("a list").remove(0);
        let restored = cluster.ask(0, |c| async move { c.restore(removed, false).await }).expect("restored");

        assert_eq!(restored.content, expected);
    }
}

#[test]
fn a_peer_that_has_never_had_a_removed_pin_names_a_member_that_can_restore_it() {
    for mut cluster in clusters() {
        pin(&cluster, copies(1));

        miss(&mut cluster, copies(1));

        let check = |at| cluster.ask(at, |c| async move { c.check_trash(TrashQuery::default()).await });
        assert_eq!(check(0), Ok(None));
        let mut by_time = TrashQuery::default();
        by_time.cid = Some(cid(1));
        by_time.until = Some(listed(&cluster, 0).removed_at);
        assert!(
            cluster.ask(2, |c| async move { c.check_trash(by_time).await }).expect("asked").is_some(),
            "it has another time"
        );
        assert!(check(2).expect("asked").expect("it lacks some").error.contains("repeat the restore at the peer"));
    }
}

#[test]
fn a_restore_of_many_pins_is_not_called_complete_while_a_member_is_down() {
    for mut cluster in clusters() {
        pin(&cluster, copies(1));
        unpin(&cluster, 1);
        cluster.crash(2);
        cluster.run(300);

        let checked = [None, Some(cid(1))].map(|cid| {
            let mut query = TrashQuery::default();
            query.cid = cid;
            cluster.ask(0, |c| async move { c.check_trash(query).await }).ok()
        });

        assert_eq!(checked, [None, Some(None)]);
    }
}

#[test]
fn an_entry_is_not_restored_after_a_later_removal_of_its_request() {
    for cluster in clusters() {
        let entries = ["preview", "release"].map(|name| {
            pin(&cluster, PinOptions { name: name.into(), ..copies(1) });
            unpin(&cluster, 1);
            listed(&cluster, 2)
        });

        let restore = |removed| cluster.ask(2, |c| async move { c.restore(removed, false).await }).expect("an answer");
        assert_eq!(entries.map(|removed| restore(removed).error.is_empty()), [false, true]);

        cluster.run(5);
        assert_eq!(cluster.stored(0, 1).expect("restored").options.name, "release");
    }
}

#[test]
fn raft_refuses_a_decision_from_before_a_pin_that_came_and_went() {
    let cluster = clusters().next().expect("raft");
    let consensus = cluster.peers[2].consensus();
    let before = consensus.position();
    pin(&cluster, copies(1));
    unpin(&cluster, 1);

    let edits = vec![Edit::Request(Owner::SHARED, Pin::new(cid(1), copies(-1)))];
    let decision = Decision::new(vec![Basis::of(cid(1), &Requests::default())], edits);
    let both = [before, consensus.position()].map(|position| Decision { position, ..decision.clone() });
    let verdicts = cluster.ask(2, |_| async move { consensus.log_decisions(both.into()).await });

    assert_eq!(verdicts, Ok(vec![Verdict::Outdated, Verdict::Applied]));
}
