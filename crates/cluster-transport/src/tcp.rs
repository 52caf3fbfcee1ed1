//! TCP connections. A dial comes from the port that this host listens on, if possible: the other side then sees the
//! address at which this host can be reached, and routers let the other side connect to it.
//!
//! The library does the same, but it only looks at the port. With several hosts on one machine, each with an IP address
//! of its own and the same port, its dials fail or come from the address of another host.

use crate::{reached, restricted};
use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::tcp;
use libp2p::tcp::tokio::{TcpStream, Transport as Inner};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::task::{Context, Poll};

/// The TCP transport.
pub(crate) struct Tcp {
    inner: Inner,
    /// Where this transport listens.
    listening: Vec<(ListenerId, SocketAddr)>,
}

fn config() -> tcp::Config {
    tcp::Config::default().nodelay(true)
}

impl Tcp {
    pub(crate) fn new() -> Self {
        Self { inner: Inner::new(config()), listening: Vec::new() }
    }

    /// Whether a dial to this address may come from the port that this host listens on.
    fn shares_port(&self, target: SocketAddr) -> bool {
        let listening: Vec<SocketAddr> = self.listening.iter().map(|(_, at)| *at).collect();
        source_for(target).is_ok_and(|source| is_ours(source, target, &listening))
    }
}

/// Returns the IP address from which the system connects to `target`.
fn source_for(target: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // With UDP, this only chooses a route. It sends nothing.
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip())
}

/// Whether a dial from the IP address `source` can come from our port: we must listen there, because another host of
/// this machine may use the same port at another address. And a socket cannot connect to its own address: it would be
/// connected to itself, and not to the host that listens there.
fn is_ours(source: IpAddr, target: SocketAddr, listening: &[SocketAddr]) -> bool {
    // The library takes any of these ports.
    let candidates = listening
        .iter()
        .filter(|at| at.is_ipv4() == target.is_ipv4() && at.ip().is_loopback() == target.ip().is_loopback());
    candidates.map(|at| SocketAddr::new(source, at.port())).all(|from| from != target && listening.contains(&from))
}

fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip: IpAddr = match parts.next()? {
        Protocol::Ip4(ip) => ip.into(),
        Protocol::Ip6(ip) => ip.into(),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}

impl Transport for Tcp {
    type Output = TcpStream;
    type Error = io::Error;
    type ListenerUpgrade = <Inner as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<TcpStream>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let target = socket_address(&address);
        if let Some(target) = target.filter(|_| !restricted::allows(&address)) {
            return Err(TransportError::Other(io::Error::other(format!("{} is in a private network", target.ip()))));
        }
        let from_new_port = DialOpts { port_use: PortUse::New, ..options };
        if options.port_use == PortUse::New || !target.is_some_and(|target| self.shares_port(target)) {
            let dial = self.inner.dial(address, from_new_port)?;
            return Ok(dial.inspect(move |dialed| note(dialed, target)).boxed());
        }
        let dial = self.inner.dial(address.clone(), options)?;
        let dial = async move {
            match dial.await {
                // A program of another user has the same port at another address.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                    let again = Inner::new(config()).dial(address, from_new_port);
                    again.map_err(|error| io::Error::other(error.to_string()))?.await
                }
                dialed => dialed,
            }
        };
        Ok(dial.inspect(move |dialed| note(dialed, target)).boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        let event = Pin::new(&mut self.inner).poll(cx);
        match &event {
            Poll::Ready(TransportEvent::NewAddress { listener_id, listen_addr }) => {
                self.listening.extend(socket_address(listen_addr).map(|at| (*listener_id, at)));
            }
            Poll::Ready(TransportEvent::AddressExpired { listener_id, listen_addr }) => {
                let expired = socket_address(listen_addr).map(|at| (*listener_id, at));
                self.listening.retain(|known| Some(*known) != expired);
            }
            Poll::Ready(TransportEvent::ListenerClosed { listener_id, .. }) => {
                self.listening.retain(|(id, _)| id != listener_id);
            }
            _ => {}
        }
        event
    }
}

fn note(dialed: &io::Result<TcpStream>, target: Option<SocketAddr>) {
    if let (Ok(_), Some(target)) = (dialed, target) {
        reached::note(target);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::poll_fn;
    use libp2p::core::Endpoint;
    use std::net::TcpListener;

    fn at(text: &str) -> SocketAddr {
        text.parse().expect(text)
    }

    #[test]
    fn a_dial_comes_from_our_port_only_if_we_listen_at_its_source_and_it_leads_elsewhere() {
        let shares = |source: &str, target: &str, listening: &[&str]| {
            let listening: Vec<SocketAddr> = listening.iter().map(|text| at(text)).collect();
            is_ours(source.parse().expect(source), at(target), &listening)
        };
        assert!(shares("10.0.0.2", "10.0.0.9:9096", &["10.0.0.2:9096", "127.0.0.1:9096"]));
        assert!(shares("127.0.0.1", "127.0.0.1:7000", &["127.0.0.1:9096"]));
        // The system connects to an address of this machine from the same address.
        assert!(!shares("10.0.0.1", "10.0.0.1:9096", &["10.0.0.2:9096"]));
        assert!(!shares("10.0.0.1", "10.0.0.1:9096", &["10.0.0.1:9096", "10.0.0.2:9096"]));
        // Another host of this machine listens there.
        assert!(!shares("10.0.0.1", "10.0.0.9:9096", &["10.0.0.2:9096"]));
    }

    /// Listens on a port of this IP address, and returns also the real address.
    async fn listening(address: SocketAddr) -> (Tcp, SocketAddr) {
        let mut tcp = Tcp::new();
        let address = Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()));
        tcp.listen_on(ListenerId::next(), address).expect("it listens");
        let event = poll_fn(|cx| Pin::new(&mut tcp).poll(cx)).await;
        let TransportEvent::NewAddress { listen_addr, .. } = event else { panic!("{event:?}") };
        (tcp, socket_address(&listen_addr).expect("an address"))
    }

    async fn dial(tcp: &mut Tcp, target: SocketAddr) -> TcpStream {
        let address = Multiaddr::from(target.ip()).with(Protocol::Tcp(target.port()));
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::Reuse };
        tcp.dial(address, options).expect("supported").await.expect("connected")
    }

    /// Only Linux has all of 127.0.0.0/8 without further setup.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn hosts_with_the_same_port_and_an_address_each_reach_each_other() {
        let (mut one, first) = listening(at("127.0.0.1:0")).await;
        let (mut two, _second) = listening(SocketAddr::new(at("127.0.0.2:0").ip(), first.port())).await;

        let _dialed = dial(&mut two, first).await;

        let event = poll_fn(|cx| Pin::new(&mut one).poll(cx));
        let event = tokio::time::timeout(std::time::Duration::from_secs(10), event).await.expect("it arrives");
        assert!(matches!(event, TransportEvent::Incoming { .. }), "{event:?}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_port_that_another_program_has_at_another_address_is_not_shared() {
        let (mut one, first) = listening(at("127.0.0.1:0")).await;
        // This socket does not share its port.
        let _other = TcpListener::bind(SocketAddr::new(at("127.0.0.2:0").ip(), first.port())).expect("free");
        let target = TcpListener::bind("127.0.0.1:0").expect("a port");

        let dialed = dial(&mut one, target.local_addr().expect("bound")).await;

        assert_ne!(dialed.0.local_addr().expect("connected").port(), first.port());
    }
}
