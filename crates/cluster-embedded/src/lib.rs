//! An IPFS node that runs inside the cluster peer, in place of a separate daemon. It stores blocks in segment files,
//! keeps pins, collects garbage, and serves content to the gateway.
//!
//! Reading order: [`store`] (blocks on disk), `pins` (what is pinned), `node` (ties these together with the sources of
//! missing blocks), `fetch` (gets what pins and readers lack), `transfer` (DAGs in one stream between members),
//! `verify` (checks copies, and traces damage to pins),
//! `marker` (ties the folder to the datastore), `disks` (further folders),
//! [`connector`] (the component), `writing` and `listing`
//! (storing streams of blocks, and listing pins), `content` (reads files for the gateway), `names` (IPNS and
//! DNSLink), `files` (the mutable file system), `commands` (all that the proxy asks for, other than content),
//! `deny` (denylists), `providers` (who serves content, for the gateway's router),
//! `swarm` (the connection to the IPFS network), `upkeep` (garbage collection when the node is nearly full),
//! `repository` (the blocks and pins of a node that is not running), [`config`], [`identity`].
//!
//! Missing blocks are fetched through the cluster's `BlockExchange`, and also from the IPFS network if the operator
//! enables that.

mod commands;
pub mod config;
pub mod connector;
mod content;
mod delivered;
mod deny;
mod disks;
mod fetch;
mod files;
mod frames;
mod grace;
pub mod identity;
mod imports;
mod listing;
mod lost;
mod marker;
mod names;
mod node;
mod pins;
mod providers;
mod purge;
mod repository;
mod roots;
mod sources;
pub mod store;
mod swarm;
mod transfer;
mod upkeep;
mod verify;
mod writing;

pub use config::{DiskConfig, EmbeddedConfig};
pub use connector::{Embedded, Parts};
#[cfg(any(test, fuzzing))]
pub use deny::rules::fuzzing as fuzzing_denylists;
#[cfg(any(test, fuzzing))]
pub use names::record::fuzzing as fuzzing_names;
pub use repository::{CarIntake, Repository};
pub use swarm::{Dht, SwarmConfig};
