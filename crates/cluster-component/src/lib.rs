//! The parts of a peer, without their implementations: the interfaces of its components, the ports through which it
//! uses the outside world, the table of calls between peers, and the framework of the configuration.
//!
//! Reading order: [`component`] (the components), [`ports`] (network, clock, random numbers), [`rpc`] (the table of
//! calls, and its client), [`content`] (reading files), [`config`] (sections of the configuration), [`tasks`] (starting
//! tasks and waiting for their end), [`worker`] and [`backoff`] (background work and its retries),
//! [`metrics`] (counters for Prometheus), [`trace`] (spans about single pins and
//! requests), [`burst`] (limits for the log), [`spool`] (writing it), [`errors`], [`refusal`] (those of a daemon).
//!
//! The implementations are in other crates, one layer above this one.

pub mod allowance;
pub mod backoff;
pub mod burst;
pub mod component;
pub mod config;
pub mod content;
pub mod errors;
pub mod file;
pub mod ipfs_node;
pub mod jobs;
pub mod memory;
pub mod metrics;
pub mod patience;
pub mod pins_lost;
pub mod ports;
pub mod reachable;
pub mod refusal;
pub mod rpc;
pub mod spool;
pub mod tasks;
pub mod text;
pub mod trace;
pub mod worker;

use futures::stream::BoxStream;

/// A stream of pages. Each page has one or more values, in order, so that long lists cost little per value.
///
/// The stream ends after the first error. A page is never empty.
pub type PageStream<T, E> = BoxStream<'static, Result<Vec<T>, E>>;

/// Maximum number of values in one page of a [`PageStream`].
pub const PAGE_MAX: usize = 256;
