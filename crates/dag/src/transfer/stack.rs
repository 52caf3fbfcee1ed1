//! The walk that both sides of a transfer make.

use super::Want;

/// How many wants can wait, in about 10 MB. The links of a block that would exceed this need another request.
pub(super) const WAITING_MAX: usize = 65_536;

/// The wants that were not answered yet. The last one is the next, and their numbers rise.
#[derive(Debug, Default)]
pub(super) struct Stack {
    pub(super) entries: Vec<Entry>,
    next_number: u64,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) want: Want,
    pub(super) number: u64,
    /// The same for the links of one block.
    pub(super) family: u64,
    pub(super) is_skipped: bool,
}

impl Stack {
    pub(super) fn of(wants: Vec<Want>) -> Self {
        let mut stack = Self::default();
        stack.push(wants);
        stack
    }

    /// Makes these wants the next ones, and returns their entries.
    pub(super) fn push(&mut self, wants: Vec<Want>) -> &mut [Entry] {
        let (before, family) = (self.entries.len(), self.next_number);
        if before + wants.len() <= WAITING_MAX {
            self.next_number += wants.len() as u64;
            let entry = |(want, number)| Entry { want, number, family, is_skipped: false };
            self.entries.extend(wants.into_iter().rev().zip(family..).map(entry));
        }
        &mut self.entries[before..]
    }
}
