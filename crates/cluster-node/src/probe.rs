//! Asks an IPFS daemon or another peer something, without a running peer.

use crate::config::{Secret, members_at};
use crate::ports::SystemClock;
use cluster_component::component::IpfsConnector;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig};
use cluster_transport::{CallError, Caller, CallerOptions};
use cluster_types::{Multiaddr, PeerId};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// How long [`member_at`] waits. A script that starts a peer also tries the addresses of machines that are off.
const FOUND_WITHIN: Duration = Duration::from_secs(10);

/// Whether a Kubo answers at its default address on this machine. This blocks until there is an answer, so do not call
/// it in async code.
///
/// # Errors
/// When no runtime for the request can be created.
pub fn kubo_answers() -> std::io::Result<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(cluster_ipfs::kubo_answers(Arc::new(SystemClock::new()))))
}

/// Asks the daemon once for its ID.
///
/// # Errors
/// The reason why it does not answer.
pub fn daemon(config: IpfsHttpConfig) -> BoxFuture<'static, Result<(), String>> {
    Box::pin(async move {
        let (rpc, clock) = (Rpc::new(PeerId::random()), Arc::new(SystemClock::new()));
        let parts = cluster_ipfs::Parts { rpc, gc_roots: None, clock, metrics: Arc::default() };
        let connector = IpfsHttp::new(config, parts).map_err(|e| e.to_string())?;
        connector.id().await.map(drop).map_err(|e| e.to_string())
    })
}

/// Why a member does not accept a connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoMember {
    /// Something answers, but not with this secret.
    #[error(
        "the peer there has a different secret, or is not a cluster port (run `ipfs-cluster-service config secret` on \
         that machine, and use the address that `up` prints there)"
    )]
    OtherSecret,
    /// Nothing answers, for this reason.
    #[error(
        "{0} (check that the peer runs, that the address is the one that `up` prints there, and that its port is open)"
    )]
    Unreachable(String),
}

/// Checks that a member answers at this address and has this secret. Returns its address, resolved if it is a
/// `/dnsaddr`. This does not join its cluster.
///
/// # Errors
/// As [`NoMember`] says.
pub async fn member(address: &Multiaddr, secret: &Secret) -> Result<Multiaddr, NoMember> {
    let options = CallerOptions { secret: secret.bytes().copied() };
    let caller = Caller::start(&options).map_err(|e| NoMember::Unreachable(e.to_string()))?;
    let mut failure = NoMember::Unreachable("the address contains no peer ID".into());
    for member in members_at(address).await.map_err(NoMember::Unreachable)? {
        let (place, Some(peer)) = cluster_transport::split(&member) else { continue };
        failure = match caller.open(peer, vec![place], cluster_net::RPC_PROTOCOL).await {
            Ok(_stream) => return Ok(member),
            Err(CallError::Unreachable(reason) | CallError::OtherPeer(_, reason)) => NoMember::Unreachable(reason),
            Err(CallError::OtherSecret(_) | CallError::Unsupported(_)) => NoMember::OtherSecret,
        };
    }
    Err(failure)
}

/// Returns the address with the ID of the member that answers there. Only the secret shows that it is a member.
///
/// # Errors
/// As [`NoMember`] says.
pub async fn member_at(address: &Multiaddr, secret: &Secret) -> Result<Multiaddr, NoMember> {
    let (place, named) = cluster_transport::split(address);
    let finding = async {
        if named.is_some() || cluster_transport::is_dnsaddr(address) {
            return member(address, secret).await;
        }
        let options = CallerOptions { secret: secret.bytes().copied() };
        let caller = Caller::start(&options).map_err(|e| NoMember::Unreachable(e.to_string()))?;
        // The handshake reveals the ID of the other side, which then differs from the expected one.
        let expected = PeerId::random();
        match caller.open(expected, vec![place.clone()], cluster_net::RPC_PROTOCOL).await {
            Err(CallError::OtherPeer(peer, _)) => member(&place.with(multiaddr::Protocol::P2p(*peer)), secret).await,
            Err(CallError::Unreachable(reason)) => {
                Err(NoMember::Unreachable(reason.replace(&format!("/p2p/{expected}"), "")))
            }
            Ok(_) | Err(CallError::OtherSecret(_) | CallError::Unsupported(_)) => Err(NoMember::OtherSecret),
        }
    };
    let late = |_| NoMember::Unreachable(format!("no answer within {FOUND_WITHIN:?}"));
    tokio::time::timeout(FOUND_WITHIN, finding).await.map_err(late)?
}
