//! Tests of several implementations together, connected as in a real peer.

mod consensus;
mod figures;
mod gateway;
mod proxy;
mod raft;
mod websites;
