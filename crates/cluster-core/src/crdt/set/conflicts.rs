//! Marks the elements that may have concurrent additions. A compaction reads the blocks of their additions, and needs
//! only the row of any other element.
//!
//! The marks are in the table of the tombstones, and have a generation as these do. So all versions that compact delete
//! them.

use super::Merge;
use crate::crdt::delta::Element;
use crate::crdt::keys::{Row, conflict_key, generation_of};
use crate::crdt::seen::fingerprint;
use crate::crdt::stamp::Generation;
use cluster_types::store::{StoreError, Table};

impl Merge<'_> {
    /// Returns the fingerprint of the value that an addition with this row key is about to replace.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn value_to_replace(&mut self, key: Vec<u8>) -> Result<Option<u64>, StoreError> {
        let row = self.row(&key)?;
        let value = row.as_ref().map(|row| fingerprint(&row.value));
        self.expect_addition(key, row);
        Ok(value)
    }

    /// Whether the element with this row key may have concurrent additions, according to the store.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn has_conflict(&self, key: &[u8]) -> Result<bool, StoreError> {
        let is_marked = |key| self.store.get(Table::CrdtTombs, &conflict_key(key)).map(|row| row.is_some());
        Ok(is_marked(key)? || is_marked(&[])?)
    }

    /// Marks all elements, until this generation is forgotten.
    pub fn assume_conflicts(&mut self, generation: Generation) {
        self.conflicts.insert(conflict_key(&[]), generation);
    }

    /// Drops the marks of this merge, which versions without compaction do not write.
    pub fn ignore_conflicts(&mut self) {
        self.conflicts.clear();
    }

    /// Marks an element, unless its new addition has the value of the row or replaces it. The row lists the new
    /// addition already.
    pub(super) fn note_conflict(&mut self, key: &[u8], row: &Row, added: &Element, wins: bool) {
        let [_, .., last] = row.adders[..] else { return };
        if added.value != row.value && !(wins && added.replaced_value() == Some(fingerprint(&row.value))) {
            self.conflicts.insert(conflict_key(key), generation_of(last));
        }
    }
}
