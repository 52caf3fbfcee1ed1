//! The REST API of the reference: its clients get the routes, parameters, answers and errors that they know.
//!
//! Reading order: [`config`], `route` (the table of routes), `service` (calls the function of a route), then one file
//! for each group of routes, `query` (parameters), `answer` (the form of responses), and [`openapi`] (the description
//! of the API). The server that calls the routes is [`super::common::HttpApi`].

pub(crate) mod add;
mod answer;
pub mod config;
pub mod openapi;
mod peers;
mod pins;
mod query;
mod route;
mod service;

pub use config::RestApiConfig;
pub use service::bind;
