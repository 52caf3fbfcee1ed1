//! Leases protect blocks from garbage collection: everything that is stored or looked up while a lease exists stays
//! until the lease is dropped.
//!
//! New blocks are behind the position where the segments ended when the lease began. So only blocks that were stored
//! before must be remembered.

use super::segment::{Key, Location};
use cid::Cid;
use cluster_component::tasks::lock_blocking;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// A position in the segments: the number of the segment, and the offset in it.
pub(crate) type Position = (u32, u64);

/// A short name of a block, to save memory in very large sets.
pub(super) fn short(key: &Key) -> u128 {
    let front = |bytes: &[u8]| bytes.first_chunk().map(|front| u128::from_le_bytes(*front));
    // The code of the hash function is ignored: if two blocks have the same short name, the only effect is that both
    // are kept.
    front(key.digest()).or_else(|| front(&Sha256::digest(key.digest()))).unwrap_or_default()
}

fn half(key: &Key) -> u64 {
    short(key) as u64
}

/// The leases that exist, and the older blocks that were looked up since the oldest of them began. Each of these takes
/// about 30 bytes.
#[derive(Debug, Clone, Default)]
pub(super) struct Leases(Arc<Mutex<Touched>>);

#[derive(Debug, Default)]
pub(super) struct Touched {
    /// The number of the next lease. It also serves as the time at which blocks are looked up.
    next: u64,
    /// The leases by number. Several leases can have the same number.
    active: BTreeMap<u64, Held>,
    /// The roots whose DAGs are protected, as far as they are stored, and by how many leases.
    roots: BTreeMap<Cid, usize>,
    /// The blocks that leases name one by one, by the number of the lease.
    named: BTreeMap<u64, NamedBlocks>,
    /// The blocks that were looked up, by one half of their short names, and when. If two blocks have the same key, the
    /// only effect is that both are kept.
    blocks: HashMap<u64, u64>,
    /// When there are more than this many blocks, those that no lease needs are removed.
    prune_at: usize,
    /// The number of syncs that have failed.
    failures: u64,
}

/// Blocks for a lease that protects no others. Each takes 8 bytes.
#[derive(Debug, Default)]
pub(crate) struct NamedBlocks(Vec<u64>);

impl NamedBlocks {
    pub(crate) fn push(&mut self, cid: &Cid) {
        self.0.push(half(cid.hash()));
    }
}

/// The leases with one number.
#[derive(Debug)]
struct Held {
    count: usize,
    /// Blocks behind this position were stored under these leases.
    from: Position,
}

/// As long as there are fewer blocks than this, none are removed.
const PRUNE_MIN: usize = 65_536;

/// Protects blocks from garbage collection until it is dropped.
#[derive(Debug)]
pub struct Lease {
    leases: Leases,
    of: Of,
    failures: u64,
}

/// What a lease protects.
#[derive(Debug, Clone, Copy)]
enum Of {
    /// Everything that was stored or looked up since the lease with this number began.
    Touched(u64),
    /// Everything below this root.
    Below(Cid),
    /// The blocks that are named under this number.
    Named(u64),
}

impl Lease {
    /// Whether a sync has failed since this lease began.
    pub(super) fn saw_failure(&self) -> bool {
        self.leases.lock().failures != self.failures
    }
}

impl Leases {
    pub(super) fn lock(&self) -> MutexGuard<'_, Touched> {
        lock_blocking(&self.0)
    }

    /// Begins a lease. `end` is the present end of the segments: new blocks are stored behind it.
    pub(super) fn begin(&self, end: Position) -> Lease {
        let mut touched = self.lock();
        let number = touched.next;
        touched.next += 1;
        touched.active.insert(number, Held { count: 1, from: end });
        Lease { leases: self.clone(), of: Of::Touched(number), failures: touched.failures }
    }

    /// Begins a lease for a caller that fetches a DAG from its root downwards. It needs no memory for blocks, however
    /// large the DAG is.
    pub(super) fn begin_below(&self, root: Cid) -> Lease {
        let mut touched = self.lock();
        *touched.roots.entry(root).or_default() += 1;
        Lease { leases: self.clone(), of: Of::Below(root), failures: touched.failures }
    }

    /// Begins a lease for these blocks only. It takes effect with the next collection, so another lease must have
    /// protected them until now.
    pub(super) fn begin_named(&self, blocks: NamedBlocks) -> Lease {
        let mut touched = self.lock();
        let number = touched.next;
        touched.next += 1;
        touched.named.insert(number, blocks);
        Lease { leases: self.clone(), of: Of::Named(number), failures: touched.failures }
    }

    /// Begins a lease that also protects everything that the present leases protect, even after those are dropped. A
    /// collection needs this, because it only knows what was pinned when it began.
    pub(super) fn begin_with_all(&self, end: Position) -> Lease {
        let mut touched = self.lock();
        let Touched { next, active, named, blocks, .. } = &mut *touched;
        let number = active.keys().next().copied().unwrap_or(*next);
        active.entry(number).or_insert(Held { count: 0, from: end }).count += 1;
        *next += 1;
        blocks.extend(named.values().flat_map(|named| &named.0).map(|block| (*block, *next)));
        Lease { leases: self.clone(), of: Of::Touched(number), failures: touched.failures }
    }
}

impl Touched {
    /// The roots whose DAGs are protected.
    pub(super) fn roots(&self) -> Vec<Cid> {
        self.roots.keys().copied().collect()
    }

    /// Remembers that a stored block is needed, if there are any leases.
    pub(super) fn touch(&mut self, key: &Key) {
        if self.active.is_empty() {
            return;
        }
        self.blocks.insert(half(key), self.next);
        if self.blocks.len() > self.prune_at.max(PRUNE_MIN) {
            self.prune();
        }
    }

    /// Remembers that a sync has failed.
    pub(super) fn fail(&mut self) {
        self.failures += 1;
    }

    /// Whether any lease protects the block at this position.
    pub(super) fn covers(&self, key: &Key, location: Location) -> bool {
        let Some((oldest, held)) = self.active.first_key_value() else { return false };
        (location.segment, u64::from(location.offset)) >= held.from
            || self.blocks.get(&half(key)).is_some_and(|at| at > oldest)
    }

    /// Removes the blocks that were last looked up before the oldest lease began.
    fn prune(&mut self) {
        match self.active.keys().next() {
            None => self.blocks = HashMap::new(),
            Some(oldest) => {
                self.blocks.retain(|_, at| *at > *oldest);
                self.blocks.shrink_to(self.blocks.len() * 2);
            }
        }
        self.prune_at = self.blocks.len() * 2;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut touched = self.leases.lock();
        match self.of {
            Of::Touched(number) => {
                if let Some(held) = touched.active.get_mut(&number) {
                    held.count -= 1;
                    if held.count == 0 {
                        touched.active.remove(&number);
                    }
                }
            }
            Of::Named(number) => drop(touched.named.remove(&number)),
            Of::Below(root) => {
                if let Some(count) = touched.roots.get_mut(&root) {
                    *count -= 1;
                    if *count == 0 {
                        touched.roots.remove(&root);
                    }
                }
            }
        }
        if touched.active.is_empty() {
            touched.prune();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(data: &[u8]) -> Key {
        *dag::hash::Naming::default().cid(dag::RAW, data).hash()
    }

    /// The position of a block that was stored before the first lease.
    const OLD: Location = Location { segment: 0, offset: 8, length: 1, flags: 0 };
    const END: Position = (3, 100);

    #[test]
    fn a_block_that_was_looked_up_is_protected_until_all_earlier_leases_are_dropped() {
        let leases = Leases::default();
        leases.lock().touch(&key(b"before"));
        let first = leases.begin(END);
        leases.lock().touch(&key(b"a"));
        let second = leases.begin(END);
        leases.lock().touch(&key(b"b"));

        let covered = || [&b"before"[..], b"a", b"b"].map(|data| leases.lock().covers(&key(data), OLD));
        assert_eq!(covered(), [false, true, true]);
        drop(first);
        assert_eq!(covered(), [false, false, true]);
        drop(second);
        assert_eq!(covered(), [false, false, false]);
        assert!(leases.lock().blocks.is_empty());
    }

    #[test]
    fn a_collection_protects_the_blocks_that_were_named_when_it_began() {
        let leases = Leases::default();
        let named = leases.begin_named(NamedBlocks(vec![half(&key(b"named"))]));
        let covered = || [&b"named"[..], b"other"].map(|data| leases.lock().covers(&key(data), OLD));

        let collection = leases.begin_with_all(END);
        drop(named);
        assert_eq!(covered(), [true, false]);
        drop(collection);
        let _next_collection = leases.begin_with_all(END);
        assert_eq!(covered(), [false, false]);
    }

    #[test]
    fn blocks_stored_under_a_lease_are_protected_without_being_tracked() {
        let leases = Leases::default();
        let lease = leases.begin(END);
        let covered = |segment, offset| leases.lock().covers(&key(b"new"), Location { segment, offset, ..OLD });

        assert_eq!([covered(3, 99), covered(3, 100), covered(4, 8)], [false, true, true]);
        drop(lease);
        assert!(!covered(4, 8));
    }

    #[test]
    fn a_collection_covers_what_leases_covered_when_it_began() {
        let leases = Leases::default();
        let add = leases.begin(END);
        leases.lock().touch(&key(b"a"));
        let collection = leases.begin_with_all((9, 8));
        drop(add);
        leases.lock().touch(&key(b"b"));

        let covered = || [&b"a"[..], b"b"].map(|data| leases.lock().covers(&key(data), OLD));
        assert_eq!(covered(), [true, true]);
        assert!(leases.lock().covers(&key(b"c"), Location { segment: 3, offset: 100, ..OLD }));
        drop(collection);
        assert_eq!(covered(), [false, false]);
    }

    #[test]
    fn a_root_is_protected_while_any_caller_fetches_it() {
        let leases = Leases::default();
        let root = dag::hash::Naming::default().cid(dag::DAG_PB, b"root");
        let (one, other) = (leases.begin_below(root), leases.begin_below(root));
        leases.lock().touch(&key(b"a"));
        assert!(leases.lock().blocks.is_empty(), "nothing is remembered");

        drop(one);
        assert_eq!(leases.lock().roots(), [root]);
        drop(other);
        assert_eq!(leases.lock().roots(), []);
    }
}
