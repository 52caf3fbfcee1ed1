//! Keeps dials out of some networks. The owner of a DNS name can make it refer to anything, at any time. So the rule of a
//! dial is applied where its sockets are opened, below all layers that resolve names or need them.

use crate::{Connections, is_named};
use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::{Multiaddr, Transport};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Whether an address that begins with an IP address can be dialed.
pub type Rule = Arc<dyn Fn(&Multiaddr) -> bool + Send + Sync>;

tokio::task_local! {
    /// The rule of the present dial. The layers between its name and its sockets run in the same future.
    static RULE: Rule;
}

/// Returns connections whose dials obey a rule. `rule` is called at the beginning of each; `None` allows all addresses.
pub fn restricted(connections: Connections, rule: impl Fn() -> Option<Rule> + Send + 'static) -> Connections {
    Restricted { connections, rule: Box::new(rule) }.boxed()
}

/// Whether the present dial can open a socket to this address.
pub(crate) fn allows(address: &Multiaddr) -> bool {
    RULE.try_with(|rule| rule(address)).unwrap_or(true)
}

struct Restricted {
    connections: Connections,
    rule: Box<dyn Fn() -> Option<Rule> + Send>,
}

impl Transport for Restricted {
    type Output = <Connections as Transport>::Output;
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.connections.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.connections.remove_listener(id)
    }

    /// The relay of an address is dialed separately, by the swarm.
    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let Some(rule) = (self.rule)() else { return self.connections.dial(address, options) };
        if !is_named(&address) && !rule(&address) {
            return Err(TransportError::MultiaddrNotSupported(address));
        }
        let dial = RULE.sync_scope(Arc::clone(&rule), || self.connections.dial(address, options))?;
        Ok(RULE.scope(rule, dial).boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.connections).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, build, with_quic};
    use libp2p::core::Endpoint;
    use libp2p::core::transport::PortUse;
    use libp2p_identity::Keypair;
    use tokio::net::{TcpListener, UdpSocket};

    /// Whether a dial to `localhost` with this form of address opens a socket.
    async fn arrives(form: &str, is_allowed: bool) -> bool {
        let (key, options) = (Keypair::generate_ed25519(), Options::default());
        let all = with_quic(build(&key, &options, None).expect("built"), &key, options.meter.clone());
        let mut connections = restricted(all, move || Some(Arc::new(move |_: &Multiaddr| is_allowed)));
        let (tcp, udp) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let port = if form.contains("udp") { udp.local_addr() } else { tcp.local_addr() }.unwrap().port();
        let address = format!("/dns4/localhost{}", form.replace("PORT", &port.to_string())).parse().unwrap();
        let dial = connections.dial(address, DialOpts { role: Endpoint::Dialer, port_use: PortUse::New }).unwrap();
        tokio::select! {
            biased;
            _ = tcp.accept() => true,
            _ = udp.peek_sender() => true,
            _ = dial => false,
        }
    }

    #[tokio::test]
    async fn the_rule_holds_for_the_address_behind_a_name_with_every_transport() {
        for form in ["/tcp/PORT", "/tcp/PORT/ws", "/tcp/PORT/wss", "/tcp/PORT/tls/ws", "/udp/PORT/quic-v1"] {
            assert_eq!([arrives(form, true).await, arrives(form, false).await], [true, false], "{form}");
        }
    }
}
