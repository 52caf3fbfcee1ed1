//! Backups of a whole cluster in a folder or an S3 bucket: the pinset as an export, the users, and the content as CAR
//! files. `docs/design/backups.md` has the format and the invariants.
//!
//! Reading order: the format (`pack`, `index`, `manifest`, `encryption`); `catalog` (where each block is) and `walk` (which
//! blocks a pin needs); `history` (what the cluster remembers); `nodes` (keys and files of single peers);
//! the jobs (`create`, `restore`, `verify`, `prune` with
//! `retention`), and `retired` (why they can run at the same time); `component` and `schedule`, which start them, and `status`.
//! `location` opens the `bucket`, and `link` retries its requests.

mod bucket;
mod catalog;
mod component;
mod config;
mod create;
mod encryption;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod history;
mod index;
mod job;
mod link;
mod listed;
mod location;
mod manifest;
mod memory;
mod nodes;
mod pack;
mod packer;
mod partial;
mod prune;
mod restore;
mod retention;
mod retired;
mod schedule;
mod source;
mod status;
mod table;
#[cfg(test)]
mod tests;
mod verify;
mod versions;
mod walk;

pub use component::{BackupComponent, Parts};
pub use config::BackupConfig;
pub use location::Locations;
