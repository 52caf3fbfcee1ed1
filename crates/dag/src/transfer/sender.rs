//! The side of a transfer that has the blocks.

use super::stack::Stack;
use super::{Scope, Want};
use crate::car::section_start;
use crate::links::short;
use bytes::Bytes;
use cid::Cid;
use std::collections::HashSet;

/// How many sent blocks are remembered, in about 0.5 MB. The receiver skips the earlier ones, which it has by then.
const SENT_MAX: usize = 16_384;

/// Answers a request.
#[derive(Debug)]
pub struct Sender {
    stack: Stack,
    /// The blocks that were sent with everything below them, or have nothing below them.
    sent: HashSet<u128>,
}

impl Sender {
    /// Begins the answer to these wants.
    #[must_use]
    pub fn new(wants: Vec<Want>) -> Self {
        Self { stack: Stack::of(wants), sent: HashSet::new() }
    }

    /// Whether all wants were answered.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.stack.entries.is_empty()
    }

    /// Omits the want with this number, unless it was answered already.
    pub fn skip(&mut self, number: u64) {
        if let Ok(at) = self.stack.entries.binary_search_by_key(&number, |entry| entry.number) {
            self.stack.entries[at].is_skipped = true;
        }
    }

    /// Appends the next section to `out`. `read` returns a block if it is here.
    pub fn answer_next(&mut self, read: impl FnOnce(&Cid) -> Option<Bytes>, out: &mut Vec<u8>) {
        let Some(entry) = self.stack.entries.pop() else { return };
        let (want, name) = (&entry.want, short(&entry.want.cid));
        let is_needed = !entry.is_skipped && !self.sent.contains(&name);
        let Some(data) = is_needed.then(|| read(&want.cid)).flatten() else { return out.push(0) };
        out.extend_from_slice(&section_start(&want.cid, data.len()));
        out.extend_from_slice(&data);

        let below = want.below(&data);
        let is_leaf = || below.is_empty() && Want { cid: want.cid, scope: Scope::All }.below(&data).is_empty();
        if want.scope == Scope::All || is_leaf() {
            if self.sent.len() == SENT_MAX {
                self.sent.clear();
            }
            self.sent.insert(name);
        }
        self.stack.push(below);
    }
}
