//! Consensus by CRDT. It runs the replica of `cluster-core`, which decides how changes are merged, and connects it to
//! the datastore and the network.
//!
//! Reading order: [`config`] (section `consensus.crdt`), [`consensus`] (the component), `writer` (the thread that owns
//! the replica: it groups edits, syncs them and acknowledges them), `open_batch` (edits that an earlier build has left
//! unmerged), `announcing` and `calling` (what is said to other peers), `following` (how far this peer is behind),
//! `barrier` (the wait for what another peer has), `members` (which peers were removed), [`offline`] (the replica of a peer
//! that is not running). For the bridge: `reports`, `fetching`, `blocks` and [`graph`].

mod announcing;
mod barrier;
mod blocks;
mod calling;
pub mod config;
pub mod consensus;
mod fetching;
mod following;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod graph;
mod members;
pub mod offline;
mod open_batch;
mod reports;
mod shared;
mod trust;
mod writer;

pub use blocks::ReplicaBlocks;
pub use config::CrdtConfig;
pub use consensus::{CrdtConsensus, Parts};
