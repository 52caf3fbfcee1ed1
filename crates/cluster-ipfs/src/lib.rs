//! The connector `ipfshttp`: it uses an IPFS daemon (Kubo) through the daemon's HTTP API.
//!
//! Reading order: [`config`] (its configuration), [`ipfshttp`] (the connector), and `daemon` (a single request to the
//! API: connections, answers, errors). `export` reads all pins and blocks of a daemon, for a program that imports them.
//! `probe` finds out whether a daemon is running.

pub mod config;
mod daemon;
mod export;
pub mod ipfshttp;
mod probe;

pub use config::IpfsHttpConfig;
pub use export::{Export, Listed, Source};
pub use ipfshttp::{IpfsHttp, Parts};
pub use probe::kubo_answers;
