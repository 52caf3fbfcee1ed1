//! Runs whole clusters in simulated worlds. Messages are late, lost, duplicated and out of order; peers are
//! disconnected, crash and lose what was not synced, have wrong clocks, and disks that are slow, full or fail, and
//! tasks that panic. Each seed runs with crdt and with raft. After each step, the invariants that must
//! always hold are checked; after the faults have ended, also those that must hold in a healthy cluster. Then the
//! calls of the clients must explain the pinset, and their uploads must be readable. The clients pin, upload, shard,
//! update, link files from folders, follow a name, restore from the trash, import, run jobs and purge; one is a tenant.
//! Clusters with embedded nodes make backups meanwhile, which new clusters restore.
//!
//! If a world fails, it prints its seed and its history. `cargo xtask sim 1 <seed>` runs it again.

mod backups;
mod clients;
mod cluster;
mod content;
mod derived;
mod disk;
mod embedded;
mod events;
mod exports;
mod folders;
mod follow;
mod followers;
mod gc;
mod health;
mod invitations;
mod jobs;
mod log;
mod lost_peers;
mod membership;
mod minimums;
mod names;
mod oracle;
mod own_writes;
mod peer;
mod placement;
mod raft;
mod replacements;
mod requests;
mod scattered;
mod scenarios;
mod settings;
mod shards;
mod sizes;
mod trash;
mod unsent;
mod uploads;
mod waits;
mod workers;
mod world;

use world::{Planted, World};

/// The default number of seeds. `cargo xtask sim N` runs another number.
const SEEDS: u64 = 60;

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().and_then(|text| text.parse().ok())
}

/// The consensus of a world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Crdt,
    Raft,
}

/// Runs the seeds on as many threads as there are cores. Each world runs on one thread. Returns the failures.
fn run_seeds(first: u64, count: u64, live: impl Fn(u64) -> Result<(), String> + Sync) -> Vec<String> {
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let failure = |seed| {
        let lived = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| live(seed)));
        lived.unwrap_or_else(|_| Err(format!("seed {seed} panicked"))).err()
    };
    let run =
        |thread: u64| (first + thread..first + count).step_by(threads as usize).filter_map(failure).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|thread| scope.spawn(move || run(thread))).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("panics are caught")).collect()
    })
}

/// Runs as many seeds as `variable` says, and fails if one of them does.
fn check_seeds(variable: &str, live: impl Fn(u64) -> Result<(), String> + Sync) {
    let (first, count) = (number("CLUSTER_SIM_FIRST").unwrap_or(0), number(variable).unwrap_or(SEEDS));
    let failures = run_seeds(first, count, live);
    assert!(failures.is_empty(), "{} of {count} worlds failed:\n{}", failures.len(), failures.join("\n"));
    println!("{count} worlds from seed {first} on passed");
}

#[test]
fn sim_clusters_with_crdt_heal_and_lose_nothing() {
    check_seeds("CLUSTER_SIM_CLUSTERS", |seed| World::new(seed, Kind::Crdt, Planted::Nothing).live());
}

#[test]
fn sim_clusters_with_raft_heal_and_lose_nothing() {
    check_seeds("CLUSTER_SIM_CLUSTERS", |seed| World::new(seed, Kind::Raft, Planted::Nothing).live());
}

/// In this world, the pin of such an upload is removed before the follower hears of it.
#[test]
fn a_follower_that_nobody_trusts_gives_up_an_upload_that_is_not_its_own() {
    assert_eq!(World::new(7_567, Kind::Crdt, Planted::Nothing).live(), Ok(()));
}

/// A failure can be examined only if the same seed always gives the same history.
#[test]
fn sim_one_seed_has_one_history() {
    let history = |seed, kind| {
        let mut world = World::new(seed, kind, Planted::Nothing);
        (world.live(), world.mark())
    };
    for (seed, kind) in (1..=10).flat_map(|seed| [(seed, Kind::Crdt), (seed, Kind::Raft)]) {
        let (first, second) = (history(seed, kind), history(seed, kind));
        assert!(first.1.lines().len() > 10, "a world has a history");
        assert_eq!(first.1.lines(), second.1.lines(), "{kind:?}, seed {seed}");
        assert!(first == second, "{kind:?}, seed {seed}: the same lines, and other steps between them");
    }
}

/// At least one seed must notice each planted fault.
#[test]
fn sim_planted_faults_of_clusters_are_noticed() {
    for kind in [Kind::Crdt, Kind::Raft] {
        for planted in [Planted::LyingDisk, Planted::Apart, Planted::WetRun] {
            let noticed = (0..100).any(|seed| World::new(seed, kind, planted).live().is_err());
            assert!(noticed, "{planted:?} was not noticed with {kind:?}");
        }
    }
    let lacks_part =
        |seed| World::new(seed, Kind::Raft, Planted::LostShard).live().is_err_and(|why| why.contains("lacks its part"));
    assert!((0..100).any(lacks_part), "a lost shard was not noticed");
}
