//! Opens connections to the daemon. The errors have the same texts as those of Go's package `net`, because users and
//! their tests know them.

use super::address::{Family, Target};
use cluster_component::errors::io_text;
use cluster_component::ports::{self, Clock};
use rustix::net::sockopt;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};

/// The timeout for opening a connection. As Go's default transport.
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the operating system checks whether the other side of a silent connection is still there (TCP keep-alive).
/// As Go's default transport.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Any kind of byte stream.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connected byte stream.
pub(crate) type Socket = Box<dyn Stream>;

/// Opens a connection. The error is the text for the user.
pub(crate) async fn dial(target: &Target, clock: &dyn Clock) -> Result<Socket, String> {
    tokio::select! {
        // If both are ready, the connection was opened in time.
        biased;
        connected = connect(target) => connected,
        () = ports::sleep(clock, DIAL_TIMEOUT) => Err(match target {
            Target::Ip(address) => format!("dial tcp {address}: i/o timeout"),
            Target::Name { host, port, .. } => format!("dial tcp {host}:{port}: i/o timeout"),
            Target::Unix(path) => format!("dial unix {}: i/o timeout", path.display()),
        }),
    }
}

async fn connect(target: &Target) -> Result<Socket, String> {
    match target {
        Target::Ip(address) => connect_tcp(*address).await,
        Target::Name { host, port, family } => connect_by_name(host, *port, *family).await,
        Target::Unix(path) => connect_unix(path).await,
    }
}

async fn connect_tcp(address: SocketAddr) -> Result<Socket, String> {
    let stream = TcpStream::connect(address).await.map_err(|e| connect_error("tcp", address, &e))?;
    // Send small packets at once: requests are small, and each waits for its answer.
    let _best_effort = stream.set_nodelay(true);
    let _best_effort = keep_alive(&stream);
    Ok(Box::new(stream))
}

/// Turns on TCP keep-alive, so that a connection ends if the daemon's machine is gone. This matters because some
/// requests have no timeout.
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// Tries the addresses of a name in order. As in Go: if all fail, the error is that of the first.
async fn connect_by_name(host: &str, port: u16, family: Family) -> Result<Socket, String> {
    let lookup_error = |reason: &str| format!("dial tcp: lookup {host}: {reason}");
    let found = lookup_host((host, port)).await.map_err(|e| lookup_error(&lookup_reason(&e)))?;
    let mut first_error = None;
    for address in found.filter(|a| counts(*a, family)) {
        match connect_tcp(address).await {
            Ok(socket) => return Ok(socket),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| lookup_error("no such host")))
}

fn counts(address: SocketAddr, family: Family) -> bool {
    match family {
        Family::Any => true,
        Family::V4 => address.is_ipv4(),
        Family::V6 => address.is_ipv6(),
    }
}

async fn connect_unix(path: &Path) -> Result<Socket, String> {
    let stream = UnixStream::connect(path).await.map_err(|e| connect_error("unix", path.display(), &e))?;
    Ok(Box::new(stream))
}

fn connect_error(network: &str, address: impl Display, error: &io::Error) -> String {
    format!("dial {network} {address}: connect: {}", io_text(error))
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

    #[tokio::test]
    async fn the_error_names_a_missing_socket() {
        let error = connect(&Target::Unix("/nonexistent/api.sock".into())).await.err().unwrap();

        assert_eq!(error, "dial unix /nonexistent/api.sock: connect: no such file or directory");
    }

    #[tokio::test]
    async fn a_name_is_looked_up_and_its_family_respected() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();

        assert!(connect_by_name("localhost", port, Family::V4).await.is_ok());
        assert!(connect_by_name("127.0.0.1", port, Family::V6).await.err().unwrap().ends_with("no such host"));
    }

    #[tokio::test]
    async fn connections_use_tcp_keep_alive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

        keep_alive(&stream).unwrap();

        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), PROBE_INTERVAL);
        assert_eq!(sockopt::tcp_keepintvl(&stream).unwrap(), PROBE_INTERVAL);
    }
}
