//! Connections to the daemon, with TLS if `node_https` is set.

use cluster_transport::{Endpoint, PlainSocket};
use cluster_types::Multiaddr;
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// The timeout for connecting to the daemon, including the TLS handshake.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The host in URLs and certificates, if the daemon is behind a unix socket.
const UNIX_HOST: &str = "localhost";

/// Connects to the daemon. The host in the URL of a request does not matter.
#[derive(Clone)]
pub(super) struct Dialer {
    endpoint: Endpoint,
    tls: Option<Tls>,
}

impl Dialer {
    /// Connects to the daemon at this address, without TLS.
    ///
    /// # Errors
    /// When this is not an address for TCP or for a unix socket.
    pub(super) fn new(address: &Multiaddr) -> Result<Self, String> {
        let endpoint = Endpoint::try_from(address).map_err(|error| format!("{address} {error}"))?;
        Ok(Self { endpoint, tls: None })
    }

    /// Adds TLS. `config` says which certificates are trusted.
    ///
    /// # Errors
    /// When the host cannot be the name in a certificate.
    pub(super) fn with_tls(self, config: ClientConfig) -> Result<Self, String> {
        let host = self.endpoint.host().unwrap_or_else(|| UNIX_HOST.into());
        let name = ServerName::try_from(host.clone()).map_err(|error| format!("node_https: {host}: {error}"))?;
        Ok(Self { tls: Some(Tls { connector: TlsConnector::from(Arc::new(config)), name }), ..self })
    }

    /// Host and port, in the form for URLs.
    pub(super) fn authority(&self) -> String {
        self.endpoint.authority().unwrap_or_else(|| UNIX_HOST.into())
    }

    async fn connect(self) -> io::Result<PlainSocket> {
        let opening = async {
            let socket = self.endpoint.connect().await?;
            match &self.tls {
                None => Ok(socket),
                Some(tls) => tls.secure(socket).await.map_err(|error| self.endpoint.failed(&error)),
            }
        };
        tokio::time::timeout(CONNECT_MAX, opening).await.unwrap_or_else(|_| Err(self.endpoint.timed_out()))
    }
}

/// Makes TLS connections, and checks that the daemon's certificate is for this name.
#[derive(Clone)]
struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Tls {
    async fn secure(&self, stream: PlainSocket) -> io::Result<PlainSocket> {
        let secured = self.connector.connect(self.name.clone(), stream).await;
        secured.map(|stream| Box::new(stream) as PlainSocket).map_err(|error| {
            let message = format!("node_https: TLS handshake with the daemon failed: {error}");
            io::Error::new(error.kind(), message)
        })
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<PlainSocket>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<PlainSocket>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move { dialer.connect().await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_transport::web_tls_trusting;
    use rcgen::{CertifiedKey, KeyPair};
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::{ServerConfig, crypto};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, UnixListener};
    use tokio_rustls::TlsAcceptor;

    #[test]
    fn daemon_addresses_are_parsed_from_multiaddrs() {
        let dialer = |text: &str| Dialer::new(&cluster_types::address::parse(text).expect("a multiaddr"));
        let authority = |text: &str| dialer(text).map(|dialer| dialer.authority());

        assert_eq!(authority("/ip4/127.0.0.1/tcp/5001"), Ok("127.0.0.1:5001".into()));
        assert_eq!(authority("/ip6/::1/tcp/5001"), Ok("[::1]:5001".into()));
        assert_eq!(authority("/dns4/kubo/tcp/5001"), Ok("kubo:5001".into()));
        assert_eq!(authority("/unix/run/kubo/api.sock"), Ok("localhost".into()));
        assert_eq!(authority("/ip4/127.0.0.1/udp/5001"), Err("/ip4/127.0.0.1/udp/5001 has no TCP port".into()));
    }

    /// Starts a daemon behind TLS, which sends `hello`. Returns its address and its certificate.
    async fn daemon(host: &str) -> (Multiaddr, CertifiedKey<KeyPair>) {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .expect("the key matches the certificate");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Ok(mut stream) = TlsAcceptor::from(Arc::new(config.clone())).accept(stream).await {
                    let _ = stream.write_all(b"hello").await;
                    let _ = stream.shutdown().await;
                }
            }
        });
        (format!("/ip4/127.0.0.1/tcp/{port}").parse().expect("a multiaddr"), made)
    }

    async fn hear(address: &Multiaddr, trusted: &CertificateDer<'static>) -> Result<String, String> {
        let config = web_tls_trusting(vec![trusted.clone()]).expect("a certificate");
        let dialer = Dialer::new(address)?.with_tls(config)?;
        let mut heard = String::new();
        let mut stream = dialer.connect().await.map_err(|error| error.to_string())?;
        stream.read_to_string(&mut heard).await.map_err(|error| error.to_string())?;
        Ok(heard)
    }

    #[tokio::test]
    async fn the_tls_certificate_of_the_daemon_is_verified() {
        let (address, made) = daemon("127.0.0.1").await;
        let (elsewhere, other) = daemon("kubo.example").await;

        assert_eq!(hear(&address, made.cert.der()).await, Ok("hello".into()));
        let error = hear(&address, other.cert.der()).await.expect_err("untrusted certificate");
        assert!(
            error.contains("node_https: TLS handshake with the daemon failed: invalid peer certificate"),
            "{error}"
        );
        let error = hear(&elsewhere, other.cert.der()).await.expect_err("wrong host name");
        assert!(error.contains("not valid for name"), "{error}");
    }

    #[tokio::test]
    async fn a_daemon_is_reachable_over_a_unix_socket() {
        let folder = tempfile::tempdir().expect("temp folder");
        let path = folder.path().join("api.sock");
        let listener = UnixListener::bind(&path).expect("a socket");
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            stream.write_all(b"hello").await.expect("sent");
        });
        let address = cluster_types::address::parse(&format!("/unix{}", path.display())).expect("a multiaddr");

        let mut stream = Dialer::new(&address).expect("an address").connect().await.expect("connected");
        let mut heard = String::new();
        stream.read_to_string(&mut heard).await.expect("read");

        assert_eq!(heard, "hello");
    }
}
