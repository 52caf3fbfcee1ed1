//! The folders and the compactions of earlier versions.

use super::peer::{Peer, pin, put, settings};
use super::plain::Plain;
use cluster_core::crdt::Settings;
use cluster_core::crdt::bridge::delta::Delta;
use cluster_core::crdt::bridge::stamp::Stamp;
use cluster_core::crdt::migration::Migration;
use cluster_core::crdt::set::Space;
use cluster_datastore::MemoryStore;
use cluster_testkit::chance::numbered_cid;
use cluster_types::protobuf::Writer;
use cluster_types::store::{Batch, Datastore, DatastoreRead, Table};
use std::time::Duration;

/// Converts a store. `is_killed` says whether the process ends after this many batches.
pub(super) fn converted(store: MemoryStore, is_killed: impl Fn(usize) -> bool) -> MemoryStore {
    let mut batches = 0;
    while let Some(mut migration) =
        Migration::open(&store, Settings { page_rows: 3, ..Settings::default() }).expect("opened")
    {
        migration.check(&store).expect("whole");
        while let Some(batch) = migration.next(&store).expect("read") {
            store.write(batch).expect("written");
            batches += 1;
            if is_killed(batches) {
                break;
            }
        }
    }
    store.copy()
}

fn upgraded(folder: MemoryStore, number: u64) -> Peer {
    Peer::open(converted(folder, |_| false), settings(number), Duration::ZERO)
}

fn change(folder: &MemoryStore, fill: impl FnOnce(&mut Batch)) {
    let mut batch = Batch::new();
    fill(&mut batch);
    folder.write(batch).expect("written");
}

/// A peer that has written one node for each of these pins.
fn earlier(generation: u32, pins: std::ops::Range<u64>) -> Plain {
    let mut plain = Plain::default();
    plain.stamp = Some(Stamp { generation, author: 7 + u64::from(generation), ..Stamp::default() });
    for number in pins {
        plain.change(numbered_cid(number), Some(pin(number, &number.to_string()).to_proto()));
    }
    plain
}

/// What is left of `earlier(0, 0..3)` after pin 0 was removed, and a compaction. Also returns the seal.
fn compacted() -> (Plain, Vec<u8>) {
    let (mut plain, mut author, mut seal) = (earlier(1, 1..3), Writer::default(), Writer::default());
    [(1, 7), (3, 0), (4, 3)].into_iter().for_each(|(field, number)| author.required_number(field, number));
    seal.bytes(1, &author.0);
    plain.stamp.as_mut().expect("stamped").seal = Some(seal.0.clone());
    plain.write(Delta::default());
    (plain, seal.0)
}

#[test]
fn a_conversion_survives_a_kill_after_any_batch() {
    let mut plain = earlier(0, 0..9);
    plain.change(numbered_cid(1), Some(pin(1, "changed").to_proto()));
    plain.change(numbered_cid(2), None);
    let mut whole = upgraded(plain.folder(), 1);
    assert_eq!((whole.pinset(), whole.store.last(Table::CrdtElements)), (plain.pinset(), Ok(None)));
    for killed_at in 1..12 {
        let mut peer = upgraded(converted(plain.folder(), |batches| batches == killed_at), 2);
        assert_eq!((peer.rows(Space::Pins), peer.pinset()), (whole.rows(Space::Pins), plain.pinset()));
        assert_eq!((peer.pull(&mut whole), peer.heads()), (0, plain.heads()), "nothing is fetched or written again");
    }
}

#[test]
fn the_pins_of_a_damaged_block_are_converted_but_a_folder_that_lacks_rows_is_not() {
    let plain = earlier(0, 0..3);
    let [damaged, lacking] = [plain.folder(), plain.folder()];
    change(&damaged, |batch| batch.put(Table::CrdtBlocks, vec![0; 8], vec![7, 255]));
    assert_eq!(upgraded(damaged, 1).pinset(), plain.pinset());

    change(&lacking, |batch| batch.delete(Table::CrdtElements, numbered_cid(1).sort_key()));
    let checked = Migration::open(&lacking, Settings::default()).expect("opened").expect("needed").check(&lacking);
    assert!(checked.is_err_and(|error| error.to_string().contains("only 2 of its 3 pins")));
}

#[test]
fn a_folder_that_has_missed_a_compaction_brings_back_nothing_and_keeps_its_own_pins() {
    let ((plain, seal), mut absent) = (compacted(), earlier(0, 0..3));
    absent.stamp = None;
    absent.change(numbered_cid(5), Some(pin(5, "alone").to_proto()));
    let folder = plain.folder();
    change(&folder, |batch| batch.put(Table::CrdtMeta, "seen", seal));
    let (mut current, mut absent) = (upgraded(folder, 1), upgraded(absent.folder(), 2));
    current.pull(&mut absent);
    absent.pull(&mut current);
    assert_eq!([current.names(), absent.names()], [["1", "2", "alone"]; 2]);
}

#[test]
fn a_seal_that_arrives_after_the_upgrade_is_applied() {
    let ((mut plain, _), mut peer) = (compacted(), upgraded(earlier(0, 0..3).folder(), 1));
    peer.rest();
    peer.edit([put(5, "new")]);
    plain.change(numbered_cid(1), None);
    plain.meet(&mut peer);
    assert_eq!(peer.names(), ["2", "new"]);
    let generation = |node| plain.nodes[node].1.delta.stamp.as_ref().map(|stamp| stamp.generation);
    assert!(
        plain.living(numbered_cid(5)).any(|(.., node)| generation(node) == Some(1)),
        "earlier versions ignore the pin"
    );
    assert!(!plain.unpinned.contains(&numbered_cid(2)));
}
