//! The node finds providers at a router, and fetches from gateways. Both are small servers of the test.

use crate::support::{bytes, file, put, read, recursive};
use crate::swarm::{Member, open_to_others};
use cluster_component::ports::Block;
use cluster_embedded::{Dht, SwarmConfig};
use cluster_testkit::eventually;
use cluster_types::Cid;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The status with further lines of the head, and the body.
type Answer = (String, Vec<u8>);

struct Server {
    address: SocketAddr,
    connections: Arc<AtomicUsize>,
}

impl Server {
    fn start(ip: &str, answer: impl Fn(&str) -> Answer + Send + 'static) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("a port");
        let server = Self { address: listener.local_addr().expect("bound"), connections: Arc::default() };
        let connections = Arc::clone(&server.connections);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                connections.fetch_add(1, Ordering::SeqCst);
                let head = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head: Vec<String> = head.collect();
                let (status, body) = answer(head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default());
                let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
                let _the_node_may_be_gone = stream.write_all(&[head.into_bytes(), body].concat());
            }
        });
        server
    }

    fn gateway(ip: &str, blocks: Vec<Block>) -> Self {
        Self::start(ip, move |path| match blocks.iter().find(|block| path.contains(&version_1(&block.cid))) {
            Some(block) => ("200 OK".into(), block.data.to_vec()),
            None => ("404 Not Found".into(), Vec::new()),
        })
    }

    fn redirecting(to: &Self) -> Self {
        let to = to.address;
        Self::start("127.0.0.1", move |path| (format!("302 Found\r\nLocation: http://{to}{path}"), Vec::new()))
    }

    fn record(&self) -> Value {
        json!({"Schema": "peer", "Addrs": [format!("/ip4/{}/tcp/{}/http", self.address.ip(), self.address.port())]})
    }

    fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

fn version_1(cid: &Cid) -> String {
    cid::Cid::new_v1(cid.codec(), *cid.hash()).to_string()
}

/// Starts a node whose router knows only the providers of this root.
async fn node(root: Cid, providers: Vec<Value>, origin_networks: &[&str]) -> Member {
    let router =
        Server::start("127.0.0.1", move |path| match path == format!("/routing/v1/providers/{}", version_1(&root)) {
            true => ("200 OK".into(), json!({"Providers": providers}).to_string().into()),
            false => ("404 Not Found".into(), Vec::new()),
        });
    let routers = vec![format!("http://{}", router.address)];
    let origin_networks = origin_networks.iter().map(ToString::to_string).collect();
    Member::start(SwarmConfig { routers, origin_networks, dht: Dht::Off, ..open_to_others() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_resumes_at_a_peer_that_a_router_names_only_for_its_root() {
    let (content, holder) = (bytes(1, 20_000), Member::start(open_to_others()).await);
    let (root, blocks) = file(&content);
    put(&holder.made.node, &blocks).await;
    let record = json!({"Schema": "peer", "ID": holder.id().await, "Addrs": [holder.address().await.to_string()]});
    let node = node(root, vec![record], &[]).await;
    put(&node.made.node, &Vec::from_iter(blocks.into_iter().filter(|block| block.cid == root))).await;

    node.pin(&recursive(root)).await.expect("fetched");

    assert_eq!(read(&node.made.node, root).await, content);
}

#[tokio::test(flavor = "multi_thread")]
async fn content_arrives_over_http_although_other_gateways_lie_lack_it_or_are_busy() {
    let content = bytes(2, 100_000);
    let (root, blocks) = file(&content);
    let liar = Server::start("127.0.0.1", |_| ("200 OK".into(), b"other bytes".to_vec()));
    let busy = Server::start("127.0.0.1", |_| ("429 Too Many Requests\r\nRetry-After: 300".into(), Vec::new()));
    let (empty, holder) = (Server::gateway("127.0.0.1", Vec::new()), Server::gateway("127.0.0.1", blocks));
    let records = [&liar, &busy, &empty, &Server::redirecting(&holder)].map(Server::record);
    let node = node(root, records.into(), &["127.0.0.0/8"]).await;

    node.pin(&recursive(root)).await.expect("fetched");

    assert_eq!(read(&node.made.node, root).await, content);
    assert_eq!(busy.connections(), 1);
}

/// Only Linux has all of 127.0.0.0/8 without further setup.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_private_gateway_is_reached_neither_by_its_address_nor_by_a_name_nor_by_a_redirect() {
    let (root, blocks) = file(&bytes(3, 100));
    let private = Server::gateway("127.0.0.1", blocks);
    let to = private.address;
    let redirecting =
        Server::start("127.0.0.2", move |path| (format!("302 Found\r\nLocation: http://{to}{path}"), Vec::new()));
    let last = Server::gateway("127.0.0.2", Vec::new());
    let named = json!({"Schema": "peer", "Addrs": [format!("/dns4/localhost/tcp/{}/http", to.port())]});
    let node = node(root, vec![private.record(), named, redirecting.record(), last.record()], &["127.0.0.2"]).await;
    let pin = recursive(root);

    tokio::select! {
        pinned = node.pin(&pin) => panic!("{pinned:?}"),
        () = eventually("all gateways were tried", || last.connections() > 0) => {}
    }

    assert_eq!((private.connections(), redirecting.connections()), (0, 1));
}
