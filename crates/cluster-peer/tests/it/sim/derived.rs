//! After any faults, the search indexes have the rows of the pins, and replaying the change feed gives the pinset.

use cluster_core::feed::Log;
use cluster_core::search::index;
use cluster_types::event::EventKind;
use cluster_types::store::{DatastoreRead, DatastoreReadExt, Table};
use cluster_types::{Pin, Requests};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

pub(super) fn check(store: &dyn DatastoreRead, requests: &[Requests]) -> Result<(), String> {
    // A peer whose disk failed at its first start has neither.
    let Some(log) = Log::load(store).expect("the disk works") else { return Ok(()) };
    let rows = store.page(Table::Search, Bound::Unbounded, usize::MAX).expect("the disk works");
    let pins: Vec<Pin> = requests.iter().filter_map(Requests::pin).collect();
    let mut keys: BTreeSet<Vec<u8>> = rows.iter().map(|(key, _)| key.to_vec()).collect();
    let has_pins = pins.iter().flat_map(index::keys).all(|key| keys.remove(&key));
    // The request of a user has the same rows after a prefix, and one for its CID.
    let of_users =
        requests.iter().flat_map(|all| all.by_owner.keys().filter(|o| o.is_user()).filter_map(|o| all.of(o)));
    let ends: Vec<Vec<u8>> = of_users
        .flat_map(|pin| index::keys(&pin).into_iter().chain([[b"c", &pin.cid.sort_key()[..]].concat()]))
        .collect();
    let has_users = ends.iter().all(|end| keys.iter().any(|key| key.ends_with(end)));
    if !has_pins || !has_users || keys.len() != ends.len() {
        return Err("the search indexes differ from the pinset".into());
    }
    let mut names = BTreeMap::new();
    let mut events = Vec::new();
    loop {
        let page = log.read(store, events.len() as u64).expect("the disk works").expect("no event is removed");
        if page.is_empty() {
            break;
        }
        events.extend(page);
    }
    for event in events {
        match event.kind {
            EventKind::PinAdded | EventKind::PinChanged => drop(names.insert(event.cid, event.event.name)),
            EventKind::PinRemoved => drop(names.remove(&event.cid)),
            // The reader must list the pinset again.
            EventKind::PinsetReplaced => return Ok(()),
            _ => {}
        }
    }
    let is_same = names == pins.iter().map(|pin| (Some(pin.cid), pin.options.name.clone())).collect();
    if is_same { Ok(()) } else { Err(format!("the change feed gives another pinset: {names:?}")) }
}
