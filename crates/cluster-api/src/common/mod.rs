//! The part that the REST API and the Pinning Service API share (the reference also calls it `api/common`): their
//! configuration, authentication, CORS, and [`HttpApi`], which serves the routes of
//! both. The routes themselves are not here.

pub(crate) mod answer;

pub mod config;
mod cors;
pub(crate) mod http_api;
pub(crate) mod parameter;

pub(crate) mod table;

pub(crate) mod token_routes;

pub use config::{ApiConfig, Kind, OwnHost};
pub use http_api::{HttpApi, Parts, Warnings};
