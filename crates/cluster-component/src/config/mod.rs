//! The framework of the configuration: what a section is, how `service.json` is read and written, and how `CLUSTER_…`
//! variables and the settings of the cluster override it. The sections themselves are next to their components.

mod document;
mod effective;
mod environment;
mod error;
mod header;
mod key;
mod live;
mod section;
mod settings;
mod strings;

pub use document::{Document, Loaded, nearest};
pub use effective::{Effective, Origin, section_path, variable};
pub use environment::{Environment, parse_value};
pub use error::ConfigError;
pub use header::header_value;
pub use key::find_key;
pub use live::Live;
pub use section::{ComponentConfig, Section};
pub use settings::Settings;
pub use strings::Strings;

#[cfg(test)]
mod tests;
