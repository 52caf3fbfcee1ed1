//! What a node says about itself, in a field of its delta that the reference ignores, and the dots that follow for its
//! elements.
//!
//! Earlier versions compact the DAG: they copy the pins to a new *generation*, write a *seal* that lists the old nodes,
//! and then ignore nodes of earlier generations. The bridge only reads seals.
//!
//! ```text
//! seal:      1 author … │ 2 unstamped … │ 3, 4 heights that are assumed, and prove nothing
//! author:    1 author │ 2 generation │ 3 first, 4 last sequence number …
//! unstamped: 1 height │ 2 fingerprint
//! ```

use super::delta::Delta;
use crate::crdt::set::{Addition, Author, Dot, Dots};
use prost::Message;
use ring::digest::{SHA256, digest};

/// The bits of a counter for the position of an element in its node. A block has room for fewer elements.
const POSITION_BITS: u32 = 22;
/// Begins the author of a stamped node. That of any other begins with its height, which is lower.
const STAMPED: u64 = u64::MAX;

/// The stamp of a node. Earlier versions have further fields, which change nothing here.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Stamp {
    /// The generation.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// Identifies one run of one peer.
    #[prost(uint64, tag = "2")]
    pub author: u64,
    /// The author numbers its nodes from 0, without gaps.
    #[prost(uint64, tag = "3")]
    pub sequence: u64,
    /// Its tombstones are for forgotten elements of living pins, and are no removals.
    #[prost(bool, tag = "6")]
    pub is_cleanup: bool,
    /// The nodes below it have copies of all that is left of these nodes.
    #[prost(bytes, optional, tag = "7")]
    pub seal: Option<Vec<u8>>,
    /// Only in the nodes of a bridge: whether it shows other changes than its own latest ones.
    #[prost(bool, optional, tag = "10")]
    pub catches_up: Option<bool>,
}

#[derive(Message)]
struct Seal {
    #[prost(message, repeated, tag = "1")]
    authors: Vec<SealedAuthor>,
    #[prost(message, repeated, tag = "2")]
    unstamped: Vec<Unstamped>,
}

#[derive(Message)]
struct SealedAuthor {
    #[prost(uint64, tag = "1")]
    author: u64,
    #[prost(uint64, repeated, tag = "3")]
    firsts: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    lasts: Vec<u64>,
}

#[derive(Message)]
struct Unstamped {
    #[prost(uint64, tag = "1")]
    height: u64,
    #[prost(uint64, tag = "2")]
    fingerprint: u64,
}

/// The dot of a node's first element, and all dots that its elements can have. Those of consecutive stamps form one
/// range.
pub(super) fn dots_of(block: &[u8], delta: &Delta) -> (Dot, Dots) {
    let stamped = delta.stamp.as_ref().and_then(|stamp| {
        Some((Author { high: STAMPED, low: stamp.author }, counters(stamp.sequence, stamp.sequence)?))
    });
    let (author, (first, last)) = stamped.unwrap_or_else(|| {
        let fingerprint = crate::crdt::draft::number(digest(&SHA256, block).as_ref());
        (Author { high: delta.priority, low: fingerprint }, UNSTAMPED)
    });
    (Dot { author, counter: first }, Dots::range(author, first, last))
}

/// Whether an addition is an element of the reference or of an earlier version.
pub(in crate::crdt) fn is_element(addition: &Addition) -> bool {
    [STAMPED, addition.height].contains(&addition.dot.author.high)
}

/// Whether it is one without a stamp, as the reference writes them.
pub(in crate::crdt) fn is_unstamped_element(addition: &Addition) -> bool {
    addition.dot.author.high == addition.height
}

/// The dots of the nodes that a seal lists. None if it is invalid.
pub(in crate::crdt) fn sealed_dots(seal: &[u8]) -> Vec<Dots> {
    let seal = Seal::decode(seal).unwrap_or_default();
    let stamped = seal.authors.into_iter().map(|SealedAuthor { author, firsts, lasts }| {
        let mut dots = Dots::none(Author { high: STAMPED, low: author });
        let ranges = firsts.into_iter().zip(lasts).filter_map(|(first, last)| counters(first, last));
        ranges.for_each(|(first, last)| dots.insert(first, last));
        dots
    });
    let authors = seal.unstamped.into_iter().map(|node| Author { high: node.height, low: node.fingerprint });
    stamped.chain(authors.map(|author| Dots::range(author, UNSTAMPED.0, UNSTAMPED.1))).collect()
}

/// The counters of a node without a stamp.
const UNSTAMPED: (u64, u64) = (0, (1 << POSITION_BITS) - 1);

/// The counters of the nodes with these sequence numbers.
fn counters(first: u64, last: u64) -> Option<(u64, u64)> {
    (first.max(last) < 1 << (63 - POSITION_BITS)).then(|| (first << POSITION_BITS, ((last + 1) << POSITION_BITS) - 1))
}
