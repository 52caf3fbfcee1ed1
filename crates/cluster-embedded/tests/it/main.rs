//! Tests the embedded node through its public interface.

mod connector;
mod content;
mod damage;
mod disks;
mod files;
mod gc;
mod kubo;
mod liar;
mod names;
mod store;
mod support;
mod swarm;
mod transfer;
mod web;
