//! HTTP over libp2p streams, to peers whose ID is in the address or in its DNS records.

use cluster_transport::{CallError, Caller, CallerOptions, NameError, Names, split};
use cluster_types::{Multiaddr, PeerId};
use futures::{AsyncRead, AsyncWrite};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The protocol of these streams, with the name that the reference uses.
const PROTOCOL: &str = "/libp2p-http";

/// Opens streams. Clones share their connections.
#[derive(Clone, Default)]
pub(crate) struct OverLibp2p {
    secret: Option<[u8; 32]>,
    /// Made at the first use.
    caller: Arc<OnceCell<Caller>>,
}

/// A stream to a peer.
pub(crate) struct Opened {
    pub(crate) peer: PeerId,
    pub(crate) stream: Box<dyn Duplex>,
    /// Keeps the connection open until it is dropped.
    pub(crate) caller: Caller,
}

/// A two-way stream of bytes.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

impl OverLibp2p {
    /// `secret`: the secret of the peers' private network, if they have one.
    pub(crate) fn new(secret: Option<[u8; 32]>) -> Self {
        Self { secret, caller: Arc::default() }
    }

    /// Opens a stream to the peer at this address. If `peer` is `None`, the DNS records of the address name the peers,
    /// and the first one that can be reached is used.
    pub(crate) async fn open(&self, peer: Option<PeerId>, address: &Multiaddr) -> Result<Opened, String> {
        let make = || async { Caller::start(&CallerOptions { secret: self.secret }) };
        let caller = self.caller.get_or_try_init(make).await.map_err(|error| error.to_string())?.clone();
        let peers = match peer {
            Some(peer) => vec![(peer, vec![address.clone()])],
            None => in_dns(address).await.map_err(|error| error.to_string())?,
        };
        let mut reason = String::new();
        for (peer, addresses) in peers {
            match caller.open(peer, addresses, PROTOCOL).await {
                Ok(stream) => return Ok(Opened { peer, stream: Box::new(stream), caller }),
                Err(error) => reason = explained(peer, &error),
            }
        }
        Err(reason)
    }
}

fn explained(peer: PeerId, error: &CallError) -> String {
    match error {
        CallError::Unsupported(_) => format!(
            "{error}: {peer} does not serve its API over libp2p: set id, private_key and libp2p_listen_multiaddress in its \
             section api.restapi"
        ),
        CallError::Unreachable(reason) | CallError::OtherPeer(_, reason) => format!("failed to dial {peer}: {reason}"),
        CallError::OtherSecret(_) => format!("failed to dial {peer}: {error}"),
    }
}

/// The peers in the DNS records of an address, with their addresses, in the order of the records.
async fn in_dns(address: &Multiaddr) -> Result<Vec<(PeerId, Vec<Multiaddr>)>, NameError> {
    let mut peers: Vec<(PeerId, Vec<Multiaddr>)> = Vec::new();
    for found in Names::system().of_dnsaddr(address).await? {
        let (rest, Some(peer)) = split(&found) else { continue };
        match peers.iter_mut().find(|(known, _)| *known == peer) {
            Some((_, addresses)) => addresses.push(rest),
            None => peers.push((peer, vec![rest])),
        }
    }
    Ok(peers)
}
