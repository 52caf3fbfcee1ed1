//! The whole configuration of a peer: all sections of `service.json`. The sections that the file contains decide which
//! components the peer has.

mod files;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod variables;

pub(crate) use self::files::with_variable_files;
pub use self::files::{VariableFiles, variable_files_of_process};
pub use self::variables::unknown_variables;
use crate::choice::{AllocatorChoice, ConnectorChoice, StateChoice, TrackerChoice, one_of};
pub use crate::datastore::FjallConfig;
use crate::datastore::OTHER_STORES;
use crate::folder::Folder;
use crate::free_ports::FreePorts;
use crate::informers::Informers;
use crate::inspect::{Finding, unknown_names};
use crate::source;
pub use cluster_api::metrics::MetricsConfig;
pub use cluster_api::pinsvcapi::PinSvcApiConfig;
pub use cluster_api::restapi::RestApiConfig;
use cluster_backup::BackupConfig;
use cluster_component::config::{ComponentConfig, ConfigError, Document, Environment, Section};
use cluster_component::errors::io_text;
use cluster_component::text::read_text_file;
use cluster_crdt::CrdtConfig;
pub use cluster_embedded::EmbeddedConfig;
pub use cluster_http::access::Login;
pub use cluster_ipfs::IpfsHttpConfig;
pub use cluster_otlp::TracingConfig;
use cluster_peer::cluster::ClusterConfig;
pub use cluster_peer::cluster::config::Secret;
use cluster_peer::monitor::pubsubmon::PubsubmonConfig;
use cluster_peer::pintracker::StatelessConfig;
pub use cluster_proxy::IpfsProxyConfig;
pub use cluster_raft::RaftConfig;
use cluster_transport::Names;
pub use cluster_transport::is_dnsaddr;
use cluster_types::{Multiaddr, PeerId};
use cluster_webhooks::WebhooksConfig;
use std::net::{IpAddr, TcpListener};

/// The warning about a configuration without a secret.
pub(crate) const NO_SECRET: &str = "there is no secret, so everybody who reaches this peer can join the cluster: set the same \
                                    one at all peers (generate it with `openssl rand -hex 32`)";

/// A peer's configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Configuration {
    /// The main component.
    pub cluster: ClusterConfig,
    /// The consensus crdt, which is used unless `raft` is set.
    pub crdt: CrdtConfig,
    /// The consensus raft. `None`: the consensus is crdt.
    pub raft: Option<RaftConfig>,
    /// Where raft keeps the pinset.
    pub state: StateChoice,
    /// The REST API; `None`: there is none.
    pub restapi: Option<RestApiConfig>,
    /// The IPFS proxy; `None`: there is none.
    pub ipfsproxy: Option<IpfsProxyConfig>,
    /// The Pinning Service API; `None`: there is none.
    pub pinsvcapi: Option<PinSvcApiConfig>,
    /// The IPFS daemon.
    pub connector: ConnectorChoice,
    /// The tracker.
    pub tracker: TrackerChoice,
    /// The monitor.
    pub monitor: PubsubmonConfig,
    /// The allocator.
    pub allocator: AllocatorChoice,
    /// The informers.
    pub informers: Informers,
    /// The metrics for Prometheus. As in the reference, environment variables can turn them on even if the file has no
    /// such section.
    pub metrics: MetricsConfig,
    /// The traces. Environment variables can turn them on in the same way.
    pub tracing: TracingConfig,
    /// Section `notifications.webhooks`.
    pub webhooks: WebhooksConfig,
    /// Section `maintenance.backup`.
    pub backup: BackupConfig,
    /// The store.
    pub datastore: FjallConfig,
    /// The members that are asked to let this peer join. Not part of the file.
    pub bootstrap: Vec<Multiaddr>,
    /// Whether a follower with an embedded node fills its space with pins that are allocated to other peers. Not part
    /// of
    /// the file.
    pub fills_space: bool,
    /// Warnings from loading: unknown environment variables that look like ours. Not part of the file.
    pub warnings: Vec<String>,
}

/// Why the configuration of a folder could not be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The file or a variable is missing or invalid.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// The file names a URL, from which no configuration could be fetched.
    #[error(transparent)]
    Source(#[from] source::SourceError),
}

impl Configuration {
    /// Returns a new configuration with the defaults and a random secret.
    #[must_use]
    pub fn new() -> Self {
        let secret: [u8; 32] = rand::random();
        let mut cluster = ClusterConfig { secret: Secret::new(secret), ..ClusterConfig::default() };
        cluster.pubsub.flood_publish = true;
        Self {
            cluster,
            crdt: CrdtConfig::default(),
            raft: None,
            state: StateChoice::default(),
            restapi: Some(RestApiConfig::default()),
            ipfsproxy: Some(IpfsProxyConfig::default()),
            pinsvcapi: Some(PinSvcApiConfig::default()),
            connector: ConnectorChoice::default(),
            tracker: TrackerChoice::default(),
            monitor: PubsubmonConfig::default(),
            allocator: AllocatorChoice::default(),
            informers: Informers::default(),
            metrics: MetricsConfig::default(),
            tracing: TracingConfig::default(),
            webhooks: WebhooksConfig::default(),
            backup: BackupConfig::for_new_peers(),
            datastore: FjallConfig::default(),
            bootstrap: Vec::new(),
            fills_space: false,
            warnings: Vec::new(),
        }
    }

    /// Returns a new configuration with an embedded IPFS node.
    #[must_use]
    pub fn new_embedded() -> Self {
        let tracker = TrackerChoice::Stateless(StatelessConfig { burst_pins: 200, ..StatelessConfig::default() });
        Self { connector: ConnectorChoice::Embedded(EmbeddedConfig::default()), tracker, ..Self::new() }
    }

    /// Reads `service.json` and applies the environment variables.
    ///
    /// # Errors
    /// When the file is missing or is invalid; the text says what to do.
    pub fn load(folder: &Folder, environment: &Environment) -> Result<Self, LoadError> {
        Self::load_document(folder, environment).map(|(configuration, _)| configuration)
    }

    /// As [`load`](Self::load), for the start of a peer. If the configuration comes from a URL, it is kept in the
    /// folder, for a start without the URL.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn load_to_start(folder: &Folder, environment: &Environment) -> Result<Self, LoadError> {
        let (configuration, fetched) = Self::load_document(folder, environment)?;
        if configuration.cluster.secret.bytes().is_none() {
            tracing::warn!("cluster.secret: {NO_SECRET}");
        }
        for warning in &configuration.warnings {
            tracing::warn!("{warning}");
        }
        if let Some((url, document)) = fetched {
            source::keep(&url, &document, folder);
        }
        Ok(configuration)
    }

    /// Returns the secret in `service.json` or the file that it names, without applying variables or fetching a URL. `None`: the file is missing
    /// or invalid, or only contains a URL.
    #[must_use]
    pub fn saved_secret(folder: &Folder) -> Option<Secret> {
        let document = Document::parse(&read_file(folder).ok()?).ok()?;
        let cluster =
            document.load::<ClusterConfig>(&with_variable_files(&document, &Environment::default()).ok()?).ok()?;
        cluster.present.then_some(cluster.config.secret)
    }

    /// If the file only contains a URL, also returns that URL and the fetched configuration.
    fn load_document(
        folder: &Folder,
        environment: &Environment,
    ) -> Result<(Self, Option<(String, Document)>), LoadError> {
        let mut text = read_file(folder).map_err(|e| ConfigError::new("", e))?;
        let mut document = Document::parse(&text)?;
        let environment = &with_variable_files(&document, environment)?;
        let url = document.source().map(str::to_owned);
        if let Some(url) = &url {
            document = source::fetch_or_last(url, folder)?;
            // Lines of this file say nothing about the fetched configuration.
            text.clear();
        }
        needs_cluster(&document)?;
        log_unsupported(&document);
        for Finding { line, key, text, .. } in unknown_names(&document, &text) {
            let line = line.map(|line| format!("service.json, line {line}: ")).unwrap_or_default();
            tracing::warn!("{line}{key}: {text}");
        }
        let configuration =
            Self { warnings: variables::warnings(&document, environment), ..Self::read(&document, environment)? };
        Ok((configuration, url.map(|url| (url, document))))
    }

    pub(crate) fn read(document: &Document, environment: &Environment) -> Result<Self, ConfigError> {
        let raft = match one_of(document, Section::Consensus, &[CrdtConfig::KEY, RaftConfig::KEY]) {
            Ok(Some(key)) => key == RaftConfig::KEY,
            _ => {
                let text = "could not determine the consensus component: exactly one of consensus.crdt and \
                            consensus.raft must be present";
                return Err(ConfigError::new("consensus", text));
            }
        };
        Ok(Self {
            cluster: document.load(environment)?.config,
            crdt: document.load(environment)?.config,
            raft: optional(document, environment)?,
            state: StateChoice::read(document, raft)?,
            restapi: optional(document, environment)?,
            ipfsproxy: optional(document, environment)?,
            pinsvcapi: optional(document, environment)?,
            connector: ConnectorChoice::read(document, environment)?,
            tracker: TrackerChoice::read(document, environment)?,
            monitor: document.load(environment)?.config,
            allocator: AllocatorChoice::read(document, environment)?,
            informers: Informers::read(document, environment)?,
            metrics: document.load(environment)?.config,
            tracing: document.load(environment)?.config,
            webhooks: document.load(environment)?.config,
            backup: document.load(environment)?.config,
            datastore: document.load(environment)?.config,
            bootstrap: Vec::new(),
            fills_space: false,
            warnings: Vec::new(),
        })
    }

    /// Applies environment variables to this configuration.
    ///
    /// # Errors
    /// When one of them has an invalid value.
    pub fn apply(&mut self, environment: &Environment) -> Result<(), ConfigError> {
        *self = Self { warnings: self.warnings.clone(), ..Self::read(&self.document(), environment)? };
        Ok(())
    }

    /// Checks every section.
    ///
    /// # Errors
    /// The first error.
    pub fn validate(&self) -> Result<(), ConfigError> {
        Self::read(&self.document(), &Environment::default()).map(drop)
    }

    fn document(&self) -> Document {
        let mut document = Document::new();
        document.store(&self.cluster);
        match &self.raft {
            Some(raft) => document.store(raft),
            None => document.store(&self.crdt),
        }
        self.state.store(&mut document);
        store_if_some(&mut document, self.ipfsproxy.as_ref());
        store_if_some(&mut document, self.pinsvcapi.as_ref());
        store_if_some(&mut document, self.restapi.as_ref());
        self.connector.store(&mut document);
        self.tracker.store(&mut document);
        document.store(&self.monitor);
        self.allocator.store(&mut document);
        self.informers.store(&mut document);
        document.store(&self.metrics);
        document.store(&self.tracing);
        document.store(&self.datastore);
        store_if_some(&mut document, Some(&self.webhooks).filter(|webhooks| !webhooks.endpoints.is_empty()));
        store_if_some(&mut document, Some(&self.backup).filter(|backup| **backup != BackupConfig::default()));
        document
    }

    /// Makes this peer ask the members at these addresses to let it join. With raft it then does not found a cluster of
    /// its own. With crdt it trusts these members, unless `distrust` is set.
    pub fn join(&mut self, addresses: Vec<Multiaddr>, distrust: bool) {
        if !distrust {
            self.crdt.trusted_peers.extend(addresses.iter().filter_map(peer_id_of).map(|peer| peer.to_string()));
        }
        self.bootstrap = addresses;
    }

    /// Sets the peers that the consensus starts with: crdt trusts only them, and raft has them as its first members.
    /// Does nothing if the list is empty.
    pub fn trust_only(&mut self, peers: &[PeerId]) {
        let mut names: Vec<String> = Vec::new();
        for name in peers.iter().map(ToString::to_string) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if names.is_empty() {
            return;
        }
        match &mut self.raft {
            Some(raft) => raft.init_peerset = names,
            None => self.crdt.trusted_peers = names,
        }
    }

    /// Returns the text of `service.json`.
    #[must_use]
    pub fn to_text(&self) -> String {
        self.document().to_text()
    }

    /// Replaces each port that the peer listens on by a free one.
    ///
    /// # Errors
    /// When no free port is found.
    pub fn randomize_ports(&mut self, ports: &mut FreePorts) -> std::io::Result<()> {
        let lists = [&mut self.cluster.listen_multiaddress]
            .into_iter()
            .chain(self.restapi.as_mut().map(|api| &mut api.http_listen_multiaddress))
            .chain(self.ipfsproxy.as_mut().map(|proxy| &mut proxy.listen_multiaddress))
            .chain(self.pinsvcapi.as_mut().map(|api| &mut api.http_listen_multiaddress));
        for list in lists {
            for text in &mut list.0 {
                *text = ports.put_into(text)?;
            }
        }
        if let ConnectorChoice::Embedded(embedded) = &mut self.connector {
            embedded.gateway_multiaddress = ports.put_into(&embedded.gateway_multiaddress)?;
            for text in &mut embedded.swarm.listen_multiaddresses {
                *text = ports.put_into(text)?;
            }
        }
        Ok(())
    }

    /// Points the proxy to the connector's daemon.
    pub fn proxy_the_connectors_daemon(&mut self) {
        if let (Some(proxy), ConnectorChoice::IpfsHttp(connector)) = (&mut self.ipfsproxy, &self.connector) {
            proxy.node_multiaddress.clone_from(&connector.node_multiaddress);
        }
    }

    /// Gives the gateway a free port if another program uses the configured one.
    ///
    /// # Errors
    /// When no free port is found.
    pub fn yield_gateway_port(&mut self) -> std::io::Result<()> {
        if let ConnectorChoice::Embedded(embedded) = &mut self.connector {
            let parts: Vec<&str> = embedded.gateway_multiaddress.split('/').collect();
            if let ["", "ip4" | "ip6", ip, "tcp", port] = parts[..]
                && let (Ok(ip), Ok(port)) = (ip.parse::<IpAddr>(), port.parse::<u16>())
                && TcpListener::bind((ip, port)).is_err()
            {
                embedded.gateway_multiaddress = FreePorts::default().put_into(&embedded.gateway_multiaddress)?;
            }
        }
        Ok(())
    }
}

impl Default for Configuration {
    fn default() -> Self {
        Self::new()
    }
}

pub(crate) fn optional<C: ComponentConfig>(
    document: &Document,
    environment: &Environment,
) -> Result<Option<C>, ConfigError> {
    let loaded = document.load::<C>(environment)?;
    Ok(loaded.present.then_some(loaded.config))
}

pub(crate) fn store_if_some<C: ComponentConfig>(document: &mut Document, config: Option<&C>) {
    if let Some(config) = config {
        document.store(config);
    }
}

/// Returns an error if the section `cluster` is missing: with its defaults, the peer would found a cluster of its own.
pub(crate) fn needs_cluster(document: &Document) -> Result<(), ConfigError> {
    if document.has(Section::Cluster, "") {
        return Ok(());
    }
    let text = "cluster section failed to validate: cluster.listen_multiaddress is undefined";
    Err(ConfigError::new("cluster", text))
}

fn log_unsupported(document: &Document) {
    for store in OTHER_STORES.iter().filter(|store| document.has(Section::Datastore, store)) {
        tracing::info!(
            "datastore.{store} in service.json is ignored: the pinset is stored in fjall. It is synced from the other \
             peers; if there are none, run state import"
        );
    }
}

/// Reads `service.json`. The error says what to do if there is none.
pub(crate) fn read_file(folder: &Folder) -> Result<String, String> {
    let path = folder.service_json();
    read_text_file(&path).map_err(|error| {
        let hint = match error.kind() {
            std::io::ErrorKind::NotFound => {
                format!(
                    " (to create one, use the command up, or run: ipfs-cluster-service --config {} init)",
                    folder.path().display()
                )
            }
            _ => String::new(),
        };
        format!("open {}: {}{hint}", path.display(), io_text(&error))
    })
}

/// Returns the peer ID at the end of an address.
#[must_use]
pub fn peer_id_of(address: &Multiaddr) -> Option<PeerId> {
    cluster_transport::split(address).1
}

/// Resolves a `/dnsaddr` to the peer addresses in its DNS records. Any other address is returned unchanged.
///
/// # Errors
/// When the lookup fails, or names no peer.
pub async fn members_at(address: &Multiaddr) -> Result<Vec<Multiaddr>, String> {
    if !is_dnsaddr(address) {
        return Ok(vec![address.clone()]);
    }
    let names = Names::system();
    names.of_dnsaddr(address).await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_round_trips() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        let configuration = Configuration::new();
        folder.write_private(&folder.service_json(), &configuration.to_text()).expect("written");

        let read = Configuration::load(&folder, &Environment::default());
        assert_eq!(read, Ok(configuration));
    }

    /// `CLUSTER_METRICS_ENABLESTATS` applies even if the file has no section `observations`.
    #[test]
    fn variables_enable_metrics_and_tracing_regardless_of_the_file() {
        let variables = ["CLUSTER_METRICS_ENABLESTATS", "CLUSTER_TRACING_ENABLETRACING"];
        let environment = Environment(variables.map(|name| (name.to_owned(), "true".to_owned())).into());
        let document = Document::parse(r#"{"consensus": {"crdt": {}}}"#).expect("JSON");

        let read = Configuration::read(&document, &environment);

        assert_eq!(read.map(|read| (read.metrics.enable_stats, read.tracing.enable_tracing)), Ok((true, true)));
    }

    #[test]
    fn either_consensus_is_written_and_read_back_and_both_together_are_refused() {
        let raft = Configuration { raft: Some(RaftConfig::default()), state: StateChoice::Map, ..Configuration::new() };
        let text = raft.to_text();
        assert!(text.contains("\"raft\"") && !text.contains("\"crdt\"") && text.contains("\"mapstate\""), "{text}");
        let document = Document::parse(&text).expect("JSON");
        let read = Configuration::read(&document, &Environment::default()).expect("right");
        assert_eq!((read.raft, read.state), (raft.raft, StateChoice::Map));

        for wrong in [r#"{"consensus": {"raft": {}, "crdt": {}}}"#, r#"{"consensus": {}}"#] {
            let document = Document::parse(wrong).expect("JSON");
            let error = Configuration::read(&document, &Environment::default()).expect_err("not one");
            assert!(error.message.starts_with("could not determine the consensus component"), "{}", error.message);
        }
    }

    /// This is what `--bootstrap` does, and `--no-trust` with it.
    #[test]
    fn bootstrap_peers_are_trusted_unless_trust_is_disabled() {
        let (known, member) = (PeerId::random(), PeerId::random());
        let address: Multiaddr = format!("/ip4/10.0.0.1/tcp/9096/p2p/{member}").parse().expect("an address");
        for (distrust, trusted) in [(false, vec![known, member]), (true, vec![known])] {
            let mut configuration = Configuration::new();
            configuration.trust_only(&[known]);

            configuration.join(vec![address.clone()], distrust);

            let trusted: Vec<String> = trusted.iter().map(ToString::to_string).collect();
            assert_eq!((configuration.crdt.trusted_peers, configuration.bootstrap), (trusted, vec![address.clone()]));
        }
    }
}
