//! Sends one request to one host, over TCP, TLS, a unix socket or libp2p.

use crate::error::ClientError;
use crate::host::Host;
use crate::over_libp2p::{Opened, OverLibp2p};
use bytes::Bytes;
use cluster_transport::GetError;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::rt::{Read, Write};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::compat::FuturesAsyncReadCompatExt;

/// The body of a request.
pub(crate) type RequestBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// Sends requests and returns the responses.
#[derive(Clone)]
pub(crate) struct Transport {
    web: WebClient,
    libp2p: OverLibp2p,
}

impl Transport {
    /// `check_certificate`: whether to verify the certificates of TLS servers. `is_direct`: whether to ignore the proxy
    /// that the environment names. `secret`: the secret of the private network, for libp2p.
    pub(crate) fn new(check_certificate: bool, is_direct: bool, secret: Option<[u8; 32]>) -> Self {
        let tls = if check_certificate { cluster_transport::web_tls } else { unchecked };
        let web = if is_direct { WebClient::direct(tcp(), tls) } else { WebClient::new(tcp(), tls) };
        Self { web, libp2p: OverLibp2p::new(secret) }
    }

    pub(crate) fn exchange<'a>(
        &'a self,
        host: &'a Host,
        mut request: Request<RequestBody>,
    ) -> BoxFuture<'a, Result<Response<Incoming>, ClientError>> {
        Box::pin(async move {
            let shown = format!("{} \"{}{}\"", go_method(request.method()), host.base_url(), request.uri());
            let result = match host {
                Host::Unix(path) => over_unix(path, request).await,
                Host::Libp2p { peer, address } => match self.libp2p.open(*peer, address).await {
                    Ok(Opened { peer, stream, caller }) => {
                        over(TokioIo::new(stream.compat()), &peer.to_string(), request, caller).await
                    }
                    Err(reason) => Err(reason),
                },
                Host::Tcp { .. } => {
                    let uri: Uri = format!("{}{}", host.base_url(), request.uri())
                        .parse()
                        .map_err(|e| ClientError::Local(format!("{shown}: {e}")))?;
                    *request.uri_mut() = uri;
                    self.web.request(request).await.map_err(|e| reason(host, &e))
                }
            };
            result.map_err(|reason| ClientError::Transport(format!("{shown}: {reason}")))
        })
    }
}

/// A client for HTTP over TCP, with or without TLS.
pub(crate) type WebClient = cluster_transport::WebClient<RequestBody>;

/// A client for servers other than peers. It verifies certificates, and uses the proxy that the environment names.
pub(crate) fn web_client() -> WebClient {
    WebClient::new(tcp(), cluster_transport::web_tls)
}

/// The timeout for connecting to a host, and the time of silence after which the system checks whether the host is
/// still there (TCP keepalive). Both are as in the reference. The defaults of the system are too long: two minutes for
/// connecting, in which the next host could have been tried; and two hours of silence, after which routers on the way
/// have forgotten a connection that waits for a long garbage collection.
const SILENCE: Duration = Duration::from_secs(30);

fn tcp() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(SILENCE));
    tcp.set_keepalive(Some(SILENCE));
    tcp
}

/// The method as Go's client writes it at the beginning of an error: `Get`, `Post`.
fn go_method(method: &http::Method) -> String {
    let lower = method.as_str().to_lowercase();
    lower.chars().take(1).flat_map(char::to_uppercase).chain(lower.chars().skip(1)).collect()
}

const NO_TLS: &str = "http: server gave HTTP response to HTTPS client";

/// The innermost reason of an error, in the words of the reference if it has any.
fn reason(host: &Host, error: &(dyn Error + 'static)) -> String {
    let target = match host {
        Host::Tcp { name, port, tls } => Some((name.as_str(), port.unwrap_or(if *tls { 443 } else { 80 }))),
        _ => None,
    };
    match bottom_reason(target, error) {
        reason if reason == NO_TLS => format!("{NO_TLS} (for plain HTTP with a login, add --force-http)"),
        reason => reason,
    }
}

/// As [`reason`], for a request to this URL.
pub(crate) fn get_reason(url: &url::Url, error: &GetError) -> String {
    match error {
        GetError::Request(error) => bottom_reason(url.host_str().zip(url.port_or_known_default()), error),
        other => other.to_string(),
    }
}

/// As [`reason`], for a request to this host name and port.
fn bottom_reason(target: Option<(&str, u16)>, error: &(dyn Error + 'static)) -> String {
    let mut bottom = error;
    while let Some(source) = bottom.source() {
        bottom = source;
    }
    let no_tls = rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType);
    // `source` skips the error inside an `io::Error`, and these can be nested.
    let mut within = bottom;
    while let Some(inner) = within.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        within = inner;
    }
    if within.downcast_ref() == Some(&no_tls) {
        return NO_TLS.into();
    }
    // rustls has no variant of its own for this error of webpki.
    if within.to_string().contains("CaUsedAsEndEntity") {
        return "invalid peer certificate: it is self-signed and marked as an authority (create it with `openssl req -addext \
                basicConstraints=CA:FALSE`, and name its file in SSL_CERT_FILE)".into();
    }
    let kind = bottom.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    match (kind, target) {
        (Some(std::io::ErrorKind::ConnectionRefused), Some((name, port))) => {
            format!("dial tcp {name}:{port}: connect: connection refused")
        }
        (Some(std::io::ErrorKind::TimedOut), Some((name, port))) => format!("dial tcp {name}:{port}: i/o timeout"),
        _ => bottom.to_string(),
    }
}

async fn over_unix(path: &Path, request: Request<RequestBody>) -> Result<Response<Incoming>, String> {
    let stream =
        cluster_transport::Endpoint::Unix(path.to_owned()).connect().await.map_err(|error| error.to_string())?;
    over(TokioIo::new(stream), "localhost", request, ()).await
}

/// Sends one request over this connection. `keep` is dropped when the connection has ended.
async fn over<I: Read + Write + Send + Unpin + 'static>(
    io: I,
    name: &str,
    request: Request<RequestBody>,
    keep: impl Send + 'static,
) -> Result<Response<Incoming>, String> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.map_err(|e| e.to_string())?;
    // This task ends with the exchange, because the sender below is the only one.
    drop(tokio::spawn(async move {
        let _told_to_the_sender = connection.await;
        drop(keep);
    }));
    let (mut parts, body) = request.into_parts();
    let name = HeaderValue::try_from(name).map_err(|e| e.to_string())?;
    parts.headers.entry(http::header::HOST).or_insert(name);
    sender.send_request(Request::from_parts(parts, body)).await.map_err(|e| e.to_string())
}

/// A TLS configuration that accepts any certificate. It is used only if the user asks for it.
fn unchecked() -> rustls::ClientConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("the TLS provider supports the default protocol versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Unchecked(provider)))
        .with_no_client_auth()
}

#[derive(Debug)]
struct Unchecked(Arc<rustls::crypto::CryptoProvider>);

impl rustls::client::danger::ServerCertVerifier for Unchecked {
    fn verify_server_cert(
        &self,
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &[rustls::pki_types::CertificateDer<'_>],
        _: &rustls::pki_types::ServerName<'_>,
        _: &[u8],
        _: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &rustls::pki_types::CertificateDer<'_>,
        signature: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &rustls::pki_types::CertificateDer<'_>,
        signature: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;
    use cluster_testkit::tls::with_trusted_server;

    /// With the system's default, it would take two minutes to try the next host.
    #[tokio::test(start_paused = true)]
    async fn connecting_to_a_silent_host_times_out_after_30_seconds() {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        // The queue of the listener has room for one connection only. The system does not answer a second one.
        let listener = socket.listen(0).expect("it listens");
        let address = listener.local_addr().expect("bound");
        let _first = std::net::TcpStream::connect(address).expect("there is room for one");
        let host = Host::Tcp { name: address.ip().to_string(), port: Some(address.port()), tls: false };
        let client = Client::builder().host(host).build().expect("a client");
        let begun = tokio::time::Instant::now();

        let error = client.version().await.expect_err("nobody answers").to_string();

        assert!(error.ends_with("i/o timeout"), "{error}");
        assert_eq!(begun.elapsed().as_secs(), 30);
    }

    /// A cluster can have its own certificate authority, so the built-in roots are not enough.
    #[test]
    fn system_certificate_authorities_are_trusted() {
        with_trusted_server("transport::tests::system_certificate_authorities_are_trusted", |address| {
            let host = Host::Tcp { name: address.ip().to_string(), port: Some(address.port()), tls: true };
            let client = Client::builder().host(host).build().expect("a client");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");

            let version = runtime.block_on(client.version()).expect("an answer");

            assert_eq!(version.version, "1.1.6");
        });
    }
}
