//! The REST API of the reference: its clients get the routes, parameters, answers and errors that they know.
//!
//! Reading order: [`config`], `route` (the table of routes), `parameters`, `service` (calls the function of a route),
//! then one file for each group of routes, `answer` (the form of responses), and [`openapi`] (the description of the
//! API). The server that calls the routes is [`super::common::HttpApi`].

mod add;
mod answer;
mod backups;
mod bulk;
mod changes;
pub mod config;
mod content;
mod dashboard;
mod expected;
mod invitations;
mod jobs;
pub mod openapi;
mod parameters;
mod peers;
pub mod pin_list;
mod pins;
mod query;
mod route;
mod search;
mod service;
mod settings;
mod space;
mod trash;
mod users;

pub use config::RestApiConfig;
pub use service::bind;
