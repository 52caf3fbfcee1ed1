//! What the host name of a request means: a gateway for all paths, or the website of one root
//! (<https://specs.ipfs.tech/http-gateways/subdomain-gateway/>,
//! <https://specs.ipfs.tech/http-gateways/dnslink-gateway/>). Browsers keep websites apart by their host names, so the
//! name of a website never serves another root.

use super::GatewayOptions;
use super::answer::Refusal;
use cluster_component::content::Content;
use cluster_component::errors::ConnectorError;
use cluster_types::{Cid, peer_id};
use http::{HeaderMap, Method, StatusCode, Uri};
use multibase::Base;
use std::net::IpAddr;

/// The maximum length of a label in DNS.
const LABEL_MAX: usize = 63;

/// What a host name serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Site {
    /// All content, below `/ipfs/` and `/ipns/`.
    Paths,
    /// One root, such as `/ipfs/<CID>`, at a subdomain of `gateway`, which includes the port.
    Subdomain { root: String, gateway: String },
    /// The root `/ipns/<domain>` at this domain itself. `host` includes the port.
    DnsLink { root: String, host: String },
}

impl Site {
    /// The root of a website.
    pub(super) fn root(&self) -> Option<&str> {
        match self {
            Self::Paths => None,
            Self::Subdomain { root, .. } | Self::DnsLink { root, .. } => Some(root),
        }
    }
}

/// What happens with a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Serve(Site),
    /// It is redirected to this URL.
    Redirect(String),
}

/// Decides what a request is for.
pub(super) async fn route(
    options: &GatewayOptions,
    content: &dyn Content,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<Route, Refusal> {
    let Some(origin) =
        Origin::of(uri, headers).filter(|_| [Method::GET, Method::HEAD, Method::OPTIONS].contains(method))
    else {
        return Ok(Route::Serve(Site::Paths));
    };
    match origin.by_name(&options.domains, uri)? {
        // Browsers do not follow the redirect of a preflight.
        Some(Route::Redirect(_)) if method == Method::OPTIONS => Ok(Route::Serve(Site::Paths)),
        Some(route) => Ok(route),
        None if options.dnslink && origin.name.contains('.') && has_website(content, &origin.name).await => {
            let Origin { name, port, .. } = origin;
            Ok(Route::Serve(Site::DnsLink { root: format!("/ipns/{name}"), host: name + &port }))
        }
        None => Ok(Route::Serve(Site::Paths)),
    }
}

/// A domain that is denied counts, so that its readers get the status for that.
async fn has_website(content: &dyn Content, domain: &str) -> bool {
    matches!(content.lookup(domain.to_owned()).await, Ok(_) | Err(ConnectorError::Blocked(_)))
}

/// The address that the client has used, as a multiaddress.
pub(super) fn own_address(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let (is_https, host) = host_of(uri, headers)?;
    let host: http::uri::Authority = host.parse().ok()?;
    let place = match host.host().trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => format!("ip4/{ip}"),
        Ok(IpAddr::V6(ip)) => format!("ip6/{ip}"),
        Err(_) => format!("dns/{}", Some(host.host()).filter(|name| is_name(name))?),
    };
    let (usual_port, protocol) = if is_https { (443, "https") } else { (80, "http") };
    Some(format!("/{place}/tcp/{}/{protocol}", host.port_u16().unwrap_or(usual_port)))
}

/// Whether the client has used HTTPS, and the host with its port. They come from the headers of a reverse proxy, the URL of
/// a request to an HTTP proxy, or `Host`.
fn host_of<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<(bool, &'a str)> {
    // Each proxy on the way can append a value.
    let first = |name: &str| Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
    let host = first("x-forwarded-host").or(uri.authority().map(|host| host.as_str())).or_else(|| first("host"))?;
    Some((first("x-forwarded-proto").or(uri.scheme_str()) == Some("https"), host))
}

/// The address that the client has used.
struct Origin {
    scheme: &'static str,
    /// In lower case. It has only characters that are safe in URLs and in pages.
    name: String,
    /// With its colon, or empty.
    port: String,
}

impl Origin {
    fn of(uri: &Uri, headers: &HeaderMap) -> Option<Self> {
        let (is_https, host) = host_of(uri, headers)?;
        let (name, port) = host.split_at(host.find(':').unwrap_or(host.len()));
        let is_valid = is_name(name) && port.bytes().skip(1).all(|byte| byte.is_ascii_digit());
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        is_valid.then(|| Self { scheme: if is_https { "https" } else { "http" }, name, port: port.to_owned() })
    }

    /// The route, if the configured domains decide it.
    fn by_name(&self, domains: &[String], uri: &Uri) -> Result<Option<Route>, Refusal> {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let redirect = |label: &str, namespace: &str, domain: &str, path: &str| {
            Route::Redirect(format!("{}://{label}.{namespace}.{domain}{}/{path}{query}", self.scheme, self.port))
        };
        let path = uri.path().strip_prefix('/').unwrap_or_default();
        if domains.contains(&self.name) {
            let Some((namespace @ ("ipfs" | "ipns"), rest)) = path.split_once('/') else { return Ok(None) };
            let (root, rest) = rest.split_once('/').unwrap_or((rest, ""));
            return Ok(Some(match label(namespace, root)? {
                Some(label) => redirect(&label, namespace, &self.name, rest),
                None => Route::Serve(Site::Paths),
            }));
        }
        let is_gateway = |domain: &&str| *domain == "localhost" || domains.iter().any(|known| known == domain);
        if let Some(domain) = self.name.strip_prefix("ipfs.").filter(is_gateway) {
            let (root, rest) = path.split_once('/').unwrap_or((path, ""));
            if let Some(label) = label("ipfs", root)? {
                return Ok(Some(redirect(&label, "ipfs", domain, rest)));
            }
        }
        let Some((root, namespace, domain)) = self.subdomain(domains) else { return Ok(None) };
        let is_cid = root.parse::<Cid>().is_ok();
        if is_cid && let Some(label) = label(namespace, root)?.filter(|label| label != root) {
            return Ok(Some(redirect(&label, namespace, domain, path)));
        }
        if namespace == "ipfs" && !is_cid && root.starts_with("qm") {
            let text = format!(
                "host names ignore letter case, so a CID that begins with Qm cannot be part of one: open \
                 {}://ipfs.{domain}{}/<CID> instead, which redirects to the right name",
                self.scheme, self.port
            );
            return Err(Refusal::new(StatusCode::BAD_REQUEST, text));
        }
        let root = if is_cid || namespace == "ipfs" || root.contains('.') { root.to_owned() } else { uninlined(root) };
        let root = format!("/{namespace}/{root}");
        let gateway = format!("{domain}{}", self.port);
        Ok(Some(Route::Serve(Site::Subdomain { root, gateway })))
    }

    /// Splits the name into a root, a namespace, and the domain of the gateway.
    fn subdomain<'a>(&'a self, domains: &'a [String]) -> Option<(&'a str, &'a str, &'a str)> {
        domains.iter().map(String::as_str).chain(["localhost"]).find_map(|domain| {
            let (root, namespace) = self.name.strip_suffix(domain)?.strip_suffix('.')?.rsplit_once('.')?;
            (matches!(namespace, "ipfs" | "ipns") && !root.is_empty()).then_some((root, namespace, domain))
        })
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    text.bytes().all(is_allowed) && text.trim_end_matches('.').split('.').all(|label| !label.is_empty())
}

/// Returns an IPNS name in its usual form, a CID in base36. `None` if the text is not the hash of a key.
pub(super) fn key_name(text: &str) -> Option<String> {
    let hash = peer_id::parse(text).map(|id| *id.as_ref()).ok().or_else(|| Some(*text.parse::<Cid>().ok()?.hash()))?;
    Some(multibase::encode(Base::Base36Lower, cid::Cid::new_v1(peer_id::LIBP2P_KEY, hash).to_bytes()))
}

/// Returns a root as one DNS label, which a wildcard certificate covers. `None` if the root is invalid.
fn label(namespace: &str, root: &str) -> Result<Option<String>, Refusal> {
    let (what, label) = match (namespace, root.parse::<Cid>()) {
        ("ipfs", Err(_)) => return Ok(None),
        ("ipfs", Ok(cid)) => {
            let bytes = cid::Cid::new_v1(cid.codec(), *cid.hash()).to_bytes();
            let usual = multibase::encode(Base::Base32Lower, &bytes);
            ("CID", if usual.len() <= LABEL_MAX { usual } else { multibase::encode(Base::Base36Lower, &bytes) })
        }
        _ => match key_name(root) {
            Some(name) => ("CID", name),
            None if !is_name(root) => return Ok(None),
            None if root.contains('.') => ("domain", root.trim_end_matches('.').replace('-', "--").replace('.', "-")),
            None => ("domain", root.to_owned()),
        },
    };
    if label.len() > LABEL_MAX {
        let text = format!("{what} incompatible with DNS label length limit of {LABEL_MAX}: {root}");
        return Err(Refusal::new(StatusCode::BAD_REQUEST, text));
    }
    Ok(Some(label))
}

/// Returns the domain in a label, where `-` stands for a dot, and `--` for a dash.
fn uninlined(label: &str) -> String {
    label.split("--").map(|part| part.replace('-', ".")).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    const NEW: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";

    fn route(host: &str, path: &str) -> Result<Option<Route>, Refusal> {
        let headers = HeaderMap::from_iter([(http::header::HOST, host.parse().expect("a value"))]);
        let uri = path.parse().expect("a path");
        Origin::of(&uri, &headers).map_or(Ok(None), |origin| origin.by_name(&["gw.test".into()], &uri))
    }

    #[test]
    fn paths_at_a_configured_domain_are_redirected_to_one_label() {
        let to = |url: &str| Ok(Some(Route::Redirect(url.to_owned())));
        assert_eq!(
            route("GW.test:80", &format!("/ipfs/{OLD}/a%20b?c")),
            to(&format!("http://{NEW}.ipfs.gw.test:80/a%20b?c"))
        );
        assert_eq!(route("gw.test", "/ipns/my-site.example"), to("http://my--site-example.ipns.gw.test/"));
        assert!(route("gw.test", &format!("/ipns/{}.example", "a".repeat(60))).is_err());
        for path in ["/ipfs/nonsense", "/ipns/evil.example%2F", "/ipns/a@b.example", "/ipns/"] {
            assert_eq!(route("gw.test", path), Ok(Some(Route::Serve(Site::Paths))), "{path}");
        }
        assert_eq!(route("localhost", &format!("/ipfs/{OLD}")), Ok(None));
    }

    #[test]
    fn the_own_address_is_the_one_that_the_client_has_used() {
        let address = |host: &str, scheme: &str| {
            let headers = [("host", host), ("x-forwarded-proto", scheme)];
            let headers = headers.map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value")));
            own_address(&Uri::from_static("/"), &HeaderMap::from_iter(headers)).unwrap_or_default()
        };
        assert_eq!(address("gw.test", "https"), "/dns/gw.test/tcp/443/https");
        assert_eq!(address("127.0.0.1:8080", ""), "/ip4/127.0.0.1/tcp/8080/http");
        assert_eq!([address("[::1]", ""), address("a!b", "")], ["/ip6/::1/tcp/80/http", ""]);
    }

    #[test]
    fn a_subdomain_serves_its_root() {
        let site = |root: &str, gateway: &str| {
            Ok(Some(Route::Serve(Site::Subdomain { root: root.into(), gateway: gateway.into() })))
        };
        assert_eq!(route(&format!("{NEW}.ipfs.localhost:8080"), "/"), site(&format!("/ipfs/{NEW}"), "localhost:8080"));
        assert_eq!(route("my--site-example.ipns.gw.test", "/"), site("/ipns/my-site.example", "gw.test"));
        assert_eq!(route("my-site.example.ipns.gw.test", "/"), site("/ipns/my-site.example", "gw.test"));
        for host in ["a.ipfs.other.test", "a.ipfs.xgw.test", "a.ipfs.gw.test:\"", "<a>.ipfs.gw.test", "...ipfs.gw.test"]
        {
            assert_eq!(route(host, "/"), Ok(None), "{host}");
        }
    }

    #[test]
    fn a_cid_of_version_0_in_a_host_name_is_refused_with_a_url_that_works() {
        let refused = route(&format!("{OLD}.ipfs.localhost:8080"), "/");
        assert!(refused.is_err_and(|refusal| format!("{refusal:?}").contains("http://ipfs.localhost:8080/<CID>")));
        let redirect = Route::Redirect(format!("http://{NEW}.ipfs.localhost:8080/a"));
        assert_eq!(route("ipfs.localhost:8080", &format!("/{OLD}/a")), Ok(Some(redirect)));
    }
}
