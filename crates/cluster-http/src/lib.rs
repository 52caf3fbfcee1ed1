//! What all HTTP APIs of a peer share. It has no routes: those are in `cluster-api`, `cluster-proxy` and
//! `cluster-gateway`.
//!
//! [`server`] has the listeners, limits, bodies and the access log. [`upload`] reads the form of an add and writes its
//! response, and [`archive`] packs a directory for a download. [`path`], [`query`] and [`config`] are read in the
//! same way by all APIs. [`spool`] keeps long bodies out of memory.

pub mod access;
pub mod archive;
pub mod config;
pub mod path;
pub mod query;
pub mod server;
pub mod spool;
pub mod upload;
