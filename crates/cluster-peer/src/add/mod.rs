//! The adder: cuts uploaded content into blocks, stores them at the peers that will hold it, and pins it.

pub mod adder;

mod car;
mod coverage;
mod cutter;
mod dags;
mod destinations;
mod entries;
mod ingest;
mod quota;
mod scratch;
mod sharded;

pub use adder::BlockAdder;
