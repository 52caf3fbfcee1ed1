//! The adder: cuts uploaded content into blocks, stores them at the peers that will hold it, and pins it.

pub mod adder;

mod car;
mod cutter;
mod destinations;
mod entries;
mod metering;
mod scratch;
mod sharded;
mod stored;

pub use adder::BlockAdder;
