//! The change feed: its rows, and which events the states of copies and members cause.
//!
//! The hook of the pinset writes events to the [`outbox`], in the batch of their pins. The peer moves them from there
//! to the [`Log`], where they get a time and a number, between the events about [`copies`] and [`members`].

pub(crate) mod changes;
pub mod copies;
mod entry;
pub mod keys;
mod log;
pub mod members;
pub mod outbox;
pub mod trash;
pub mod usage;

pub use self::entry::Entry;
pub use self::log::Log;
