//! The rows of all tables: the engine's files, and the buffers with the changes that are not in them yet.

use super::buffer::{Bounds, Buffer, Cursor, Order};
use super::damage::Damage;
use super::internals;
use super::internals::lookup::Lookup;
use super::internals::runs::{self, Entry};
use bytes::Bytes;
use cluster_types::store::{StoreError, Table, VisitRow};
use fjall::Keyspace;
use parking_lot::RwLock;
use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};

/// What a scan needs.
#[derive(Clone, Copy)]
pub(super) enum Reads {
    Rows,
    /// The values that it visits can be empty.
    Keys,
}

/// What readers and the threads in the background share.
pub(super) struct Tables {
    /// Those of [`Table::ALL`], unless they could not be created yet. Then the other ones that the store has, as of
    /// other versions.
    pub(super) keyspaces: Vec<OnceLock<Keyspace>>,
    pub(super) damage: Arc<Damage>,
    lookups: Vec<Lookup>,
    /// The one that gets the writes, and then the one that is being written to files, if there is one.
    buffers: RwLock<Arc<[Arc<Buffer>]>>,
}

impl Tables {
    pub(super) fn new(keyspaces: Vec<OnceLock<Keyspace>>, damage: Arc<Damage>) -> Self {
        let lookups = keyspaces.iter().map(|_| Lookup::default()).collect();
        Self { keyspaces, damage, lookups, buffers: RwLock::new(Arc::new([Arc::new(Buffer::empty())])) }
    }

    pub(super) fn existing(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.iter().filter_map(OnceLock::get)
    }

    /// Returns the damage that has caused this error of a table. `None`: the device has failed.
    pub(super) fn damage_behind(&self, at: usize, error: &lsm_tree::Error) -> Option<StoreError> {
        self.damage.explain(self.keyspaces[at].get()?, error)
    }

    pub(super) fn buffers(&self) -> Arc<[Arc<Buffer>]> {
        Arc::clone(&self.buffers.read())
    }

    /// Replaces all buffers by an empty one on top of this one.
    pub(super) fn seal(&self, sealed: Arc<Buffer>) {
        *self.buffers.write() = Arc::new([Arc::new(Buffer::empty()), sealed]);
    }

    /// Call this when the rows of the sealed buffer are in files.
    pub(super) fn drop_sealed(&self) {
        let mut buffers = self.buffers.write();
        *buffers = buffers[..1].into();
    }

    /// Changes the files of a table, if it exists. Every such change must go through this function.
    pub(super) fn change_files<T: Default, E>(
        &self,
        at: usize,
        change: impl FnOnce(&Keyspace) -> Result<T, E>,
    ) -> Result<T, E> {
        let Some(table) = self.keyspaces[at].get() else { return Ok(T::default()) };
        let changed = change(table)?;
        self.lookups[at].refresh(table);
        self.damage.files_changed(table);
        Ok(changed)
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> lsm_tree::Result<Option<Bytes>> {
        let copy = |value: Option<&[u8]>| value.map(Bytes::copy_from_slice);
        if let Some(changed) = self.buffers().iter().find_map(|buffer| buffer.of(table).get(key, copy)) {
            return Ok(changed);
        }
        let Some(keyspace) = self.keyspaces[table as usize].get() else { return Ok(None) };
        Ok(copy(self.lookups[table as usize].get(keyspace, key)?.as_deref()))
    }

    pub(super) fn scan(
        &self,
        table: Table,
        bounds: Bounds<'_>,
        order: Order,
        reads: Reads,
        visit: VisitRow<'_>,
    ) -> lsm_tree::Result<()> {
        let Some(keyspace) = self.keyspaces[table as usize].get() else { return Ok(()) };
        loop {
            let buffers = self.buffers();
            let cursors = buffers.iter().map(|buffer| buffer.of(table).scan(bounds, order));
            let cursors: Vec<_> = cursors.filter(|cursor| cursor.row().is_some()).collect();
            // Otherwise the files may have newer rows than the cursors.
            let are_current = || Arc::ptr_eq(&buffers, &self.buffers.read());
            if let (Order::Ascending, Some(runs)) = (order, self.lookups[table as usize].runs()) {
                if are_current() {
                    return merge(cursors, runs::scan(&runs, bounds)?, order, visit);
                }
                continue;
            }
            let files = internals::scan(keyspace, bounds, order, reads, &cursors);
            if are_current() {
                return merge(cursors, files, order, visit);
            }
        }
    }
}

/// Visits the rows of the cursors, of which the first is the newest, and the rows of the files that they do not hide.
fn merge(
    mut cursors: Vec<Cursor<'_>>,
    mut files: impl Iterator<Item = lsm_tree::Result<Entry>>,
    order: Order,
    visit: VisitRow<'_>,
) -> lsm_tree::Result<()> {
    let mut passed = Vec::new();
    'files: loop {
        let stored = files.next().transpose()?;
        while let Some((key, value)) =
            cursors.iter().filter_map(Cursor::row).min_by(|one, other| order.compare(one.0, other.0))
        {
            let side = stored.as_ref().map_or(Ordering::Less, |(stored, _)| order.compare(key, stored));
            if side.is_gt() {
                break;
            }
            if value.is_some_and(|value| visit(key, value).is_break()) {
                return Ok(());
            }
            key.clone_into(&mut passed);
            let have_it = cursors.iter_mut().filter(|cursor| cursor.row().is_some_and(|(key, _)| key == passed));
            have_it.for_each(Cursor::advance);
            if side.is_eq() {
                continue 'files;
            }
        }
        if stored.is_none_or(|(key, value)| value.is_some_and(|value| visit(&key, &value).is_break())) {
            return Ok(());
        }
    }
}
