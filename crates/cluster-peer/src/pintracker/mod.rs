//! Trackers: make the daemon pin and unpin what the pinset says.
//!
//! `stateless` and `maptracker` differ only in where they keep their index. They share the rest: [`shell`] (runs the
//! state machine and the work), `rows` (the index), `compare` (with the pinset and the daemon), `pin_cache` (a cache of
//! the next pins), `recent` (how caches forget), `listing`, `scans` and `answering` (the status of CIDs),
//! `progress` (of pins in flight), `leaving` (unpinning what others have now), `share` (for peers with little disk
//! space), and `repairs` (of the copies that `crate::integrity` finds damaged).

mod answering;
mod backlog;
mod compare;
mod comparison_worker;
pub mod config;
mod confirmations;
mod failed;
mod flow;
mod following;
mod forgotten;
mod leaving;
mod listing;
pub mod maptracker;
mod pin_cache;
mod progress;
mod queued;
mod recent;
mod repairs;
mod rows;
mod scans;
mod share;
pub mod shell;
pub mod stateless;

pub(crate) use self::compare::Held;
pub use config::{MapTrackerConfig, StatelessConfig};
pub use maptracker::maptracker;
pub use shell::{Parts, TrackerComponent};
pub use stateless::stateless;
