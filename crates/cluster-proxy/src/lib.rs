//! The IPFS proxy: the API of the IPFS daemon, but pinning and adding go to the cluster. Requests that concern pins are
//! answered here, in the form of Kubo's responses. All others are passed on to the daemon unchanged, or answered by the
//! embedded node if that takes the daemon's place.
//!
//! | modules | job |
//! |---|---|
//! | [`config`], `service`, `route`, `permissions`, `request` | the path of a request |
//! | `commands`, `options`, `wording` | which options exist, how they are read, and the texts of errors |
//! | `forward`, `dial`, `headers` | requests to the daemon, and the headers that are copied from it |
//! | `pins`, `add`, `put`, `repo` | the commands that the cluster answers |
//! | `access`, `indirect`, `import`, `offline`, `delegate` | what these ask the daemon or the node |
//! | `waiting`, `outlast` | waiting for content, and work that continues after the client disconnects |
//! | `node` | the commands of the embedded node |

mod access;
mod add;
mod commands;
pub mod config;
mod delegate;
mod dial;
mod forward;
mod headers;
mod import;
mod indirect;
mod node;
mod offline;
mod options;
mod outlast;
mod permissions;
mod pins;
mod put;
mod repo;
mod request;
mod route;
mod service;
mod waiting;
mod wording;

pub use config::IpfsProxyConfig;
pub use permissions::permissions;
pub use service::{IpfsProxy, Parts};
