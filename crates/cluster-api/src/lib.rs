//! The cluster's own HTTP APIs: the REST API with the dashboard, the Pinning Service API, and `/metrics`. [`common`] is
//! the part that the first two share. They use the components of the peer only through an `Rpc` and the `Adder`.

pub mod common;
pub mod metrics;
pub mod pinsvcapi;
pub mod restapi;
