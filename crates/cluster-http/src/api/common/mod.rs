//! The part that the REST API and the Pinning Service API share (the reference also calls it `api/common`): their
//! configuration, authentication, CORS, the parsing of queries and forms, and [`HttpApi`], which serves the routes of
//! both. The routes themselves are not here.

pub(in crate::api) mod answer;
mod auth;
pub mod config;
mod cors;
mod digest;
mod form;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub(in crate::api) mod http_api;
pub(in crate::api) mod multipart;
mod password;
mod path;
pub(in crate::api) mod query;
pub(in crate::api) mod table;
pub(in crate::api) mod timeouts;
mod token;
pub(in crate::api) mod token_routes;
mod token_store;

pub use config::{ApiConfig, Kind, OwnHost};
pub use http_api::{HttpApi, Parts};
