//! Calls between components, of the same peer or of different ones. All of them are rows of one `table`, from which
//! client, server and policy follow.
//!
//! A component calls another one through [`Rpc`]. At the same peer that is a function call, and nothing is encoded; at
//! another peer it goes over the network.

mod bytes;
mod caller;
mod client;
mod codec;
mod error;
mod method;
mod remote;
mod server;
mod stored;
mod table;

pub use caller::Caller;
pub use client::{Components, Others, Rpc, Target};
pub use error::{RpcCause, RpcError, RpcErrorKind};
pub use method::{Form, Method, MethodInfo, Policy, Shape, StreamMethod, UnaryMethod, UploadMethod};
pub use server::turn_away;
pub use table::{Accounts, Backups, Cluster, Consensus, IPFSConnector, Jobs, METHODS, PeerMonitor, PinTracker};

/// The libp2p protocol of calls between peers.
pub const PROTOCOL: &str = "/ipfscluster/1.0/rpc";

#[cfg(test)]
mod tests;
