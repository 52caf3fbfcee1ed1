//! Backups of a whole cluster in a folder or an S3 bucket: the pinset as an export, the users, and the content as CAR
//! files. `docs/design/backups.md` has the format and the invariants.
//!
//! Reading order: the format (`pack`, `index`, `manifest`); `catalog` (where each block is) and `walk` (which blocks a
//! pin needs); the jobs (`create`, `restore`, `verify`, `prune`), and `retired` (why they can run at the same time);
//! `component` and `schedule`, which start them. `location` opens the `bucket`.

mod bucket;
mod catalog;
mod component;
mod config;
mod create;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod index;
mod job;
mod listed;
mod location;
mod manifest;
mod pack;
mod packer;
mod prune;
mod restore;
mod retired;
mod schedule;
mod source;
mod status;
mod table;
#[cfg(test)]
mod tests;
mod verify;
mod walk;

pub use component::{BackupComponent, Parts};
pub use config::BackupConfig;
