//! `info`: shows where the follower's files are, and whether the follower and its daemon are running.

use crate::failure::{Doing, Failure};
use crate::follower::{Follower, in_time, runtime};
use cluster_node::choice::ConnectorChoice;
use cluster_node::config::{Configuration, LoadError};
use cluster_node::probe;
use cluster_node::source::SourceError;

pub(crate) fn run(follower: &Follower) -> Result<(), Failure> {
    follower.must_be_initialized()?;
    let url = follower.source();
    let (configuration, found) = match follower.configuration() {
        Ok(configuration) => (configuration, format!("Available ({url})")),
        // No answer from the source is part of the information. Any other error is a failure.
        Err(LoadError::Source(SourceError::Unreachable { .. })) => {
            let mut configuration = Configuration::new();
            let environment = cluster_component::config::Environment::of_process();
            let applied = environment.and_then(|environment| configuration.apply(&environment));
            applied.map_err(|e| e.message).doing(follower.reading())?;
            (configuration, format!("failed retrieving configuration source ({url})"))
        }
        Err(error) => return Err(error).doing(follower.reading()),
    };
    let client = follower.client()?;
    let (peer, daemon) = runtime()?.block_on(async {
        let peer = in_time(client.version()).await.is_ok();
        let daemon = match configuration.connector {
            // The follower may use another node than the configuration says: `run --embedded` has its own.
            _ if peer => in_time(client.id()).await.is_ok_and(|id| id.ipfs.error.is_empty()),
            ConnectorChoice::IpfsHttp(config) => probe::daemon(config).await.is_ok(),
            ConnectorChoice::Embedded(_) => false,
        };
        (peer, daemon)
    });
    println!("Information about follower peer for Cluster \"{}\":\n", follower.name());
    println!("Config folder: {}", follower.folder().path().display());
    println!("Config source URL: {found}");
    println!("Cluster Peer online: {peer}");
    println!("IPFS peer online: {daemon}");
    Ok(())
}
