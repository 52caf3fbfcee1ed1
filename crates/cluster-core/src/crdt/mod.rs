//! The CRDT replica: a set of pins in which additions win over removals, stored in a DAG of deltas, as in go-ds-crdt
//! 0.6.8. Unlike there, old parts of the DAG are replaced and removed: `docs/compaction.md` has the rules.
//!
//! Reading order: [`delta`] (the messages), [`keys`] and [`blocks`] (our layout on disk), [`set`] (how deltas are
//! merged), [`replica`] (the state machine: local changes, announced heads, blocks that arrive). For compaction:
//! [`stamp`] (what our nodes say about themselves), [`seen`] (which nodes were removed), [`agreement`] (when the
//! members allow it).

pub mod agreement;
pub mod blocks;
pub mod delta;
pub mod keys;
pub mod replica;
pub mod seen;
pub mod set;
pub mod stamp;

pub use delta::{Delta, DeltaError, Element, Node};
pub use keys::element_value;
pub use replica::{Builder, Change, Effect, Event, LocalChange, Replica, ReplicaError, Wanted};
