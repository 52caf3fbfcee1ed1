//! Consensus by Raft, on top of the library openraft. One peer, the leader, decides the order of all changes. A change
//! is acknowledged once a majority of the members has it in its log, on disk.
//!
//! Reading order: [`config`] (section `consensus.raft`), `types` and `edits` (members, proposals and their encoding),
//! `log` and `snapshot` (rows of the datastore), `disk` (waits while it fails),
//! `machine` (applies log entries to the pinset), [`wire`] (messages between
//! members, and the interface that carries them), `identity` (tells clusters apart), `proposer` (combines many changes
//! into one log entry, at the leader), `judge` (refuses outdated changes there),
//! `members` (adds and removes members), `founding` (decides whether a peer can
//! found a cluster), [`consensus`] (the component), [`offline`] (works on a peer that is not running). `runtime` gives
//! all of them, and openraft, the clock, tasks and random numbers of the peer.
//!
//! The log format differs from the reference's. To move a pinset from one to the other, export and import it.

pub mod config;
pub mod consensus;
mod disk;
mod edits;
mod founding;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod identity;
mod imports;
mod judge;
mod log;
mod machine;
mod members;
mod network;
pub mod offline;
mod proposer;
mod removals;
mod runtime;
mod snapshot;
#[cfg(test)]
mod suite;
mod trimming;
mod types;
pub mod wire;

pub use config::RaftConfig;
pub use consensus::{Parts, RaftConsensus};
pub use identity::ClusterId;
pub use wire::{Courier, RpcCourier};
