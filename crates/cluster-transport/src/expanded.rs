//! Dials the addresses that a `/dnsaddr` stands for, side by side.
//!
//! The library tries them one after the other, and only with the transport that has resolved the name. It also replaces
//! their host names by IP addresses, with which the certificate of a WebSocket cannot be checked.

use crate::{Connections, Names, is_dnsaddr};
use futures::future::{BoxFuture, select_ok};
use futures::{FutureExt, TryFutureExt};
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::{Multiaddr, Transport};
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub(crate) struct Expanded {
    connections: Arc<Mutex<Connections>>,
    names: Names,
}

impl Expanded {
    pub(crate) fn new(connections: Connections, names: Names) -> Self {
        Self { connections: Arc::new(Mutex::new(connections)), names }
    }
}

impl Transport for Expanded {
    type Output = <Connections as Transport>::Output;
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.connections.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.connections.lock().remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        if !is_dnsaddr(&address) || crate::is_relayed(&address) {
            return self.connections.lock().dial(address, options);
        }
        let (connections, names) = (Arc::clone(&self.connections), self.names.clone());
        Ok(Box::pin(async move {
            let found = names.of_dnsaddr(&address).map_err(io::Error::other).await?;
            let dials: Vec<_> = found.into_iter().filter_map(|at| connections.lock().dial(at, options).ok()).collect();
            if dials.is_empty() {
                return Err(io::Error::other(format!("{address} has no address with a supported transport")));
            }
            select_ok(dials).map(|dialed| dialed.map(|(connection, _others)| connection)).await
        }))
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut *self.connections.lock()).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::tests::{names, text};
    use libp2p::PeerId;
    use libp2p::core::Endpoint;
    use libp2p::core::transport::PortUse;
    use libp2p_identity::Keypair;

    #[tokio::test]
    async fn each_record_is_dialed_as_it_is_written() {
        let peer = PeerId::random();
        let records =
            ["/dns4/a.example/tcp/443/wss", "/ip4/192.0.2.1/udp/1/quic-v1"].map(|at| format!("{at}/p2p/{peer}"));
        let names = names(&[("pins.example", &records.each_ref().map(|record| text(record)))]).await;
        let inner = crate::build(&Keypair::generate_ed25519(), &crate::Options::default(), None).expect("built");
        let dialed = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&dialed);
        let refusing = crate::filtered::filtered(inner, move |address| {
            noted.lock().push(address.to_string());
            false
        });

        let address = format!("/dnsaddr/pins.example/p2p/{peer}").parse().expect("an address");
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        let result = Expanded::new(refusing, names).dial(address, options).expect("supported").await;

        assert!(result.is_err());
        assert_eq!(*dialed.lock(), records);
    }
}
