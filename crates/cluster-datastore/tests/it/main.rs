//! Runs the contract suite on both stores, and tests what is special about the store on disk.

mod checkpoints;
mod contract;
mod damage;
mod fjall;
mod fuzz;
mod journal;
mod stored_value;
