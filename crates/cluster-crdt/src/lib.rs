//! Consensus by Merkle-CRDT. It runs the replica of `cluster-core`, which decides how changes are merged, and connects
//! it to the datastore and the network.
//!
//! Reading order: [`config`] (section `consensus.crdt`), [`consensus`] (the component), `writer` (the thread that owns
//! the replica: it groups changes, syncs them and acknowledges them), `promised` (changes that are acknowledged before
//! their group closes), `announcing` (announces our heads to other peers), `fetching` (fetches the blocks of other
//! peers), `following` (measures how far this peer is behind), `members` (which peers were removed), `compaction` (what
//! the members report to each other about it), [`offline`] and [`graph`] (the replica of a peer that is not running).

mod announcing;
mod blocks;
mod compaction;
pub mod config;
pub mod consensus;
mod fetching;
mod following;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod graph;
mod members;
pub mod offline;
mod promised;
mod writer;

pub use blocks::ReplicaBlocks;
pub use config::CrdtConfig;
pub use consensus::{CrdtConsensus, Parts};
