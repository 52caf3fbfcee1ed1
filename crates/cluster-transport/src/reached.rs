//! Finds out where connections to DNS names lead, and reports it to the swarm. Its protocols judge by the address
//! whether a peer is in the same network, and a name does not say that.

use crate::{Connections, is_named};
use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, SubstreamBox};
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

tokio::task_local! {
    /// The address of the last TCP connection that this dial has made. The parts of the transport between the name and
    /// TCP pass on no such information, but they run in the same task.
    static REACHED: Cell<Option<SocketAddr>>;
}

/// Notes that the present dial has made a TCP connection to this address.
pub(crate) fn note(address: SocketAddr) {
    let _was_dialed_without_a_name = REACHED.try_with(|reached| reached.set(Some(address)));
}

/// Connections that were dialed by a DNS name report the IP address behind it as their new address.
pub(crate) struct Reached(pub(crate) Connections);

impl Transport for Reached {
    type Output = (PeerId, StreamMuxerBox);
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.0.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.0.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let dial = self.0.dial(address.clone(), options)?;
        if !is_named(&address) {
            return Ok(dial);
        }
        let dial = async move {
            let (peer, muxer) = dial.await?;
            let muxer = match REACHED.with(Cell::get) {
                Some(reached) => StreamMuxerBox::new(Moved { muxer, to: Some(without_name(&address, reached)) }),
                None => muxer,
            };
            Ok((peer, muxer))
        };
        Ok(REACHED.scope(Cell::new(None), dial).boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.0).poll(cx)
    }
}

/// Returns the address with the resolved IP address instead of the DNS name.
fn without_name(address: &Multiaddr, reached: SocketAddr) -> Multiaddr {
    let place = Multiaddr::from(reached.ip()).with(Protocol::Tcp(reached.port()));
    let rest = address.iter().skip(1).filter(|part| !matches!(part, Protocol::Tcp(_)));
    place.iter().chain(rest).collect()
}

/// A connection that first of all reports another address.
struct Moved {
    muxer: StreamMuxerBox,
    to: Option<Multiaddr>,
}

impl StreamMuxer for Moved {
    type Substream = SubstreamBox;
    type Error = io::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        Pin::new(&mut self.muxer).poll_inbound(cx)
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        Pin::new(&mut self.muxer).poll_outbound(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.muxer).poll_close(cx)
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        match self.to.take() {
            Some(to) => Poll::Ready(Ok(StreamMuxerEvent::AddressChange(to))),
            None => Pin::new(&mut self.muxer).poll(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ip_address_replaces_only_the_dns_name() {
        let peer = PeerId::random();
        for (address, expected) in [
            ("/dns4/a.example/tcp/1".to_owned(), "/ip4/10.0.0.1/tcp/1".to_owned()),
            (format!("/dns/a.example/tcp/1/ws/p2p/{peer}"), format!("/ip4/10.0.0.1/tcp/1/ws/p2p/{peer}")),
            (format!("/dnsaddr/a.example/p2p/{peer}"), format!("/ip4/10.0.0.1/tcp/1/p2p/{peer}")),
        ] {
            let address = address.parse().expect("an address");
            assert_eq!(without_name(&address, ([10, 0, 0, 1], 1).into()).to_string(), expected);
        }
    }
}
