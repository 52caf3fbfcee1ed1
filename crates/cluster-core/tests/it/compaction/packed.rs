//! The stored form of pins before and after their first compaction.

use super::peer::Peer;
use cluster_core::crdt::delta::cid_of;
use cluster_core::crdt::keys::{KEY_VERSION, element_value, key_of_cid};
use cluster_core::crdt::replica::read_digest;
use cluster_core::crdt::{Event, LocalChange};
use cluster_types::store::{DatastoreRead, DatastoreReadExt, Table};
use cluster_types::{Pin, PinOptions};
use std::ops::Bound;

fn contains(peer: &Peer, table: Table, part: &[u8]) -> bool {
    let rows = peer.0.page(table, Bound::Unbounded, usize::MAX).expect("read");
    rows.iter().any(|(_, row)| row.windows(part.len()).any(|window| window == part))
}

#[test]
fn the_first_compaction_packs_the_pins_and_raises_the_version() {
    let (mut peer, mut newcomer, cid) = (Peer::new(1), Peer::new(2), cid_of(b"a"));
    let pin = Pin::new(cid, PinOptions { name: "a".into(), ..PinOptions::default() }).to_proto();
    let form = |peer: &Peer| {
        let version = peer.0.get(Table::CrdtMeta, KEY_VERSION).expect("read").expect("there")[0];
        let has_text = contains(peer, Table::CrdtBlocks, key_of_cid(&cid).as_bytes());
        (version, has_text, contains(peer, Table::CrdtElements, &cid.to_bytes()))
    };
    peer.step(Event::Local(vec![LocalChange::Put(cid, pin.clone())]));
    assert_eq!(form(&peer), (1, true, true));

    peer.change_and_compact();
    newcomer.hear(&peer);

    for packed in [&peer, &newcomer] {
        let row = packed.0.get(Table::CrdtElements, &cid.sort_key()).expect("read").expect("there");
        assert_eq!(Pin::from_proto(element_value(&row).expect("a row"), Some(cid)), Pin::from_proto(&pin, None));
        assert_eq!((form(packed), read_digest(&packed.0)), ((3, false, false), Ok(peer.1.pin_digest())));
    }
}
