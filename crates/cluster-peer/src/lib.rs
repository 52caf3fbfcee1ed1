//! The components that a peer is made of: the main component and the smaller ones around it.
//!
//! This crate uses neither libp2p nor HTTP: it reaches the network, the disk and the daemon through interfaces and
//! ports.
//!
//! Reading order: [`cluster`] (carries out what users ask for), [`pintracker`] (makes the daemon pin and unpin),
//! [`state`] (the pinset), [`monitor`] (the metrics of all peers), [`allocator`] (chooses peers for a pin),
//! [`informer`] (measures this peer), [`add`] (stores uploaded content).

pub mod add;
pub mod allocator;
pub mod cluster;
mod holders;
pub mod informer;
pub mod monitor;
pub mod pintracker;
mod placement;
mod rest;
pub mod state;
