//! The IPFS proxy: the API of the IPFS daemon, but pinning and adding go to the cluster. Requests that concern pins are
//! answered here, in the form of Kubo's responses. All others are passed on to the daemon unchanged, or answered by the
//! embedded node if that takes the daemon's place.
//!
//! Reading order: [`config`], `service` (the path of a request), `forward` and `dial` (requests to the daemon),
//! `headers` (headers copied from the daemon), then `pins`, `content` and `repo` (intercepted commands), `outlast`
//! (work that continues after the client disconnects), and `node` (commands of the embedded node).

pub mod config;
mod content;
mod dial;
mod forward;
mod headers;
mod node;
mod outlast;
mod pins;
mod repo;
mod service;

pub use config::IpfsProxyConfig;
pub use service::{IpfsProxy, Parts};
