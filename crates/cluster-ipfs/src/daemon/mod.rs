//! Requests to the daemon's API: a pool of connections, answers and the errors that follow them, and limits for time
//! and size.

mod address;
mod answer;
mod call;
mod figures;

pub(crate) use address::NodeAddress;
pub(crate) use answer::{Lines, Pieces};
pub(crate) use call::{Daemon, RequestBody};
