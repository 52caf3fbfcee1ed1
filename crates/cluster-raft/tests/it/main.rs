//! Raft clusters in one process. The network is in memory, and delays and loses messages and splits. Stores forget what
//! was not synced, and no real time passes. Seeds decide the faults and what clients do.

mod cluster;
mod damage;
mod formats;
mod histories;
mod identities;
mod offline;
mod space;
mod world;
