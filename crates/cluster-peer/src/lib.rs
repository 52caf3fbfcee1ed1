//! The components that a peer is made of: the main component and the smaller ones around it.
//!
//! This crate uses neither libp2p nor HTTP: it reaches the network, the disk and the daemon through interfaces and
//! ports.
//!
//! Reading order: [`cluster`] (carries out what users ask for), [`pintracker`] (makes the daemon pin and unpin),
//! [`state`] (the pinset), [`monitor`] (the metrics of all peers), [`allocator`] (chooses peers for a pin),
//! [`informer`] (measures this peer), [`add`] (stores uploaded content).
//!
//! The main component starts workers, each with only the handles that it needs: [`census`] (asks for copies),
//! `placement` (moves copies), `drain` (hands them over),
//! `health` (reports what is wrong), `follow` (the versions of followed names), `sharding` (roots and their parts), `feed` (events and trash) and
//! [`usage`] (quotas). They reach the main
//! component by RPC, as the APIs do.

pub mod add;
pub mod allocator;
mod backoff;
pub mod census;
pub mod cluster;
mod drain;
mod feed;
pub mod first_pinset;
mod follow;
pub mod former;
mod health;
pub mod informer;
mod integrity;
pub mod known_damage;
pub mod monitor;
mod pinlog;
pub mod pintracker;
mod placement;
mod sharding;
pub mod state;
mod turns;
pub mod usage;
