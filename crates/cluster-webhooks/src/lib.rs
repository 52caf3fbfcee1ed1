//! Webhooks: sends the events of the change feed to the URLs in `notifications.webhooks`.
//!
//! Reading order: `config`, `delivery` (order, retries, the stored position), `receiver` (one signed request).

mod config;
mod delivery;
mod receiver;

pub use config::{Endpoint, WebhooksConfig};
pub use delivery::{Parts, Webhooks};
