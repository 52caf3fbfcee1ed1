//! The decisions of a peer, without I/O: plain code that gets the time and an event, and returns what to do.
//!
//! There is no clock, no random numbers, no threads, no async, and no order that depends on chance. The same history
//! therefore always has the same result, so that simulations can run thousands of them per second and replay each.

pub mod allocate;
pub mod crdt;
pub mod drain;
pub mod feed;
pub mod monitor;
pub mod pinset;
pub mod purge;
pub mod removals;
pub mod search;
pub mod tracker;
