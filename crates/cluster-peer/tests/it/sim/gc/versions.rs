//! What a garbage collection and a drain keep of replaced versions.

use super::*;

/// Two embedded peers that hold the files 0 and 1, each for a user of its own. Nobody has the other files.
struct Replacing {
    cluster: Cluster,
    /// The peer that is called.
    at: usize,
}

impl Replacing {
    fn new() -> Self {
        let this = Self { cluster: Cluster::of(2, &Setup { embeds: true, ..setup(-1, -1) }), at: 0 };
        for (number, user) in [(0, "ann"), (1, "bob")] {
            store(&this.cluster, 0, file(number));
            this.request(user, number, Purpose::Pin).expect("pinned");
        }
        this.cluster.run(30);
        this
    }

    fn request(&self, user: &str, number: u8, purpose: Purpose) -> Result<Pin, ClusterError> {
        let owner = Owner::user(user);
        let pin = Pin::new(root(number), PinOptions::default());
        self.cluster.ask(self.at, move |c| async move { c.request(owner, pin, purpose).await })
    }

    fn replace(&self, user: &str, old: u8, new: u8) -> Result<(), ClusterError> {
        let replacement = moving(Owner::user(user), root(old), root(new));
        self.cluster.ask(self.at, move |c| async move { c.replace(replacement).await }).map(drop)
    }

    /// Whether the first peer has the files 0 and 1 after a collection.
    fn kept(&self) -> [bool; 2] {
        self.cluster.run(5);
        collect(&self.cluster);
        [0, 1].map(|number| self.cluster.peers[0].node.as_ref().and_then(|node| node.has(&file(number))) == Some(true))
    }
}

#[test]
fn sim_the_versions_that_several_owners_replace_by_one_pin_all_stay() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    world.replace("bob", 1, 2).expect("replaced");
    assert_eq!(world.kept(), [true, true]);

    store(&world.cluster, 0, file(2));
    world.cluster.run(900);

    assert_eq!(world.kept(), [false, false]);
    let records = || world.cluster.peers[1].consensus().state().records("replaced/").expect("read").len();
    assert_eq!(records(), 2);
    world.cluster.run(2 * 3_600);
    assert_eq!(records(), 0);
}

#[test]
fn sim_nothing_is_collected_or_drained_while_a_replaced_version_lacks_its_root() {
    let world = Replacing::new();
    // The new version was here before, and was collected.
    world.cluster.ask(0, |c| async move { c.unpin(&root(1)).await }).expect("unpinned");
    world.cluster.run(5);
    world.cluster.ask(0, |c| async move { c.repo_gc().await }).expect("collected");
    world.replace("ann", 0, 1).expect("replaced");
    world.cluster.run(2 * 3_600);
    let collects = |at| world.cluster.ask(at, |c| async move { c.repo_gc_local().await }).is_ok();
    let damage_root = |at: usize| {
        let root = file(0).pop().expect("a root").data;
        for path in world.cluster.peers[at].node.iter().flat_map(|node| node.segments()) {
            let mut bytes = std::fs::read(&path).expect("read");
            if let Some(place) = bytes.windows(root.len()).position(|window| window == root) {
                bytes[place] ^= 1;
                std::fs::write(path, bytes).expect("written");
            }
        }
    };

    damage_root(0);
    world.cluster.run(700);
    let is_reported = || {
        let problems = world.cluster.ask(0, |c| async move { c.own_problems().await }).expect("an answer");
        problems.iter().any(|problem| problem.kind == cluster_types::problem::ProblemKind::ReplacedDamaged)
    };
    assert!(is_reported());
    assert_eq!([0, 1].map(collects), [false, true]);
    assert!(!drains(&world.cluster));

    store(&world.cluster, 0, file(0).split_off(file(0).len() - 1));
    assert_eq!(world.kept(), [true, false]);
    assert!(!is_reported());
}

#[test]
fn sim_a_repeated_request_keeps_the_version_that_it_replaces() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");

    world.request("ann", 2, Purpose::Pin).expect("pinned");
    world.replace("ann", 2, 2).expect("replaced");
    world.replace("ann", 1, 2).expect("replaced");

    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_a_holder_that_is_down_does_not_make_a_version_count_as_complete() {
    let mut world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    world.cluster.crash(1);

    world.replace("ann", 2, 3).expect("replaced");

    world.cluster.run(60);
    world.cluster.ask(0, |c| async move { c.repo_gc_local().await }).expect_err("the holder can have the new root");
    world.cluster.change(1, Peer::start);
    world.cluster.run(30);
    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_the_versions_that_two_sides_of_a_partition_replace_by_one_pin_stay_for_as_long_as_it_takes() {
    let mut world = Replacing::new();
    world.cluster.net.partition(&[&[world.cluster.id(0)], &[world.cluster.id(1)]]);
    for at in 0..2 {
        world.at = at;
        world.replace("ann", at as u8, 2).expect("replaced");
    }

    world.cluster.net.heal();
    world.cluster.run(60);
    world.replace("ann", 2, 3).expect("replaced");
    world.cluster.run(2 * 3_600);

    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_a_repeated_request_keeps_a_version_that_has_no_record() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    let consensus = world.cluster.peers[0].consensus();
    let keys = consensus.state().records("replaced/").expect("read").into_keys();
    let edits = keys.map(|key| Edit::Record(key, None)).collect();
    world.cluster.ask(0, |_| async move { consensus.log_edits(edits).await }).expect("logged");

    world.request("ann", 2, Purpose::Pin).expect("pinned");
    assert_eq!(world.kept(), [true, true]);

    world.replace("ann", 1, 2).expect("replaced");
    assert_eq!(world.kept(), [true, true]);
}

#[test]
fn sim_a_drain_waits_while_its_peer_keeps_a_replaced_version() {
    let world = Replacing::new();
    world.replace("ann", 0, 2).expect("replaced");
    let peer = world.cluster.id(0);
    let state =
        |order| world.cluster.ask(0, move |c| async move { c.peer_drain(peer, order).await }).expect("asked").state;

    state(Some(DrainOrder::Drain));
    world.cluster.run(1_200);
    assert_eq!(state(None), DrainState::Draining);

    world.cluster.ask(0, |c| async move { c.unpin(&root(2)).await }).expect("unpinned");
    world.cluster.run(60);
    assert_eq!(state(None), DrainState::Drained);
}

#[test]
fn sim_no_version_stays_that_came_before_a_complete_one() {
    let world = Replacing::new();
    world.replace("ann", 0, 1).expect("replaced");
    world.cluster.run(5);

    world.replace("ann", 1, 2).expect("replaced");

    assert_eq!(world.kept(), [false, true]);
}

#[test]
fn sim_a_pin_that_has_left_a_peer_can_still_need_the_version_that_it_replaces() {
    let mut cluster = Cluster::of(3, &Setup { embeds: true, ..setup(1, 1) });
    store(&cluster, 0, file(0));
    let placed = |item, peer| Pin {
        allocations: vec![cluster.id(peer)],
        ..Pin::new(root(item), crate::sim::cluster::copies(1))
    };
    let old = placed(0, 0);
    let mut new = placed(2, 1);
    new.timestamp = cluster.ask(0, |c| async move { c.pin(old).await }).expect("pinned").timestamp;
    new.options.pin_update = Some(root(0));
    cluster.run(30);
    let is_back = |cluster: &Cluster| {
        cluster.ask(2, |c| async move { c.has_pinset_from(Timestamp::from_unix(1 << 32, 0)).await })
    };
    assert_eq!(is_back(&cluster), Ok(true));

    cluster.ask(0, |c| async move { c.request(Owner::SHARED, new, Purpose::Verbatim).await }).expect("pinned");
    cluster.ask(0, |c| async move { c.unpin(&root(0)).await }).expect("unpinned");
    cluster.run(30);

    assert_eq!(is_back(&cluster), Ok(false), "a peer that has lost its datastore can have a part of it");
    store(&cluster, 2, file(0));
    assert_eq!(is_back(&cluster), Ok(true));
    let marks = cluster_core::tracker::ended::page(&*cluster.peers[2].store, None, 9).expect("read");
    assert_eq!(Vec::from_iter(marks.iter().map(|mark| mark.cid)), [root(0)]);
    let holder = cluster.id(0);
    cluster.crash(0);
    cluster.run(120);
    let progress = cluster.ask(1, move |c| async move { c.peer_drain(holder, None).await }).expect("an answer");
    assert_eq!(progress.only_copies, 1);
}
