//! The libp2p host of a peer: the swarm, streams for RPC, pubsub, block exchange, peer discovery and the private
//! network.
//!
//! [`Host`] is the handle, and implements the ports `Wire`, `PubSub` and `Network`. One task drives the swarm
//! (`host/driver.rs`). This crate does not know what the calls between peers contain: it passes each stream to the code
//! that serves its protocol. [`ApiHost`] is a separate host for an API, and has no part in the cluster.

mod addresses;
mod api_host;
mod behaviour;
mod dht;
mod duplicates;
mod exchange;
mod host;
mod mdns;
mod options;
mod pubsub;

pub use addresses::{HAS_USERS_LINE, REMOVED_LINE};
pub use api_host::{ApiHost, ApiHostOptions};
#[cfg(any(test, fuzzing))]
pub use exchange::bulk::fuzzing;
pub use exchange::{BULK_PROTOCOL, Exchange};
pub use host::Host;
pub use options::{
    Connections, Options, Protocols, PubSubOptions, RPC_PROTOCOL, Reachability, Resources, Security, Serve,
};
#[cfg(any(test, fuzzing))]
pub use pubsub::links::fuzzing as links_fuzzing;
