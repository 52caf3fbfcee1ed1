//! After any faults, the search indexes have the rows of the pins, and replaying the change feed gives the pinset.

use cluster_core::feed::Log;
use cluster_core::search::index;
use cluster_types::Pin;
use cluster_types::event::EventKind;
use cluster_types::store::{DatastoreRead, DatastoreReadExt, Table};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

pub(super) fn check(store: &dyn DatastoreRead, pins: &[Pin]) -> Result<(), String> {
    // A peer whose disk failed at its first start has neither.
    let Some(log) = Log::load(store).expect("the disk works") else { return Ok(()) };
    let rows = store.page(Table::Search, Bound::Unbounded, usize::MAX).expect("the disk works");
    if !rows.iter().map(|(key, _)| key.to_vec()).eq(pins.iter().flat_map(index::keys).collect::<BTreeSet<_>>()) {
        return Err("the search indexes differ from the pinset".into());
    }
    let mut names = BTreeMap::new();
    for event in log.read(store, 0).expect("the disk works").expect("the log is short") {
        match event.kind {
            EventKind::PinAdded | EventKind::PinChanged => drop(names.insert(event.cid, event.event.name)),
            EventKind::PinRemoved => drop(names.remove(&event.cid)),
            _ => {}
        }
    }
    let is_same = names == pins.iter().map(|pin| (Some(pin.cid), pin.options.name.clone())).collect();
    if is_same { Ok(()) } else { Err(format!("the change feed gives another pinset: {names:?}")) }
}
