//! What peers say to each other about a set, in protocol buffers. Announcements go by pubsub, and the rest by calls.

use super::Space;
use super::dot::{Author, Dot, Dots};
use super::row::Row;
use crate::crdt::bridge::roster::Report;
use bytes::Bytes;
pub use prost::Message;
use prost::Oneof;

/// The progress of a peer, for all others.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Announcement {
    #[prost(message, optional, tag = "1")]
    pub(in crate::crdt) pins: Option<Progress>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::crdt) records: Option<Progress>,
    /// Whether it is from a follower.
    #[prost(bool, tag = "3")]
    pub is_follower: bool,
}

impl Announcement {
    /// Whether it is about the pins, and not only about the records.
    #[must_use]
    pub fn has_pins(&self) -> bool {
        self.pins.is_some()
    }
}

/// Which updates a peer has applied. It numbers the changes of its tips, so that it need not list all of them.
#[derive(Clone, PartialEq, Eq, Message)]
pub(in crate::crdt) struct Progress {
    /// Changes when the peer starts. Within one run, a peer forgets nothing.
    #[prost(message, required, tag = "1")]
    pub(super) run: Author,
    /// `tips` has those that last changed after `since` and up to `until`.
    #[prost(uint64, tag = "2")]
    pub(super) since: u64,
    #[prost(uint64, tag = "3")]
    pub(super) until: u64,
    /// The number of the latest change.
    #[prost(uint64, tag = "4")]
    pub(super) latest: u64,
    #[prost(message, repeated, tag = "5")]
    pub(super) tips: Vec<Tip>,
    /// The checksum of all tips.
    #[prost(fixed64, tag = "6")]
    pub(super) tips_sum: u64,
    /// The checksum of the rows and the context.
    #[prost(fixed64, tag = "7")]
    pub(super) state_sum: u64,
}

/// The last of an author's updates that a peer has applied. It has applied all earlier ones too.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(in crate::crdt) struct Tip {
    #[prost(message, required, tag = "1")]
    pub(super) author: Author,
    /// 0: none.
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
    #[prost(fixed64, tag = "3")]
    pub(super) hash: u64,
}

/// The changes that an author has made in one step.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Update {
    /// The author's update before this one.
    #[prost(message, required, tag = "1")]
    pub(super) previous: Tip,
    #[prost(message, repeated, tag = "2")]
    pub(super) changes: Vec<WireChange>,
    /// Dots whose additions are all in this update or in earlier ones of its author, or are removed.
    #[prost(message, repeated, tag = "3")]
    pub(super) seen: Vec<Dots>,
}

/// Facts about one key: these additions exist, and those are removed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::crdt) struct Change {
    pub(in crate::crdt) key: Bytes,
    pub(in crate::crdt) added: Row,
    pub(in crate::crdt) removed: Vec<Dot>,
    /// The user who has made it, for events. Only updates have one.
    pub(in crate::crdt) by: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct WireChange {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) added: Bytes,
    #[prost(message, repeated, tag = "3")]
    pub(super) removed: Vec<Dot>,
    #[prost(string, tag = "4")]
    pub(super) by: String,
}

impl WireChange {
    pub(super) fn new(Change { key, added, removed, by }: Change) -> Self {
        Self { key, added: added.encode().into(), removed, by }
    }

    /// `None` if any change is invalid.
    pub(super) fn read_all(changes: Vec<Self>, space: Space) -> Option<Vec<Change>> {
        let read = |Self { key, added, removed, by }| {
            Some(Change { added: Row::decode(&added).filter(|_| space.is_key(&key))?, key, removed, by })
        };
        changes.into_iter().map(read).collect()
    }
}

/// A call to another peer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Request {
    /// The run of the other peer that the question refers to.
    #[prost(message, required, tag = "1")]
    pub(super) run: Author,
    /// `None` only asks whether the peer knows this protocol.
    #[prost(oneof = "Question", tags = "2, 3, 4, 5")]
    pub(super) question: Option<Question>,
    /// Differs for each request, so that its sender takes no late reply for that to a later one.
    #[prost(fixed64, tag = "6")]
    pub(super) id: u64,
    /// Whether the reply may have only changes that are durable. Nobody gets lost changes back from a follower.
    #[prost(bool, tag = "7")]
    pub wants_durable: bool,
}

/// The questions of a merge have the key after which their page begins.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub(super) enum Question {
    #[prost(message, tag = "2")]
    Log(LogQuestion),
    #[prost(bytes = "bytes", tag = "3")]
    Context(Bytes),
    #[prost(bytes = "bytes", tag = "4")]
    Rows(Bytes),
    /// As `Rows`, for only the checksum.
    #[prost(bytes = "bytes", tag = "5")]
    Sum(Bytes),
}

/// Asks for the progress since a change, and for the updates after these tips.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct LogQuestion {
    #[prost(uint64, tag = "1")]
    pub(super) since: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) after: Vec<Tip>,
}

/// The answer to a [`Request`]. The progress comes with each; a page is missing if the peer cannot send it yet.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Reply {
    #[prost(message, required, tag = "1")]
    pub(super) progress: Progress,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) updates: Vec<Bytes>,
    /// The authors whose next update is not in the log.
    #[prost(message, repeated, tag = "3")]
    pub(super) trimmed: Vec<Author>,
    #[prost(message, optional, tag = "4")]
    pub(super) page: Option<MergePage>,
    /// The name of the peer's cluster. Earlier builds do not send it.
    #[prost(string, optional, tag = "5")]
    pub cluster_name: Option<String>,
    /// The peer's report, while it knows a peer of the reference, or is a follower. So nobody gets its changes without knowing that.
    #[prost(message, optional, boxed, tag = "6")]
    pub report: Option<Box<Report>>,
}

/// A part of a peer's context, or of its rows.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct MergePage {
    /// The last key, unless this is the last page.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(super) end: Option<Bytes>,
    #[prost(message, repeated, tag = "2")]
    pub(super) context: Vec<Dots>,
    #[prost(message, repeated, tag = "3")]
    pub(super) rows: Vec<WireChange>,
    /// The checksum of the rows.
    #[prost(fixed64, tag = "4")]
    pub(super) sum: u64,
}
