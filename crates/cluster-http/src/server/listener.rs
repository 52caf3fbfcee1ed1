//! Listens on multiaddrs: `/ip4|ip6|dns4|dns6/…/tcp/N`, with or without `/http` after it, and `/unix/<path>`.

use cluster_transport::bind;
use cluster_types::Multiaddr;
use multiaddr::Protocol;
use parking_lot::Mutex;
use rustix::net::sockopt::set_tcp_keepidle;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};

/// How many connections the kernel keeps for us until they are accepted.
const BACKLOG: u32 = 4096;

/// The time of silence after which the system checks whether the client is still there, as in the reference. Without
/// these checks, routers on the way forget a connection without traffic, such as one that waits for a long garbage
/// collection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// A socket that listens.
#[derive(Debug)]
pub struct BoundListener {
    socket: Socket,
    address: Multiaddr,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

/// A connection of either kind.
pub(super) enum Connection {
    Tcp(tokio::net::TcpStream),
    Unix(tokio::net::UnixStream),
}

/// Why the server cannot listen on an address.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// HTTP cannot be served on this address.
    #[error("cannot listen on {0}: use an address such as /ip4/127.0.0.1/tcp/9094 or /unix/run/cluster.sock")]
    Unsupported(Multiaddr),
    /// The operating system refused. The text has the form that the reference uses.
    #[error("listen {network} {address}: {reason}")]
    Refused {
        /// `tcp4`, `tcp6`, `tcp` or `unix`.
        network: &'static str,
        /// The address in the form that the system uses.
        address: String,
        /// Why, and what to do.
        reason: String,
    },
}

/// The sockets of one server. Until the server is started, connections wait.
#[derive(Debug)]
pub struct Listeners {
    waiting: Mutex<Vec<BoundListener>>,
    addresses: Vec<Multiaddr>,
}

impl Listeners {
    /// Binds all these addresses.
    ///
    /// # Errors
    /// When an address cannot be bound. The error is that of the first such address.
    pub async fn bind(addresses: &[Multiaddr]) -> Result<Self, ListenError> {
        let mut bound = Vec::with_capacity(addresses.len());
        for address in addresses {
            bound.push(BoundListener::bind(address).await?);
        }
        let addresses = bound.iter().map(|listener| listener.address().clone()).collect();
        Ok(Self { waiting: Mutex::new(bound), addresses })
    }

    /// The addresses where it listens, with the ports that the system has chosen.
    #[must_use]
    pub fn addresses(&self) -> &[Multiaddr] {
        &self.addresses
    }

    /// Returns the listeners, and keeps none. The caller serves them, or drops them to close them. Those that were
    /// taken earlier are closed when their scope ends.
    pub fn take(&self) -> Vec<BoundListener> {
        std::mem::take(&mut *self.waiting.lock())
    }
}

enum Endpoint {
    Ip(SocketAddr),
    Name { host: String, port: u16, v6: bool },
    Unix(PathBuf),
}

/// Checks that HTTP can be served on an address of this kind.
///
/// # Errors
/// When it is not supported.
pub fn check_address(address: &Multiaddr) -> Result<(), ListenError> {
    endpoint(address).map(drop).ok_or_else(|| ListenError::Unsupported(address.clone()))
}

fn endpoint(address: &Multiaddr) -> Option<Endpoint> {
    let mut parts = address.iter();
    let endpoint = match (parts.next()?, parts.next()) {
        (Protocol::Unix(path), None) => {
            return Some(Endpoint::Unix(PathBuf::from(format!("/{}", path.trim_start_matches('/')))));
        }
        (Protocol::Ip4(ip), Some(Protocol::Tcp(port))) => Endpoint::Ip((IpAddr::V4(ip), port).into()),
        (Protocol::Ip6(ip), Some(Protocol::Tcp(port))) => Endpoint::Ip((IpAddr::V6(ip), port).into()),
        (Protocol::Dns4(host) | Protocol::Dns(host), Some(Protocol::Tcp(port))) => {
            Endpoint::Name { host: host.into_owned(), port, v6: false }
        }
        (Protocol::Dns6(host), Some(Protocol::Tcp(port))) => Endpoint::Name { host: host.into_owned(), port, v6: true },
        _ => return None,
    };
    matches!(parts.next(), None | Some(Protocol::Http)).then_some(endpoint)
}

impl BoundListener {
    /// Binds an address. For port 0 the system chooses a free port, which [`address`](Self::address) returns.
    ///
    /// # Errors
    /// When the address is not supported, when it is in use, or when this process may not use it.
    pub async fn bind(address: &Multiaddr) -> Result<Self, ListenError> {
        match endpoint(address).ok_or_else(|| ListenError::Unsupported(address.clone()))? {
            Endpoint::Ip(socket) => Self::bind_tcp(socket),
            Endpoint::Name { host, port, v6 } => Self::bind_name(&host, port, v6).await,
            Endpoint::Unix(path) => Self::bind_unix(path, address.clone()),
        }
    }

    fn bind_tcp(socket: SocketAddr) -> Result<Self, ListenError> {
        let network = if socket.is_ipv4() { "tcp4" } else { "tcp6" };
        let refused = |error: io::Error| refusal(network, socket.to_string(), &error);
        let listener = listen_tcp(socket).map_err(refused)?;
        let bound = listener.local_addr().map_err(refused)?;
        let address = Multiaddr::empty().with(bound.ip().into()).with(Protocol::Tcp(bound.port()));
        Ok(Self { socket: Socket::Tcp(listener), address })
    }

    async fn bind_name(host: &str, port: u16, v6: bool) -> Result<Self, ListenError> {
        let text = format!("{host}:{port}");
        let found = tokio::net::lookup_host((host, port)).await.map_err(|e| refusal("tcp", text.clone(), &e))?;
        let socket = found.into_iter().find(|a| a.is_ipv6() == v6).ok_or_else(|| ListenError::Refused {
            network: "tcp",
            address: text,
            reason: "the host name has no address of this IP version".into(),
        })?;
        Self::bind_tcp(socket)
    }

    fn bind_unix(path: PathBuf, address: Multiaddr) -> Result<Self, ListenError> {
        match std::fs::symlink_metadata(&path) {
            Ok(found) if !found.file_type().is_socket() => {
                return Err(ListenError::Refused {
                    network: "unix",
                    address: path.display().to_string(),
                    reason: "bind: the file exists and is not a socket (move it, or change the address)".into(),
                });
            }
            // If nobody answers at this socket, a killed process has left it behind. Otherwise it is in use, and
            // binding fails.
            Ok(_) if std::os::unix::net::UnixStream::connect(&path).is_err() => {
                let _best_effort = std::fs::remove_file(&path); // If it stays, binding fails with the reason.
            }
            _ => {}
        }
        let refused = |error: io::Error| refusal("unix", path.display().to_string(), &error);
        let listener = UnixListener::bind(&path).map_err(refused)?;
        Ok(Self { socket: Socket::Unix(listener, path), address })
    }

    /// The address where it listens.
    #[must_use]
    pub fn address(&self) -> &Multiaddr {
        &self.address
    }

    /// Returns the next connection, and its client: an IP address, or `@` for a unix socket.
    ///
    /// # Errors
    /// When the system cannot accept a connection. The next call may succeed.
    pub(super) async fn accept(&self) -> io::Result<(Connection, String)> {
        match &self.socket {
            Socket::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok((Connection::Tcp(stream), from.ip().to_string()))
            }
            Socket::Unix(listener, _) => {
                let (stream, _) = listener.accept().await?;
                Ok((Connection::Unix(stream), "@".to_owned()))
            }
        }
    }
}

impl Drop for BoundListener {
    fn drop(&mut self) {
        if let Socket::Unix(_, path) = &self.socket {
            let _best_effort = std::fs::remove_file(path); // Otherwise the next start removes it.
        }
    }
}

fn listen_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = bind(address)?;
    // Accepted connections inherit this from the listening socket.
    socket.set_keepalive(true)?;
    set_tcp_keepidle(&socket, KEEP_ALIVE)?;
    socket.listen(BACKLOG)
}

fn refusal(network: &'static str, address: String, error: &io::Error) -> ListenError {
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => "bind: address already in use (another process listens there: stop it, or change \
                                     the address in service.json)"
            .to_owned(),
        _ => format!("bind: {error}"),
    };
    ListenError::Refused { network, address, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn port_zero_picks_a_free_port_and_a_port_in_use_is_reported() {
        let first = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0".parse().expect("address")).await.expect("bound");

        let error = BoundListener::bind(first.address()).await.expect_err("taken");

        assert!(!first.address().to_string().ends_with("/0"));
        assert!(error.to_string().starts_with("listen tcp4 127.0.0.1:"), "{error}");
        assert!(error.to_string().contains("bind: address already in use"), "{error}");
    }

    /// Binding one of these addresses must not block the other.
    #[tokio::test]
    async fn ipv4_and_ipv6_listeners_can_share_a_port() {
        if std::net::TcpListener::bind("[::1]:0").is_err() {
            return; // This machine has no IPv6.
        }
        let first = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0/http".parse().expect("address")).await.expect("bound");
        let port = first.address().to_string().rsplit('/').next().expect("a port").to_owned();

        let second = BoundListener::bind(&format!("/ip6/::/tcp/{port}").parse().expect("address")).await;

        assert_eq!(second.expect("bound").address().to_string(), format!("/ip6/::/tcp/{port}"));
    }

    #[tokio::test]
    async fn accepted_connections_use_tcp_keepalive() {
        let listener = BoundListener::bind(&"/ip4/127.0.0.1/tcp/0".parse().expect("address")).await.expect("bound");
        let port = listener.address().to_string().rsplit('/').next().expect("a port").parse().expect("a number");
        let _client = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");

        let (Connection::Tcp(accepted), _) = listener.accept().await.expect("a connection") else { panic!("TCP") };

        assert!(rustix::net::sockopt::socket_keepalive(&accepted).expect("asked"));
        assert_eq!(rustix::net::sockopt::tcp_keepidle(&accepted).expect("asked"), KEEP_ALIVE);
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_live_one_is_not() {
        let folder = tempfile::tempdir().expect("temp folder");
        let path = folder.path().join("api.sock");
        let address = cluster_types::address::parse(&format!("/unix{}", path.display())).expect("address");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("left behind"));

        let listener = BoundListener::bind(&address).await.expect("replaced");
        BoundListener::bind(&address).await.expect_err("in use");

        drop(listener);
        assert!(!path.exists());
    }

    /// A regular file also refuses connections, but must not be removed as a stale socket.
    #[tokio::test]
    async fn a_file_that_is_not_a_socket_is_kept_and_reported() {
        let folder = tempfile::tempdir().expect("temp folder");
        let path = folder.path().join("id_ed25519");
        std::fs::write(&path, "a key").expect("written");
        let address = cluster_types::address::parse(&format!("/unix{}", path.display())).expect("address");

        let error = BoundListener::bind(&address).await.expect_err("refused").to_string();

        assert!(error.starts_with(&format!("listen unix {}: ", path.display())), "{error}");
        assert_eq!(std::fs::read_to_string(&path).expect("still there"), "a key");
    }

    #[tokio::test]
    async fn an_address_without_a_port_is_refused_with_an_example() {
        let error = BoundListener::bind(&"/ip4/127.0.0.1".parse().expect("address")).await.expect_err("refused");
        assert!(error.to_string().contains("/ip4/127.0.0.1/tcp/9094"), "{error}");
    }
}
