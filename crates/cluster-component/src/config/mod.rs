//! The framework of the configuration: what a section is, how `service.json` is read and written, and how `CLUSTER_…`
//! variables override it. The sections themselves are next to their components.

mod document;
mod effective;
mod environment;
mod error;
mod header;
mod section;
mod strings;

pub use document::{Document, Loaded, nearest};
pub use effective::{Effective, Origin, section_path, variable};
pub use environment::Environment;
pub use error::ConfigError;
pub use header::header_value;
pub use section::{ComponentConfig, Section};
pub use strings::Strings;

#[cfg(test)]
mod tests;
