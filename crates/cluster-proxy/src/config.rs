//! Section `api.ipfsproxy`.

use super::dial::Dialer;
use cluster_component::config::{ComponentConfig, ConfigError, Section, Strings, header_value};
use cluster_http::access::Login;
use cluster_http::config::{HEADER_BYTES_MIN, ServerConfig};
use cluster_http::server::{Tls, check_address};
use cluster_types::{GoDuration, Multiaddr};
use http::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

/// Where the proxy listens, and which daemon is behind it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpfsProxyConfig {
    /// The addresses to listen on.
    pub listen_multiaddress: Strings,
    /// The certificate with which the proxy serves TLS, relative to the peer's folder. Empty: plain HTTP.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ssl_cert_file: String,
    /// The private key of that certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ssl_key_file: String,
    /// The address of the daemon's API.
    pub node_multiaddress: String,
    /// Whether to connect to the daemon over TLS. Its certificate must be valid for the host in `node_multiaddress`,
    /// and issued by an authority that the system or `SSL_CERT_FILE` trusts. Default `false`.
    #[serde(skip_serializing_if = "is_false")]
    pub node_https: bool,
    /// The header `Authorization` of the proxy's own requests to the daemon, such as `Bearer TOKEN`. If it is set,
    /// clients can use a command of the cluster only when the daemon accepts their credentials for it. Empty: none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node_authorization: String,
    /// Whether the section `Import` of the daemon's configuration sets the defaults of `add`, so that it returns the
    /// same CIDs as the daemon. Default `false`.
    #[serde(skip_serializing_if = "is_false")]
    pub node_import_defaults: bool,
    /// Whether the proxy behaves like Kubo where that differs from the reference: new pins wait for their content,
    /// `pin ls` without a type includes indirect pins, and errors have only Kubo's text. Default `false`.
    #[serde(skip_serializing_if = "is_false")]
    pub like_kubo: bool,
    /// Which [users](../operations/security.md#who-must-log-in) guard the proxy: `section` (none), `cluster`, `any` or `required`.
    /// Default `cluster`; `up` writes `any`.
    #[serde(skip_serializing_if = "Login::is_default")]
    pub login: Login,
    /// As in `restapi`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_hosts: Vec<String>,
    /// The access log file, relative to the peer's folder. Empty: requests go to the main log.
    pub log_file: String,
    /// The timeouts, and the size of headers.
    #[serde(flatten)]
    pub server: ServerConfig<60>,
    /// Headers to copy from the daemon's responses to the proxy's own, in addition to the CORS headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extract_headers_extra: Option<Vec<String>>,
    /// The daemon endpoint from which these headers are read. Default `/api/v0/version`.
    #[serde(skip_serializing_if = "is_default_path")]
    pub extract_headers_path: String,
    /// How long these headers are cached; 0: forever. Default `5m`.
    #[serde(skip_serializing_if = "is_default_ttl")]
    pub extract_headers_ttl: GoDuration,
}

impl Default for IpfsProxyConfig {
    fn default() -> Self {
        Self {
            listen_multiaddress: Strings(vec!["/ip4/127.0.0.1/tcp/9095".into()]),
            node_multiaddress: "/ip4/127.0.0.1/tcp/5001".into(),
            ssl_cert_file: String::new(),
            ssl_key_file: String::new(),
            node_https: false,
            node_authorization: String::new(),
            node_import_defaults: false,
            like_kubo: false,
            login: Login::default(),
            allowed_hosts: Vec::new(),
            log_file: String::new(),
            server: ServerConfig::default(),
            extract_headers_extra: None,
            extract_headers_path: default_path(),
            extract_headers_ttl: default_ttl(),
        }
    }
}

fn default_path() -> String {
    "/api/v0/version".into()
}

fn default_ttl() -> GoDuration {
    GoDuration::from_secs(300)
}

#[allow(clippy::trivially_copy_pass_by_ref)] // Serde requires a reference.
fn is_false(value: &bool) -> bool {
    !value
}

fn is_default_path(path: &str) -> bool {
    path == default_path()
}

fn is_default_ttl(ttl: &GoDuration) -> bool {
    *ttl == default_ttl()
}

impl IpfsProxyConfig {
    /// Returns the addresses to listen on.
    ///
    /// # Errors
    /// When one of them is not a multiaddr.
    pub fn listen_addresses(&self) -> Result<Vec<Multiaddr>, ConfigError> {
        let key = "ipfsproxy.listen_multiaddress";
        let default = Self::default().listen_multiaddress;
        let listed = if self.listen_multiaddress.0.is_empty() { &default } else { &self.listen_multiaddress };
        let parse = |text: &String| {
            let wrong = |e| ConfigError::new(key, format!("error parsing proxy listen_multiaddress: {e}"));
            cluster_types::address::parse(text).map_err(wrong)
        };
        listed.0.iter().map(parse).collect()
    }

    /// Loads the certificate, if there is one.
    ///
    /// # Errors
    /// When it or its key cannot be used.
    pub fn tls(&self, folder: &std::path::Path) -> Result<Option<Tls>, ConfigError> {
        let is_set = !self.ssl_cert_file.is_empty();
        if is_set == self.ssl_key_file.is_empty() {
            let text = "TLS needs both ipfsproxy.ssl_cert_file and ipfsproxy.ssl_key_file: set both, or neither";
            return Err(ConfigError::new("ipfsproxy.ssl_cert_file", text));
        }
        let loaded = is_set.then(|| Tls::load(folder.join(&self.ssl_cert_file), folder.join(&self.ssl_key_file)));
        loaded.transpose().map_err(|error| ConfigError::new("ipfsproxy.ssl_cert_file", error.to_string()))
    }

    /// Returns the address of the daemon.
    ///
    /// # Errors
    /// When it is not a multiaddr.
    pub fn node_address(&self) -> Result<Multiaddr, ConfigError> {
        let wrong = |e| {
            let text = format!("error parsing ipfs node_multiaddress: {e}");
            ConfigError::new("ipfsproxy.node_multiaddress", text)
        };
        cluster_types::address::parse(&self.node_multiaddress).map_err(wrong)
    }

    /// Returns the value of the header `Authorization` for the daemon, if there is one.
    ///
    /// # Errors
    /// When it cannot be the value of a header.
    pub(super) fn credentials(&self) -> Result<Option<HeaderValue>, ConfigError> {
        header_value("ipfsproxy.node_authorization", &self.node_authorization)
    }

    /// Returns the names of the extra headers that are copied from the daemon's responses.
    ///
    /// # Errors
    /// When one of them cannot be the name of a header.
    pub(super) fn extra_header_names(&self) -> Result<Vec<HeaderName>, ConfigError> {
        let key = "ipfsproxy.extract_headers_extra";
        let wrong = |name: &str| ConfigError::new(key, format!("{key}: {name:?} is not a valid header name"));
        let names = self.extract_headers_extra.iter().flatten();
        names.map(|name| name.parse().map_err(|_| wrong(name))).collect()
    }
}

impl ComponentConfig for IpfsProxyConfig {
    const SECTION: Section = Section::Api;
    const KEY: &'static str = "ipfsproxy";
    const SECRETS: &'static [&'static str] = &["node_authorization"];
    const HIDDEN: &'static [(&'static str, &'static str)] = &[
        ("stall_timeout", "\"5m0s\""),
        ("ssl_cert_file", "\"\""),
        ("ssl_key_file", "\"\""),
        ("node_https", "false"),
        ("node_authorization", "\"\""),
        ("node_import_defaults", "false"),
        ("like_kubo", "false"),
        ("login", "\"cluster\""),
        ("allowed_hosts", "[]"),
        ("extract_headers_extra", "[]"),
        ("extract_headers_path", "\"/api/v0/version\""),
        ("extract_headers_ttl", "\"5m0s\""),
    ];

    fn validate(&self) -> Result<(), ConfigError> {
        self.listen_addresses()?;
        self.node_address()?;
        if let Some((key, words)) = self.server.invalid_duration(&[("extract_headers_ttl", self.extract_headers_ttl)]) {
            return Err(ConfigError::new(format!("ipfsproxy.{key}"), format!("ipfsproxy.{key} {words}")));
        }
        if !self.server.has_valid_header_size() {
            let message = format!("ipfsproxy.max_header_size must be greater or equal to {HEADER_BYTES_MIN}");
            return Err(ConfigError::new("ipfsproxy.max_header_bytes", message));
        }
        for address in self.listen_addresses()? {
            let key = "ipfsproxy.listen_multiaddress";
            check_address(&address).map_err(|error| ConfigError::new(key, format!("{key}: {error}")))?;
        }
        let key = "ipfsproxy.node_multiaddress";
        Dialer::new(&self.node_address()?).map_err(|error| ConfigError::new(key, format!("{key}: {error}")))?;
        self.credentials()?;
        self.extra_header_names().map(drop)
    }
}
