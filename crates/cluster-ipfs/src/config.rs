//! The configuration of the connector: section `ipfs_connector.ipfshttp`.

use crate::daemon::NodeAddress;
use cluster_component::config::{ComponentConfig, ConfigError, Section, header_value};
use cluster_types::{GoDuration, Networks};
use http::HeaderValue;
use serde::{Deserialize, Serialize};

/// The address of the IPFS daemon, and the timeouts of requests to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpfsHttpConfig {
    /// The address of the daemon's API: `/ip4/…/tcp/…`, `/dns…/…/tcp/…` or `/unix/<path>`. Required, as in the
    /// reference.
    #[serde(default)]
    pub node_multiaddress: String,
    /// The header `Authorization` of requests to the daemon, such as `Bearer TOKEN`, if its `API.Authorizations`
    /// requires one. Set the key of this name in `api.ipfsproxy` too. Empty: none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node_authorization: String,
    /// Delay after startup before the daemon is connected to those of the other peers; 0: never. Default `30s`.
    pub connect_swarms_delay: GoDuration,
    /// Timeout of a request to the daemon. Default `5m`.
    pub ipfs_request_timeout: GoDuration,
    /// A pin fails after this long without progress. Default `2m`.
    pub pin_timeout: GoDuration,
    /// Timeout of an unpin. Default `3h`.
    pub unpin_timeout: GoDuration,
    /// Timeout of a garbage collection. Default `24h`.
    pub repogc_timeout: GoDuration,
    /// After this many pins, metrics are published at once; 0: never. Default 0.
    #[serde(default)]
    pub informer_trigger_interval: i64,
    /// Whether unpinning at the daemon is disabled. Default `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpin_disable: bool,
    /// Private networks, such as `10.0.0.0/8`, that are allowed for the origins of pins. Public addresses are always
    /// allowed. By default all networks are allowed, as in the reference.
    #[serde(skip_serializing_if = "is_everywhere")]
    pub origin_networks: Vec<String>,
}

fn is_everywhere(networks: &[String]) -> bool {
    networks == Networks::EVERYWHERE
}

impl Default for IpfsHttpConfig {
    fn default() -> Self {
        Self {
            node_multiaddress: "/ip4/127.0.0.1/tcp/5001".into(),
            node_authorization: String::new(),
            connect_swarms_delay: GoDuration::from_secs(30),
            ipfs_request_timeout: GoDuration::from_secs(300),
            pin_timeout: GoDuration::from_secs(120),
            unpin_timeout: GoDuration::from_secs(3 * 3600),
            repogc_timeout: GoDuration::from_secs(24 * 3600),
            informer_trigger_interval: 0,
            unpin_disable: false,
            origin_networks: Networks::EVERYWHERE.map(str::to_owned).to_vec(),
        }
    }
}

impl IpfsHttpConfig {
    /// The value of the header `Authorization`, if there is one.
    pub(crate) fn credentials(&self) -> Result<Option<HeaderValue>, ConfigError> {
        header_value("ipfshttp.node_authorization", &self.node_authorization)
    }
}

impl ComponentConfig for IpfsHttpConfig {
    const SECTION: Section = Section::IpfsConnector;
    const KEY: &'static str = "ipfshttp";
    const SECRETS: &'static [&'static str] = &["node_authorization"];
    const HIDDEN: &'static [(&'static str, &'static str)] =
        &[("node_authorization", "\"\""), ("unpin_disable", "false"), ("origin_networks", r#"["0.0.0.0/0","::/0"]"#)];

    fn validate(&self) -> Result<(), ConfigError> {
        cluster_types::address::parse(&self.node_multiaddress).map_err(|e| {
            ConfigError::new("ipfshttp.node_multiaddress", format!("error parsing ipfs_node_multiaddress: {e}"))
        })?;
        // As in the reference: if there are several errors, the last one is reported.
        let checks = [
            (self.informer_trigger_interval < 0, "informer_trigger_interval", "ipfshttp.informer_trigger_interval"),
            (self.repogc_timeout.0 < 0, "repogc_timeout", "ipfshttp.repogc_timeout invalid"),
            (self.unpin_timeout.0 < 0, "unpin_timeout", "ipfshttp.unpin_timeout invalid"),
            (self.pin_timeout.0 < 0, "pin_timeout", "ipfshttp.pin_timeout invalid"),
            (self.ipfs_request_timeout.0 < 0, "ipfs_request_timeout", "ipfshttp.ipfs_request_timeout invalid"),
            (self.connect_swarms_delay.0 < 0, "connect_swarms_delay", "ipfshttp.connect_swarms_delay is invalid"),
        ];
        if let Some((_, key, text)) = checks.into_iter().find(|(wrong, ..)| *wrong) {
            return Err(ConfigError::new(format!("ipfshttp.{key}"), text));
        }
        Networks::parse(&self.origin_networks).map_err(|error| {
            let key = "ipfshttp.origin_networks";
            ConfigError::new(key, format!("{key} {error}"))
        })?;
        self.credentials()?;
        let address = NodeAddress::parse(&self.node_multiaddress);
        address.map(drop).map_err(|error| ConfigError::new("ipfshttp.node_multiaddress", error))
    }
}
