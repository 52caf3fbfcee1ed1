//! A follower: its folder, and its configuration.

use crate::failure::{Doing, Failure};
use cluster_client::{Client, ClientError, Host};
use cluster_component::config::{Document, Environment};
use cluster_node::config::LoadError;
use cluster_node::config::{Configuration, FjallConfig};
use cluster_node::folder::Folder;
use std::future::Future;
use std::path::Path;
use std::time::Duration;

/// A running follower answers quickly. If there is no answer within this time, it counts as not running.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The variable that sets another address for its API.
const LISTEN: &str = "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS";

/// The follower of one cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Follower {
    name: String,
    folder: Folder,
}

impl Follower {
    /// The follower of the cluster with this name, in its folder below `folder`.
    pub(crate) fn new(folder: &Path, name: &str) -> Self {
        Self { name: name.to_owned(), folder: Folder::new(folder.join(name)) }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn folder(&self) -> &Folder {
        &self.folder
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.folder.path().exists()
    }

    /// Checks that the follower has been initialized.
    ///
    /// # Errors
    /// When it has not. The error explains how to do it.
    pub(crate) fn must_be_initialized(&self) -> Result<(), Failure> {
        if self.is_initialized() {
            return Ok(());
        }
        Err(Failure::Advice(format!(
            "\nThis cluster peer has not been initialized.\n\nTry running \"ipfs-cluster-follow {} init <config-url>\" first.",
            self.name
        )))
    }

    /// The URL of its configuration. Empty if the configuration is in the folder.
    pub(crate) fn source(&self) -> String {
        let text = cluster_component::text::read_text_file(self.folder.service_json()).unwrap_or_default();
        let document = Document::parse(&text).unwrap_or_default();
        document.source().unwrap_or_default().to_owned()
    }

    /// Returns the configuration, from its URL or from the folder. The folder of the datastore is not taken from there:
    /// somebody else wrote the configuration, and could name the datastore of another peer on this machine.
    pub(crate) fn configuration(&self) -> Result<Configuration, LoadError> {
        self.load_by(Configuration::load)
    }

    /// The same, for a start.
    pub(crate) fn configuration_to_start(&self) -> Result<Configuration, LoadError> {
        self.load_by(Configuration::load_to_start)
    }

    fn load_by(
        &self,
        load: fn(&Folder, &Environment) -> Result<Configuration, LoadError>,
    ) -> Result<Configuration, LoadError> {
        let environment = Environment::of_process()?;
        let mut configuration = load(&self.folder, &environment)?;
        configuration.datastore = FjallConfig::default();
        configuration.apply(&environment)?;
        Ok(configuration)
    }

    /// The description of this operation in errors.
    pub(crate) fn reading(&self) -> String {
        format!("reading the configurations in {}", self.folder.path().display())
    }

    /// The address of its API, as a multiaddr.
    pub(crate) fn api_address(&self) -> String {
        std::env::var(LISTEN).ok().filter(|text| !text.is_empty()).unwrap_or_else(|| self.socket_address())
    }

    /// The address of the socket in its folder.
    pub(crate) fn socket_address(&self) -> String {
        format!("/unix{}", self.folder.path().join("api-socket").display())
    }

    /// Creates a client of its API. If there are several addresses, the first is used.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let address = self.api_address();
        let first = address.split(',').next().unwrap_or_default().trim();
        let doing = format!("error parsing the value of {LISTEN}: {first}");
        let host = Host::parse(first, false).doing(doing)?;
        Client::builder().without_proxy().host(host).build().doing("error creating client")
    }
}

/// Waits for the answer of a follower, with a timeout. This does not limit how long a stream can be read.
pub(crate) async fn in_time<T>(answer: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let late = |_| ClientError::Transport(format!("no answer within {} s", ANSWER_MAX.as_secs()));
    tokio::time::timeout(ANSWER_MAX, answer).await.map_err(late)?
}

/// Creates a runtime for one command.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().doing("starting")
}
