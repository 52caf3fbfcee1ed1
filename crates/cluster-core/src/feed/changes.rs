//! The events that a change of one CID causes.

use super::Entry;
use cluster_types::event::EventKind;
use cluster_types::{Owner, Pin, PinType, Requests};
use std::collections::BTreeSet;

/// The event of the combined pin, from its stored forms and its values before and after the change.
pub(crate) fn of_pin(sort_key: &[u8], stored: [Option<&[u8]>; 2], pins: [Option<Pin>; 2]) -> Option<Entry> {
    event([EventKind::PinAdded, EventKind::PinChanged, EventKind::PinRemoved], sort_key, stored, pins)
}

/// If only one owner is concerned, the event of the pin is that of the request too. Otherwise each request that has
/// changed gets its own.
pub(crate) fn with_requests(of_pin: Option<Entry>, before: &Requests, after: &Requests) -> Vec<Entry> {
    // The owners of the parts of sharded content are no users.
    if before.by_owner.values().chain(after.by_owner.values()).all(|pin| pin.kind.is_part()) {
        return of_pin.into_iter().collect();
    }
    let owners: BTreeSet<&Owner> = before.by_owner.keys().chain(after.by_owner.keys()).collect();
    if let (1, Some(&owner)) = (owners.len(), owners.first()) {
        return of_pin.map(|entry| Entry { owner: owner.clone(), ..entry }).into_iter().collect();
    }
    let changed = owners.into_iter().filter(|owner| before.by_owner.get(owner) != after.by_owner.get(owner));
    let of_pin = of_pin.map(|entry| Entry { removed: Vec::new(), ..entry });
    of_pin.into_iter().chain(changed.filter_map(|owner| of_request(owner, before, after))).collect()
}

/// Whether an event adds or removes the very version of a request that was removed before.
pub(super) fn repeats(entry: &Entry, removal: &Entry) -> bool {
    let subjects = [entry.cid.map(|cid| cid.sort_key()).unwrap_or_default(), entry.owner.as_str().into()];
    let adds = |subject: &Vec<u8>| entry.id == Entry::new(entry.kind, &[b"+", subject, &removal.removed]).id;
    entry.removed == removal.removed || subjects.iter().any(adds)
}

fn of_request(owner: &Owner, before: &Requests, after: &Requests) -> Option<Entry> {
    let kinds = [EventKind::RequestAdded, EventKind::RequestChanged, EventKind::RequestRemoved];
    let pins = [before.of(owner), after.of(owner)];
    let [old, new] = pins.each_ref().map(|pin| pin.as_ref().map(Pin::to_proto));
    let mut entry = event(kinds, owner.as_str().as_bytes(), [old.as_deref(), new.as_deref()], pins)?;
    // Pinning again takes the place of uploads, and removes nothing.
    let shared = [before, after].map(|requests| requests.by_owner.get(&Owner::SHARED));
    let is_covered = before.by_owner.get(owner).zip(shared[1]).is_some_and(|(old, new)| !keeps_less(old, new));
    if owner.is_replaceable() && is_covered && shared[0] != shared[1] {
        entry.removed.clear();
    }
    Some(Entry { owner: owner.clone(), ..entry })
}

/// No change makes a pin direct. So it was removed and made again, and a merge or a snapshot has brought both at once.
fn keeps_less(old: &Pin, new: &Pin) -> bool {
    old.max_depth != 0 && new.max_depth == 0 && new.kind == PinType::Data
}

fn event(
    [added, changed, removed]: [EventKind; 3],
    subject: &[u8],
    [before, after]: [Option<&[u8]>; 2],
    pins: [Option<Pin>; 2],
) -> Option<Entry> {
    let was_removed = matches!(&pins, [Some(old), Some(new)] if keeps_less(old, new));
    // With crdt, the same version of a pin can be new at one peer and a change at another. It has one ID at both.
    let (kind, pin, tag, stored) = match pins {
        _ if before == after => return None,
        [None, Some(pin)] => (added, pin, b"+", after?),
        [Some(_), Some(pin)] => (changed, pin, b"+", after?),
        [Some(pin), None] => (removed, pin, b"-", before?),
        [None, None] => return None,
    };
    let removed = if kind == removed || was_removed { before?.to_vec() } else { Vec::new() };
    Some(Entry { cid: Some(pin.cid), name: pin.options.name, removed, ..Entry::new(kind, &[tag, subject, stored]) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Cid, PinMode, PinOptions};

    #[test]
    fn a_recursive_request_goes_to_the_trash_if_a_direct_one_takes_its_place() {
        let pin = |mode| Pin::new(Cid(Default::default()), PinOptions { mode, ..PinOptions::default() });
        let recursive = pin(PinMode::Recursive).to_proto();
        let after = Requests::shared(pin(PinMode::Direct));
        for owner in [Owner::SHARED, Owner::from_text("upload:ada")] {
            let before =
                Requests { by_owner: [(owner.clone(), pin(PinMode::Recursive))].into(), allocations: Vec::new() };
            let direct = pin(PinMode::Direct).to_proto();
            let stored = [Some(&recursive[..]), Some(&direct[..])];

            let entries = with_requests(of_pin(b"", stored, [before.pin(), after.pin()]), &before, &after);

            let removals = entries.into_iter().filter(|entry| !entry.removed.is_empty());
            assert_eq!(Vec::from_iter(removals.map(|it| (it.owner, it.removed))), [(owner, recursive.clone())]);
        }
    }
}
