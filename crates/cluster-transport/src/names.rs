//! Resolves DNS names in addresses. The most important kind is `/dnsaddr`, which stands for the addresses that the
//! owner of a domain wrote into its TXT records.
//!
//! Dialing resolves names by itself when the peer ID is known. This module is for callers that must first find out
//! which peers an address stands for, or at which IP addresses they are.

use crate::address::is_dnsaddr;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// How many levels of `/dnsaddr` are followed: a record can contain another `/dnsaddr`.
const DEPTH_MAX: usize = 4;

/// How many addresses are returned. Further ones are ignored.
const ADDRESSES_MAX: usize = 16;

/// How many records of one name are read.
const RECORDS_MAX: usize = 64;

/// Why a name could not be resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The DNS settings of the system could not be read.
    #[error("cannot read the DNS resolver settings: {0}")]
    Settings(String),
    /// The DNS lookup failed.
    #[error("lookup {name}: {reason}")]
    Lookup {
        /// The name that was looked up.
        name: String,
        /// Why the lookup failed.
        reason: String,
    },
    /// The answers contain no usable address. The message begins as that of the reference.
    #[error("resolving {0} returned 0 results: is there a TXT record with dnsaddr=<multiaddr> that ends in /p2p/<id>?")]
    Nothing(Multiaddr),
}

/// Resolves names.
#[derive(Clone)]
pub struct Names(TokioResolver);

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Names").finish_non_exhaustive()
    }
}

impl Names {
    /// Uses the DNS servers of the system. If it has none, only the names in its file `hosts` are resolved.
    #[must_use]
    pub fn system() -> Self {
        let (config, options) = system_settings();
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).with_options(options);
        Self(builder.build().expect("only settings for TLS can fail, and there are none"))
    }

    /// Uses these DNS servers.
    ///
    /// # Errors
    /// When no resolver can be created.
    pub fn with_servers(servers: &[SocketAddr]) -> Result<Self, NameError> {
        let server = |at: &SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(at.ip());
            server.connections.iter_mut().for_each(|connection| connection.port = at.port());
            server
        };
        let config = ResolverConfig::from_name_servers(servers.iter().map(server).collect());
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        Ok(Self(builder.build().map_err(|error| NameError::Settings(error.to_string()))?))
    }

    /// Returns the TXT records of a name, and how long they stay valid. The list is empty if there are none.
    ///
    /// # Errors
    /// When no DNS server answers.
    pub async fn texts(&self, name: &str) -> Result<(Vec<String>, Duration), NameError> {
        let answer = match self.0.txt_lookup(format!("{name}.").as_str()).await {
            Ok(answer) => answer,
            Err(error) if error.is_no_records_found() => return Ok((Vec::new(), Duration::ZERO)),
            Err(error) => return Err(NameError::Lookup { name: name.to_owned(), reason: error.to_string() }),
        };
        let texts = answer.answers().iter().take(RECORDS_MAX).filter_map(|record| match &record.data {
            RData::TXT(text) => String::from_utf8(text.txt_data.concat()).ok(),
            _ => None,
        });
        Ok((texts.collect(), answer.valid_until().saturating_duration_since(Instant::now())))
    }

    /// Resolves a `/dnsaddr` and returns the addresses that end with a peer ID, in the order of the records. If
    /// something follows the domain, only addresses with the same end are returned: `/dnsaddr/example.org/p2p/<id>`
    /// stands for the addresses of that peer.
    ///
    /// # Errors
    /// When a DNS lookup fails, or there is no such address.
    pub async fn of_dnsaddr(&self, address: &Multiaddr) -> Result<Vec<Multiaddr>, NameError> {
        let mut found = Vec::new();
        let mut open = vec![address.clone()];
        for _ in 0..DEPTH_MAX {
            let mut deeper = Vec::new();
            for address in open {
                for candidate in self.records(&address).await? {
                    if is_dnsaddr(&candidate) {
                        deeper.push(candidate);
                    } else if matches!(candidate.iter().last(), Some(Protocol::P2p(_))) {
                        found.push(candidate);
                    }
                }
            }
            deeper.truncate(ADDRESSES_MAX);
            open = deeper;
            if open.is_empty() || found.len() >= ADDRESSES_MAX {
                break;
            }
        }
        found.truncate(ADDRESSES_MAX);
        if found.is_empty() { Err(NameError::Nothing(address.clone())) } else { Ok(found) }
    }

    /// Replaces the DNS name in an address by its IP addresses. Addresses of WebSockets over TLS stay as they are,
    /// because they need the name itself.
    ///
    /// # Errors
    /// When a DNS lookup fails, or there is no such address.
    pub async fn resolved(&self, address: &Multiaddr) -> Result<Vec<Multiaddr>, NameError> {
        let named = match address.iter().next() {
            Some(Protocol::Dnsaddr(_)) => self.of_dnsaddr(address).await?,
            _ => vec![address.clone()],
        };
        let mut found = Vec::new();
        for address in named {
            found.extend(self.hosts(&address).await?);
        }
        found.truncate(ADDRESSES_MAX);
        if found.is_empty() { Err(NameError::Nothing(address.clone())) } else { Ok(found) }
    }

    async fn hosts(&self, address: &Multiaddr) -> Result<Vec<Multiaddr>, NameError> {
        let tls = address.iter().any(|part| matches!(part, Protocol::Wss(_) | Protocol::Tls));
        let mut parts = address.iter();
        let (name, wants): (_, fn(&IpAddr) -> bool) = match parts.next() {
            _ if tls => return Ok(vec![address.clone()]),
            Some(Protocol::Dns(name)) => (name, |_| true),
            Some(Protocol::Dns4(name)) => (name, IpAddr::is_ipv4),
            Some(Protocol::Dns6(name)) => (name, IpAddr::is_ipv6),
            _ => return Ok(vec![address.clone()]),
        };
        let answer = self.0.lookup_ip(&*name).await;
        let answer = answer.map_err(|e| NameError::Lookup { name: name.to_string(), reason: e.to_string() })?;
        let rest: Multiaddr = parts.collect();
        let at = |ip| Multiaddr::from(ip).into_iter().chain(&rest).collect();
        Ok(answer.iter().filter(wants).map(at).collect())
    }

    async fn records(&self, address: &Multiaddr) -> Result<Vec<Multiaddr>, NameError> {
        let mut parts = address.iter();
        let Some(Protocol::Dnsaddr(domain)) = parts.next() else { return Ok(Vec::new()) };
        let suffix: Multiaddr = parts.collect();
        let name = format!("_dnsaddr.{}.", domain.trim_end_matches('.'));
        let answer = self.0.txt_lookup(name.as_str()).await;
        let answer = answer.map_err(|error| NameError::Lookup { name, reason: error.to_string() })?;
        let texts = answer.answers().iter().take(RECORDS_MAX).filter_map(|record| match &record.data {
            RData::TXT(text) => Some(text.txt_data.concat()),
            _ => None,
        });
        Ok(texts.filter_map(|text| read(&text)).filter(|candidate| candidate.ends_with(&suffix)).collect())
    }
}

/// A machine without DNS servers can still use IP addresses, so only its lookups fail.
pub(crate) fn system_settings() -> (ResolverConfig, ResolverOpts) {
    hickory_resolver::system_conf::read_system_conf().unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot read the DNS settings of the system: names cannot be resolved");
        (ResolverConfig::from_name_servers(Vec::new()), ResolverOpts::default())
    })
}

/// Returns the address in a TXT record. `None`: the record has another purpose.
fn read(text: &[u8]) -> Option<Multiaddr> {
    std::str::from_utf8(text).ok()?.strip_prefix("dnsaddr=")?.parse().ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::Record;
    use hickory_resolver::proto::rr::rdata::TXT;
    use libp2p::PeerId;
    use std::collections::BTreeMap;

    /// Starts a DNS server with these TXT records, and returns a resolver that uses it.
    pub(crate) async fn names(known: &[(&str, &[String])]) -> Names {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
        let at = socket.local_addr().expect("an address");
        let known: BTreeMap<String, Vec<String>> =
            known.iter().map(|(name, texts)| (format!("_dnsaddr.{name}."), texts.to_vec())).collect();
        drop(tokio::spawn(async move {
            let mut buffer = [0; 1_500];
            while let Ok((count, from)) = socket.recv_from(&mut buffer).await {
                let asked = Message::from_vec(&buffer[..count]).expect("a question");
                let name = asked.queries[0].name().clone();
                let mut answer = asked.into_response();
                match known.get(&name.to_string()) {
                    None => answer.metadata.response_code = ResponseCode::NXDomain,
                    Some(texts) => {
                        for text in texts {
                            let record =
                                RData::TXT(TXT::try_new(std::iter::once(text.as_bytes())).expect("a short text"));
                            answer.add_answer(Record::from_rdata(name.clone(), 60, record));
                        }
                    }
                }
                socket.send_to(&answer.to_vec().expect("written"), from).await.expect("sent");
            }
        }));
        Names::with_servers(&[at]).expect("a resolver")
    }

    pub(crate) fn text(address: &str) -> String {
        format!("dnsaddr={address}")
    }

    async fn ask(names: &Names, address: &str) -> Result<Vec<String>, NameError> {
        let found = names.of_dnsaddr(&address.parse().expect("an address")).await?;
        Ok(found.iter().map(ToString::to_string).collect())
    }

    #[tokio::test]
    async fn a_dnsaddr_resolves_to_the_peers_in_its_records() {
        let (one, two) = (PeerId::random(), PeerId::random());
        let (first, second) = (format!("/ip4/1.2.3.4/tcp/1/p2p/{one}"), format!("/ip6/::1/tcp/2/p2p/{two}"));
        let top = [text("/dnsaddr/deep.example"), "v=spf1".into(), text(&first), text("/ip4/1.2.3.4/tcp/3")];
        let names = names(&[("top.example", &top), ("deep.example", &[text(&second)])]).await;

        assert_eq!(ask(&names, "/dnsaddr/top.example").await, Ok(vec![first.clone(), second]));
        assert_eq!(ask(&names, &format!("/dnsaddr/top.example/p2p/{one}")).await, Ok(vec![first]));
    }

    #[tokio::test]
    async fn looping_and_missing_names_return_errors() {
        let names = names(&[("loop.example", &[text("/dnsaddr/loop.example")])]).await;

        let looped = ask(&names, "/dnsaddr/loop.example").await.expect_err("no peer");
        assert!(looped.to_string().starts_with("resolving /dnsaddr/loop.example returned 0 results"), "{looped}");
        let missing = ask(&names, "/dnsaddr/missing.example").await.expect_err("no record");
        assert!(matches!(&missing, NameError::Lookup { name, .. } if name == "_dnsaddr.missing.example."), "{missing}");
    }
}
