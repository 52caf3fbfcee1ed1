//! The bridge's DAG at a stopped peer: returns a summary, draws the DAG, and sets the mark that blocks may be
//! missing (`dirty`).
//!
//! Without a bridge, the DAG is computed from the pins. So equal heads still mean equal pinsets.

use cluster_core::crdt::bridge::Walks;
use cluster_core::crdt::bridge::blocks;
use cluster_core::crdt::bridge::delta::{self, Delta, Element, Node};
use cluster_core::crdt::import::PINS_AT_ONCE;
use cluster_core::crdt::keys::KEY_DIRTY;
use cluster_core::crdt::set::{Dot, Row};
use cluster_core::crdt::{ReplicaError, migration};
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, DatastoreRead, DatastoreReadExt, StoreError, Table};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Write};
use std::ops::Bound;

/// Why the DAG could not be drawn.
#[derive(Debug, thiserror::Error)]
pub enum GraphError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The replica failed.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// The drawing could not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A block is missing or damaged.
    #[error("block {0} of the CRDT-DAG is missing or damaged (start the peer to fetch missing blocks)")]
    Block(Cid),
}

/// A summary of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Info {
    /// Its heads.
    pub heads: Vec<Cid>,
    /// The height of the highest head.
    pub max_height: u64,
    /// Whether blocks may be missing below the heads.
    pub dirty: bool,
}

/// Returns a summary of the replica.
///
/// # Errors
/// When the store cannot be read.
pub fn info(store: &dyn DatastoreRead) -> Result<Info, GraphError> {
    let Dag { heads, .. } = Dag::load(store)?;
    let max_height = heads.values().copied().max().unwrap_or(0);
    Ok(Info { heads: heads.into_keys().collect(), max_height, dirty: is_dirty(store)? })
}

/// Whether blocks may be missing below the heads.
pub(crate) fn is_dirty(store: &dyn DatastoreRead) -> Result<bool, StoreError> {
    Ok(store.get(Table::CrdtMeta, KEY_DIRTY)?.is_some())
}

/// Sets or removes the mark that blocks may be missing below the heads. Durable when this returns.
///
/// # Errors
/// When the store fails.
pub fn mark(store: &dyn Datastore, dirty: bool) -> Result<(), StoreError> {
    let mut batch = Batch::new();
    if dirty {
        batch.put(Table::CrdtMeta, KEY_DIRTY.to_vec(), Vec::new());
    } else {
        batch.delete(Table::CrdtMeta, KEY_DIRTY.to_vec());
    }
    store.write(batch)?;
    store.sync()
}

/// Draws the DAG from the heads down, in the language of Graphviz, as the reference does.
///
/// # Errors
/// When the store cannot be read, a block is missing, or `out` cannot be written.
pub fn draw(store: &dyn DatastoreRead, out: &mut impl Write) -> Result<(), GraphError> {
    let Dag { heads, mut computed } = Dag::load(store)?;
    let heads: Vec<Cid> = heads.into_keys().collect();
    writeln!(out, "digraph CRDTDAG {{\nsubgraph heads {{")?;
    for head in &heads {
        writeln!(out, "{head}")?;
    }
    writeln!(out, "}}")?;
    let mut seen: BTreeSet<Cid> = heads.iter().copied().collect();
    let mut waiting: VecDeque<Cid> = heads.into();
    while let Some(cid) = waiting.pop_front() {
        let node = computed.remove(&cid).map_or_else(|| node(store, &cid).map(Outline::of), Ok)?;
        draw_node(&cid, &node, out)?;
        waiting.extend(node.links.into_iter().filter(|link| seen.insert(*link)));
    }
    writeln!(out, "}}")?;
    Ok(())
}

/// The heads with their heights, and the nodes that are not stored.
struct Dag {
    heads: BTreeMap<Cid, u64>,
    computed: BTreeMap<Cid, Outline>,
}

/// What a drawing shows of a node.
struct Outline {
    height: u64,
    added: usize,
    removed: usize,
    links: Vec<Cid>,
}

impl Outline {
    fn of(Node { delta, links }: Node) -> Self {
        Self { height: delta.priority, added: delta.elements.len(), removed: delta.tombstones.len(), links }
    }
}

impl Dag {
    fn load(store: &dyn DatastoreRead) -> Result<Self, GraphError> {
        let _heads_are_the_same_in_all_layouts = migration::is_needed(store)?;
        let mut dag =
            Self { heads: Walks::load(store, std::time::Duration::ZERO)?.heads().clone(), computed: BTreeMap::new() };
        let mut rows = if dag.heads.is_empty() {
            store.page(Table::CrdtPins, Bound::Unbounded, PINS_AT_ONCE)?
        } else {
            Vec::new()
        };
        while let Some((last, _)) = rows.last() {
            // In the order of their additions, as in the node that the reference makes of an import.
            dag.add(BTreeMap::from_iter(rows.iter().filter_map(element)).into_values().collect());
            rows = store.page(Table::CrdtPins, Bound::Excluded(last), PINS_AT_ONCE)?;
        }
        Ok(dag)
    }

    fn add(&mut self, elements: Vec<Element>) {
        let delta = Delta { elements, priority: self.computed.len() as u64 + 1, ..Delta::default() };
        let node = Node { delta, links: self.heads.keys().copied().collect() };
        let head = delta::cid_of(&node.encode());
        self.heads = [(head, node.delta.priority)].into();
        self.computed.insert(head, Outline::of(node));
    }
}

fn element((key, row): &cluster_types::store::Row) -> Option<(Dot, Element)> {
    let (cid, row) = (Cid::from_sort_key(key).ok()?, Row::decode(row)?);
    Some((row.0.first()?.dot, Element::addition(delta::key_of_cid(&cid), row.stored_pin(cid)?)))
}

fn draw_node(
    cid: &Cid,
    node @ Outline { height, added, removed, .. }: &Outline,
    out: &mut impl Write,
) -> io::Result<()> {
    let text = cid.to_string();
    let short = text.get(text.len().saturating_sub(4)..).unwrap_or(&text);
    writeln!(out, "{cid} [label=\"{height} | {short}: +{added} -{removed}\"]")?;
    let links: String = node.links.iter().map(|link| format!("{link} ")).collect();
    writeln!(out, "{cid} -> {{{links}}}\nsubgraph sg_{cid} {{")?;
    for link in &node.links {
        writeln!(out, "{link}")?;
    }
    writeln!(out, "}}")
}

fn node(store: &dyn DatastoreRead, cid: &Cid) -> Result<Node, GraphError> {
    let multihash = cid.0.hash().to_bytes();
    let missing = || GraphError::Block(*cid);
    let block = blocks::by_hash(store, &multihash)?.ok_or_else(missing)?;
    debug_assert_eq!(delta::cid_of(&block), *cid);
    Node::decode(&block).map_err(|_| missing())
}
