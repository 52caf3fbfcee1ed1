//! The parts of purged content, which outlive its blocks, so that a repetition finds those that have stayed or returned.
//!
//! ```text
//! peer   "purged-part/" multihash CID   empty: its links are not known; 1: they are; 2: nor are they needed
//! ```

use cluster_core::purge::Parts;
use cluster_types::Cid;
use cluster_types::purge::{Links, Part};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use std::ops::ControlFlow;

pub(super) fn get(store: &dyn Datastore, content: &Cid) -> Result<Parts, StoreError> {
    let prefix = prefix(content);
    let mut parts = Parts::default();
    store.scan_prefix(Table::Peer, &prefix, &mut |key, row| {
        parts.extend(Cid::from_bytes(&key[prefix.len()..]).map(|cid| (cid, decode(row))));
        ControlFlow::Continue(())
    })?;
    Ok(parts)
}

/// A row changes only if more is known.
pub(super) fn add(store: &dyn Datastore, content: &Cid, parts: &[Part]) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    for (cid, links) in Parts::from_iter(parts.iter().copied()).iter() {
        let key = [prefix(content), cid.to_bytes()].concat();
        if store.get(Table::Peer, &key)?.is_none_or(|row| decode(&row) < links) {
            batch.put(Table::Peer, key, encode(links));
        }
    }
    store.write(batch).and_then(|()| store.sync())
}

fn prefix(content: &Cid) -> Vec<u8> {
    [&b"purged-part/"[..], &content.hash().to_bytes()].concat()
}

fn encode(links: Links) -> Vec<u8> {
    match links {
        Links::Unknown => Vec::new(),
        Links::Known => vec![1],
        Links::Optional => vec![2],
    }
}

fn decode(row: &[u8]) -> Links {
    match row {
        [1] => Links::Known,
        [2] => Links::Optional,
        _ => Links::Unknown,
    }
}
