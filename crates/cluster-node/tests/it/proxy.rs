//! The IPFS proxy of a complete peer.

use cluster_node::choice::ConnectorChoice;
use cluster_node::config::{Configuration, EmbeddedConfig, IpfsHttpConfig, IpfsProxyConfig};
use cluster_node::folder::Folder;
use cluster_node::identity::Identity;
use cluster_node::node::Node;
use cluster_testkit::RealKubo;
use cluster_testkit::kubo::{FakeKubo, Scripted};
use cluster_types::Multiaddr;
use multiaddr::Protocol;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ANY_PORT: &str = "/ip4/127.0.0.1/tcp/0";

const ONE: &str = "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4";
const TWO: &str = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy";
const THREE: &str = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";

/// Sends a command and returns its answer, which must be one JSON value. With HTTP/1.0, answers have no chunks.
async fn post(proxy: &Multiaddr, command: &str, form: &str) -> Value {
    let answer = exchange(proxy, command, "", form).await;
    let (_, body) = answer.split_once("\r\n\r\n").expect("a head");
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{command}: {error}: {answer}"))
}

/// Sends a command with more lines of headers, and returns the whole answer.
async fn exchange(proxy: &Multiaddr, command: &str, headers: &str, form: &str) -> String {
    let head = format!("POST /api/v0/{command} HTTP/1.0\r\n{headers}Content-Length: {}\r\n", form.len());
    send(proxy, &head, form).await
}

/// Sends a request that begins with these lines, and returns the whole answer.
async fn send(proxy: &Multiaddr, head: &str, form: &str) -> String {
    let port = proxy.iter().find_map(|part| if let Protocol::Tcp(port) = part { Some(port) } else { None });
    let mut stream = TcpStream::connect(("127.0.0.1", port.expect("a port"))).await.expect("it listens");
    let request =
        format!("{head}Host: x\r\nConnection: close\r\nContent-Type: multipart/form-data; boundary=b\r\n\r\n{form}");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    // After the last chunk, the connection stays open while the body of the request is incomplete.
    while !(answer.contains("\r\n0\r\n") && answer.ends_with("\r\n\r\n")) {
        let mut piece = Vec::new();
        if stream.read_buf(&mut piece).await.expect("an answer") == 0 {
            break;
        }
        answer.push_str(&String::from_utf8_lossy(&piece));
    }
    answer
}

/// A form with one part.
fn form(name: &str, content: &str) -> String {
    format!("--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n{content}\r\n--b--\r\n")
}

async fn start(home: &tempfile::TempDir, connector: ConnectorChoice) -> Node {
    start_with(home, connector, IpfsProxyConfig::default()).await
}

async fn start_with(home: &tempfile::TempDir, connector: ConnectorChoice, mut proxy: IpfsProxyConfig) -> Node {
    proxy.listen_multiaddress.0 = vec![ANY_PORT.into()];
    if let ConnectorChoice::IpfsHttp(daemon) = &connector
        && proxy.node_multiaddress == IpfsProxyConfig::default().node_multiaddress
    {
        proxy.node_multiaddress.clone_from(&daemon.node_multiaddress);
    }
    let mut configuration =
        Configuration { restapi: None, ipfsproxy: Some(proxy), pinsvcapi: None, connector, ..Configuration::new() };
    configuration.cluster.listen_multiaddress.0 = vec![ANY_PORT.into()];
    let identity = Identity::generate().expect("an identity");
    Node::start(configuration, identity, Folder::new(home.path())).await.expect("started")
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_daemon_imports_or_links_is_pinned_in_the_cluster() {
    let (home, kubo) = (tempfile::tempdir().expect("a folder"), FakeKubo::start());
    let daemon = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
    let node = start(&home, ConnectorChoice::IpfsHttp(daemon)).await;
    let proxy = node.api_addresses()[0].clone();
    let script = |command: &str, body: &Value| {
        let answer = Scripted { status: 200, headers: Vec::new(), body: body.to_string().into() };
        kubo.world().scripted.insert(format!("POST /api/v0/{command}"), answer);
    };

    for (cid, error) in [(ONE, ""), (TWO, "a block is missing")] {
        let root = json!({ "Root": { "Cid": { "/": cid }, "PinErrorMsg": error } });
        script("dag/import", &root);
        assert_eq!(post(&proxy, "dag/import", &form("car", "")).await, root);
    }
    assert_eq!(post(&proxy, "pin/ls", "").await, json!({ "Keys": { ONE: { "Type": "recursive" } } }));

    script(&format!("files/cp?arg=/ipfs/{THREE}&arg=%2Fdocs%2Fa%26b"), &Value::Null);
    let added = post(&proxy, "add?to-files=/docs/&cid-version=1", &form("a&b", "")).await;
    assert_eq!((&added["Hash"], kubo.world().scripted.len()), (&json!(THREE), 0));
    let refused = post(&proxy, "add?to-files=/none/&stream-channels=false", &form("a", "")).await;
    assert_eq!(refused["Message"], "to-files: 404 page not found");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_is_asked_for_indirect_pins_and_for_the_defaults_of_add() {
    let (home, kubo) = (tempfile::tempdir().expect("a folder"), FakeKubo::start());
    let daemon = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
    let config = IpfsProxyConfig { node_import_defaults: true, ..IpfsProxyConfig::default() };
    let node = start_with(&home, ConnectorChoice::IpfsHttp(daemon), config).await;
    let proxy = node.api_addresses()[0].clone();
    let script = |command: &str, status: u16, rows: &[Value]| {
        let body = rows.iter().map(|row| format!("{row}\n")).collect::<String>().into();
        kubo.world().scripted.insert(format!("POST /api/v0/{command}"), Scripted { status, headers: Vec::new(), body });
    };
    let add = async |import: Value| {
        script("config?arg=Import", 200, &[json!({ "Key": "Import", "Value": import })]);
        post(&proxy, "add?w&stream-channels=false&pin=false", &form("a", "")).await
    };

    let plain = add(json!({ "CidVersion": 1 })).await;
    let sharded = add(json!({ "CidVersion": 1, "UnixFSHAMTDirectorySizeThreshold": "1B" })).await;
    assert_eq!([&plain[0]["Hash"], &sharded[0]["Hash"]], [THREE, THREE]);
    assert_ne!(plain[1]["Hash"], sharded[1]["Hash"]);
    script("config?arg=Internal.UnixFSShardingSizeThreshold", 200, &[json!({ "Value": "1B" })]);
    assert_eq!(add(json!({ "CidVersion": 1 })).await, sharded, "the earlier key counts too");

    let root = plain[1]["Hash"].as_str().expect("a CID");
    post(&proxy, &format!("pin/add?arg={root}"), "").await;
    let indirect = async |status: u16, rows: &[Value]| {
        script(&format!("refs?arg={root}&recursive=true&unique=true&offline=true"), status, rows);
        post(&proxy, "pin/ls?type=indirect", "").await
    };
    let missing = format!("block was not found locally (offline): ipld: could not find {TWO}");
    let partly = [json!({ "Ref": THREE, "Err": "" }), json!({ "Ref": "", "Err": missing })];
    assert_eq!(indirect(200, &partly).await, json!({ "Keys": { THREE: { "Type": "indirect" } } }));
    assert_eq!(indirect(500, &[json!({ "Message": missing })]).await, json!({ "Keys": {} }));
    assert_eq!(indirect(200, &[json!({ "Ref": "", "Err": "disk failed" })]).await["Message"], "disk failed");

    script(&format!("resolve?arg=%2Fipfs%2F{root}%2Fb"), 500, &[json!({ "Message": "no link named b" })]);
    assert_eq!(post(&proxy, &format!("pin/ls?arg={root}/b"), "").await["Message"], "no link named b");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_arguments_and_options_of_kubo_commands_are_used() {
    let home = tempfile::tempdir().expect("a folder");
    let embedded = EmbeddedConfig { gateway_multiaddress: String::new(), ..EmbeddedConfig::default() };
    let node = start(&home, ConnectorChoice::Embedded(embedded)).await;
    let proxy = node.api_addresses()[0].clone();
    let ask = async |command: String| post(&proxy, &command, "").await;
    let both = json!({ "Pins": [ONE, TWO] });
    let named = json!({ "Type": "direct", "Name": "my pins" });
    let both_named = json!({ "Keys": { ONE: &named, TWO: &named } });

    assert_eq!(ask(format!("pin/add?arg={ONE}&arg={TWO}&recursive=false&name=my+pins")).await, both);
    assert_eq!(ask(format!("pin/add?arg={THREE}")).await, json!({ "Pins": [THREE] }));

    let recursive = json!({ "Keys": { THREE: { "Type": "recursive" } } });
    assert_eq!(ask("pin/ls?type=direct&names=true".into()).await, both_named);
    assert_eq!(ask("pin/ls?type=recursive".into()).await, recursive);
    assert_eq!(ask("pin/ls?type=indirect".into()).await, json!({ "Keys": {} }));
    assert_eq!(ask(format!("pin/ls?arg={ONE}&arg={TWO}&name=pin")).await, both_named);
    for (command, words) in [
        (format!("pin/ls?arg={THREE}&arg={ONE}&type=recursive"), format!("path '{ONE}' is not pinned")),
        ("pin/ls?type=loud".into(), "invalid type 'loud'".into()),
        (format!("pin/rm?arg={THREE}&recursive=false"), format!("{THREE} is pinned recursively")),
    ] {
        let refused = ask(command).await;
        assert!(refused["Message"].as_str().is_some_and(|text| text.contains(&words)), "{refused}");
    }

    assert_eq!(ask(format!("pin/rm?arg={ONE}&arg={TWO}")).await, both);
    assert_eq!(ask("pin/ls".into()).await, recursive);
    // `ipfs pin add < list` sends the first line in the query, and the others in the body.
    assert_eq!(post(&proxy, &format!("pin/add?arg={ONE}"), &form("stdin", &format!("{TWO}\n"))).await, both);
    assert_eq!(post(&proxy, &format!("pin/rm?arg={ONE}"), &form("stdin", &format!("{TWO}\r\n"))).await, both);

    let options = "add?hash=blake3&pin-name=greeting&stream-channels=false";
    let added = post(&proxy, options, &form("f", "hello")).await;
    let cid = added[0]["Hash"].as_str().expect("it is added");
    let greeting = json!({ "Keys": { cid: { "Type": "recursive", "Name": "greeting" } } });
    assert_eq!(ask("pin/ls?name=greeting".into()).await, greeting);

    let wrapped = post(&proxy, &format!("{options}&wrap-with-directory=true"), &form("f", "hello")).await;
    let folder = wrapped[1]["Hash"].as_str().expect("it is added");
    assert_eq!(ask(format!("pin/ls?arg=/ipfs/{folder}/f&names=true")).await, greeting);
    assert_eq!(ask(format!("pin/ls?arg={folder}/f&names=true")).await, greeting);
    node.stop().await;
}

/// Starts a peer with a fake daemon. Returns the address of its proxy too.
async fn with_daemon(home: &tempfile::TempDir, config: IpfsProxyConfig) -> (FakeKubo, Node, Multiaddr) {
    let kubo = FakeKubo::start();
    let daemon = IpfsHttpConfig { node_multiaddress: kubo.multiaddr(), ..IpfsHttpConfig::default() };
    let node = start_with(home, ConnectorChoice::IpfsHttp(daemon), config).await;
    let proxy = node.api_addresses()[0].clone();
    (kubo, node, proxy)
}

fn script(kubo: &FakeKubo, request: &str, status: u16, body: &str) {
    let answer = Scripted { status, headers: Vec::new(), body: body.to_owned().into() };
    kubo.world().scripted.insert(request.to_owned(), answer);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_waits_for_its_content_only_like_kubo_and_stays_in_the_pinset() {
    for like_kubo in [false, true] {
        let home = tempfile::tempdir().expect("a folder");
        let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig { like_kubo, ..Default::default() }).await;
        kubo.world().missing.insert(TWO.to_owned());

        let answer = post(&proxy, &format!("pin/add?arg={TWO}&timeout=3s"), "").await;

        match like_kubo {
            true => assert_eq!(answer["Message"], "context deadline exceeded"),
            false => assert_eq!(answer, json!({ "Pins": [TWO] })),
        }
        assert_eq!(post(&proxy, "pin/ls?type=recursive", "").await["Keys"][TWO]["Type"], "recursive");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_like_kubo_reports_failed_pins_and_lists_indirect_ones_by_default() {
    const ROOT: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    let home = tempfile::tempdir().expect("a folder");
    let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig { like_kubo: true, ..Default::default() }).await;

    assert_eq!(post(&proxy, &format!("pin/add?arg={ROOT}"), "").await, json!({ "Pins": [ROOT] }));
    assert!(kubo.world().recursive.contains(ROOT));
    let refs = format!("POST /api/v0/refs?arg={ROOT}&recursive=true&unique=true&offline=true");
    script(&kubo, &refs, 200, &json!({ "Ref": ONE }).to_string());
    let all = json!({ "Keys": { ROOT: { "Type": "recursive" }, ONE: { "Type": "indirect" } } });
    assert_eq!(post(&proxy, "pin/ls", "").await, all);

    kubo.world().refuse_pins = Some("the disk is full".into());
    assert_eq!(post(&proxy, &format!("pin/add?arg={TWO}"), "").await["Message"], "the disk is full");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_daemon_adds_in_place_is_pinned_in_the_cluster() {
    let home = tempfile::tempdir().expect("a folder");
    let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig::default()).await;
    let add = async |given: &str, passed_on: &str, status: u16, answer: Value| {
        script(&kubo, &format!("POST /api/v0/add?{passed_on}"), status, &answer.to_string());
        assert_eq!(post(&proxy, &format!("add?{given}"), &form("f", "")).await, answer);
    };

    add("nocopy=True&pin-name=big&silent", "nocopy=True&pin=false", 200, json!({ "Name": "f", "Hash": ONE })).await;
    add("pin=False&nocopy", "pin=false&nocopy", 200, json!({ "Name": "f", "Hash": TWO })).await;
    add("nocopy&n", "nocopy&n&pin=false", 200, json!({ "Name": "f", "Hash": THREE })).await;
    add("inline&inline-limit=129", "inline&inline-limit=129&pin=false", 500, json!({ "Message": "too large" })).await;

    let named = json!({ "Keys": { ONE: { "Type": "recursive", "Name": "big" } } });
    assert_eq!(post(&proxy, "pin/ls?names", "").await, named);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_add_with_a_minimum_above_its_maximum_stores_nothing() {
    let home = tempfile::tempdir().expect("a folder");
    let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig::default()).await;

    for kind in ["shard=false", "shard=true", "nocopy=true"] {
        let refused =
            post(&proxy, &format!("add?replication-min=3&replication-max=2&{kind}"), &form("f", "hello")).await;
        assert_eq!(refused["Message"], "cluster.replication_factor_min is larger than max", "{kind}");
    }

    assert!(kubo.world().blocks.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_with_credentials_pins_only_with_the_consent_of_the_daemon() {
    let home = tempfile::tempdir().expect("a folder");
    let config = IpfsProxyConfig { node_authorization: "Bearer peer".into(), ..IpfsProxyConfig::default() };
    let (kubo, node, proxy) = with_daemon(&home, config).await;
    let command = format!("pin/add?arg={ONE}");

    script(&kubo, &format!("OPTIONS /api/v0/{command}"), 401, "who is this");
    let refused = exchange(&proxy, &command, "", "").await;
    assert!(refused.contains(" 401 ") && refused.ends_with("who is this"), "{refused}");
    assert_eq!(post(&proxy, "pin/ls", "").await, json!({ "Keys": {} }));
    node.stop().await;

    for (of_connector, of_proxy) in [("", "Bearer peer"), ("Bearer peer", "")] {
        let (home, unreachable) = (tempfile::tempdir().expect("a folder"), "/unix/nonexistent/api.sock".to_owned());
        let daemon = IpfsHttpConfig {
            node_multiaddress: kubo.multiaddr(),
            node_authorization: of_connector.into(),
            ..Default::default()
        };
        let config = IpfsProxyConfig {
            node_multiaddress: unreachable,
            node_authorization: of_proxy.into(),
            ..Default::default()
        };
        let node = start_with(&home, ConnectorChoice::IpfsHttp(daemon), config).await;
        let refused = exchange(&node.api_addresses()[0], &command, "", "").await;
        assert!(refused.contains(" 502 "), "{refused}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authorizations_of_a_kubo_decide_who_can_use_the_cluster() {
    let allowed = json!({
        "peer": { "AuthSecret": "bearer:peer", "AllowedPaths": ["/api/v0"] },
        "uploads": { "AuthSecret": "bearer:uploads", "AllowedPaths": ["/api/v0/add"] },
    });
    let Some(kubo) = RealKubo::start_with("none", &[("API.Authorizations", &allowed.to_string())]) else { return };
    let (home, node_authorization) = (tempfile::tempdir().expect("a folder"), "Bearer peer".to_owned());
    let config = IpfsProxyConfig {
        node_authorization: node_authorization.clone(),
        node_import_defaults: true,
        ..Default::default()
    };
    let daemon = IpfsHttpConfig { node_multiaddress: kubo.api(), node_authorization, ..IpfsHttpConfig::default() };
    let node = start_with(&home, ConnectorChoice::IpfsHttp(daemon), config).await;
    let proxy = node.api_addresses()[0].clone();

    for (token, command, status) in [
        ("uploads", "add", "200"),
        ("uploads", "pin/ls", "403"),
        ("uploads", "id", "403"),
        ("unknown", "add", "403"),
        ("peer", "pin/ls", "200"),
        ("", "add", "403"),
        ("", "id", "403"),
    ] {
        let header = if token.is_empty() { String::new() } else { format!("Authorization: Bearer {token}\r\n") };
        let answer = exchange(&proxy, command, &header, &form("f", "hello")).await;
        assert_eq!(answer.split(' ').nth(1), Some(status), "{token} {command}: {answer}");
    }
    node.stop().await;
}

/// The JSON lines of an answer.
async fn lines(proxy: &Multiaddr, command: &str) -> Vec<Value> {
    let answer = exchange(proxy, command, "", "").await;
    let (_, body) = answer.split_once("\r\n\r\n").expect("a head");
    body.lines().map(|line| serde_json::from_str(line).expect(&answer)).collect()
}

/// Sends a command over HTTP/1.1, and returns the whole answer with its trailers.
async fn with_trailers(proxy: &Multiaddr, command: &str, form: &str, length: usize) -> String {
    let headers = format!("TE: trailers\r\nContent-Length: {length}\r\n");
    send(proxy, &format!("POST /api/v0/{command} HTTP/1.1\r\n{headers}"), form).await
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_reported_while_a_pin_waits_for_its_content() {
    let home = tempfile::tempdir().expect("a folder");
    let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig { like_kubo: true, ..Default::default() }).await;

    let done = lines(&proxy, &format!("pin/add?arg={ONE}&progress")).await;
    assert_eq!(done.last(), Some(&json!({ "Pins": [ONE] })));

    kubo.world().stuck_pins = Some("{\"Progress\":7,\"Bytes\":900}\n");
    let stuck = with_trailers(&proxy, &format!("pin/add?arg={TWO}&progress=true&timeout=5s"), "", 0).await;
    assert!(stuck.contains(" 200 ") && stuck.contains("{\"Progress\":7,\"Bytes\":900}\n"), "{stuck}");
    assert!(stuck.contains(": context deadline exceeded") && !stuck.contains("Pins"), "{stuck}");

    kubo.world().stuck_pins = None;
    kubo.world().refuse_pins = Some("the disk is full".into());
    let failed = with_trailers(&proxy, &format!("pin/add?arg={THREE}&progress=true"), "", 0).await;
    assert!(failed.contains("the disk is full") && !failed.contains("Pins"), "{failed}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_also_ends_an_add_whose_answer_has_begun() {
    let home = tempfile::tempdir().expect("a folder");
    let (_kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig::default()).await;
    let upload = form("f", "the end of this file never arrives");

    let answer = with_trailers(&proxy, "add?timeout=1s", &upload[..upload.len() - 12], upload.len()).await;

    assert!(answer.contains("context deadline exceeded"), "{answer}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_garbage_collection_lists_no_blocks() {
    let home = tempfile::tempdir().expect("a folder");
    let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig::default()).await;

    for (options, expected) in [("", vec![json!({ "Key": { "/": ONE } })]), ("?silent", Vec::new())] {
        kubo.world().blocks.insert(ONE.to_owned(), "hello world".into());
        assert_eq!(lines(&proxy, &format!("repo/gc{options}")).await, expected);
        assert!(kubo.world().blocks.is_empty());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_garbage_collection_right_after_an_unpin_removes_its_blocks() {
    let home = tempfile::tempdir().expect("a folder");
    let embedded = EmbeddedConfig { gateway_multiaddress: String::new(), ..EmbeddedConfig::default() };
    let config = IpfsProxyConfig { like_kubo: true, ..IpfsProxyConfig::default() };
    let node = start_with(&home, ConnectorChoice::Embedded(embedded), config).await;
    let proxy = node.api_addresses()[0].clone();

    for round in 0..30 {
        let cid = post(&proxy, "add?cid-version=1&pin=false", &form("f", &round.to_string())).await["Hash"].take();
        for command in ["pin/add", "pin/rm"] {
            post(&proxy, &format!("{command}?arg={}", cid.as_str().expect("a CID")), "").await;
        }
        assert_eq!(lines(&proxy, "repo/gc").await, [json!({ "Key": { "/": cid } })], "round {round}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_like_kubo_refuses_an_update_from_a_direct_pin_or_to_a_recursive_one() {
    for like_kubo in [false, true] {
        let home = tempfile::tempdir().expect("a folder");
        let (_kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig { like_kubo, ..Default::default() }).await;
        let ask = async |command: String| post(&proxy, &command, "").await;
        ask(format!("pin/add?arg={ONE}&arg={TWO}")).await;
        ask(format!("pin/add?arg={THREE}&recursive=false")).await;

        for (from, kind, words) in [(ONE, "recursive", "'to' cid was"), (THREE, "direct", "'from' cid was")] {
            let answer = ask(format!("pin/update?arg={from}&arg={TWO}")).await;

            let is_refused = answer["Message"].as_str().is_some_and(|text| text.starts_with(words));
            let is_kept = ask(format!("pin/ls?arg={from}&type={kind}")).await["Keys"][from].is_object();
            assert_eq!((is_refused, is_kept), (like_kubo, like_kubo), "{answer}");
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_pin_needs_all_its_blocks_in_the_embedded_node() {
    let home = tempfile::tempdir().expect("a folder");
    let embedded = EmbeddedConfig { gateway_multiaddress: String::new(), ..EmbeddedConfig::default() };
    let node = start(&home, ConnectorChoice::Embedded(embedded)).await;
    let proxy = node.api_addresses()[0].clone();
    let ask = async |command: String| post(&proxy, &command, "").await;
    let partial = post(&proxy, "dag/put", &form("f", &json!({ "link": { "/": TWO } }).to_string())).await;
    let partial = partial["Cid"]["/"].as_str().expect("it is stored");
    let added = post(&proxy, "add?w&pin=false&stream-channels=false", &form("f", "hello")).await;
    let [file, folder] = [0, 1].map(|at| added[at]["Hash"].as_str().expect("it is added"));

    assert_eq!(ask(format!("pin/add?arg={folder}/f&offline")).await, json!({ "Pins": [file] }));
    for command in [
        format!("pin/add?arg={TWO}&offline=true"),
        format!("pin/add?arg={TWO}&local=true&recursive=false"),
        format!("pin/add?arg={partial}&offline"),
        format!("pin/update?arg={file}&arg={partial}&offline"),
    ] {
        let refused = ask(command).await;
        assert!(refused["Message"].as_str().is_some_and(|text| text.contains(TWO)), "{refused}");
    }
    assert_eq!(ask(format!("pin/add?arg={partial}&offline&recursive=false")).await, json!({ "Pins": [partial] }));

    let pinset = json!({ "Keys": { file: { "Type": "recursive" }, partial: { "Type": "direct" } } });
    assert_eq!(ask("pin/ls".into()).await, pinset);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_pin_needs_its_content_in_the_daemon_or_in_the_pinset() {
    let home = tempfile::tempdir().expect("a folder");
    let (kubo, node, proxy) = with_daemon(&home, IpfsProxyConfig::default()).await;
    let ask = async |command: String| post(&proxy, &format!("{command}&offline=true"), "").await;
    let refs = format!("POST /api/v0/refs?arg={ONE}&recursive=true&unique=true&offline=true");
    let missing = format!("ipld: could not find {TWO}");

    script(&kubo, &refs, 200, &json!({ "Ref": "", "Err": missing }).to_string());
    assert_eq!(ask(format!("pin/add?arg={ONE}")).await["Message"], format!("cannot pin {ONE} offline: {missing}"));
    assert_eq!(post(&proxy, "pin/ls", "").await, json!({ "Keys": {} }));

    script(&kubo, &refs, 200, &json!({ "Ref": TWO }).to_string());
    let collected = ask(format!("pin/add?arg={ONE}")).await;
    assert!(collected["Message"].as_str().is_some_and(|text| text.contains("a garbage collection")), "{collected}");
    ask(format!("pin/rm?arg={ONE}")).await;

    kubo.world().blocks.insert(ONE.into(), "hello world\n".into());
    script(&kubo, &refs, 200, &json!({ "Ref": TWO }).to_string());
    assert_eq!(ask(format!("pin/add?arg={ONE}")).await, json!({ "Pins": [ONE] }));
    assert_eq!(ask(format!("pin/add?arg={ONE}&name=again")).await, json!({ "Pins": [ONE] }), "the daemon is not asked");

    script(&kubo, &refs.replace(ONE, THREE), 200, "");
    let collected = ask(format!("pin/update?arg={ONE}&arg={THREE}")).await;
    assert!(collected["Message"].as_str().is_some_and(|text| text.ends_with("stays pinned")), "{collected}");
    assert_eq!(post(&proxy, "pin/ls?names", "").await["Keys"][ONE]["Name"], "again");

    let resolve = format!("POST /api/v0/resolve?arg=%2Fipfs%2F{THREE}%2Ff&offline=true");
    for command in ["pin/ls", "pin/rm"] {
        script(&kubo, &resolve, 200, &json!({ "Path": format!("/ipfs/{ONE}") }).to_string());
        let answer = ask(format!("{command}?arg={THREE}/f")).await;
        assert!(answer.to_string().contains(ONE), "{answer}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_pinned_although_kubo_names_it_before_it_has_stored_it() {
    let Some(kubo) = RealKubo::start("none") else { return };
    let home = tempfile::tempdir().expect("a folder");
    let daemon = IpfsHttpConfig { node_multiaddress: kubo.api(), ..IpfsHttpConfig::default() };
    let node = start(&home, ConnectorChoice::IpfsHttp(daemon)).await;
    let proxy = node.api_addresses()[0].clone();

    for letter in 'a'..='t' {
        let content = form("f", &letter.to_string().repeat(600_000));
        let put = post(&proxy, "dag/put?pin=true&input-codec=raw&store-codec=raw", &content).await;
        assert_eq!(kubo.ask(&["pin", "ls", "-q", put["Cid"]["/"].as_str().expect("a CID")]).trim(), put["Cid"]["/"]);
    }
    node.stop().await;
}
