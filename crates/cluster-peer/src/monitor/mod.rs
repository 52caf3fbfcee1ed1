//! Monitors: collect the metrics of all peers, and raise an alert when a peer stops sending them.

mod bundles;
pub mod pubsubmon;
mod wire;
