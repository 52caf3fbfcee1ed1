//! Composition root: reads a configuration folder and builds a running peer from it.
//!
//! This is the only crate that knows every implementation. Reading order:
//!
//! * The configuration: [`folder`] (where the files are), [`identity`], [`config`] (all sections together), [`choice`],
//!   [`informers`] and [`datastore`] (which implementations the configuration chooses), [`source`] (fetches a
//!   configuration from a URL), [`edit`] (changes single keys), [`mounts`] (missing disks), [`inspect`] (`config check`
//!   and `config show`).
//! * The running peer: [`node`] (start, join, stop), `wiring` (creates and connects the components), `apis` (the HTTP
//!   APIs), [`ports`] (clock, tasks and random numbers of a real process), [`run`] (runs until a signal arrives),
//!   [`notify`] (messages to the service manager), [`limits`] (of the operating system), [`logging`].
//! * A peer that is not running: [`state`] (export and import of its pinset), [`repository`] (the blocks and pins of an
//!   embedded IPFS node), [`probe`] (asks a daemon or other peers something).

mod access;
#[cfg(feature = "jemalloc")]
mod allocator;
mod apis;
pub mod choice;
pub mod config;
pub mod datastore;
pub mod edit;
pub mod folder;
pub mod free_ports;
mod generation;
#[cfg(all(target_os = "linux", target_env = "gnu", not(feature = "jemalloc")))]
mod glibc;
pub mod identity;
mod import;
pub mod informers;
pub mod inspect;
pub mod invitation;
pub mod limits;
pub mod logging;
mod metered;
pub mod mounts;
mod network;
pub mod node;
pub mod notify;
pub mod ports;
pub mod probe;
pub mod repository;
pub mod run;
pub mod source;
pub mod state;
mod switch;
mod unblocking;
mod wiring;

pub use cluster_api::restapi::openapi::text as openapi;
pub use cluster_peer::cluster::VERSION;
#[cfg(any(test, fuzzing))]
pub use import::reader::fuzzing as fuzzing_imports;

/// The version of this project. [`VERSION`] is that of the reference, which clients compare.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The tables of the Pinning Service API and of the proxy, with what each route requires of a user.
pub use {cluster_api::pinsvcapi::routes as pinning_routes, cluster_proxy::permissions as proxy_permissions};
