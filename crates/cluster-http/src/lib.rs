//! HTTP servers: the REST API, the Pinning Service API, the IPFS proxy, the gateway to content, and `/metrics`.
//!
//! [`server`] is the part that all servers share: listeners, limits, bodies, the access log. [`api`] holds the APIs.
//! They use the components of the peer only through an `Rpc` and the `Adder`, or the `Content` of the embedded node.

pub mod api;
pub mod server;
