//! The tracker decides what the IPFS daemon should do next, so that it pins what the pinset allocates to this peer.
//!
//! Reading order: [`row`] (the state of a CID on disk), [`machine`] (what happens to a CID), [`scrub`] (when copies are
//! checked). The rows on disk are the
//! queue. In memory, the machine has only the work in flight and a window of what comes next, never all pins.

pub mod ended;
pub mod machine;
pub mod row;
pub mod scrub;
mod time;

pub use machine::{Aim, Config, Effect, Event, Failure, Kind, OpId, Tracker};
pub use row::{Class, Row};
