//! Makes any swarm listen.

use crate::address::{is_named, is_supported};
use crate::names::{NameError, Names};
use futures::{FutureExt, StreamExt};
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{NetworkBehaviour, SwarmEvent};
use libp2p::{Multiaddr, Swarm};
use rustix::net::sockopt::set_ipv6_v6only;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpSocket;

/// How long the system can take to report the addresses that it listens on.
const LISTEN_MAX: Duration = Duration::from_secs(10);

/// Listens on all addresses that it can, and waits until the system has reported the real ones. `setting` is the name
/// of the configuration key that contains the addresses; it is used in error messages.
///
/// # Errors
/// When there are addresses, but it cannot listen on any of them.
pub async fn listen<B: NetworkBehaviour>(
    swarm: &mut Swarm<B>,
    addresses: &[Multiaddr],
    setting: &str,
) -> Result<(), String> {
    listen_where(swarm, addresses, setting, is_supported).await
}

/// As [`listen`], for a swarm whose transport supports other addresses.
///
/// # Errors
/// As [`listen`].
pub async fn listen_where<B: NetworkBehaviour>(
    swarm: &mut Swarm<B>,
    addresses: &[Multiaddr],
    setting: &str,
    is_supported: fn(&Multiaddr) -> bool,
) -> Result<(), String> {
    let mut waiting = BTreeSet::new();
    let mut failed = Vec::new();
    let mut places = Vec::new();
    for address in addresses {
        match looked_up(address).await {
            Ok(found) => places.extend(found),
            Err(error) => failed.push(format!("{address}: {error}")),
        }
    }
    for address in &places {
        if !is_supported(address) {
            tracing::info!(%address, "skipping a listen address: unsupported transport");
            continue;
        }
        if let Err(error) = is_free(address) {
            let is_taken = error.kind() == io::ErrorKind::AddrInUse;
            let reason = if is_taken {
                "address already in use (stop the other process, or change the port)".to_owned()
            } else {
                error.to_string()
            };
            failed.push(format!("{address}: {reason}"));
            continue;
        }
        match swarm.listen_on(address.clone()) {
            Ok(id) => drop(waiting.insert(id.to_string())),
            Err(error) => failed.push(format!("{address}: {error}")),
        }
    }
    let told = tokio::time::timeout(LISTEN_MAX, wait_for(swarm, &mut waiting, &mut failed)).await;
    if told.is_err() {
        failed.push(format!("the system did not report the listen addresses within {LISTEN_MAX:?}"));
    }
    if swarm.listeners().next().is_none() && !addresses.is_empty() {
        let text = if failed.is_empty() { "none uses a supported transport".to_owned() } else { failed.join("; ") };
        return Err(format!("failed to listen on any address of {setting}: {text}"));
    }
    for failure in failed {
        tracing::warn!("cannot listen: {failure}");
    }
    Ok(())
}

async fn looked_up(address: &Multiaddr) -> Result<Vec<Multiaddr>, NameError> {
    if is_named(address) { Names::system().resolved(address).await } else { Ok(vec![address.clone()]) }
}

/// Returns an error if the port is not free. The library shares ports, so it would not notice that another program uses
/// the same one, and each connection would go to either program.
fn is_free(address: &Multiaddr) -> io::Result<()> {
    let mut parts = address.iter();
    let ip: Option<IpAddr> = match parts.next() {
        Some(Protocol::Ip4(ip)) => Some(ip.into()),
        Some(Protocol::Ip6(ip)) => Some(ip.into()),
        _ => None,
    };
    match (ip, parts.next()) {
        (Some(ip), Some(Protocol::Tcp(port))) if port != 0 => bind((ip, port).into())?.listen(1).map(drop),
        _ => Ok(()),
    }
}

/// Binds a socket to an address and a port. `/ip6/::` takes the port for IPv6 only, as in the reference, so that
/// `/ip4/0.0.0.0` can have it, too.
///
/// # Errors
/// When the port is in use, or this machine does not have the address.
pub fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.is_ipv6() {
        set_ipv6_v6only(&socket, true)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

async fn wait_for<B: NetworkBehaviour>(swarm: &mut Swarm<B>, waiting: &mut BTreeSet<String>, failed: &mut Vec<String>) {
    let done = |waiting: &mut BTreeSet<String>, id: ListenerId| waiting.remove(&id.to_string());
    while !waiting.is_empty() {
        match swarm.select_next_some().await {
            SwarmEvent::NewListenAddr { listener_id, .. } => drop(done(waiting, listener_id)),
            SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                done(waiting, listener_id);
                failed.extend(reason.err().map(|error| error.to_string()));
            }
            SwarmEvent::ListenerError { listener_id, error } => {
                done(waiting, listener_id);
                failed.push(error.to_string());
            }
            _ => {}
        }
    }
    // A listener on `0.0.0.0` reports one address per interface. The system returns them in one message.
    while let Some(SwarmEvent::NewListenAddr { .. }) = swarm.select_next_some().now_or_never() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The port must not count as "already in use" if `/ip4/0.0.0.0` comes first.
    #[tokio::test]
    async fn ipv4_and_ipv6_can_use_the_same_port() {
        let four = bind(([0; 4], 0).into()).and_then(|socket| socket.listen(1)).expect("bound");
        let port = four.local_addr().expect("an address").port();

        match bind(([0_u16; 8], port).into()).and_then(|socket| socket.listen(1)) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                cluster_testkit::skip(format!("no IPv6 here: {error}"))
            }
            six => drop(six.expect("bound")),
        }

        assert!(is_free(&format!("/ip4/0.0.0.0/tcp/{port}").parse().expect("address")).is_err());
        assert!(
            looked_up(&"/dns4/localhost/tcp/1".parse().expect("address"))
                .await
                .is_ok_and(|found| { found == ["/ip4/127.0.0.1/tcp/1".parse().expect("address")] })
        );
    }
}
