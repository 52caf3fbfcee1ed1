//! A hash table in a temporary file, so that the memory of a job does not grow with the number of blocks. The file has no
//! name, and so vanishes even after a kill.

use ring::digest::{Context, SHA256};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub(crate) type Value = [u8; 24];

/// A slot has the hash of its key, and the value. That of an empty slot is zero.
const HASH_BYTES: usize = 16;
const SLOT_BYTES: usize = HASH_BYTES + size_of::<Value>();
type Slot = [u8; SLOT_BYTES];

const SLOTS_MIN: u64 = 1 << 10;

pub(crate) struct Table {
    folder: PathBuf,
    file: File,
    slots: u64,
    used: u64,
    /// Users choose CIDs, but cannot choose ones whose hashes collide.
    salt: [u8; 16],
}

impl Table {
    pub(crate) fn new(folder: &Path) -> io::Result<Self> {
        Ok(Self {
            folder: folder.into(),
            file: empty(folder, SLOTS_MIN)?,
            slots: SLOTS_MIN,
            used: 0,
            salt: rand::random(),
        })
    }

    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Value>> {
        Ok(self.find(self.hash(key))?.1)
    }

    /// Returns whether the key is new. Otherwise it keeps its value.
    pub(crate) fn insert(&mut self, key: &[u8], value: Value) -> io::Result<bool> {
        if self.used * 2 >= self.slots {
            self.grow()?;
        }
        let is_new = self.place(self.hash(key), value)?;
        self.used += u64::from(is_new);
        Ok(is_new)
    }

    fn hash(&self, key: &[u8]) -> u128 {
        let mut context = Context::new(&SHA256);
        context.update(&self.salt);
        context.update(key);
        u128::from_le_bytes(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")).max(1)
    }

    /// The position of the slot with this hash, or of the empty one where it belongs. Half of the slots are empty.
    fn find(&self, hash: u128) -> io::Result<(u64, Option<Value>)> {
        let mut number = hash as u64 % self.slots;
        let mut slot = [0; SLOT_BYTES];
        loop {
            let position = number * SLOT_BYTES as u64;
            self.file.read_exact_at(&mut slot, position)?;
            match split(&slot) {
                (0, _) => return Ok((position, None)),
                (found, value) if found == hash => return Ok((position, Some(value))),
                _ => number = (number + 1) % self.slots,
            }
        }
    }

    fn place(&self, hash: u128, value: Value) -> io::Result<bool> {
        let (position, None) = self.find(hash)? else { return Ok(false) };
        self.file.write_all_at(&[&hash.to_le_bytes()[..], &value].concat(), position)?;
        Ok(true)
    }

    fn grow(&mut self) -> io::Result<()> {
        let before = self.slots;
        let mut slot = [0; SLOT_BYTES];
        let mut old = BufReader::new(std::mem::replace(&mut self.file, empty(&self.folder, before * 2)?));
        self.slots = before * 2;
        for _ in 0..before {
            old.read_exact(&mut slot)?;
            if let (hash @ 1.., value) = split(&slot) {
                self.place(hash, value)?;
            }
        }
        Ok(())
    }
}

fn empty(folder: &Path, slots: u64) -> io::Result<File> {
    let file = tempfile::tempfile_in(folder)?;
    file.set_len(slots * SLOT_BYTES as u64)?;
    Ok(file)
}

fn split(slot: &Slot) -> (u128, Value) {
    let parts = slot.first_chunk().zip(slot.last_chunk()).expect("a slot has both parts");
    (u128::from_le_bytes(*parts.0), *parts.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_keeps_its_first_value_while_the_table_grows() {
        let mut table = Table::new(&std::env::temp_dir()).unwrap();
        for number in 0..5_000_u32 {
            assert!(table.insert(&number.to_le_bytes(), [number as u8; 24]).unwrap());
            assert!(!table.insert(&(number / 2).to_le_bytes(), [1; 24]).unwrap());
        }
        for number in 0..6_000_u32 {
            assert_eq!(table.get(&number.to_le_bytes()).unwrap(), (number < 5_000).then_some([number as u8; 24]));
        }
    }
}
