//! A client of the REST API, used by the command-line tools and by tests.
//!
//! [`Client`] sends requests to one or several peers, over TCP, TLS, unix sockets or libp2p. If a peer does not answer,
//! the request goes to the next. Responses have the types of `cluster-types`. Long lists are streams. An error that a
//! peer reports after the last item (in the trailer `X-Stream-Error`) becomes an item of the stream, so that an
//! incomplete list never looks complete.
//!
//! Reading order: [`host`] (addresses), [`Client`] and its calls, [`upload`] (the body of an add), [`error`].
//! [`pinning_service`] reads the pins of another service, for an import.

mod backups;
mod calls;
mod client;
mod content;
pub mod error;
mod features;
mod file_chunks;
pub mod host;
mod invitations;
mod jobs;
mod over_libp2p;
mod owner;
mod pin_change;
pub mod pinning_service;
mod search;
mod settings;
mod stream;
mod tokens;
mod transport;
mod trash;
pub mod upload;
mod users;
mod wait;
mod web;

pub use client::{Client, ClientBuilder};
pub use content::DirectoryEntry;
pub use error::ClientError;
pub use host::Host;
pub use search::Page;
pub use upload::{Entry, EntryKind, Upload};
pub use wait::{WaitError, WaitFor};
