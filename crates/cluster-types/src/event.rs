//! The change feed: its events, and what a reader can ask for.

use crate::Owner;
use crate::access::Actor;
use crate::{Cid, PeerId, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Something that happened in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// What happened.
    #[serde(rename = "type")]
    pub kind: EventKind,
    /// The same event has the same ID at every peer. Empty for heartbeats.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// When this peer noticed it.
    pub timestamp: Timestamp,
    /// Continues the feed of this peer after this event.
    pub cursor: Cursor,
    /// The pin that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cid: Option<Cid>,
    /// The peer that it is about, or at which the pin failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerId>,
    /// The name of the pin, or without a pin that of the peer: at most 255 bytes of it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The error, or the number of copies, for people to read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// An event with its user and its owner.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UserEvent {
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
    /// Who has caused it.
    #[serde(flatten)]
    pub by: Actor,
    /// Whose request it is about. `None` if it is the shared one, or if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}

impl std::ops::Deref for UserEvent {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.event
    }
}

macro_rules! kinds {
    ($( #[doc = $doc:literal] $kind:ident = $number:literal $word:literal, )*) => {
        /// The type of an event. Its number is stored in the feed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
        #[non_exhaustive]
        pub enum EventKind {
            /// A type of a later version.
            #[default]
            Unknown = 0,
            $( #[doc = $doc] $kind = $number, )*
        }

        impl EventKind {
            /// All known types.
            pub const ALL: &'static [Self] = &[$( Self::$kind, )*];

            /// Its name in JSON and in filters.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    Self::Unknown => "unknown",
                    $( Self::$kind => $word, )*
                }
            }
        }
    };
}

kinds! {
    /// Nothing happened; the cursor is current.
    Heartbeat = 1 "heartbeat",
    /// A pin was added to the pinset.
    PinAdded = 2 "pin.added",
    /// The options or the allocations of a pin changed.
    PinChanged = 3 "pin.changed",
    /// A pin was removed from the pinset.
    PinRemoved = 4 "pin.removed",
    /// A new, changed or degraded pin has its minimum of complete copies.
    PinReplicated = 5 "pin.replicated",
    /// A pin has lost its minimum of complete copies.
    PinDegraded = 6 "pin.degraded",
    /// A pin failed at a peer.
    PinFailed = 7 "pin.failed",
    /// A failed pin is complete at all of its present peers.
    PinRecovered = 8 "pin.recovered",
    /// A peer joined.
    PeerJoined = 9 "peer.joined",
    /// A member stopped answering.
    PeerLost = 10 "peer.lost",
    /// A lost member answers again, or a drain was cancelled.
    PeerReturned = 11 "peer.returned",
    /// A member is draining.
    PeerDraining = 12 "peer.draining",
    /// A peer left, or was removed.
    PeerLeft = 13 "peer.left",
    /// The pinset changed without events, for example by an import: list it again.
    PinsetReplaced = 14 "pinset.replaced",
    /// An owner has requested a CID that another one has too.
    RequestAdded = 15 "request.added",
    /// One of several requests for a CID changed.
    RequestChanged = 16 "request.changed",
    /// One of several requests for a CID was removed.
    RequestRemoved = 17 "request.removed",
}

impl EventKind {
    /// The types that a name stands for: one type (`pin.added`), or a group (`pin`, `pin.*`, `*`).
    ///
    /// # Errors
    /// When it stands for none. The text lists the names.
    pub fn select(name: &str) -> Result<Vec<Self>, String> {
        let lowered = name.trim().to_ascii_lowercase();
        let wanted = lowered.strip_suffix(".*").unwrap_or(&lowered);
        let fits =
            |kind: &Self| wanted == "*" || kind.as_str() == wanted || kind.as_str().split('.').next() == Some(wanted);
        let kinds: Vec<Self> = Self::ALL.iter().copied().filter(fits).collect();
        if kinds.is_empty() {
            let known: Vec<_> = Self::ALL.iter().map(|kind| kind.as_str()).collect();
            return Err(format!("unknown event type {name:?}: use pin, peer, or one of {}", known.join(", ")));
        }
        Ok(kinds)
    }

    /// Whether events of this type come from checks of copies.
    #[must_use]
    pub fn is_about_copies(self) -> bool {
        matches!(self, Self::PinReplicated | Self::PinDegraded | Self::PinFailed | Self::PinRecovered)
    }
}

impl Serialize for EventKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for EventKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = String::deserialize(deserializer)?;
        Ok(Self::ALL.iter().copied().find(|kind| kind.as_str() == word).unwrap_or_default())
    }
}

/// A position in the feed of one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cursor {
    /// A random number that identifies the feed.
    pub feed: u64,
    /// The number of events before this position.
    pub events: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.feed, self.events)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |(feed, events): (&str, &str)| {
            Some(Self { feed: u64::from_str_radix(feed, 16).ok()?, events: events.parse().ok()? })
        };
        text.split_once('-').and_then(read).ok_or("invalid cursor: use the cursor of the last event that you received")
    }
}

impl TryFrom<String> for Cursor {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Cursor> for String {
    fn from(cursor: Cursor) -> Self {
        cursor.to_string()
    }
}

/// What a reader of the feed asks for. By default: all events from now on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FeedRequest {
    /// Continue at this position.
    pub cursor: Option<Cursor>,
    /// Without a cursor: begin this many events ago, or with the oldest one that is kept.
    pub last: u64,
    /// Only events of these types. Empty: all.
    pub kinds: Vec<EventKind>,
    /// Only events about this pin.
    pub cid: Option<Cid>,
}

impl FeedRequest {
    /// Whether the reader wants this event.
    #[must_use]
    pub fn wants(&self, event: &Event) -> bool {
        (self.kinds.is_empty() || self.kinds.contains(&event.kind)) && (self.cid.is_none() || self.cid == event.cid)
    }
}
