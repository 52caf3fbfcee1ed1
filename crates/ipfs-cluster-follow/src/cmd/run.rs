//! `run`: runs the follower.

use super::init;
use crate::failure::{Doing, Failure};
use crate::follower::{Follower, runtime};
use cluster_component::config::{Document, Environment, Strings};
use cluster_node::choice::ConnectorChoice;
use cluster_node::config::{
    Configuration, EmbeddedConfig, IpfsHttpConfig, Login, MetricsConfig, RestApiConfig, TracingConfig,
};
use cluster_node::edit::PUBLIC_BOOTSTRAP;
use cluster_node::identity::Identity;
use cluster_node::run::{self, Signals, until_it_ends};
use cluster_node::{logging, probe};
use cluster_types::GoDuration;
use std::time::Duration;

/// How often to look for the daemon, once per second.
const TRIES: u32 = 120;

pub(crate) fn run(
    follower: &Follower,
    init: Option<&str>,
    gateway: &str,
    embedded: Option<&str>,
) -> Result<(), Failure> {
    match init {
        Some(_) if follower.is_initialized() => {
            println!("Configuration for this cluster already exists. Skipping initialization.");
            println!("If you wish to re-initialize, simply delete {}\n", follower.folder().path().display());
        }
        Some(url) => init::run(follower, Some(url), gateway)?,
        None => follower.must_be_initialized()?,
    }
    logging::start("info,restapilog:error").map_err(Failure::new)?;
    println!("Starting the IPFS Cluster follower peer for \"{}\".\nCTRL-C to stop it.", follower.name());
    let configuration = match embedded {
        Some(_) => configuration(follower, embedded)?,
        None => configuration_with_daemon(follower)?,
    };
    let identity = identity(follower)?;
    let folder = follower.folder().clone();
    let _lock = folder.lock().map_err(Failure::new)?;
    let runtime = cluster_node::ports::runtime().doing("starting")?;
    runtime.block_on(async {
        let mut signals = Signals::new().doing("starting")?;
        let started = run::start(configuration, identity, folder, &mut signals).await;
        let node = started.doing("error creating cluster peer")?;
        until_it_ends(node, &mut signals).await.map_err(Failure::new)
    })
}

/// Waits for the daemon, unless the published configuration gives each peer an IPFS node of its own. If the
/// configuration is stored on IPFS, it can be read only afterwards, so it is read again: before, this may have been an
/// older one.
fn configuration_with_daemon(follower: &Follower) -> Result<Configuration, Failure> {
    let published = configuration(follower, None);
    if let Ok(Configuration { connector: ConnectorChoice::Embedded(_), .. }) = &published {
        println!("No IPFS daemon is needed: peers of this cluster use embedded nodes.");
        return published;
    }
    wait_for_daemon()?;
    configuration(follower, None)
}

/// Waits for the daemon. Its address is the one in the environment variable, or the default, because the configuration
/// may not be known yet.
fn wait_for_daemon() -> Result<(), Failure> {
    println!("Checking if IPFS is online (will wait for 2 minutes)...");
    let loaded = Environment::of_process().and_then(|environment| Document::new().load(&environment));
    let config: IpfsHttpConfig = loaded.map_err(|e| Failure::new(e.message))?.config;
    let address = config.node_multiaddress.clone();
    runtime()?.block_on(async {
        for attempt in 0..TRIES {
            if attempt % 10 == 0 {
                println!("waiting for IPFS to become available on {address}...");
            }
            if probe::daemon(config.clone()).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Err(Failure::new("timed out waiting for IPFS to be available"))
    })
}

/// Adapts the published configuration for a follower: it changes nothing in the cluster, and its only API is a socket
/// in its folder, unless variables say otherwise. Somebody else wrote this configuration, so it must not choose files
/// outside the folder.
fn configuration(follower: &Follower, embedded: Option<&str>) -> Result<Configuration, Failure> {
    let mut configuration = follower.configuration_to_start().doing(follower.reading())?;
    if configuration.raft.is_some() {
        return Err("a follower needs consensus crdt, but this configuration uses raft").doing(follower.reading());
    }
    if let Some(space) = embedded {
        let mut config = match configuration.connector {
            ConnectorChoice::Embedded(published) => published,
            // The members of the cluster use daemons, which serve content only on the IPFS network.
            ConnectorChoice::IpfsHttp(_) => node_on_the_ipfs_network(),
        };
        if !space.is_empty() {
            space.clone_into(&mut config.storage_max);
        }
        configuration.connector = ConnectorChoice::Embedded(config);
    }
    if let ConnectorChoice::Embedded(config) = &mut configuration.connector {
        // Several followers can run on one machine, so none of them uses the fixed port of a gateway or of IPFS.
        config.gateway_multiaddress.clear();
        config.swarm.listen_multiaddresses.clear();
        config.swarm.announce_multiaddresses.clear();
        // Nobody can connect to this node, so it need not announce its content.
        config.swarm.reprovide_interval = GoDuration::default();
        // The publisher must not decide which private networks this machine connects to for origins of pins,
        // or as routers.
        config.swarm.origin_networks.clear();
        config.swarm.routers.clear();
        // Nor where it writes.
        config.disks.clear();
        if config.empties_disks() {
            config.storage_max = EmbeddedConfig::default().storage_max;
        }
    }
    configuration.cluster.peerstore_file = String::new();
    let listen = Strings(vec![follower.socket_address()]);
    // The socket is for the owner of this machine, who is no user of the cluster.
    configuration.restapi =
        Some(RestApiConfig { http_listen_multiaddress: listen, login: Login::Section, ..RestApiConfig::default() });
    // As in the reference: a follower has no APIs for pinning.
    configuration.ipfsproxy = None;
    configuration.pinsvcapi = None;
    // The publisher must not make this machine post to addresses of its choice.
    configuration.webhooks = Default::default();
    // Nor write to its folders, or use its credentials for a bucket.
    configuration.backup = Default::default();
    let doing = "error applying environmental variables to restapi configuration";
    let environment = Environment::of_process();
    environment.and_then(|environment| configuration.apply(&environment)).map_err(|e| e.message).doing(doing)?;
    // As in the reference, whatever the variables say: a follower changes nothing, and does not publish metrics of this
    // machine.
    configuration.cluster.follower_mode = true;
    configuration.fills_space = embedded.is_some_and(|space| !space.is_empty());
    configuration.metrics = MetricsConfig::default();
    configuration.tracing = TracingConfig::default();
    Ok(configuration)
}

/// An embedded node that finds content like a Kubo.
fn node_on_the_ipfs_network() -> EmbeddedConfig {
    let mut config = EmbeddedConfig::default();
    config.swarm.enabled = true;
    config.swarm.bootstrap = PUBLIC_BOOTSTRAP.map(str::to_owned).to_vec();
    config
}

fn identity(follower: &Follower) -> Result<Identity, Failure> {
    let environment = Environment::of_process().map_err(|e| e.message).doing(follower.reading())?;
    Identity::load(&follower.folder().identity_json(), &environment).doing(follower.reading())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The configuration of a follower with these flags, made from a published one.
    fn taken(published: &Configuration, embedded: Option<&str>) -> Configuration {
        let temp = tempfile::tempdir().expect("temp folder");
        let follower = Follower::new(temp.path(), "archive");
        let folder = follower.folder();
        folder.create().expect("created");
        folder.write_private(&folder.service_json(), &published.to_text()).expect("written");
        configuration(&follower, embedded).expect("a configuration")
    }

    fn node(configuration: Configuration) -> EmbeddedConfig {
        match configuration.connector {
            ConnectorChoice::Embedded(config) => config,
            ConnectorChoice::IpfsHttp(config) => panic!("{config:?}"),
        }
    }

    /// Members with IPFS daemons send other members only the pinset, so a follower's embedded node must find the
    /// content on the IPFS network.
    #[test]
    fn an_embedded_node_finds_the_content_of_daemons_on_the_ipfs_network() {
        let taken = taken(&Configuration::new(), Some("5GB"));
        assert!(taken.fills_space);
        let node = node(taken);

        assert_eq!((node.storage_max.as_str(), node.swarm.enabled), ("5GB", true));
        assert_eq!(node.swarm.bootstrap, PUBLIC_BOOTSTRAP);
        assert_eq!(node.swarm.listen_multiaddresses, Vec::<String>::new());
    }

    #[test]
    fn a_published_embedded_section_is_kept_except_for_flags_and_location() {
        let mut published = EmbeddedConfig { storage_max: "1GB".into(), gc_watermark: 50, ..EmbeddedConfig::default() };
        published.swarm.peers = vec![PUBLIC_BOOTSTRAP[0].into()];
        let mut expected = published.clone();
        published.swarm.announce_multiaddresses = vec!["/ip4/192.0.2.1/tcp/4001".into()];
        published.swarm.origin_networks = vec!["0.0.0.0/0".into()];
        published.swarm.routers = vec!["http://192.168.0.1".into()];
        published.disks = vec![Default::default()];
        published.disks[0].path = "/home".into();
        expected.gateway_multiaddress.clear();
        expected.swarm.listen_multiaddresses.clear();
        expected.swarm.reprovide_interval = GoDuration(0);
        let published = Configuration { connector: ConnectorChoice::Embedded(published), ..Configuration::new() };

        let without_a_size = taken(&published, Some(""));
        assert!(!without_a_size.fills_space);
        assert_eq!(node(without_a_size), expected);
        expected.storage_max = "5GB".into();
        assert_eq!(node(taken(&published, Some("5GB"))), expected);
    }

    #[test]
    fn published_webhooks_are_ignored() {
        let mut published = Configuration::new();
        published.webhooks.endpoints.push(Default::default());
        published.webhooks.endpoints[0].url = "http://127.0.0.1:1/hook".into();
        published.webhooks.endpoints[0].secret = Strings(vec![format!("whsec_{}", "A".repeat(32))]);

        assert_eq!(taken(&published, None).webhooks, Configuration::new().webhooks);
    }

    #[test]
    fn a_published_backup_location_is_ignored() {
        let mut published = Configuration::new();
        (published.backup.location, published.backup.interval) = ("/home/user".into(), GoDuration::from_secs(1));

        assert_eq!(taken(&published, None).backup, Default::default());
    }

    /// Otherwise the publisher could overwrite any file with the peerstore, or make the follower serve metrics.
    #[test]
    fn a_published_configuration_cannot_choose_files_or_enable_metrics() {
        let mut published = Configuration::new();
        published.cluster.peerstore_file = "/home/user/.ssh/id_ed25519".into();
        published.datastore.folder = "../../.ipfs-cluster/fjall".into();

        let taken = taken(&published, None);

        assert_eq!(taken.cluster.peerstore_file, "");
        assert_eq!(taken.datastore, Configuration::new().datastore);
        assert!(!taken.metrics.enable_stats && !taken.tracing.enable_tracing);
    }
}
