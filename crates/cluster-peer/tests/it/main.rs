//! Tests the components of a peer: each with the contract suite of its interface, and all together in simulated
//! clusters (`sim`).

mod adds;
mod allocators;
mod answers;
mod calls;
mod example_informer;
mod informers;
mod ingest;
mod kubo_adds;
mod pins;
mod sim;
mod states;
mod trackers;
