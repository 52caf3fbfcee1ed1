//! Turns edits into changes. An edit removes exactly the additions that this peer has at that moment.
//!
//! A change lists all additions that are left in its row. So whoever learns that one request is gone also learns of the
//! others, and no pin vanishes for a moment, in whatever order updates arrive.

use super::dot::Dot;
use super::message::Change;
use super::{Addition, Changes, Dots, HEIGHT_MAX, Row, Step, value_of};
use bytes::Bytes;
use cluster_types::store::StoreError;
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, PinOptions};

impl Step<'_> {
    /// Applies edits of this set, and logs them.
    pub(in crate::crdt) fn edit(&mut self, edits: Vec<Edit>) -> Result<(), StoreError> {
        let (mut changes, mut first) = (Changes::default(), self.set.next);
        for (actor, edit) in edits.into_iter().map(Edit::split) {
            let key = Bytes::from(match &edit {
                Edit::Record(key, _) => [key.as_bytes(), &[0]].concat(),
                edit => edit.cid().as_ref().map(Cid::sort_key).unwrap_or_default(),
            });
            let by = actor.to_text();
            // A change names one user.
            if changes.get(&key).is_some_and(|change| change.by != by) {
                self.write_edited(std::mem::take(&mut changes), first)?;
                first = self.set.next;
            }
            let (change, is_new) = changes.of(&key);
            if is_new {
                change.by = by;
                change.added = self.row(&key)?;
                change.removed = change.added.dots().collect();
            }
            self.edit_row(&mut change.added, edit);
        }
        self.write_edited(changes, first)
    }

    /// `first` is the dot of the first addition that the edits have made.
    pub(super) fn write_edited(&mut self, mut changes: Changes, first: Dot) -> Result<(), StoreError> {
        changes.list.retain_mut(|Change { added, removed, .. }| {
            let is_changed = !added.dots().eq(removed.iter().copied());
            removed.retain(|dot| !added.contains(*dot));
            is_changed
        });
        let next = self.set.next;
        let seen = (next != first).then(|| Dots::range(first.author, first.counter, next.counter - 1));
        self.write(changes.list, seen.into_iter().collect())
    }

    pub(super) fn edit_row(&mut self, row: &mut Row, edit: Edit) {
        let higher = (self.set.head.height.max(row.height()) + 1).min(HEIGHT_MAX);
        match edit {
            Edit::Request(owner, pin) => {
                row.0.retain(|addition| addition.owner.is_some());
                self.replace(row, Some(owner), higher, value_of(pin.cid, &pin.to_proto()));
            }
            Edit::Withdraw(cid, owner) => {
                let peers = |row: &Row| row.requests(cid).unwrap_or_default().allocations;
                let before = peers(row);
                row.0.retain(|addition| addition.owner.as_ref() != Some(&owner));
                if peers(row) != before {
                    self.place(row, cid, before, 0);
                }
            }
            Edit::By(_, edit) => self.edit_row(row, *edit),
            Edit::Place(cid, peers) => {
                // More peers than the requests allow are meant, as while a holder is replaced. No cut must undo that.
                let count = i32::try_from(peers.len()).unwrap_or(i32::MAX);
                let most = row.requests(cid).ok().and_then(|all| Some(all.pin()?.options.replication_factor_max));
                self.place(
                    row,
                    cid,
                    peers,
                    if most.is_some_and(|most| (1..count).contains(&most)) { count } else { 0 },
                );
            }
            Edit::Record(_, Some(value)) => self.replace(row, Some(Owner::SHARED), higher, value.into()),
            Edit::Unpin(_) | Edit::Record(_, None) => row.0.clear(),
        }
        if !row.has_request() {
            row.0.clear();
        }
    }

    /// The placement can have `allowed` peers, whatever the requests say.
    fn place(&mut self, row: &mut Row, cid: Cid, allocations: Vec<PeerId>, allowed: i32) {
        if row.has_request() {
            let options = PinOptions { replication_factor_max: allowed, ..PinOptions::default() };
            let pin = Pin { allocations, ..Pin::new(cid, options) };
            self.replace(row, None, row.height(), value_of(cid, &pin.to_proto()));
        }
    }

    fn replace(&mut self, row: &mut Row, owner: Option<Owner>, height: u64, value: Bytes) {
        row.0.retain(|addition| addition.owner != owner);
        self.add(row, owner, height, value);
    }

    pub(super) fn add(&mut self, row: &mut Row, owner: Option<Owner>, height: u64, value: Bytes) {
        row.insert(Addition { dot: self.set.next, height, owner, value });
        self.set.next.counter += 1;
    }
}
