//! The HTTP APIs, each in its own folder. `common` is the part that the REST API and the Pinning Service API share.

mod archive;
pub mod common;
pub mod gateway;
pub mod ipfsproxy;
pub mod metrics;
pub mod pinsvcapi;
pub mod restapi;
