//! The configuration section of an API. The REST API and the Pinning Service API have the same keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_component::config::{ComponentConfig, ConfigError, Section, Strings};
use cluster_http::access::{Accounts, Configured, Login, Password};
use cluster_http::config::{HEADER_BYTES_MIN, ServerConfig};
use cluster_http::server::{ListenError, LogName, Tls, check_address};
use cluster_types::access::Role;
use cluster_types::{GoDuration, Multiaddr};
use http::{HeaderMap, HeaderName, HeaderValue};
use libp2p_identity::Keypair;
use multiaddr::Protocol;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::path::Path;

/// The API that a section belongs to.
pub trait Kind: fmt::Debug + Clone + PartialEq + Send + Sync + 'static {
    /// Its key in the configuration file.
    const KEY: &'static str;
    /// The address where it listens by default.
    const LISTEN: &'static str;
    /// The name of its access log.
    const LOG: LogName;
    /// Whether the admins of its section manage the users of the cluster.
    const MANAGES_USERS: bool = false;
}

/// The listen addresses, access control and limits of an API.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, bound = "K: Kind")]
pub struct ApiConfig<K: Kind> {
    /// The addresses to listen on.
    pub http_listen_multiaddress: Strings,
    /// The TLS certificate file, relative to the peer's folder. Empty: no TLS.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ssl_cert_file: String,
    /// The TLS private key file, relative to the peer's folder.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ssl_key_file: String,
    /// The timeouts, and the size of headers.
    #[serde(flatten)]
    pub server: ServerConfig<120>,
    /// The listen addresses of the API's own libp2p host, for clients that use HTTP over libp2p. Requires `id` and
    /// `private_key`. If empty, the API is reachable over libp2p only with raft, through the cluster's host.
    #[serde(skip_serializing_if = "is_empty")]
    pub libp2p_listen_multiaddress: Strings,
    /// The peer ID of that libp2p host.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The private key of that libp2p host, in base64, as in `identity.json`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub private_key: String,
    /// Names and plain passwords of users with the role `admin`. Without any users, anybody can do everything.
    #[serde(deserialize_with = "credentials")]
    pub basic_auth_credentials: Option<BTreeMap<String, String>>,
    /// Users by name: objects with `password` (plain, or an argon2 or bcrypt hash) and `role` (`read`, `pin` or
    /// `admin`).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, UserConfig>,
    /// Which [users](../operations/security.md#who-must-log-in) guard this API: `section`, `cluster`, `any` or `required`. Default
    /// `cluster`; `up` writes `any`.
    #[serde(skip_serializing_if = "Login::is_default")]
    pub login: Login,
    /// With `any` and without users: the host names under which clients on the loopback interface can call, in addition
    /// to addresses and `localhost`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_hosts: Vec<String>,
    /// REST API only: the gateway in the dashboard's links, such as `https://ipfs.example.org`. Empty: that of this
    /// machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway_url: String,
    /// REST API only: the Pinning Service API that the dashboard names to users, such as `https://pins.example.org`.
    /// Empty: that of this machine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pinning_url: String,
    /// How long a token from `POST /token` is valid; 0: forever, as in the reference. Default `24h`.
    #[serde(skip_serializing_if = "is_default_lifetime")]
    pub token_lifetime: GoDuration,
    /// The access log file, relative to the peer's folder. Empty: requests go to the main log.
    pub http_log_file: String,
    /// Headers that are added to every response.
    #[serde(deserialize_with = "headers")]
    pub headers: BTreeMap<String, Vec<String>>,
    // The defaults of the next five keys are for new files. As in the reference: if a section lacks these keys, they
    // are empty lists and `false`. That does not mean the same as the defaults: see `Cors`.
    /// The origins from which browsers can call this API (CORS); `*`: all.
    #[serde(default, deserialize_with = "list")]
    pub cors_allowed_origins: Vec<String>,
    /// The methods allowed in cross-origin requests.
    #[serde(default, deserialize_with = "list")]
    pub cors_allowed_methods: Vec<String>,
    /// The headers allowed in cross-origin requests.
    #[serde(default, deserialize_with = "list")]
    pub cors_allowed_headers: Vec<String>,
    /// The response headers that cross-origin pages can read.
    #[serde(default, deserialize_with = "list")]
    pub cors_exposed_headers: Vec<String>,
    /// Whether cross-origin requests can include credentials.
    #[serde(default)]
    pub cors_allow_credentials: bool,
    /// How long browsers can cache a CORS preflight response.
    pub cors_max_age: GoDuration,
    /// Which API.
    #[serde(skip)]
    pub kind: PhantomData<K>,
}

/// A user of an API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserConfig {
    /// The password, or its hash.
    pub password: String,
    /// What the user can do.
    pub role: Role,
}

impl<K: Kind> Default for ApiConfig<K> {
    fn default() -> Self {
        let texts = |list: &[&str]| list.iter().map(|t| (*t).to_owned()).collect();
        Self {
            http_listen_multiaddress: default_listen::<K>(),
            ssl_cert_file: String::new(),
            ssl_key_file: String::new(),
            server: ServerConfig::default(),
            libp2p_listen_multiaddress: Strings::default(),
            id: String::new(),
            private_key: String::new(),
            basic_auth_credentials: None,
            users: BTreeMap::new(),
            login: Login::default(),
            allowed_hosts: Vec::new(),
            gateway_url: String::new(),
            pinning_url: String::new(),
            token_lifetime: default_lifetime(),
            http_log_file: String::new(),
            headers: BTreeMap::new(),
            cors_allowed_origins: texts(&["*"]),
            cors_allowed_methods: texts(&["GET"]),
            cors_allowed_headers: Vec::new(),
            cors_exposed_headers: texts(&["Content-Type", "X-Stream-Output", "X-Chunked-Output", "X-Content-Length"]),
            cors_allow_credentials: true,
            cors_max_age: GoDuration(0),
            kind: PhantomData,
        }
    }
}

/// The URL of a TCP address.
pub(crate) fn url_of(scheme: &str, address: &Multiaddr) -> Option<String> {
    match address.iter().collect::<Vec<_>>()[..] {
        [Protocol::Ip4(ip), Protocol::Tcp(port), ..] => Some(format!("{scheme}://{ip}:{port}")),
        [Protocol::Ip6(ip), Protocol::Tcp(port), ..] => Some(format!("{scheme}://[{ip}]:{port}")),
        _ => None,
    }
}

fn default_lifetime() -> GoDuration {
    GoDuration::from_secs(24 * 3600)
}

fn is_default_lifetime(lifetime: &GoDuration) -> bool {
    *lifetime == default_lifetime()
}

fn default_listen<K: Kind>() -> Strings {
    Strings(vec![K::LISTEN.into()])
}

fn key_of<K: Kind>(key: &str) -> String {
    format!("{}.{key}", K::KEY)
}

/// An error in a key. `text` gets the full name of the key.
fn mistake<K: Kind>(key: &str, text: impl FnOnce(&str) -> String) -> ConfigError {
    let key = key_of::<K>(key);
    let text = text(&key);
    ConfigError::new(key, text)
}

fn is_empty(strings: &Strings) -> bool {
    strings.0.is_empty()
}

/// Reads a list. `null` is an empty list.
fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Reads an object, or a text such as `user:password,user2:password2`, which an environment variable can contain.
fn credentials<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<BTreeMap<String, String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Form {
        Object(BTreeMap<String, String>),
        Text(String),
    }
    match Option::<Form>::deserialize(deserializer)? {
        None => Ok(None),
        Some(Form::Object(object)) => Ok(Some(object)),
        Some(Form::Text(text)) if text.is_empty() => Ok(None),
        Some(Form::Text(text)) => {
            let pair = |item: &str| {
                let (user, password) = item.split_once(':')?;
                (!password.contains(':')).then(|| (user.to_owned(), password.to_owned()))
            };
            let pairs: Option<_> = text.split(',').map(pair).collect();
            pairs.map(Some).ok_or_else(|| D::Error::custom("expected a list such as user:password,user2:password2"))
        }
    }
}

/// Reads headers. The values of a header are a list, or a single text, which an environment variable can contain.
fn headers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Vec<String>>, D::Error> {
    let given = Option::<BTreeMap<String, Strings>>::deserialize(deserializer)?.unwrap_or_default();
    Ok(given.into_iter().map(|(name, values)| (name, values.0)).collect())
}

impl<K: Kind> ApiConfig<K> {
    /// Returns the addresses to listen on.
    ///
    /// # Errors
    /// When one of them is not a multiaddr.
    pub fn listen_addresses(&self) -> Result<Vec<Multiaddr>, ConfigError> {
        let key = key_of::<K>("http_listen_multiaddress");
        let listed = &self.http_listen_multiaddress;
        // As in the reference: an empty list is the default address. To have no API, remove the section.
        let listed = if listed.0.is_empty() { default_listen::<K>() } else { listed.clone() };
        let parse = |text: &String| {
            let wrong = |e| ConfigError::new(&*key, format!("error parsing {key}: {e}"));
            cluster_types::address::parse(text).map_err(wrong)
        };
        listed.0.iter().map(parse).collect()
    }

    /// The URL of its first TCP address, if it has one.
    #[must_use]
    pub fn url(&self) -> Option<String> {
        let scheme = if self.ssl_cert_file.is_empty() { "http" } else { "https" };
        self.listen_addresses().ok()?.iter().find_map(|address| url_of(scheme, address))
    }

    /// Whether this section has users.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.basic_auth_credentials.is_some() || !self.users.is_empty()
    }

    /// The names of the users of this section.
    pub fn user_names(&self) -> impl Iterator<Item = &String> {
        self.basic_auth_credentials.iter().flat_map(BTreeMap::keys).chain(self.users.keys())
    }

    /// The users of this section, if it has any, with their tokens from the peer's folder.
    ///
    /// # Errors
    /// When a user is invalid, or the tokens cannot be read.
    pub fn configured(&self, folder: &Path) -> Result<Option<Configured>, String> {
        let users = self.accounts().map_err(|error| error.message)?;
        let tokens = folder.join(format!("{}-tokens.json", K::KEY));
        (!users.is_empty()).then(|| Configured::open(users, tokens, K::MANAGES_USERS)).transpose()
    }

    /// All users, of both keys.
    fn accounts(&self) -> Result<Accounts, ConfigError> {
        let admins = self.basic_auth_credentials.iter().flatten();
        let mut accounts: Accounts =
            admins.map(|(name, password)| (name.clone(), (Password::plain(password), Role::Admin))).collect();
        for (name, user) in &self.users {
            let invalid = |reason: &str| mistake::<K>("users", |key| format!("{key}, user {name:?}: {reason}"));
            if name.is_empty() || name.contains(':') {
                return Err(invalid("a name must not be empty or contain a colon"));
            }
            if accounts.insert(name.clone(), (Password::parse(&user.password).map_err(invalid)?, user.role)).is_some() {
                return Err(invalid("basic_auth_credentials has the same user: remove one of the two"));
            }
        }
        Ok(accounts)
    }

    fn check_durations(&self) -> Result<(), ConfigError> {
        match self
            .server
            .invalid_duration(&[("token_lifetime", self.token_lifetime), ("cors_max_age", self.cors_max_age)])
        {
            Some((key, words)) => Err(mistake::<K>(key, |key| format!("{key} {words}"))),
            None => Ok(()),
        }
    }

    fn check_listen_addresses(&self) -> Result<(), ConfigError> {
        let wrong = |error: ListenError| mistake::<K>("http_listen_multiaddress", |key| format!("{key}: {error}"));
        self.listen_addresses()?.iter().try_for_each(|address| check_address(address).map_err(wrong))
    }

    /// Returns the headers that are added to every response.
    ///
    /// # Errors
    /// When one of them is not a valid HTTP header.
    pub(crate) fn extra_headers(&self) -> Result<HeaderMap, ConfigError> {
        let mut map = HeaderMap::new();
        for (name, value) in
            self.headers.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)))
        {
            let wrong =
                || mistake::<K>("headers", |key| format!("{key}: \"{name}: {value}\" is not a valid HTTP header"));
            let name = HeaderName::try_from(name).map_err(|_| wrong())?;
            map.append(name, HeaderValue::try_from(value).map_err(|_| wrong())?);
        }
        Ok(map)
    }

    /// Loads the TLS certificate of the API, if one is set.
    ///
    /// # Errors
    /// When it cannot be used.
    pub fn tls(&self, folder: &Path) -> Result<Option<Tls>, ConfigError> {
        if self.ssl_cert_file.is_empty() && self.ssl_key_file.is_empty() {
            return Ok(None);
        }
        let loaded = Tls::load(folder.join(&self.ssl_cert_file), folder.join(&self.ssl_key_file));
        loaded.map(Some).map_err(|e| mistake::<K>("ssl_cert_file", |_| e.to_string()))
    }

    /// Returns the API's own libp2p host, if one is set. It does not use the cluster's secret: anybody who knows its
    /// peer ID and address can send requests, as over HTTP.
    ///
    /// # Errors
    /// When one of its three keys is missing or wrong. The texts are those of the reference.
    pub fn own_host(&self) -> Result<Option<OwnHost>, ConfigError> {
        let listen = self.libp2p_addresses()?;
        let key = self.libp2p_key()?;
        let id = (!self.id.is_empty()).then(|| cluster_types::peer_id::parse(&self.id));
        let id = id.transpose().map_err(|e| mistake::<K>("id", |_| format!("error parsing {}.ID: {e}", K::KEY)))?;
        match (id, key, listen.is_empty()) {
            (None, None, true) => Ok(None),
            (Some(id), Some(key), false) if key.public().to_peer_id() == id => Ok(Some(OwnHost { key, listen })),
            (Some(_), Some(_), false) => {
                Err(mistake::<K>("id", |_| format!("{}.ID does not match private_key", K::KEY)))
            }
            _ => Err(mistake::<K>("libp2p_listen_multiaddress", |_| {
                "all ID, private_key and libp2p_listen_multiaddress should be set".into()
            })),
        }
    }

    fn libp2p_addresses(&self) -> Result<Vec<Multiaddr>, ConfigError> {
        let parse = |text: &String| {
            let wrong = |e| mistake::<K>("libp2p_listen_multiaddress", |key| format!("error parsing {key}: {e}"));
            cluster_types::address::parse(text).map_err(wrong)
        };
        self.libp2p_listen_multiaddress.0.iter().map(parse).collect()
    }

    fn libp2p_key(&self) -> Result<Option<Keypair>, ConfigError> {
        if self.private_key.is_empty() {
            return Ok(None);
        }
        let wrong = |text: String| mistake::<K>("private_key", |key| text.replace("KEY", key));
        let bytes = STANDARD
            .decode(&self.private_key)
            .map_err(|e| wrong(format!("error decoding KEY: it is not standard base64: {e}")))?;
        let key = Keypair::from_protobuf_encoding(&bytes).map_err(|e| wrong(format!("error parsing KEY ID: {e}")))?;
        Ok(Some(key))
    }
}

/// A libp2p host that serves nothing but an API.
#[derive(Clone)]
pub struct OwnHost {
    /// Its key pair.
    pub key: Keypair,
    /// The addresses where it listens.
    pub listen: Vec<Multiaddr>,
}

impl fmt::Debug for OwnHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnHost").field("listen", &self.listen).finish_non_exhaustive()
    }
}

impl<K: Kind> ComponentConfig for ApiConfig<K> {
    const SECTION: Section = Section::Api;
    const KEY: &'static str = K::KEY;
    const SECRETS: &'static [&'static str] = &["private_key", "basic_auth_credentials", "users"];
    const SHARED: &'static [&'static [&'static str]] = &[
        &["token_lifetime"],
        &["cors_allowed_origins"],
        &["cors_allowed_methods"],
        &["cors_allowed_headers"],
        &["cors_exposed_headers"],
        &["cors_allow_credentials"],
        &["cors_max_age"],
    ];
    const HIDDEN: &'static [(&'static str, &'static str)] = &[
        ("stall_timeout", "\"5m0s\""),
        ("token_lifetime", "\"24h0m0s\""),
        ("users", "{}"),
        ("login", "\"cluster\""),
        ("allowed_hosts", "[]"),
        ("gateway_url", "\"\""),
        ("pinning_url", "\"\""),
        ("ssl_cert_file", "\"\""),
        ("ssl_key_file", "\"\""),
        ("libp2p_listen_multiaddress", "[]"),
        ("id", "\"\""),
        ("private_key", "\"\""),
    ];

    fn validate(&self) -> Result<(), ConfigError> {
        self.listen_addresses()?;
        self.check_durations()?;
        if self.basic_auth_credentials.as_ref().is_some_and(BTreeMap::is_empty) {
            let message = format!("{}.basic_auth_creds should be null or have at least one entry", K::KEY);
            return Err(mistake::<K>("basic_auth_credentials", |_| message));
        }
        if !self.server.has_valid_header_size() {
            let text = |key: &str| format!("{key} must be not less then {HEADER_BYTES_MIN}");
            return Err(mistake::<K>("max_header_bytes", text));
        }
        self.accounts()?;
        for (key, url) in [("gateway_url", &self.gateway_url), ("pinning_url", &self.pinning_url)] {
            if !url.is_empty() && !["http://", "https://"].iter().any(|start| url.starts_with(start)) {
                return Err(mistake::<K>(key, |key| format!("{key} must begin with http:// or https://")));
            }
        }
        self.own_host()?;
        self.check_listen_addresses()?;
        self.extra_headers().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restapi::RestApiConfig;

    fn config(id: &str, private_key: &str, listen: &[&str]) -> RestApiConfig {
        RestApiConfig {
            id: id.into(),
            private_key: private_key.into(),
            libp2p_listen_multiaddress: Strings(listen.iter().map(|text| (*text).to_owned()).collect()),
            ..RestApiConfig::default()
        }
    }

    #[test]
    fn a_libp2p_host_needs_all_its_keys_and_they_must_match() {
        let key = Keypair::generate_ed25519();
        let id = key.public().to_peer_id();
        let other = Keypair::generate_ed25519().public().to_peer_id();
        let id = id.to_string();
        let other = other.to_string();
        let text = STANDARD.encode(key.to_protobuf_encoding().expect("an Ed25519 key"));
        let listen = "/ip4/127.0.0.1/tcp/9100";

        let host = config(&id, &text, &[listen]).own_host().expect("right").expect("a host");
        assert_eq!(
            (host.key.public().to_peer_id().to_string(), host.listen[0].to_string()),
            (id.clone(), listen.into())
        );
        assert!(config("", "", &[]).own_host().expect("right").is_none());

        let refused = |config: RestApiConfig| config.validate().expect_err("refused").message;
        let all = "all ID, private_key and libp2p_listen_multiaddress should be set";
        assert_eq!(refused(config(&id, &text, &[])), all);
        assert_eq!(refused(config(&id, "", &[listen])), all);
        assert_eq!(refused(config("", &text, &[listen])), all);
        assert_eq!(refused(config(&other, &text, &[listen])), "restapi.ID does not match private_key");
        assert!(refused(config(&id, "%", &[listen])).starts_with("error decoding restapi.private_key: "));
        assert!(refused(config(&id, "AAAA", &[listen])).starts_with("error parsing restapi.private_key ID: "));
        assert!(refused(config("x", &text, &[listen])).starts_with("error parsing restapi.ID: "));
        assert!(refused(config(&id, &text, &["x"])).starts_with("error parsing restapi.libp2p_listen_multiaddress: "));
    }

    /// `config check` reports only what this check refuses.
    #[test]
    fn an_unusable_configuration_is_rejected_before_the_api_starts() {
        let headers = BTreeMap::from([("X A".to_owned(), vec!["1".to_owned()])]);
        let error = RestApiConfig { headers, ..RestApiConfig::default() }.validate().expect_err("refused");
        assert_eq!(error.message, "restapi.headers: \"X A: 1\" is not a valid HTTP header");

        let http_listen_multiaddress = Strings(vec!["/ip4/127.0.0.1/udp/9094".into()]);
        let config = RestApiConfig { http_listen_multiaddress, ..RestApiConfig::default() };
        let error = config.validate().expect_err("refused");
        assert!(error.message.starts_with("restapi.http_listen_multiaddress: cannot listen on /ip4/"), "{error}");
    }
}
