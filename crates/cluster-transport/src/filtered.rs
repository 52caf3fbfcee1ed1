//! A transport that dials only some addresses.

use crate::Connections;
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::{Multiaddr, Transport};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Returns connections that are dialed only if `allows` accepts the address. Others count as unsupported.
pub(crate) fn filtered(connections: Connections, allows: impl Fn(&Multiaddr) -> bool + Send + 'static) -> Connections {
    Filtered { connections, allows: Box::new(allows) }.boxed()
}

struct Filtered {
    connections: Connections,
    allows: Box<dyn Fn(&Multiaddr) -> bool + Send>,
}

impl Transport for Filtered {
    type Output = <Connections as Transport>::Output;
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = <Connections as Transport>::Dial;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.connections.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.connections.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        if !(self.allows)(&address) {
            return Err(TransportError::MultiaddrNotSupported(address));
        }
        self.connections.dial(address, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.connections).poll(cx)
    }
}
