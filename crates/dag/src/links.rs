//! Finds the links in blocks of all known codecs, and walks along them through a DAG.

use crate::inlined::Target;
use crate::transfer::{Scope, Want};
use crate::{DAG_PB, RAW, shard};
use bytes::Bytes;
use cid::Cid;
use ipld_core::codec::Links;
use serde_ipld_dagjson::codec::DagJsonCodec;
use sha2::{Digest, Sha256};
use std::collections::{HashMap, HashSet};

/// The codec of dag-cbor nodes.
pub const DAG_CBOR: u64 = 0x71;
/// The codec of signed and encrypted data. Its blocks are DAG-CBOR.
pub const DAG_JOSE: u64 = 0x85;

/// The codec of dag-json nodes.
pub const DAG_JSON: u64 = 0x0129;

/// The codec of plain CBOR data, which has no links.
pub const CBOR: u64 = 0x51;

/// The codec of plain JSON data, which has no links.
pub const JSON: u64 = 0x0200;

/// The maximum number of links that can wait to be followed in a walk. They take 1.5 GB, and are as many as a block of
/// 2 MiB has at each of 250 levels.
const WAITING_MAX: usize = 16 << 20;

/// Why links cannot be found or followed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinksError {
    /// The bytes are not valid data of the codec in the CID.
    #[error("{0} is not a valid {1} node")]
    Damaged(Cid, &'static str),
    /// The codec is not known, so its links cannot be found.
    #[error("unsupported codec 0x{1:x} in {0} (supported: dag-pb, dag-cbor, dag-json, dag-jose, cbor, json, raw)")]
    UnknownCodec(Cid, u64),
    /// More links wait to be followed than a walk can remember.
    #[error("the DAG below {0} is too wide to walk")]
    TooWide(Cid),
}

/// Returns the links in a block. A link whose CID contains more than 64 bytes is replaced by the links in these bytes.
///
/// # Errors
/// When the block is damaged, or its codec is not known.
pub fn links_of(cid: &Cid, data: &Bytes) -> Result<Vec<Cid>, LinksError> {
    match cid.codec() {
        // These three codecs have no links.
        RAW | CBOR | JSON => Ok(Vec::new()),
        DAG_PB => cids(crate::pb::targets(data).ok_or(LinksError::Damaged(*cid, "dag-pb"))?),
        DAG_CBOR | DAG_JOSE => cids(crate::cbor::links(data).ok_or(LinksError::Damaged(*cid, "dag-cbor"))?),
        DAG_JSON => {
            let links = DagJsonCodec::links(data).map_err(|_| LinksError::Damaged(*cid, "dag-json"))?;
            Ok(links.collect())
        }
        codec => Err(LinksError::UnknownCodec(*cid, codec)),
    }
}

/// The recursion ends, because an inlined block is shorter than its parent, and has at most 128 bytes.
fn cids(targets: Vec<Target>) -> Result<Vec<Cid>, LinksError> {
    let mut cids = Vec::with_capacity(targets.len());
    for target in targets {
        match target {
            Target::Cid(cid) => cids.push(cid),
            Target::Long(block) => cids.extend(links_of(&block.cid, &block.data)?),
        }
    }
    Ok(cids)
}

/// The number of blocks that a walk remembers at a time, in addition to those with links: about 2 MB.
const LEAVES_MAX: usize = 1 << 16;

/// A walk over a DAG. It returns which block it needs next, and the caller supplies it.
///
/// The links of each block are followed once. In a DAG of more than 65,536 blocks, a block may be visited more than
/// once.
///
/// ```
/// # use dag::links::Walk;
/// # fn block(_: &cid::Cid) -> bytes::Bytes { bytes::Bytes::new() }
/// # let root: cid::Cid = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy".parse().unwrap();
/// let mut walk = Walk::new(root);
/// while let Some(cid) = walk.next() {
///     walk.supply(&cid, &block(&cid)).expect("a known codec");
/// }
/// ```
#[derive(Debug)]
pub struct Walk {
    root: Cid,
    /// `None`: a block that occurs again is visited again.
    seen: Option<Box<Seen>>,
    /// `None`: the depth is not limited.
    levels: Option<Box<Levels>>,
    /// For walks in order: the blocks that were returned, by [`short`] names.
    returned: Option<HashSet<u128>>,
    waiting: Vec<Cid>,
}

/// The blocks that a walk remembers, by [`short`] names of 16 bytes.
#[derive(Debug, Default)]
struct Seen {
    /// Blocks whose links were followed. In a large DAG this is about one block in a hundred.
    nodes: HashSet<u128>,
    /// The blocks that were added to the walk, all of them or only the latest.
    others: HashSet<u128>,
    /// Whether `others` keeps all blocks.
    all: bool,
}

impl Seen {
    /// Whether a block should be visited: it is not among the remembered ones.
    fn is_new(&mut self, cid: &Cid) -> bool {
        let name = short(cid);
        if self.others.len() >= LEAVES_MAX && !self.all {
            self.others.clear();
        }
        !self.nodes.contains(&name) && self.others.insert(name)
    }
}

/// What a walk to a limited depth remembers.
#[derive(Debug, Default)]
struct Levels {
    /// How many levels of links below a block belong to the walk, by [`short`] names. None for other blocks.
    below: HashMap<u128, u32>,
    /// The latest blocks of the last level.
    last: Seen,
    /// The links of each node that [can be indirect](shard::can_be_indirect), by the first of them.
    undecided: HashMap<u128, Vec<Cid>>,
}

impl Levels {
    /// Whether a block is reached with more levels left than on any earlier visit. If so, more of its descendants
    /// belong to the walk.
    fn is_higher(&mut self, cid: &Cid, levels: u32) -> bool {
        let name = short(cid);
        if self.below.get(&name).is_some_and(|known| *known >= levels) {
            return false;
        }
        if levels == 0 {
            return self.last.is_new(cid);
        }
        self.below.insert(name, levels);
        true
    }
}

/// A short name of a block: the beginning of its digest, combined with the codec, which decides how the block is read.
#[must_use]
pub fn short(cid: &Cid) -> u128 {
    let digest = cid.hash().digest();
    let front = |bytes: &[u8]| bytes.first_chunk().map(|front| u128::from_le_bytes(*front));
    // Identity hashes contain the content itself, and different contents can begin alike.
    let own = (!crate::is_inline(cid)).then(|| front(digest)).flatten();
    let name = own.or_else(|| front(&Sha256::digest(digest))).unwrap_or_default();
    // The hash function distinguishes an inlined block from a stored one with the same content.
    name ^ u128::from(cid.codec()) ^ (u128::from(cid.hash().code()) << 64)
}

impl Walk {
    /// Starts a walk at this root.
    #[must_use]
    pub fn new(root: Cid) -> Self {
        Self::begin(root, Some(Box::default()))
    }

    /// Starts a walk that visits each block exactly once, however many there are. It takes 16 to 40 bytes of memory for
    /// each block.
    #[must_use]
    pub fn of_each(root: Cid) -> Self {
        Self::begin(root, Some(Box::new(Seen { all: true, ..Seen::default() })))
    }

    fn begin(root: Cid, seen: Option<Box<Seen>>) -> Self {
        let mut walk = Self { root, seen, levels: None, returned: None, waiting: Vec::new() };
        walk.also(root);
        walk
    }

    /// Starts a walk that visits a block, and everything below it, at each place where it occurs.
    #[must_use]
    pub fn with_duplicates(root: Cid) -> Self {
        Self::begin(root, None)
    }

    /// Starts a walk that visits each block once, at the first place where it occurs in depth-first order. (Other walks
    /// visit it where they first see a link to it.) It takes 16 to 40 bytes of memory for each block.
    #[must_use]
    pub fn in_order(root: Cid) -> Self {
        Self { returned: Some(HashSet::new()), ..Self::with_duplicates(root) }
    }

    /// Starts a walk that follows only `depth` levels of links. 0 means the root alone, and `None` means [all
    /// levels](Self::new). It takes 20 to 60 bytes of memory for each block above the last level.
    ///
    /// An [indirect](shard::can_be_indirect) node above the last level does not count as one, because the reference gives such a
    /// shard the same depth as any other.
    #[must_use]
    pub fn to_depth(root: Cid, depth: Option<u32>) -> Self {
        let Some(depth) = depth else { return Self::new(root) };
        let levels = Levels { below: HashMap::from([(short(&root), depth)]), ..Levels::default() };
        Self { levels: Some(Box::new(levels)), ..Self::with_duplicates(root) }
    }

    /// Whether a block should be visited.
    fn is_new(&mut self, cid: &Cid) -> bool {
        self.seen.as_mut().is_none_or(|seen| seen.is_new(cid))
    }

    /// Continues the walk from another root. Blocks that are remembered are skipped.
    pub fn also(&mut self, root: Cid) {
        if self.is_new(&root) {
            self.root = root;
            self.waiting.push(root);
        }
    }

    /// Returns these blocks once more, and next, because they could not be supplied yet. Not for walks [in
    /// order](Self::in_order).
    pub fn again(&mut self, cids: impl DoubleEndedIterator<Item = Cid>) {
        self.waiting.extend(cids.rev());
    }

    /// What the walk needs of a block that it has returned.
    #[must_use]
    pub fn want(&self, cid: Cid) -> Want {
        Want { cid, scope: self.levels_below(&cid).map_or(Scope::All, Scope::Levels) }
    }

    /// What the walk knows that it still needs, in order.
    pub fn wants(&self) -> impl Iterator<Item = Want> {
        self.waiting.iter().rev().map(|cid| self.want(*cid))
    }

    fn levels_below(&self, cid: &Cid) -> Option<u32> {
        self.levels.as_ref().map(|levels| levels.below.get(&short(cid)).copied().unwrap_or(0))
    }

    /// Returns the next block, depth first. Blocks without links need not be supplied.
    #[allow(clippy::should_implement_trait)] // Not an iterator: between two calls the block is supplied.
    pub fn next(&mut self) -> Option<Cid> {
        std::iter::from_fn(|| self.waiting.pop())
            .find(|cid| self.returned.as_mut().is_none_or(|returned| returned.insert(short(cid))))
    }

    /// Supplies a block, so that its links are followed.
    ///
    /// # Errors
    /// When its links cannot be found, or too many links wait to be followed.
    pub fn supply(&mut self, cid: &Cid, data: &Bytes) -> Result<(), LinksError> {
        if !self.needs_links(cid) {
            return Ok(());
        }
        self.supply_links(cid, links_of(cid, data)?)
    }

    /// Whether the walk follows the links of a block that it has returned.
    #[must_use]
    pub fn needs_links(&self, cid: &Cid) -> bool {
        let decides = || self.levels.as_ref().is_some_and(|levels| levels.undecided.contains_key(&short(cid)));
        cid.codec() != RAW && (self.levels_below(cid) != Some(0) || decides())
    }

    /// If this block shows that its parent is indirect, it and the other children get a further level.
    fn decide(&mut self, cid: &Cid, links: &[Cid]) {
        let Some(levels) = &mut self.levels else { return };
        let Some(nodes) = levels.undecided.remove(&short(cid)).filter(|_| shard::is_full(links)) else { return };
        for node in nodes.into_iter().rev() {
            if levels.is_higher(&node, 1) && node != *cid && !self.waiting.contains(&node) {
                self.waiting.push(node);
            }
        }
    }

    /// As [`supply`](Self::supply), for a caller that knows the links of the block, such as from an index.
    ///
    /// # Errors
    /// When too many links wait to be followed. The walk can continue without those of this block.
    pub fn supply_links(&mut self, cid: &Cid, links: Vec<Cid>) -> Result<(), LinksError> {
        self.decide(cid, &links);
        if links.is_empty() || !self.needs_links(cid) {
            return Ok(());
        }
        if self.seen.as_mut().is_some_and(|seen| !seen.nodes.insert(short(cid))) {
            return Ok(());
        }
        let levels_below = self.levels_below(cid);
        if let Some(levels) = self.levels.as_mut().filter(|_| levels_below == Some(1))
            && shard::can_be_indirect(cid, &links)
        {
            levels.undecided.insert(short(&links[0]), links.clone());
        }
        let waiting_before = self.waiting.len();
        // In reverse order, so that the first link is followed first.
        for link in links.into_iter().rev() {
            let is_wanted = match self.levels.as_mut().zip(levels_below) {
                Some((levels, below)) => levels.is_higher(&link, below - 1),
                None => self.is_new(&link),
            };
            if is_wanted {
                self.waiting.push(link);
            }
        }
        if self.waiting.len() > WAITING_MAX {
            self.waiting.truncate(waiting_before);
            return Err(LinksError::TooWide(self.root));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::Naming;
    use crate::pb::{Link, Node};

    fn node(links: &[Cid]) -> (Cid, Bytes) {
        let link = |cid: &Cid| Link { cid: *cid, name: String::new(), tsize: 0 };
        let data = Node { links: links.iter().map(link).collect(), data: Bytes::new() }.encode();
        (Naming::default().cid(DAG_PB, &data), data)
    }

    #[test]
    fn a_shard_of_the_reference_has_the_blocks_below_its_indirect_nodes() {
        let leaf = |number: usize| Naming { version_1: true, ..Naming::default() }.cid(RAW, &number.to_le_bytes());
        for (first, blocks) in [(shard::LINKS_MAX, shard::LINKS_MAX + 5), (shard::LINKS_MAX - 1, 3)] {
            let leaves = Vec::from_iter((0..first + 2).map(leaf));
            let nodes = [&leaves[..first], &leaves[first..]].map(shard::node);
            let root = shard::node(&nodes.each_ref().map(|node| node.cid));
            let data = HashMap::<_, _>::from_iter(nodes.iter().chain([&root]).map(|it| (it.cid, it.data.clone())));
            let mut walk = Walk::to_depth(root.cid, Some(1));
            let mut visited = HashSet::new();

            // As a caller that reads several blocks at a time, and gets the last one first.
            while let step @ [_, ..] = &Vec::from_iter(std::iter::from_fn(|| walk.next()))[..] {
                visited.extend(step.iter().copied());
                let stored = step.iter().rev().filter_map(|cid| Some((cid, data.get(cid)?)));
                stored.for_each(|(cid, data)| walk.supply(cid, data).expect("a node"));
            }

            assert_eq!(visited.len(), blocks);
        }
    }

    /// There are more leaves than the walk remembers. All of them are below two nodes, which have a common parent.
    #[test]
    fn nodes_are_followed_once_however_many_leaves_there_are() {
        let leaf = |number: usize| Naming { version_1: true, ..Naming::default() }.cid(RAW, &number.to_le_bytes());
        let count = LEAVES_MAX + 9;
        let leaves: Vec<Cid> = (0..count).map(leaf).collect();
        let wide = node(&leaves);
        let one = node(&[wide.0, leaves[0]]);
        let other = node(&[wide.0, leaves[1]]);
        let top = node(&[one.0, other.0, wide.0]);
        let blocks = std::collections::HashMap::from([wide, one, other, top.clone()]);
        let visited = |mut walk: Walk| {
            let mut leaves = 0;
            while let Some(cid) = walk.next() {
                match blocks.get(&cid) {
                    Some(data) => walk.supply(&cid, data).expect("links"),
                    None => leaves += 1,
                }
            }
            leaves
        };

        assert_eq!(visited(Walk::of_each(top.0)), count);
        assert!((count..count + 9).contains(&visited(Walk::new(top.0))));
        assert_eq!(visited(Walk::with_duplicates(top.0)), 3 * count + 2);
    }

    /// Sharded content of a terabyte has millions of blocks at its last level.
    #[test]
    fn a_walk_to_a_depth_visits_all_of_its_last_level_and_remembers_only_a_part() {
        let naming = Naming { version_1: true, ..Naming::default() };
        let leaves: Vec<Cid> = (0..LEAVES_MAX + 9).map(|number| naming.cid(DAG_PB, &number.to_le_bytes())).collect();
        let top = node(&[]).0;
        let mut walk = Walk::to_depth(top, Some(1));
        assert_eq!(walk.next(), Some(top));

        walk.supply_links(&top, [&leaves[..1], &leaves].concat()).expect("links");
        walk.supply_links(&leaves[0], vec![node(&[top]).0]).expect("ignored");

        assert!(std::iter::from_fn(|| walk.next()).eq(leaves));
        let levels = walk.levels.expect("a depth");
        assert_eq!([levels.below.len(), levels.last.others.len()], [1, 9]);
    }

    /// A client that verifies a CAR file while it arrives needs `shared` before `last`.
    #[test]
    fn a_walk_in_order_visits_a_shared_block_at_its_first_place() {
        let [shared, last] = [b"1", b"2"].map(|data| Naming::default().cid(RAW, data));
        let first = node(&[shared, last]);
        let top = node(&[first.0, shared]);
        let blocks = HashMap::from([first.clone(), top.clone()]);
        let mut walk = Walk::in_order(top.0);
        let mut visited = Vec::new();

        while let Some(cid) = walk.next() {
            visited.push(cid);
            walk.supply(&cid, blocks.get(&cid).unwrap_or(&Bytes::new())).expect("links");
        }

        assert_eq!(visited, [top.0, first.0, shared, last]);
    }

    /// Otherwise the stored block would be neither fetched nor kept.
    #[test]
    fn an_inlined_block_does_not_hide_a_stored_one_with_the_same_content() {
        let [inlined, stored] = [Some(9), None].map(|inline| Naming { inline, ..Naming::default() }.cid(RAW, b"same"));
        let top = node(&[stored, inlined]);
        let mut walk = Walk::new(top.0);

        assert_eq!(walk.next(), Some(top.0));
        walk.supply(&top.0, &top.1).expect("links");

        assert_eq!([walk.next(), walk.next()], [Some(stored), Some(inlined)]);
    }

    /// The node `low` is below `middle`, and also directly below the top. Only the second way leaves a level for its
    /// leaf.
    #[test]
    fn a_depth_limit_applies_to_the_shortest_path_to_a_block() {
        let leaf = Naming { version_1: true, ..Naming::default() }.cid(RAW, b"leaf");
        let low = node(&[leaf]);
        let middle = node(&[low.0]);
        let top = node(&[middle.0, low.0]);
        let blocks = HashMap::from([low.clone(), middle.clone(), top.clone()]);
        let visited = |depth| {
            let mut walk = Walk::to_depth(top.0, depth);
            let mut visited = HashSet::new();
            while let Some(cid) = walk.next() {
                visited.insert(cid);
                walk.supply(&cid, blocks.get(&cid).unwrap_or(&Bytes::new())).expect("links");
            }
            visited
        };

        assert_eq!(visited(Some(0)), HashSet::from([top.0]));
        assert_eq!(visited(Some(1)), HashSet::from([top.0, middle.0, low.0]));
        assert_eq!(visited(Some(2)), HashSet::from([top.0, middle.0, low.0, leaf]));
        assert_eq!(visited(None), visited(Some(2)));
    }
}
