//! The address of the daemon, and connections to it: over TCP or a unix socket, and with TLS if `node_https` is set.

use cluster_component::errors::io_text;
use cluster_types::Multiaddr;
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use multiaddr::Protocol;
use rustix::net::sockopt;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// The timeout for connecting to the daemon, including the TLS handshake.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The time of silence after which the system checks whether the daemon's machine is still there, and the time between
/// two such checks. Both are as in the reference. Without them, the proxy would wait forever for a long command on a
/// machine that is gone, and routers on the way could forget the connection.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEP_ALIVE)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    Ok(stream)
}

/// The address of the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Tcp(String, u16),
    Unix(String),
}

impl Place {
    /// Converts a multiaddr.
    fn of(address: &Multiaddr) -> Result<Self, String> {
        let mut parts = address.iter();
        let host = match parts.next() {
            Some(Protocol::Ip4(ip)) => ip.to_string(),
            Some(Protocol::Ip6(ip)) => ip.to_string(),
            Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => name.into_owned(),
            Some(Protocol::Unix(path)) => return Ok(Self::Unix(format!("/{}", path.trim_start_matches('/')))),
            _ => return Err(format!("{address} is not an IP address, a DNS name or a unix socket")),
        };
        match parts.next() {
            Some(Protocol::Tcp(port)) => Ok(Self::Tcp(host, port)),
            _ => Err(format!("{address} has no TCP port")),
        }
    }

    fn host(&self) -> &str {
        match self {
            Self::Tcp(host, _) => host,
            Self::Unix(_) => "localhost",
        }
    }

    fn authority(&self) -> String {
        match self {
            Self::Tcp(host, port) if host.contains(':') => format!("[{host}]:{port}"),
            Self::Tcp(host, port) => format!("{host}:{port}"),
            Self::Unix(_) => "localhost".into(),
        }
    }

    async fn connect(&self) -> io::Result<Box<dyn Bytewise>> {
        Ok(match self {
            Self::Tcp(host, port) => Box::new(connect_tcp(host, *port).await?),
            Self::Unix(path) => Box::new(UnixStream::connect(path).await?),
        })
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp(..) => write!(f, "tcp {}", self.authority()),
            Self::Unix(path) => write!(f, "unix {path}"),
        }
    }
}

/// Connects to the daemon. The host in the URL of a request does not matter.
#[derive(Clone)]
pub(super) struct Dialer {
    place: Place,
    tls: Option<Tls>,
}

impl Dialer {
    /// Connects to the daemon at this address, without TLS.
    ///
    /// # Errors
    /// When this is not an address for TCP or for a unix socket.
    pub(super) fn new(address: &Multiaddr) -> Result<Self, String> {
        Ok(Self { place: Place::of(address)?, tls: None })
    }

    /// Adds TLS. `config` says which certificates are trusted.
    ///
    /// # Errors
    /// When the host cannot be the name in a certificate.
    pub(super) fn with_tls(self, config: ClientConfig) -> Result<Self, String> {
        let host = self.place.host().to_owned();
        let name = ServerName::try_from(host.clone()).map_err(|error| format!("node_https: {host}: {error}"))?;
        Ok(Self { tls: Some(Tls { connector: TlsConnector::from(Arc::new(config)), name }), ..self })
    }

    /// Host and port, in the form for URLs.
    pub(super) fn authority(&self) -> String {
        self.place.authority()
    }

    async fn connect(self) -> io::Result<Box<dyn Bytewise>> {
        let opening = async {
            let stream = self.place.connect().await?;
            match &self.tls {
                None => Ok(stream),
                Some(tls) => tls.secure(stream).await,
            }
        };
        let opened = tokio::time::timeout(CONNECT_MAX, opening).await;
        let opened = opened.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)));
        // The text has the form that the reference uses.
        let told = |error: io::Error| io::Error::other(format!("dial {}: connect: {}", self.place, io_text(&error)));
        opened.map_err(told)
    }
}

/// Makes TLS connections, and checks that the daemon's certificate is for this name.
#[derive(Clone)]
struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Tls {
    async fn secure(&self, stream: Box<dyn Bytewise>) -> io::Result<Box<dyn Bytewise>> {
        let secured = self.connector.connect(self.name.clone(), stream).await;
        secured.map(|stream| Box::new(stream) as Box<dyn Bytewise>).map_err(|error| {
            let message = format!("node_https: TLS handshake with the daemon failed: {error}");
            io::Error::new(error.kind(), message)
        })
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Box<dyn Bytewise>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Box<dyn Bytewise>>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move { dialer.connect().await.map(TokioIo::new) })
    }
}

/// A connection to the daemon.
pub(super) trait Bytewise: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytewise for S {}

impl Connection for Box<dyn Bytewise> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_transport::web_tls_trusting;
    use rcgen::CertifiedKey;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::{ServerConfig, crypto};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, UnixListener};
    use tokio_rustls::TlsAcceptor;

    #[test]
    fn daemon_addresses_are_parsed_from_multiaddrs() {
        let place = |text: &str| Place::of(&cluster_types::address::parse(text).expect("a multiaddr"));
        assert_eq!(place("/ip4/127.0.0.1/tcp/5001"), Ok(Place::Tcp("127.0.0.1".into(), 5001)));
        assert_eq!(place("/ip6/::1/tcp/5001").expect("right").authority(), "[::1]:5001");
        assert_eq!(place("/dns4/kubo/tcp/5001").expect("right").authority(), "kubo:5001");
        assert_eq!(place("/unix/run/kubo/api.sock"), Ok(Place::Unix("/run/kubo/api.sock".into())));
        assert!(place("/ip4/127.0.0.1/udp/5001").expect_err("no TCP").contains("no TCP port"));
    }

    /// Without keepalive, a long command hangs forever if the daemon's machine disappears.
    #[tokio::test]
    async fn daemon_connections_use_tcp_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();

        let stream = connect_tcp("127.0.0.1", port).await.expect("connected");

        assert!(sockopt::socket_keepalive(&stream).expect("asked"));
        assert_eq!(sockopt::tcp_keepidle(&stream).expect("asked"), KEEP_ALIVE);
        assert_eq!(sockopt::tcp_keepintvl(&stream).expect("asked"), KEEP_ALIVE);
    }

    /// Starts a daemon behind TLS, which sends `hello`. Returns its address and its certificate.
    async fn daemon(host: &str) -> (Multiaddr, CertifiedKey) {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(made.key_pair.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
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
        let told = hear(&address, other.cert.der()).await.expect_err("untrusted certificate");
        assert!(told.contains("node_https: TLS handshake with the daemon failed: invalid peer certificate"), "{told}");
        let told = hear(&elsewhere, other.cert.der()).await.expect_err("wrong host name");
        assert!(told.contains("not valid for name"), "{told}");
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
