//! Simulates compaction at every possible moment. Peers are cut off for longer than the retention, alone or together;
//! they crash, join, are removed and return; some start as an earlier version, and one may never compact (`plain`).

mod concurrent;
mod equal;
mod holes;
mod joining;
mod observed;
mod packed;
mod peer;
mod plain;
mod returning;
mod split;
mod world;

use self::world::{Fault, Tally, World};
use crate::seeds;

#[test]
fn sim_compaction_keeps_the_acknowledged_changes() {
    let first = std::env::var("CLUSTER_SIM_FIRST").ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    let (count, mut tally, mut failed) = (seeds(100), Tally::default(), Vec::new());
    for seed in first..first + count {
        if let Err(wrong) = World::new(seed, Fault::None, &mut tally).run() {
            failed.push(format!("seed {seed}: {wrong}"));
            assert!(failed.len() < 30, "{}", failed.join("\n"));
        }
    }
    println!("{count} seeds of compaction: {tally:?}");
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(count < 100 || tally.compactions > count && tally.late_pins > 0 && tally.plain_joins > 0, "{tally:?}");
}

#[test]
fn sim_planted_faults_of_compaction_are_noticed() {
    for fault in [Fault::NoMajority, Fault::HidesEarlierVersions, Fault::RepeatsAuthors] {
        let noticed = (0..400).any(|seed| World::new(seed, fault, &mut Tally::default()).run().is_err());
        assert!(noticed, "{fault:?} goes unnoticed");
    }
}
