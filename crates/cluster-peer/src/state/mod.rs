//! States: where the pinset is read from. If the consensus does not store pins itself, they are also where the pinset
//! is written to.

pub mod dsstate;
mod listing;
pub mod mapstate;
pub(crate) mod placed;
pub mod replicastate;
