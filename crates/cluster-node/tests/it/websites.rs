//! The gateway as a web server: subdomains, DNSLink, `_redirects`, service workers, and what browsers and players send.

use crate::gateway::{Answer, Content, Served, V1, parse, serve_with};
use cluster_component::ports::Block;
use cluster_embedded::EmbeddedConfig;
use cluster_gateway::GatewayOptions;
use cluster_types::Cid;
use dag::pb::{Attributes, Kind, Link, Node, UnixFs};
use dag::tree::Directory;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

const RULES: &str = "/old/* /new/:splat 302\n/gone /sorry.html 410\n/app/* / 200\n";

/// Starts a DNS server that has one TXT record, for `_dnslink.my-site.test`, with a TTL of 40 s. Returns its address.
async fn name_server(text: String) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let address = socket.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        let mut query = [0; 1_500];
        while let Ok((_, from)) = socket.recv_from(&mut query).await {
            // The header has 12 bytes. The name ends with a zero, and the type and the class follow.
            let question = &query[12..17 + query[12..].iter().position(|byte| *byte == 0).expect("a name")];
            let is_known = question.starts_with(b"\x08_dnslink\x07my-site\x04test\0");
            let header = [0x81, if is_known { 0x80 } else { 0x83 }, 0, 1, 0, u8::from(is_known), 0, 0, 0, 0];
            let mut answer = [&query[..2], &header, question].concat();
            if is_known {
                let length = u8::try_from(text.len()).expect("short");
                answer.extend(
                    [0xc0, 12, 0, 16, 0, 1, 0, 0, 0, 40, 0, length + 1, length].into_iter().chain(text.bytes()),
                );
            }
            socket.send_to(&answer, from).await.expect("sent");
        }
    });
    address
}

/// Serves a website as `my-site.test`, and at subdomains of `gw.test`. Returns its CID too.
async fn website() -> (Served, Cid) {
    let (mut content, mut tree) = (Content(Vec::new()), Directory::default());
    for (name, text) in
        [("index.html", "home"), ("sorry.html", "sorry"), ("sw.js", ""), ("docs/a", "a"), ("_redirects", RULES)]
    {
        tree.put(&format!("top/www/{name}"), content.file(text.as_bytes(), V1)).expect("put");
    }
    let mut site = None;
    let mut out = |block: dag::Block| content.0.push(Block::claimed(Cid(block.cid), block.data));
    let mut note = |path: &str, entry: dag::tree::Entry| site = site.or((path == "top/www").then_some(entry.cid));
    let top = tree.finish_entry("top", V1, &mut out, &mut note).expect("finished").expect("there").cid;
    let dnslink_servers = vec![name_server(format!("dnslink=/ipfs/{top}/www")).await];
    let options = GatewayOptions { domains: vec!["gw.test".into()], dnslink: true, ..Default::default() };
    let served = serve_with(content, EmbeddedConfig { dnslink_servers, ..EmbeddedConfig::default() }, options).await;
    (served, Cid(site.expect("it was made")))
}

async fn get(served: &Served, host: &str, path: &str, header: &str) -> Answer {
    let mut stream = TcpStream::connect(&served.address).await.expect("connected");
    let header = if header.is_empty() { String::new() } else { format!("{header}\r\n") };
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{header}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await.expect("answered");
    parse(&bytes)
}

/// The status, and the location or else the body.
fn outcome(answer: &Answer) -> (u64, String) {
    (
        answer.status,
        answer.headers.get("location").cloned().unwrap_or_else(|| String::from_utf8_lossy(&answer.body).into()),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_website_works_at_each_of_its_host_names_and_serves_no_other_root() {
    let (served, site) = website().await;
    let hosts = [
        &format!("{site}.ipfs.gw.test"),
        &format!("{site}.ipfs.localhost:80"),
        "my--site-test.ipns.gw.test",
        "my-site.test",
    ];

    for host in hosts {
        for (path, status, text) in [
            ("/", 200, "home"),
            ("//docs?x", 301, "/docs/?x"),
            ("/old/a%20b?x=1", 302, "/new/a%20b?x=1"),
            ("/gone", 410, "sorry"),
            ("/app/some/page", 200, "home"),
        ] {
            assert_eq!(outcome(&get(&served, host, path, "").await), (status, text.into()), "{host}{path}");
        }
        assert_eq!(get(&served, host, "/sw.js", "Service-Worker: script").await.status, 200);
        for path in ["/ipfs/bafkqaaa", "/../bafkqaaa", "/%2e%2e%2f%2e%2e/ipfs/bafkqaaa", "/../www/index.html"] {
            assert_eq!(get(&served, host, path, "").await.status, 404, "{host}{path}");
        }
    }
    served.tasks.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_are_redirected_only_at_configured_domains_and_have_no_rules() {
    let (served, site) = website().await;
    let path = format!("/ipfs/{site}/docs/a");

    let redirected = get(&served, "gw.test", &path, "X-Forwarded-Proto: https").await;
    assert_eq!(outcome(&redirected), (301, format!("https://{site}.ipfs.gw.test/docs/a")));
    for host in ["localhost:8080", "127.0.0.1", "other.test"] {
        assert_eq!(outcome(&get(&served, host, &path, "").await), (200, "a".into()), "{host}");
        assert_eq!(get(&served, host, &format!("/ipfs/{site}/gone"), "").await.status, 404);
        assert!(outcome(&get(&served, host, "/", "").await).1.contains("/ipfs/<CID>"));
    }
    for (below, status) in [("", 400), ("/sw.js", 200)] {
        assert_eq!(get(&served, "x", &format!("/ipfs/{site}{below}"), "Service-Worker: script").await.status, status);
    }
    served.tasks.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn content_under_a_name_is_cached_no_longer_than_the_name() {
    let (served, _) = website().await;

    let answer = get(&served, "x", "/ipns/my-site.test/docs/a", "").await;

    let seconds = answer.headers["cache-control"].strip_prefix("public, max-age=").and_then(|age| age.parse().ok());
    assert!(seconds.is_some_and(|seconds: u64| seconds <= 40), "{:?}", answer.headers);
    assert_eq!(get(&served, "x", "/ipns/unknown.test/", "").await.status, 404);
    served.tasks.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_in_a_tunnel_are_answered_by_the_gateway_itself() {
    let (served, site) = website().await;
    let mut stream = TcpStream::connect(&served.address).await.expect("connected");
    let host = format!("{site}.ipfs.gw.test:80");
    let requests = format!("CONNECT {host} HTTP/1.1\r\n\r\nGET http://{host}/ HTTP/1.1\r\nConnection: close\r\n\r\n");

    stream.write_all(requests.as_bytes()).await.expect("sent");
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await.expect("answered");

    let tunnel = parse(&bytes);
    assert_eq!((tunnel.status, outcome(&parse(&tunnel.body))), (200, (200, "home".into())));
    served.tasks.stop().await;
}

/// Adds a dag-pb node.
fn node(content: &mut Content, unixfs: &UnixFs, links: &[(&str, Cid)]) -> Cid {
    let links = links.iter().map(|(name, cid)| Link { cid: cid.0, name: (*name).to_owned(), tsize: 0 }).collect();
    let block = Node { links, data: unixfs.encode() }.encode();
    let cid = Cid(V1.cid(dag::DAG_PB, &block));
    content.0.push(Block::claimed(cid, block));
    cid
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_times_empty_files_and_plain_nodes_are_served_as_by_kubo() {
    const DATE: &str = "Sun, 09 Sep 2001 01:46:40 GMT";
    const PLAIN: &str = "QmdfTbBqBPQ7VNxZEYEj14VmRuZBkqFbiwReogJgS1zR1n";
    let mut content = Content(vec![Block::claimed(PLAIN.parse().expect("a CID"), Vec::new().into())]);
    let attributes = Attributes { mode: 0, mtime: Some((1_000_000_000, 5)) };
    let file = node(&mut content, &UnixFs { attributes, ..UnixFs::new(Kind::File) }, &[]);
    let served = serve_with(content, EmbeddedConfig::default(), GatewayOptions::default()).await;
    let ask = async |path: &str, header: &str| get(&served, "x", &format!("/ipfs/{path}"), header).await;

    let whole = ask(&file.to_string(), "Range: bytes=0-").await;
    assert_eq!((whole.status, whole.headers["last-modified"].as_str()), (200, DATE));
    assert_eq!(ask(&file.to_string(), &format!("If-Modified-Since: {DATE}")).await.status, 304);
    assert_eq!(ask(&file.to_string(), "If-Modified-Since: Sun, 09 Sep 2001 01:46:39 GMT").await.status, 200);

    let car = ask(&format!("{PLAIN}?dag-scope=entity"), "Accept: application/vnd.ipld.car; version=\"1\"").await;
    let location = format!("/ipfs/{PLAIN}?car-version=1&dag-scope=entity&format=car");
    assert_eq!((car.status, &car.headers["content-location"]), (200, &location));
    assert_eq!(ask(&format!("{PLAIN}?format=tar"), "").await.status, 406);
    served.tasks.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tar_file_has_no_entries_that_would_be_unpacked_elsewhere() {
    let mut content = Content(Vec::new());
    let file = node(&mut content, &UnixFs::new(Kind::File), &[]);
    let link = node(&mut content, &UnixFs { data: "/etc".into(), ..UnixFs::new(Kind::Symlink) }, &[]);
    let cases = [(vec![("a/b", file)], 200), (vec![("../b", file)], 500), (vec![("a", link), ("a/b", file)], 500)];
    let cases = cases.map(|(links, status)| (node(&mut content, &UnixFs::new(Kind::Directory), &links), status));
    let served = serve_with(content, EmbeddedConfig::default(), GatewayOptions::default()).await;

    for (directory, status) in cases {
        assert_eq!(get(&served, "x", &format!("/ipfs/{directory}?format=tar"), "").await.status, status);
    }
    served.tasks.stop().await;
}
