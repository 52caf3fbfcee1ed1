//! The CRDT replica: an observed-remove set whose additions have permanent names. `docs/design/replication.md` has the rules.
//!
//! Reading order: [`set`] (the set, its log and its merge), [`replica`] (the state machine that a peer runs), [`keys`]
//! (the layout on disk). [`bridge`] shows the set to peers of the reference and of earlier versions, as their Merkle
//! DAG. [`import`] and [`migration`] fill the store of a peer that is not running.

pub mod bridge;
mod draft;
pub mod import;
pub mod keys;
pub mod migration;
pub mod replica;
pub mod set;
pub mod stored;

pub use replica::{Effect, Event, Halt, Replica, ReplicaError, Settings};
