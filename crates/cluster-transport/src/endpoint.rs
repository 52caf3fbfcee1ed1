//! Plain connections to a local service, such as the API of an IPFS daemon: over TCP or a unix socket. The errors have
//! the texts of Go's package `net`, because users and their scripts know them.

use hyper_util::client::legacy::connect::{Connected, Connection};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use rustix::net::sockopt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};

/// The time of silence after which the system checks whether the other machine is still there, and the time between two
/// such checks, as in Go's default transport. Some requests have no timeout, and would otherwise wait forever.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// What to connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// An IP address and a port.
    Ip(SocketAddr),
    /// A domain name, which is resolved for every new connection.
    Name {
        /// The domain name.
        host: String,
        /// The port.
        port: u16,
        /// Which of its addresses are used.
        family: Family,
    },
    /// The path of a unix socket.
    Unix(PathBuf),
}

/// Which IP addresses of a domain name are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// All: `/dns/…`.
    Any,
    /// Version 4 only: `/dns4/…`.
    V4,
    /// Version 6 only: `/dns6/…`.
    V6,
}

/// Why a multiaddr is not an [`Endpoint`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// It does not begin with a host or a path.
    #[error("is not an IP address, a DNS name or a unix socket")]
    NoHost,
    /// No TCP port follows the host.
    #[error("has no TCP port")]
    NoPort,
}

/// Any kind of byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A connection to an [`Endpoint`].
pub type PlainSocket = Box<dyn ByteStream>;

impl Connection for PlainSocket {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl TryFrom<&Multiaddr> for Endpoint {
    type Error = EndpointError;

    /// As in the reference, everything after the port is ignored.
    fn try_from(address: &Multiaddr) -> Result<Self, EndpointError> {
        let mut parts = address.iter();
        let host = parts.next();
        let port = match parts.next() {
            Some(Protocol::Tcp(port)) => Ok(port),
            _ => Err(EndpointError::NoPort),
        };
        let name = |host: &str, family| port.map(|port| Self::Name { host: host.to_owned(), port, family });
        match host {
            Some(Protocol::Ip4(ip)) => Ok(Self::Ip((ip, port?).into())),
            Some(Protocol::Ip6(ip)) => Ok(Self::Ip((ip, port?).into())),
            Some(Protocol::Dns(host)) => name(&host, Family::Any),
            Some(Protocol::Dns4(host)) => name(&host, Family::V4),
            Some(Protocol::Dns6(host)) => name(&host, Family::V6),
            Some(Protocol::Unix(path)) => Ok(Self::Unix(format!("/{}", path.trim_start_matches('/')).into())),
            _ => Err(EndpointError::NoHost),
        }
    }
}

impl Endpoint {
    /// The IP address or the domain name. `None` for a unix socket.
    #[must_use]
    pub fn host(&self) -> Option<String> {
        match self {
            Self::Ip(address) => Some(address.ip().to_string()),
            Self::Name { host, .. } => Some(host.clone()),
            Self::Unix(_) => None,
        }
    }

    /// Host and port, in the form for URLs. `None` for a unix socket.
    #[must_use]
    pub fn authority(&self) -> Option<String> {
        match self {
            Self::Ip(address) => Some(address.to_string()),
            Self::Name { host, port, .. } => Some(format!("{host}:{port}")),
            Self::Unix(_) => None,
        }
    }

    /// Opens a connection. The caller limits the time, and then reports [`timed_out`](Self::timed_out).
    ///
    /// # Errors
    /// When the name cannot be resolved, or nothing accepts the connection.
    pub async fn connect(&self) -> io::Result<PlainSocket> {
        Ok(match self {
            Self::Ip(address) => Box::new(connect_tcp(*address).await?),
            Self::Name { host, port, family } => Box::new(connect_by_name(host, *port, *family).await?),
            Self::Unix(path) => Box::new(UnixStream::connect(path).await.map_err(|error| self.failed(&error))?),
        })
    }

    /// The error of a connection that has taken too long.
    #[must_use]
    pub fn timed_out(&self) -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, format!("dial {self}: i/o timeout"))
    }

    /// The error of a connection that has failed for this reason.
    #[must_use]
    pub fn failed(&self, error: &io::Error) -> io::Error {
        let text = error.to_string();
        // Go has the system's texts in lower case, and without their numbers.
        let reason = text.split_once(" (os error ").map_or_else(|| text.clone(), |(words, _)| words.to_lowercase());
        io::Error::new(error.kind(), format!("dial {self}: connect: {reason}"))
    }
}

/// The network and the address, such as `tcp 127.0.0.1:5001`.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "tcp {address}"),
            Self::Name { host, port, .. } => write!(f, "tcp {host}:{port}"),
            Self::Unix(path) => write!(f, "unix {}", path.display()),
        }
    }
}

async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await.map_err(|error| Endpoint::Ip(address).failed(&error))?;
    // Requests are small, and each waits for its response.
    let _best_effort = stream.set_nodelay(true);
    let _best_effort = keep_alive(&stream);
    Ok(stream)
}

fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, KEEP_ALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// Tries the addresses of a name in order. As in Go: if all fail, the error is that of the first.
async fn connect_by_name(host: &str, port: u16, family: Family) -> io::Result<TcpStream> {
    let lookup_error = |reason: &str| io::Error::other(format!("dial tcp: lookup {host}: {reason}"));
    let found = lookup_host((host, port)).await.map_err(|error| lookup_error(&lookup_reason(&error)))?;
    let mut first_error = None;
    for address in found.filter(|address| family.contains(*address)) {
        match connect_tcp(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| lookup_error("no such host")))
}

impl Family {
    fn contains(self, address: SocketAddr) -> bool {
        match self {
            Self::Any => true,
            Self::V4 => address.is_ipv4(),
            Self::V6 => address.is_ipv6(),
        }
    }
}

fn lookup_reason(error: &io::Error) -> String {
    let text = error.to_string();
    // The C library has several texts for a name that does not exist.
    if text.contains("not known") || text.contains("No address associated") {
        return "no such host".to_owned();
    }
    text.rsplit(": ").next().unwrap_or(&text).to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[test]
    fn an_endpoint_is_read_from_a_multiaddr() {
        let read = |text: &str| Endpoint::try_from(&text.parse::<Multiaddr>().unwrap());
        let name = |family| Ok(Endpoint::Name { host: "kubo".into(), port: 1, family });

        assert_eq!(read("/ip4/127.0.0.1/tcp/5001/http"), Ok(Endpoint::Ip(([127, 0, 0, 1], 5001).into())));
        assert_eq!(read("/ip6/::1/tcp/5001").unwrap().authority().unwrap(), "[::1]:5001");
        assert_eq!(read("/dns/kubo/tcp/1"), name(Family::Any));
        assert_eq!(read("/dns4/kubo/tcp/1"), name(Family::V4));
        assert_eq!(read("/dns6/kubo/tcp/1"), name(Family::V6));
        assert_eq!(read("/ip4/127.0.0.1/udp/5001"), Err(EndpointError::NoPort));
        assert_eq!(read("/tcp/5001"), Err(EndpointError::NoHost));
    }

    #[tokio::test]
    async fn the_error_names_a_missing_socket() {
        let error = Endpoint::Unix("/nonexistent/api.sock".into()).connect().await.err().unwrap();

        assert_eq!(error.to_string(), "dial unix /nonexistent/api.sock: connect: no such file or directory");
    }

    #[tokio::test]
    async fn a_name_is_looked_up_and_its_family_respected() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();

        assert!(connect_by_name("localhost", port, Family::V4).await.is_ok());
        let error = connect_by_name("127.0.0.1", port, Family::V6).await.unwrap_err();
        assert_eq!(error.to_string(), "dial tcp: lookup 127.0.0.1: no such host");
    }

    #[tokio::test]
    async fn connections_use_tcp_keep_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let stream = connect_tcp(listener.local_addr().unwrap()).await.unwrap();

        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), KEEP_ALIVE);
        assert_eq!(sockopt::tcp_keepintvl(&stream).unwrap(), KEEP_ALIVE);
    }
}
