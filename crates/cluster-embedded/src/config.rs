//! The configuration section `ipfs_connector.embedded`.

use crate::names::is_host_name;
use crate::store::Size;
use crate::swarm::SwarmConfig;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_types::{GoDuration, Multiaddr};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The gateway, storage and network settings of the embedded node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EmbeddedConfig {
    /// The address of the gateway, which serves content over HTTP. Empty: no gateway. Default
    /// `/ip4/127.0.0.1/tcp/8080`.
    pub gateway_multiaddress: String,
    /// Domains such as `example.org` under which the gateway serves each root at its own subdomain,
    /// `<CID>.ipfs.example.org`. Requests for paths at such a domain are redirected there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateway_domains: Vec<String>,
    /// Whether the gateway serves a website for every host name that has a DNSLink record. Default `true`.
    pub gateway_dnslink: bool,
    /// Whether the gateway needs the login of a user of the cluster or of the REST API. Default `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gateway_login: bool,
    /// Whether the gateway serves only blocks that members of the cluster have, and fetches none from the IPFS network.
    /// Default `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gateway_cluster_only: bool,
    /// How long the gateway waits for a missing block, if `ipfs_request_timeout` is not shorter. Default `25s`.
    pub gateway_timeout: GoDuration,
    /// The DNS servers for DNSLink records, such as `10.0.0.2` or `10.0.0.2:5300`. Empty: those of the system.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dnslink_servers: Vec<String>,
    /// The most disk space for blocks: a size such as `10GB` or `500GiB`, or a share of the file system such as `90%`.
    /// `0`, with `disks`: none in the node's own folder. Default `90%`.
    pub storage_max: String,
    /// Further folders for blocks: objects with `path` and `capacity` (as `storage_max`; `0` empties the disk).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<DiskConfig>,
    /// The disk space that must stay free, written in the same way; `0`: none. Default `1%`.
    pub storage_reserved: String,
    /// The percentage of `storage_max` above which garbage is collected automatically; 0: never. Default 90.
    pub gc_watermark: u64,
    /// How long automatic garbage collection spares content after it was unpinned. Default in new files `24h`; if the
    /// key is missing, `0s`.
    #[serde(default)]
    pub unpin_grace: GoDuration,
    /// The most bytes per second that all pins together fetch, such as `50MB`. Readers are not limited. Empty: no limit.
    pub copy_max: String,
    /// How long a pin waits for a missing block. Default `2m`.
    pub pin_timeout: GoDuration,
    /// How long other requests wait for a missing block. Default `5m`.
    pub ipfs_request_timeout: GoDuration,
    /// Whether unpinning is disabled. Default `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unpin_disable: bool,
    /// Whether and how the node takes part in the IPFS network. Default: it does not.
    pub swarm: SwarmConfig,
}

/// A further folder for blocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskConfig {
    /// The folder, as an absolute path.
    pub path: String,
    /// The most space for blocks in it.
    pub capacity: String,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self { path: String::new(), capacity: "90%".into() }
    }
}

impl Default for EmbeddedConfig {
    fn default() -> Self {
        Self {
            gateway_multiaddress: "/ip4/127.0.0.1/tcp/8080".into(),
            gateway_domains: Vec::new(),
            gateway_dnslink: true,
            gateway_login: false,
            gateway_cluster_only: false,
            gateway_timeout: GoDuration::from_secs(25),
            dnslink_servers: Vec::new(),
            storage_max: "90%".into(),
            disks: Vec::new(),
            storage_reserved: "1%".into(),
            gc_watermark: 90,
            unpin_grace: GoDuration::from_secs(24 * 60 * 60),
            copy_max: String::new(),
            pin_timeout: GoDuration::from_secs(120),
            ipfs_request_timeout: GoDuration::from_secs(300),
            unpin_disable: false,
            swarm: SwarmConfig::default(),
        }
    }
}

impl EmbeddedConfig {
    /// The address where the gateway serves content, if there is one.
    #[must_use]
    pub fn gateway(&self) -> Option<Multiaddr> {
        cluster_types::address::parse(&self.gateway_multiaddress).ok()
    }

    /// For the node's own folder and each disk, whether it must not have any blocks.
    fn emptied(&self) -> impl Iterator<Item = bool> {
        let capacities = [&self.storage_max].into_iter().chain(self.disks.iter().map(|disk| &disk.capacity));
        capacities.map(|text| Size::parse_or_zero(text) == Some(Size::Bytes(0)))
    }

    /// Whether the node's own folder or one of its disks has the capacity 0.
    #[must_use]
    pub fn empties_disks(&self) -> bool {
        self.emptied().any(|is_emptied| is_emptied)
    }

    /// The DNS servers for DNSLink records.
    pub(crate) fn name_servers(&self) -> Vec<SocketAddr> {
        self.dnslink_servers.iter().filter_map(|text| name_server(text)).collect()
    }
}

fn name_server(text: &str) -> Option<SocketAddr> {
    const DNS_PORT: u16 = 53;
    text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, DNS_PORT)))
}

impl ComponentConfig for EmbeddedConfig {
    const SECTION: Section = Section::IpfsConnector;
    const KEY: &'static str = "embedded";
    const SHARED: &'static [&'static [&'static str]] = &[&["unpin_grace"], &["copy_max"]];
    const HIDDEN: &'static [(&'static str, &'static str)] = &[
        ("gateway_domains", "[]"),
        ("gateway_login", "false"),
        ("gateway_cluster_only", "false"),
        ("dnslink_servers", "[]"),
        ("disks", "[]"),
        ("unpin_disable", "false"),
    ];
    const MAY_BE_EMPTY: &'static [&'static str] = &["gateway_multiaddress", "copy_max"];

    fn validate(&self) -> Result<(), ConfigError> {
        let wrong = |key: &str, text: String| Err(ConfigError::new(format!("embedded.{key}"), text));
        if !self.gateway_multiaddress.is_empty() && self.gateway().is_none() {
            let text = format!(
                "embedded.gateway_multiaddress is not an address: {:?} (such as /ip4/127.0.0.1/tcp/8080)",
                self.gateway_multiaddress
            );
            return wrong("gateway_multiaddress", text);
        }
        if let Some(domain) = self.gateway_domains.iter().find(|domain| !is_host_name(domain)) {
            let text =
                format!("embedded.gateway_domains: {domain:?} is not a domain (such as example.org, without a port)");
            return wrong("gateway_domains", text);
        }
        if let Some(server) = self.dnslink_servers.iter().find(|server| name_server(server).is_none()) {
            let text = format!("embedded.dnslink_servers: {server:?} is not an IP address (such as 10.0.0.2:53)");
            return wrong("dnslink_servers", text);
        }
        for (number, DiskConfig { path, capacity }) in (1..).zip(&self.disks) {
            if !std::path::Path::new(path).is_absolute() {
                return wrong("disks", format!("embedded.disks, entry {number}: path must be absolute, not {path:?}"));
            }
            // A few bytes are probably a share without its sign.
            if matches!(Size::parse_or_zero(capacity), None | Some(Size::Bytes(1..1_000_000))) {
                let text = format!(
                    "embedded.disks, entry {number}: capacity is not a size of 1MB or more: {capacity:?} (such as 4TB, 90% or 0)"
                );
                return wrong("disks", text);
            }
        }
        if self.emptied().all(|is_emptied| is_emptied) {
            let text = "embedded.storage_max can be 0 only if one of embedded.disks has a capacity above 0";
            return wrong("storage_max", text.into());
        }
        if Size::parse_or_zero(&self.storage_max).is_none() {
            let text =
                format!("embedded.storage_max is not a size: {:?} (such as 10GB, 500GiB or 90%)", self.storage_max);
            return wrong("storage_max", text);
        }
        if self.storage_reserved != "0" && Size::parse(&self.storage_reserved).is_none() {
            let text =
                format!("embedded.storage_reserved is not a size: {:?} (such as 1GB, 1% or 0)", self.storage_reserved);
            return wrong("storage_reserved", text);
        }
        if self.gc_watermark > 100 {
            let text = format!("embedded.gc_watermark must be a percentage from 0 to 100, not {}", self.gc_watermark);
            return wrong("gc_watermark", text);
        }
        if self.unpin_grace.0 < 0 {
            return wrong("unpin_grace", "embedded.unpin_grace must not be negative".into());
        }
        for (key, span) in [
            ("gateway_timeout", &self.gateway_timeout),
            ("pin_timeout", &self.pin_timeout),
            ("ipfs_request_timeout", &self.ipfs_request_timeout),
        ] {
            if span.0 <= 0 {
                return wrong(key, format!("embedded.{key} must be greater than 0"));
            }
        }
        crate::swarm::check_rate(&self.copy_max)
            .or_else(|problem| wrong("copy_max", format!("embedded.copy_max {problem}")))?;
        self.swarm.validate()
    }
}

impl Size {
    /// As [`parse`](Self::parse), and `0` with any unit.
    pub(crate) fn parse_or_zero(text: &str) -> Option<Self> {
        let is_zero = |unit: &&str| !unit.starts_with(|c: char| c.is_ascii_digit() || c == '.');
        let zero = text.trim().strip_prefix('0').filter(is_zero).and_then(|unit| Self::parse(&format!("1{unit}")));
        zero.map(|_| Self::Bytes(0)).or_else(|| Self::parse(text))
    }

    /// Parses a size such as `10GB`, `1.5 GiB`, `4096` or `90%`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);
        let number: f64 = number.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0)?;
        let unit = unit.trim().to_ascii_lowercase();
        if unit == "%" {
            return (number <= 100.0).then_some(Self::Share((number * 1_000.0) as u64));
        }
        let power = |prefix: char| "kmgtp".find(prefix).map_or(0, |at| at as i32 + 1);
        let factor = match unit.trim_end_matches('b') {
            "" => 1.0,
            prefix if prefix.len() == 1 && "kmgtp".contains(prefix) => {
                1000_f64.powi(prefix.chars().next().map_or(0, power))
            }
            prefix if prefix.len() == 2 && prefix.ends_with('i') && "kmgtp".contains(&prefix[..1]) => {
                1024_f64.powi(prefix.chars().next().map_or(0, power))
            }
            _ => return None,
        };
        Some(Self::Bytes((number * factor) as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn human_readable_sizes_are_parsed() {
        let cases = [
            ("10GB", Some(Size::Bytes(10_000_000_000))),
            ("1.5 GiB", Some(Size::Bytes(1_610_612_736))),
            ("64k", Some(Size::Bytes(64_000))),
            ("4096", Some(Size::Bytes(4096))),
            ("90%", Some(Size::Share(90_000))),
            ("0.5%", Some(Size::Share(500))),
            ("101%", None),
            ("0", None),
            ("much", None),
            ("10XB", None),
            ("", None),
        ];
        for (text, wanted) in cases {
            assert_eq!(Size::parse(text), wanted, "{text}");
        }
    }

    #[test]
    fn validation_errors_name_the_key() {
        assert_eq!(EmbeddedConfig::default().validate(), Ok(()));
        let wrong = |change: fn(&mut EmbeddedConfig)| {
            let mut config = EmbeddedConfig::default();
            change(&mut config);
            config.validate().expect_err("a mistake").to_string()
        };
        assert!(wrong(|c| c.storage_max = "much".into()).contains("embedded.storage_max"));
        assert!(wrong(|c| c.storage_reserved = "some".into()).contains("embedded.storage_reserved"));
        assert!(wrong(|c| c.gateway_domains = vec!["10.0.0.1".into()]).contains("embedded.gateway_domains"));
        assert!(wrong(|c| c.dnslink_servers = vec!["dns.example".into()]).contains("embedded.dnslink_servers"));
        assert!(wrong(|c| c.gc_watermark = 101).contains("embedded.gc_watermark"));
        assert!(wrong(|c| c.gateway_multiaddress = "8080".into()).contains("embedded.gateway_multiaddress"));
        assert!(wrong(|c| c.pin_timeout = GoDuration::from_secs(0)).contains("embedded.pin_timeout"));
    }
}
