//! The IPFS Pinning Service API 1.0.0, which remote pinning clients such as `ipfs pin remote` use.
//!
//! Reading order: [`config`], `service` (routes), `model` (pins in the form of this API), `query` and `list` (which
//! pins are listed, page by page), `pins` (one pin), `answer` (the form of responses and errors). This API has no state
//! of its own: it shows the pins of the cluster, one per CID, and derives request IDs and creation times from them.

mod answer;
pub mod config;
mod list;
mod model;
mod pins;
mod query;
mod service;
#[cfg(test)]
mod tests;

pub use config::PinSvcApiConfig;
pub use service::{bind, routes};
