//! Monitors: collect the metrics of all peers, and raise an alert when a peer stops sending them.

pub mod pubsubmon;
mod wire;
