//! The updates that another peer has at one moment. Whoever has reached them lacks nothing that it had acknowledged by then,
//! however many changes follow.

use super::message::{Announcement, LogQuestion, Progress, Question, Reply, Request, Tip};
use super::{Author, Set, Space};
use crate::crdt::draft::{all, decode};
use crate::crdt::keys::part;
use cluster_types::store::{DatastoreRead, StoreError};
use std::collections::BTreeMap;

/// Collects the tips of one set of another peer.
#[derive(Debug, Clone)]
pub struct Goal {
    pub(in crate::crdt) space: Space,
    tips: BTreeMap<Author, Tip>,
    last: Option<Progress>,
}

impl Goal {
    /// A goal of which nothing is known yet.
    #[must_use]
    pub fn new(space: Space) -> Self {
        Self { space, tips: BTreeMap::new(), last: None }
    }

    /// What to ask the other peer next. `None`: all its tips are known.
    #[must_use]
    pub fn request(&self) -> Option<Request> {
        let (run, since) = match &self.last {
            Some(last) if last.until >= last.latest => return None,
            Some(last) => (last.run, last.until),
            None => (Author::default(), 0),
        };
        Some(Request {
            run,
            question: Some(Question::Log(LogQuestion { since, after: Vec::new() })),
            ..Request::default()
        })
    }

    /// Takes the reply to that request.
    pub fn add(&mut self, reply: Reply) {
        self.tips.extend(reply.progress.tips.iter().map(|tip| (tip.author, *tip)));
        self.last = Some(reply.progress);
    }

    /// What makes a replica fetch the updates that it lacks.
    #[must_use]
    pub fn announcement(&self) -> Announcement {
        let of = |space| self.last.clone().filter(|_| self.space == space);
        Announcement { pins: of(Space::Pins), records: of(Space::Records), is_follower: false }
    }
}

impl Set {
    pub(in crate::crdt) fn has_reached(&self, goal: &Goal) -> bool {
        !goal.tips.values().any(|tip| self.lacks(tip))
    }
}

/// How many updates of the pins a stored replica has, by their authors in hexadecimal digits.
///
/// # Errors
/// When the store cannot be read, or a row is damaged.
pub fn stored_updates(store: &dyn DatastoreRead) -> Result<BTreeMap<String, u64>, StoreError> {
    let count = |tip: Tip| (format!("{:032x}", u128::from_be_bytes(tip.author.to_bytes())), tip.number);
    all(store, &Space::Pins.key(part::TIP, &[]))?.into_iter().map(|(_, row)| decode(row).map(count)).collect()
}
