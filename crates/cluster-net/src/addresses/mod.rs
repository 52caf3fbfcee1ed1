//! The addresses of this peer and of others: the address book, its file, and the part of the swarm that uses it.

mod announce;
mod behaviour;
mod book;
mod file;
mod observed;

pub(crate) use announce::Announce;
pub(crate) use behaviour::{Behaviour, Reached};
pub(crate) use book::{Book, Lasting};
pub(crate) use cluster_transport::{Kind, is_named, is_relayed, is_supported, kind, split};
pub(crate) use file::Peerstore;
pub use file::{HAS_USERS_LINE, REMOVED_LINE};
pub(crate) use observed::Observed;

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use std::sync::Arc;

/// An address book that several parts of the host share.
pub(crate) type SharedBook = Arc<Mutex<Book>>;

/// Whether an address stands for peers whose peer IDs are only known after a DNS lookup.
pub(crate) fn is_unnamed(address: &Multiaddr) -> bool {
    split(address).1.is_none() && matches!(address.iter().next(), Some(Protocol::Dnsaddr(_)))
}
