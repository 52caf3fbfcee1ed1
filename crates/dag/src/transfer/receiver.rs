//! The side of a transfer that lacks the blocks.

use super::stack::{Entry, Stack};
use super::{Message, WANTS_MAX, Want};
use crate::Block;
use crate::car::read::claimed;
use crate::hash::count_valid;
use bytes::Bytes;
use cid::Cid;

/// A section has another block than the next one of the walk, or bytes that do not match its CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it sent other bytes than those of block {0}")]
pub struct WrongBlock(pub Cid);

/// Checks the answer to a request.
#[derive(Debug)]
pub struct Receiver {
    stack: Stack,
    /// The numbers of skipped wants that the sender does not know of yet.
    skips: Vec<u64>,
}

impl Receiver {
    /// Expects the answer to these wants.
    #[must_use]
    pub fn new(wants: Vec<Want>) -> Self {
        Self { stack: Stack::of(wants), skips: Vec::new() }
    }

    /// What is still expected, in order.
    pub fn wants(&self) -> impl DoubleEndedIterator<Item = &Want> {
        self.stack.entries.iter().rev().filter(|entry| !entry.is_skipped).map(|entry| &entry.want)
    }

    /// The number of the first want that is still expected.
    #[must_use]
    pub fn next_number(&self) -> Option<u64> {
        self.stack.entries.iter().rfind(|entry| !entry.is_skipped).map(|entry| entry.number)
    }

    /// Whether the want with this number was not answered yet.
    #[must_use]
    pub fn expects(&self, number: u64) -> bool {
        self.stack.entries.binary_search_by_key(&number, |entry| entry.number).is_ok()
    }

    /// Checks the next sections, which are without their lengths, and adds their blocks to `out`: each matches its CID,
    /// and was requested or follows a block that links to it. Links to blocks that `is_stored` are skipped.
    ///
    /// # Errors
    /// At the first wrong section. The blocks before it are valid, but the transfer cannot continue.
    pub fn receive(
        &mut self,
        sections: &[Bytes],
        mut is_stored: impl FnMut(&Cid) -> bool,
        out: &mut Vec<Block>,
    ) -> Result<(), WrongBlock> {
        let sent = sections.iter().filter(|section| !section.is_empty());
        let mut blocks: Vec<Block> = sent.map_while(|section| claimed(section.clone()).ok()).collect();
        blocks.truncate(count_valid(&blocks));
        let mut blocks = blocks.into_iter();
        for section in sections {
            let Some(entry) = self.stack.entries.pop() else { break };
            if section.is_empty() {
                continue;
            }
            let block = blocks.next().filter(|block| block.cid == entry.want.cid).ok_or(WrongBlock(entry.want.cid))?;
            let below = self.stack.push(entry.want.below(&block.data)).iter_mut();
            skip(below.filter(|below| entry.is_skipped || is_stored(&below.want.cid)), &mut self.skips);
            out.push(block);
        }
        Ok(())
    }

    /// Skips those of the next `most` wants whose blocks were stored since their parents arrived.
    pub fn skip_stored(&mut self, most: usize, mut is_stored: impl FnMut(&Cid) -> bool) {
        let next = self.stack.entries.iter_mut().rev().filter(|entry| !entry.is_skipped).take(most);
        skip(next.filter(|entry| is_stored(&entry.want.cid)), &mut self.skips);
    }

    /// Skips everything before this block. Returns `false`, and skips nothing, if the block is not expected.
    pub fn skip_to(&mut self, cid: &Cid) -> bool {
        let entries = &mut self.stack.entries;
        let found = entries.iter().rposition(|entry| !entry.is_skipped && entry.want.cid == *cid);
        found.map(|at| skip(entries[at + 1..].iter_mut(), &mut self.skips)).is_some()
    }

    /// Skips about half of what is left, and returns it for another sender: the later half of the wants that are closest
    /// to the root, which are furthest from being under way.
    pub fn split_off(&mut self) -> Vec<Want> {
        let mut left: Vec<_> = self.stack.entries.iter_mut().filter(|entry| !entry.is_skipped).collect();
        let highest = left.iter().take_while(|entry| entry.family == left[0].family).count();
        left.truncate(highest.div_ceil(2).min(left.len() / 2).min(WANTS_MAX));
        let wants = left.iter().rev().map(|entry| entry.want.clone()).collect();
        skip(left.into_iter(), &mut self.skips);
        wants
    }

    /// The message with the latest skips, if there are any.
    pub fn take_skips(&mut self) -> Option<Message> {
        let mut numbers = std::mem::take(&mut self.skips);
        numbers.retain(|number| self.expects(*number));
        (!numbers.is_empty()).then_some(Message::Skip(numbers))
    }
}

fn skip<'a>(entries: impl Iterator<Item = &'a mut Entry>, skips: &mut Vec<u64>) {
    for entry in entries.filter(|entry| !entry.is_skipped) {
        entry.is_skipped = true;
        skips.push(entry.number);
    }
}
