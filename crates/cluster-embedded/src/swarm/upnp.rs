//! Asks the router to forward the node's ports, by UPnP (`WANIPConnection` and `WANPPPConnection`).
//!
//! libp2p has this too, but with a library whose licence this project does not use.

use super::{Command, Shared, lock};
use bytes::Bytes;
use cluster_transport::{Kind, is_relayed, kind};
use cluster_types::Multiaddr;
use http::{Request, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use libp2p::multiaddr::Protocol;
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Where routers listen for searches.
const ROUTERS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 255, 255, 250)), 1900);

/// How long the router keeps a port, and how often that is renewed. After a stop, the lease runs out.
const LEASE_SECONDS: u32 = 3_600;
const RENEW_EVERY: Duration = Duration::from_secs(20 * 60);

/// The timeout for finding the router and forwarding all ports.
const ATTEMPT_MAX: Duration = Duration::from_secs(15);

/// The largest answer of a router. Descriptions have a few KiB.
const ANSWER_BYTES_MAX: usize = 256 << 10;

type Failure = Box<dyn Error + Send + Sync>;

/// Keeps the ports forwarded while the node is in the public network, and has no public address on its machine.
pub(super) async fn keep_forwarding(shared: Arc<Shared>, orders: mpsc::Sender<Command>) {
    let mut forwarded: Vec<Multiaddr> = Vec::new();
    loop {
        let own = lock(&shared.addresses).clone();
        // Many peers cannot reach an address in IPv6.
        let is_public =
            |at: &Multiaddr| kind(at) == Kind::Public && !matches!(at.iter().next(), Some(Protocol::Ip6(_)));
        let is_direct = |at: &Multiaddr| is_public(at) && !is_relayed(at) && !forwarded.contains(at);
        let has_private = own.iter().any(|at| kind(at) == Kind::Private);
        if shared.gate.is_strict() && has_private && !own.iter().any(is_direct) {
            let attempt =
                timeout(ATTEMPT_MAX, forward(ROUTERS, &own)).await.unwrap_or_else(|_| Err("no router answered".into()));
            forwarded = attempt
                .inspect_err(|error| tracing::debug!(%error, "cannot forward ports by UPnP"))
                .unwrap_or_default();
            let _stopped = orders.send(Command::Forwarded(forwarded.clone())).await;
        }
        sleep(RENEW_EVERY).await;
    }
}

/// Forwards the ports of those addresses that are in the router's network. Returns their public forms.
async fn forward(routers: SocketAddr, own: &[Multiaddr]) -> Result<Vec<Multiaddr>, Failure> {
    let router = Router::find(routers).await?;
    let public: IpAddr = text_of(&router.call("GetExternalIPAddress", "").await?, "NewExternalIPAddress")?.parse()?;
    if kind(&public.into()) != Kind::Public {
        return Err(format!("the router is behind another one, at {public}").into());
    }
    let mut forwarded = Vec::new();
    for address in own.iter().filter(|address| address.iter().next() == Some(router.own_ip.into())) {
        let (protocol, port) = match address.iter().nth(1) {
            Some(Protocol::Tcp(port)) => ("TCP", port),
            Some(Protocol::Udp(port)) => ("UDP", port),
            _ => continue,
        };
        // Some routers support only leases without an end.
        if router.add(protocol, port, LEASE_SECONDS).await.is_ok() || router.add(protocol, port, 0).await.is_ok() {
            forwarded.extend(address.replace(0, |_| Some(public.into())));
        }
    }
    Ok(forwarded)
}

struct Router {
    at: SocketAddr,
    /// The address of this machine in the router's network.
    own_ip: IpAddr,
    service: String,
    /// The path to which calls are posted.
    control: String,
}

impl Router {
    async fn find(routers: SocketAddr) -> Result<Self, Failure> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
        let search = "M-SEARCH * HTTP/1.1\r\nHOST: 239.255.255.250:1900\r\nMAN: \"ssdp:discover\"\r\nMX: 2\r\n\
                      ST: urn:schemas-upnp-org:device:InternetGatewayDevice:1\r\n\r\n";
        socket.send_to(search.as_bytes(), routers).await?;
        let mut answer = [0; 2_048];
        loop {
            let (length, from) = socket.recv_from(&mut answer).await?;
            match Self::described(&String::from_utf8_lossy(&answer[..length]), from.ip()).await {
                Ok(router) => return Ok(router),
                Err(error) => tracing::debug!(%from, %error, "ignoring a UPnP device"),
            }
        }
    }

    /// Reads the description that an answer names. Only the device that has answered is asked, whatever host it names.
    async fn described(answer: &str, ip: IpAddr) -> Result<Self, Failure> {
        let mut headers = answer.lines().filter_map(|line| line.split_once(':'));
        let (_, location) =
            headers.find(|(name, _)| name.eq_ignore_ascii_case("location")).ok_or("it has no location")?;
        let location: Uri = location.trim().parse()?;
        let at = SocketAddr::new(ip, location.port_u16().unwrap_or(80));
        let path = |uri: &Uri| uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let (description, own_ip) = exchange(at, Request::get(path(&location)), String::new()).await?;
        let description = roxmltree::Document::parse(&description)?;
        let mut services = description.descendants().filter_map(|node| {
            let field =
                |name: &str| Some(node.children().find(|child| child.tag_name().name() == name)?.text()?.trim());
            Some((field("serviceType")?, field("controlURL")?))
        });
        let forwards = |(service, _): &(&str, &str)| {
            service.contains(":WANIPConnection:") || service.contains(":WANPPPConnection:")
        };
        let (service, control) = services.find(forwards).ok_or("it forwards no ports")?;
        let control = if control.contains("://") {
            path(&control.parse()?)
        } else {
            format!("/{}", control.trim_start_matches('/'))
        };
        Ok(Self { at, own_ip, service: service.to_owned(), control })
    }

    async fn add(&self, protocol: &str, port: u16, lease_seconds: u32) -> Result<String, Failure> {
        let arguments = format!(
            "<NewRemoteHost></NewRemoteHost><NewExternalPort>{port}</NewExternalPort><NewProtocol>{protocol}</NewProtocol>\
             <NewInternalPort>{port}</NewInternalPort><NewInternalClient>{}</NewInternalClient><NewEnabled>1</NewEnabled>\
             <NewPortMappingDescription>ipfs-cluster</NewPortMappingDescription><NewLeaseDuration>{lease_seconds}</NewLeaseDuration>",
            self.own_ip
        );
        self.call("AddPortMapping", &arguments).await
    }

    async fn call(&self, action: &str, arguments: &str) -> Result<String, Failure> {
        let Self { at, service, control, .. } = self;
        let body = format!(
            "<?xml version=\"1.0\"?><s:Envelope xmlns:s=\"http://schemas.xmlsoap.org/soap/envelope/\" \
             s:encodingStyle=\"http://schemas.xmlsoap.org/soap/encoding/\"><s:Body>\
             <u:{action} xmlns:u=\"{service}\">{arguments}</u:{action}></s:Body></s:Envelope>"
        );
        let head = Request::post(control).header("content-type", "text/xml; charset=\"utf-8\"");
        Ok(exchange(*at, head.header("soapaction", format!("\"{service}#{action}\"")), body).await?.0)
    }
}

/// Sends a request. Returns the answer, and the address from which it was sent.
async fn exchange(at: SocketAddr, head: http::request::Builder, body: String) -> Result<(String, IpAddr), Failure> {
    let request =
        head.header("host", at.to_string()).header("connection", "close").body(Full::new(Bytes::from(body)))?;
    let socket = TcpStream::connect(at).await?;
    let own_ip = socket.local_addr()?.ip();
    let (mut sender, connection) =
        hyper::client::conn::http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(socket)).await?;
    let answer = async move {
        let response = sender.send_request(request).await?;
        if !response.status().is_success() {
            return Err(format!("the router answered with status {}", response.status()).into());
        }
        Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await
    };
    let (answer, _closed) = tokio::join!(answer, connection);
    Ok((String::from_utf8_lossy(&answer?.to_bytes()).into_owned(), own_ip))
}

fn text_of(xml: &str, name: &str) -> Result<String, Failure> {
    let document = roxmltree::Document::parse(xml)?;
    let text = document.descendants().find(|node| node.tag_name().name() == name).and_then(|node| node.text());
    Ok(text.ok_or_else(|| format!("the answer has no {name}"))?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Answers as a router that grants only leases without an end. Returns the calls that it has accepted.
    async fn route(searches: UdpSocket) -> Vec<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_, from) = searches.recv_from(&mut [0; 512]).await.unwrap();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nLocation: http://router.test:{}/d\r\n\r\n",
            listener.local_addr().unwrap().port()
        );
        searches.send_to(answer.as_bytes(), from).await.unwrap();
        let mut accepted = Vec::new();
        while accepted.len() < 2 {
            let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !(request.starts_with(b"GET") && request.ends_with(b"\r\n\r\n")
                || request.ends_with(b"</s:Envelope>"))
            {
                request.push(socket.read_u8().await.unwrap());
            }
            let request = String::from_utf8(request).unwrap();
            let answer = match request.split_once("\r\n\r\n").unwrap().1 {
                "" => {
                    "200 OK\r\n\r\n<r><service><serviceType>u:WANIPConnection:1</serviceType><controlURL>c</controlURL></service></r>"
                }
                call if call.contains("GetExternal") => {
                    "200 OK\r\n\r\n<NewExternalIPAddress>192.0.2.7</NewExternalIPAddress>"
                }
                call if text_of(call, "NewLeaseDuration").unwrap() != "0" => "500 No\r\n\r\n",
                call => {
                    accepted.push(
                        ["NewProtocol", "NewInternalClient", "NewInternalPort"]
                            .map(|name| text_of(call, name).unwrap())
                            .join(" "),
                    );
                    "200 OK\r\n\r\n"
                }
            };
            socket.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
        }
        accepted
    }

    #[tokio::test]
    async fn the_ports_in_the_network_of_the_router_are_forwarded() {
        let searches = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<Multiaddr>>();
        let own = parse(&["/ip4/127.0.0.1/tcp/4001", "/ip4/172.17.0.1/tcp/4001", "/ip4/127.0.0.1/udp/4002/quic-v1"]);

        let (forwarded, accepted) = tokio::join!(forward(searches.local_addr().unwrap(), &own), route(searches));

        assert_eq!(forwarded.unwrap(), parse(&["/ip4/192.0.2.7/tcp/4001", "/ip4/192.0.2.7/udp/4002/quic-v1"]));
        assert_eq!(accepted, ["TCP 127.0.0.1 4001", "UDP 127.0.0.1 4002"]);
    }
}
