//! A client for web servers that obeys `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, by the rules of Go's programs.
//!
//! Plain HTTP goes to the proxy with the whole URL. HTTPS goes through a tunnel, which the proxy cannot read.

use crate::root_cause;
use crate::web_checked::Checked;
use futures::future::BoxFuture;
use http::header::PROXY_AUTHORIZATION;
use http::uri::Scheme;
use http::{Request, Uri};
use hyper::body::Body;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tower_service::Service;

/// How long a connection through a proxy can take. A proxy can accept the connection, and then never answer.
const PROXY_SETUP_MAX: Duration = Duration::from_secs(60);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Sends requests over HTTP/1.1, with or without TLS, directly or through the proxy that the environment names.
pub struct WebClient<B> {
    client: Client<Connector, B>,
    proxies: Arc<Proxies>,
}

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static> WebClient<B> {
    /// `tls` is called for the first connection that needs it, because it can take time to read the certificates.
    #[must_use]
    pub fn new(tcp: HttpConnector, tls: fn() -> ClientConfig) -> Self {
        Self::with_proxies(tcp, tls, Proxies::read(|name| std::env::var(name).ok()))
    }

    /// As [`new`](Self::new), but reaches servers only at the IP addresses that `allows` accepts. A proxy can be anywhere,
    /// and decides by itself where names can lead.
    #[must_use]
    pub fn restricted(
        tcp: HttpConnector,
        tls: fn() -> ClientConfig,
        allows: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Self {
        let checked = Checked { tcp: tcp.clone(), allows: Arc::new(allows) };
        Self::with_all(tcp, tls, Proxies::read(|name| std::env::var(name).ok()), Some(checked))
    }

    /// As [`new`](Self::new), but ignores the environment.
    #[must_use]
    pub fn direct(tcp: HttpConnector, tls: fn() -> ClientConfig) -> Self {
        Self::with_proxies(tcp, tls, Proxies::read(|_| None))
    }

    fn with_proxies(tcp: HttpConnector, tls: fn() -> ClientConfig, proxies: Proxies) -> Self {
        Self::with_all(tcp, tls, proxies, None)
    }

    fn with_all(mut tcp: HttpConnector, tls: fn() -> ClientConfig, proxies: Proxies, checked: Option<Checked>) -> Self {
        tcp.enforce_http(false);
        let proxies = Arc::new(proxies);
        let connector = Connector { tcp, tls: Arc::new(LazyLock::new(tls)), proxies: Arc::clone(&proxies), checked };
        Self { client: Client::builder(TokioExecutor::new()).build(connector), proxies }
    }

    /// Sends a request, whose URI must be absolute. A login in the URI is not sent.
    pub fn request(&self, mut request: Request<B>) -> ResponseFuture {
        // hyper-util writes the URI into the request line for a proxy as it is, and proxies log that line.
        if let Some(bare) = without_login(request.uri()) {
            *request.uri_mut() = bare;
        }
        // In a tunnel, this header would reach the server. The connector reports an invalid proxy.
        if !is_https(request.uri())
            && let Ok(Some(proxy)) = self.proxies.choose(request.uri())
            && let Some(login) = proxy.basic_auth()
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        self.client.request(request)
    }
}

impl<B> Clone for WebClient<B> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), proxies: Arc::clone(&self.proxies) }
    }
}

impl<B> std::fmt::Debug for WebClient<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WebClient").finish_non_exhaustive()
    }
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

/// `None` if there is no login.
fn without_login(uri: &Uri) -> Option<Uri> {
    let (_, host) = uri.authority()?.as_str().rsplit_once('@')?;
    let mut parts = uri.clone().into_parts();
    parts.authority = Some(host.parse().ok()?);
    Uri::from_parts(parts).ok()
}

pub(crate) fn port_of(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if is_https(uri) { 443 } else { 80 })
}

/// The values of the three variables. They can contain passwords.
struct Proxies {
    http: String,
    https: String,
    exceptions: String,
}

impl Proxies {
    /// `Matcher::from_env` is not used: unlike Go, it obeys `ALL_PROXY`, and lets an empty variable hide the other case.
    fn read(variable: impl Fn(&str) -> Option<String>) -> Self {
        // In a CGI program, a client can set `HTTP_PROXY` with the header `Proxy`.
        let is_cgi = variable("REQUEST_METHOD").is_some();
        let set = |name: &str| {
            let value = variable(name).filter(|_| !(is_cgi && name == "HTTP_PROXY"))?;
            Some(value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let [http, https, exceptions] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"]
            .map(|name| set(name).or_else(|| set(&name.to_lowercase())).unwrap_or_default());
        Self { http, https, exceptions }
    }

    /// The proxy for this server, if it has one. An invalid one is an error, so that it is not bypassed unnoticed.
    fn choose(&self, server: &Uri) -> Result<Option<Intercept>, String> {
        let (name, value) = if is_https(server) { ("HTTPS_PROXY", &self.https) } else { ("HTTP_PROXY", &self.http) };
        if value.is_empty() || is_this_machine(server) || self.is_exception(server) {
            return Ok(None);
        }
        // The matcher ends the login at the first `@`, but a password can contain one.
        let value = value.replacen('@', "%40", value.matches('@').count().saturating_sub(1));
        let url = if value.contains("://") { value } else { format!("http://{value}") };
        let proxy = Matcher::builder().all(url).build_lossy().intercept(server);
        match proxy.filter(|proxy| matches!(proxy.uri().scheme_str(), Some("http" | "https"))) {
            None => Err(format!("{name} is not an http:// or https:// URL (correct it, or list the host in NO_PROXY)")),
            proxy => Ok(proxy),
        }
    }

    /// The matcher compares domains, addresses and networks. It knows neither ports nor `*.domain`, applies `*` only to
    /// domains, and lets `.domain` match the domain itself.
    fn is_exception(&self, server: &Uri) -> bool {
        let host = server.host().unwrap_or_default();
        let entries = self.exceptions.split(',').filter_map(|entry| at_port(entry.trim(), port_of(server)));
        let entries: Vec<&str> = entries
            .map(|entry| if entry.starts_with("*.") { &entry[1..] } else { entry })
            .filter(|entry| !entry.strip_prefix('.').is_some_and(|domain| domain.eq_ignore_ascii_case(host)))
            .collect();
        entries.contains(&"*")
            || Matcher::builder().all("any").no(entries.join(",")).build_lossy().intercept(server).is_none()
    }
}

/// An entry of `NO_PROXY` without its port. `None` if it is for another port.
fn at_port(entry: &str, port: u16) -> Option<&str> {
    match entry.rsplit_once(':') {
        Some((host, own)) if host.ends_with(']') || !host.contains(':') => {
            (own.parse() == Ok(port)).then(|| host.trim_matches(['[', ']']))
        }
        _ => Some(entry.trim_matches(['[', ']'])),
    }
}

/// A proxy would take these names for its own machine.
fn is_this_machine(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_own = |address: IpAddr| address.to_canonical().is_loopback() || address.is_unspecified();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_own)
}

/// Opens connections. The connectors below it are always ready, so it calls them without asking.
#[derive(Clone)]
struct Connector {
    tcp: HttpConnector,
    tls: Arc<LazyLock<ClientConfig>>,
    proxies: Arc<Proxies>,
    /// Connects to servers, if not all are allowed.
    checked: Option<Checked>,
}

impl Connector {
    async fn connect(self, server: Uri) -> Result<Stream, BoxError> {
        let Some(proxy) = self.proxies.choose(&server)? else {
            let io: Box<dyn Io> = match &self.checked {
                Some(checked) => Box::new(self.with_tls(checked.clone()).call(server).await?),
                None => self.directly(server).await?,
            };
            return Ok(Stream { io, is_to_proxy: false });
        };
        self.checked.iter().try_for_each(|checked| checked.check_literal(&server))?;
        let opened = tokio::time::timeout(PROXY_SETUP_MAX, self.through(&proxy, server)).await;
        // The error has no source, because callers report the innermost one as an error of the server.
        opened.unwrap_or_else(|_| Err("timed out".into())).map_err(|error| {
            let (host, port) = (proxy.uri().host().unwrap_or_default(), port_of(proxy.uri()));
            format!("cannot connect through the proxy {host}:{port}: {}", root_cause(&*error)).into()
        })
    }

    async fn directly(&self, server: Uri) -> Result<Box<dyn Io>, BoxError> {
        if is_https(&server) {
            return Ok(Box::new(self.with_tls(self.tcp.clone()).call(server).await?));
        }
        if server.scheme() != Some(&Scheme::HTTP) {
            return Err(format!("unsupported scheme {}", server.scheme_str().unwrap_or_default()).into());
        }
        Ok(Box::new(self.tcp.clone().call(server).await?))
    }

    async fn through(&self, proxy: &Intercept, server: Uri) -> Result<Stream, BoxError> {
        if !is_https(&server) {
            return Ok(Stream { io: self.directly(proxy.uri().clone()).await?, is_to_proxy: true });
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), self.with_tls(self.tcp.clone()));
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        Ok(Stream { io: Box::new(self.with_tls(tunnel).call(server).await?), is_to_proxy: false })
    }

    /// The result uses TLS only for `https` URIs.
    fn with_tls<C>(&self, connector: C) -> HttpsConnector<C> {
        HttpsConnector::from((connector, ClientConfig::clone(&self.tls)))
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        Box::pin(self.clone().connect(server))
    }
}

trait Io: Read + Write + Send + Unpin {}

impl<T: Read + Write + Send + Unpin> Io for T {}

struct Stream {
    io: Box<dyn Io>,
    /// Whether a proxy reads the requests. hyper-util then writes their whole URL.
    is_to_proxy: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_to_proxy)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivateKeyDer;
    use std::io::{BufRead, BufReader};
    use std::net::{SocketAddr, TcpListener};
    use std::thread::JoinHandle;

    /// The header for the user `me` with the password `p@ss`.
    const LOGIN: &str = "Basic bWU6cEBzcw==";

    static CERTIFICATE: LazyLock<rcgen::CertifiedKey<rcgen::KeyPair>> =
        LazyLock::new(|| rcgen::generate_simple_self_signed(["server.invalid".to_owned()]).expect("a certificate"));

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        Proxies::read(|name| variables.iter().find(|(own, _)| *own == name).map(|(_, value)| (*value).to_owned()))
    }

    fn chosen(variables: &[(&str, &str)], server: &str) -> Result<Option<String>, String> {
        Ok(proxies(variables).choose(&server.parse().expect(server))?.map(|proxy| proxy.uri().to_string()))
    }

    #[test]
    fn each_scheme_has_its_variable_in_either_case() {
        let via = |host: &str| Ok(Some(format!("http://{host}/")));
        let all = [("HTTP_PROXY", "a:1"), ("http_proxy", "b"), ("HTTPS_PROXY", ""), ("https_proxy", "http://c:3/")];

        assert_eq!(chosen(&all, "http://server.invalid"), via("a:1"));
        assert_eq!(chosen(&all, "https://server.invalid"), via("c:3"));
        assert_eq!(chosen(&[("HTTP_PROXY", "a"), ("ALL_PROXY", "b")], "https://server.invalid"), Ok(None));
        assert_eq!(chosen(&[("HTTP_PROXY", "a"), ("REQUEST_METHOD", "GET")], "http://server.invalid"), Ok(None));
    }

    #[test]
    fn this_machine_is_never_reached_through_a_proxy() {
        for host in ["localhost", "LOCALHOST:9", "127.0.0.1", "127.8.9.1:9", "[::1]:9", "[::ffff:127.0.0.1]", "0.0.0.0"]
        {
            assert_eq!(chosen(&[("HTTP_PROXY", "a")], &format!("http://{host}")), Ok(None), "{host}");
        }
    }

    #[test]
    fn exceptions_are_domains_addresses_and_networks_with_optional_ports() {
        for (entry, direct, proxied) in [
            ("a.invalid", "A.invalid:1 b.a.invalid", "ba.invalid"),
            (".a.invalid", "b.a.invalid", "a.invalid"),
            ("*.a.invalid", "b.a.invalid", "a.invalid"),
            ("a.invalid:80", "a.invalid b.a.invalid:80", "a.invalid:81"),
            ("192.0.2.1:9", "192.0.2.1:9", "192.0.2.1 192.0.2.2:9"),
            ("192.0.2.0/25", "192.0.2.127", "192.0.2.128"),
            ("2001:db8::80", "[2001:db8::80]:9", "[2001:db8::]"),
            ("[2001:db8::1]:9", "[2001:db8::1]:9", "[2001:db8::1]"),
            ("2001:db8::/64", "[2001:db8::1]", "[2001:db8:1::1]"),
            ("*", "a.invalid 192.0.2.1", ""),
        ] {
            let variables = [("HTTP_PROXY", "a"), ("no_proxy", &format!("other.invalid, {entry} ,"))];
            let is_direct = |host| chosen(&variables, &format!("http://{host}")) == Ok(None);
            assert!(direct.split_whitespace().all(is_direct) && !proxied.split_whitespace().any(is_direct), "{entry}");
        }
    }

    #[test]
    fn an_unsupported_proxy_is_an_error_without_its_password() {
        for value in ["socks5://me:secret@a:1", "ftp://me:secret@a", "me:secret@a b"] {
            let error = chosen(&[("HTTP_PROXY", value)], "http://server.invalid").expect_err(value);
            assert!(error.starts_with("HTTP_PROXY is not") && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn fuzz_variables() {
        let samples = ["http://me:p@ss@a:1/", "*.a.invalid:80,[::2]:9,192.0.2.0/24,.server.invalid"];
        cluster_testkit::mutate::fuzz("proxy variables", &samples, |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let _any_choice = chosen(&[("HTTP_PROXY", &text), ("NO_PROXY", &text)], "http://server.invalid");
        });
    }

    /// Reads the head of a request, and answers with this status.
    fn answer(stream: &mut (impl io::Read + io::Write), status: &str) -> Vec<String> {
        let lines = BufReader::new(&mut *stream).lines().map_while(Result::ok);
        let head = lines.take_while(|line| !line.is_empty()).collect();
        stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).expect("answered");
        head
    }

    /// A proxy for one request, which plays the server too. Its thread returns the lines that both have read.
    fn proxy(status: &'static str) -> (SocketAddr, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        let serve = move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let mut heard = answer(&mut stream, status);
            if heard[0].starts_with("CONNECT") && status == "200 OK" {
                let key = PrivateKeyDer::Pkcs8(CERTIFICATE.signing_key.serialize_der().into());
                let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
                let config =
                    rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
                let config = config.unwrap().with_no_client_auth();
                let config = config.with_single_cert(vec![CERTIFICATE.cert.der().clone()], key).unwrap();
                let server = rustls::ServerConnection::new(Arc::new(config)).unwrap();
                heard.extend(answer(&mut rustls::StreamOwned::new(server, stream), "204 No Content"));
            }
            heard
        };
        (address, std::thread::spawn(serve))
    }

    async fn get(proxy: SocketAddr, url: &str) -> Result<u16, String> {
        let proxy = format!("http://me:p@ss@{proxy}");
        let tls = || crate::web_tls_trusting(vec![CERTIFICATE.cert.der().clone()]).expect("valid");
        let proxies = proxies(&[("HTTP_PROXY", &proxy), ("HTTPS_PROXY", &proxy)]);
        let client = WebClient::with_proxies(HttpConnector::new(), tls, proxies);
        let response = client.request(Request::get(url).body(String::new()).expect("a request")).await;
        response.map(|response| response.status().as_u16()).map_err(|error| root_cause(&error))
    }

    #[tokio::test]
    async fn plain_http_goes_to_the_proxy_with_the_whole_url_except_its_login() {
        let (address, heard) = proxy("204 No Content");

        assert_eq!(get(address, "http://you:secret@server.invalid:81/a?b").await, Ok(204));

        let login = format!("proxy-authorization: {LOGIN}");
        assert_eq!(
            heard.join().unwrap(),
            ["GET http://server.invalid:81/a?b HTTP/1.1", &login, "host: server.invalid:81"]
        );
    }

    #[tokio::test]
    async fn https_goes_through_a_tunnel_and_only_the_proxy_gets_its_login() {
        let (address, heard) = proxy("200 OK");

        assert_eq!(get(address, "https://server.invalid/a").await, Ok(204));

        let login = format!("Proxy-Authorization: {LOGIN}");
        let outside = ["CONNECT server.invalid:443 HTTP/1.1", "Host: server.invalid:443", &login];
        assert_eq!(heard.join().unwrap(), [&outside[..], &["GET /a HTTP/1.1", "host: server.invalid"]].concat());
    }

    #[tokio::test]
    async fn an_error_names_the_proxy() {
        let (address, _heard) = proxy("407 Proxy Authentication Required");

        let expected =
            format!("cannot connect through the proxy {address}: tunnel error: proxy authorization required");
        assert_eq!(get(address, "https://server.invalid/").await, Err(expected));
    }
}
