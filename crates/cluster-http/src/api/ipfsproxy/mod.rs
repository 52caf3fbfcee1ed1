//! The IPFS proxy: the API of the IPFS daemon, but pinning and adding go to the cluster. Requests that concern pins are
//! answered here, in the form of Kubo's responses. All others are passed on to the daemon unchanged, or answered by the
//! embedded node if that takes the daemon's place.
//!
//! Reading order: [`config`], `service` (the path of a request), `commands` and `options` (which options exist, and how they are read), `forward` and `dial` (requests to the daemon),
//! `headers` (headers copied from the daemon), then `pins`, `add`, `put` and `repo` (intercepted commands), with
//! `access`, `indirect` and `import` (what they ask the daemon or the node), `outlast` (work that continues after the client disconnects),
//! `offline` (pins without the network), `waiting` (the end of `pin add` and `pin update`), `delegate` (adds that only the daemon can do), `wording` (texts of errors), and `node` (commands of the embedded node).

mod access;
mod add;
mod commands;
pub mod config;
mod delegate;
mod dial;
mod forward;
mod headers;
mod import;
mod indirect;
mod node;
mod offline;
mod options;
mod outlast;
mod pins;
mod put;
mod repo;
mod service;
mod waiting;
mod wording;

pub use config::IpfsProxyConfig;
pub use service::{IpfsProxy, Parts};
