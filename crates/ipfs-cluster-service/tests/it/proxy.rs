//! The IPFS proxy with the embedded node: the peer answers Kubo's commands itself. The answers are those of Kubo 0.44
//! for the same content.

use crate::crdt_cluster::until;
use crate::peer::Peer;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use std::path::Path;

/// The root of the files that [`tree`] creates.
const ROOT: &str = "Qme1WMqH6GDFJvWWxGbkZYJR5hzJwbzVJs5cPdQxbKqNKa";
const TEXT: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
const LINK: &str = "QmS9U51FvTAqDDVLJ5okMzeLjsEeg8JEG1rPmSq2oPahF6";
const SUB: &str = "QmQjvkf6hJCk6YZPAfnUZmpz1xoBeXNubhtco5La6rWujc";
const ZEROS: &str = "QmXZSW216AmapthUD5r9LAoFg2LmkYY291aSKKi5cWUj6Y";
const ZEROS_PARTS: [&str; 2] =
    ["QmRk1rduJvo5DfEYAaLobS2za9tDszk35hzaNSDCJ74DA7", "QmcehoDzn1uSxtoPQovFyWsVxZDYc9x4vubStP4mxL43jg"];

/// Creates a file, a link, and a directory with a file of two blocks.
fn tree(folder: &Path) {
    std::fs::create_dir_all(folder.join("sub")).expect("folders");
    std::fs::write(folder.join("a.txt"), "hello\n").expect("a file");
    std::fs::write(folder.join("sub/zeros"), vec![0; 300_000]).expect("a file");
    std::os::unix::fs::symlink("a.txt", folder.join("link")).expect("a link");
}

/// Starts a peer with an embedded node. Returns it with the port of its proxy.
fn start(folder: &Path) -> (Peer, u16) {
    crate::embedded::init_where(folder, &[]);
    (Peer::start(folder), proxy_port(folder))
}

fn proxy_port(folder: &Path) -> u16 {
    let config = crate::place::read(folder.join("service.json"));
    crate::place::port_of(config["api"]["ipfsproxy"]["listen_multiaddress"].as_str().expect("an address"))
}

struct Answer {
    status: u16,
    headers: HeaderMap,
    /// The body as text.
    body: String,
    bytes: bytes::Bytes,
}

fn send(request: Request<Full<bytes::Bytes>>) -> Answer {
    let client = hyper_util::client::legacy::Client::builder(hyper_util::rt::TokioExecutor::new()).build_http();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let (head, body) = client.request(request).await.expect("answered").into_parts();
        let bytes = body.collect().await.expect("whole").to_bytes();
        let body = String::from_utf8_lossy(&bytes).into_owned();
        Answer { status: head.status.as_u16(), headers: head.headers, body, bytes }
    })
}

fn url(port: u16, command: &str) -> String {
    format!("http://127.0.0.1:{port}/api/v0/{command}")
}

/// Sends a command without a body.
fn post(port: u16, command: &str) -> Answer {
    send(Request::post(url(port, command)).body(Full::default()).expect("a request"))
}

/// Sends a command that must succeed, and returns the answer.
fn ok(port: u16, command: &str) -> String {
    let answer = post(port, command);
    assert_eq!(answer.status, 200, "{command}: {}", answer.body);
    answer.body
}

fn rows(body: &str) -> Vec<Value> {
    body.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// A request with a form of one file.
fn with_file(port: u16, command: &str, name: &str, data: &[u8]) -> Request<Full<bytes::Bytes>> {
    let head = format!(
        "--x\r\nContent-Disposition: form-data; name=\"data\"; filename=\"{name}\"\r\nContent-Type: application/octet-stream\r\n\r\n"
    );
    let request = Request::post(url(port, command)).header("content-type", "multipart/form-data; boundary=x");
    request.body(Full::from([head.as_bytes(), data, b"\r\n--x--\r\n"].concat())).expect("a request")
}

/// Sends a form with one part to a command that must succeed.
fn form(port: u16, command: &str, data: &str) -> Value {
    let answer = send(with_file(port, command, "", data.as_bytes()));
    assert_eq!(answer.status, 200, "{}", answer.body);
    serde_json::from_str(&answer.body).expect("JSON")
}

/// The pinset: the type of each CID.
fn pins(port: u16) -> Value {
    let keys = rows(&ok(port, "pin/ls")).remove(0)["Keys"].take();
    keys.as_object().expect("an object").iter().map(|(cid, pin)| (cid.clone(), pin["Type"].clone())).collect()
}

/// Stores bytes as a block, and returns the CID.
fn put(port: u16, options: &str, data: &str) -> String {
    let row = form(port, &format!("block/put?{options}"), data);
    assert_eq!(row["Size"], json!(data.len()));
    row["Key"].as_str().expect("a CID").to_owned()
}

#[test]
fn proc_content_is_read_by_kubos_commands_from_the_embedded_node() {
    let (home, source) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("source"));
    tree(&source.path().join("d"));
    let (peer, port) = start(home.path());
    let run = peer.ctl(&["add", "-r", "-Q", source.path().join("d").to_str().expect("a path")]);
    assert_eq!((run.code, run.stdout.trim()), (0, ROOT), "{run:?}");

    let entry = |name: &str, cid: &str, size: u64, kind: u8, target: &str| json!({ "Name": name, "Hash": cid, "Size": size, "Type": kind, "Target": target });
    let entries = [entry("a.txt", TEXT, 6, 2, ""), entry("link", LINK, 5, 4, "a.txt"), entry("sub", SUB, 0, 1, "")];
    let listing = |links: &[Value]| json!({ "Objects": [{ "Hash": ROOT, "Links": links }] });
    assert_eq!(rows(&ok(port, &format!("ls?arg={ROOT}"))), [listing(&entries)]);
    let one_by_one: Vec<Value> = entries.iter().map(|entry| listing(std::slice::from_ref(entry))).collect();
    assert_eq!(rows(&ok(port, &format!("ls?arg={ROOT}&stream=true"))), one_by_one);

    let refs = |query: &str| -> Vec<String> {
        let row = |row: &Value| {
            assert_eq!(row["Err"], "", "{row}");
            row["Ref"].as_str().expect("a reference").to_owned()
        };
        rows(&ok(port, &format!("refs?{query}"))).iter().map(row).collect()
    };
    assert_eq!(refs(&format!("arg={ROOT}")), [TEXT, LINK, SUB]);
    let all = [TEXT, LINK, SUB, ZEROS, ZEROS_PARTS[0], ZEROS_PARTS[1]];
    assert_eq!(refs(&format!("arg={ROOT}&recursive=true")), all);
    assert_eq!(refs(&format!("arg={ROOT}&arg={ROOT}&recursive=true&unique=true")), all);
    assert_eq!(refs(&format!("arg={ROOT}&recursive=true&max-depth=2")), all[..4]);
    let edges = [format!("{SUB} -> {ZEROS}"), format!("{ZEROS} -> {}", ZEROS_PARTS[0])];
    assert_eq!(refs(&format!("arg={SUB}&recursive=true&edges=true"))[..2], edges);
    assert_eq!(refs(&format!("arg={ROOT}/a.txt&recursive=true")), [""; 0]);

    let both = post(port, &format!("cat?arg={ROOT}/link&arg=/ipfs/{ROOT}/a.txt&offset=2&length=6"));
    assert_eq!((both.body.as_str(), &both.headers["x-content-length"]), ("txthel", &"6".parse().expect("a value")));
    assert_eq!(ok(port, &format!("cat?arg={ROOT}/sub/zeros")), "\0".repeat(300_000));
    assert_eq!(rows(&ok(port, &format!("block/stat?arg={ROOT}/sub"))), [json!({ "Key": SUB, "Size": 53 })]);
    let link = |name: &str, cid: &str, size: u64| json!({ "Hash": { "/": cid }, "Name": name, "Tsize": size });
    let links = [link("a.txt", TEXT, 14), link("link", LINK, 11), link("sub", SUB, 300_185)];
    let node = json!({ "Data": { "/": { "bytes": "CAE" } }, "Links": links });
    assert_eq!(rows(&ok(port, &format!("dag/get?arg={ROOT}"))), [node]);

    let directory = post(port, &format!("cat?arg={ROOT}"));
    let failure = json!({ "Message": "this dag node is a directory", "Code": 0, "Type": "error" });
    assert_eq!((directory.status, rows(&directory.body)), (500, vec![failure]));
    let nowhere = post(port, &format!("ls?arg={ROOT}/nope"));
    assert!(nowhere.body.contains(&format!("no link named \\\"nope\\\" under {ROOT}")), "{}", nowhere.body);
}

#[test]
fn proc_a_block_that_is_put_and_pinned_stays_when_garbage_is_collected() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());

    // This comes first: while something is being pinned, newer blocks are not collected.
    let loose = put(port, "", "loose");
    let kept = put(port, "pin=true", "kept");
    let other = put(port, "mhtype=sha2-512&pin=true", "loose");
    assert_eq!(kept, "bafkreidz6b3kxxizu5jnw4thx77s7ebccyoredpksgp5vsrp7x6cjsumsy");
    let wanted = "bafkrgqhpyvjbyyz6s5umuftll6d5cnsmarjx4ueylk4neyq5b2eoup27ec22xn3uxlvpt4t5vrjhn5fupetc3gzdet5bv6ywjyzxbu3exh4cq";
    assert_eq!(other, wanted);
    let recursive = json!({ "Type": "recursive" });
    assert_eq!(rows(&ok(port, "pin/ls")), [json!({ "Keys": { &kept: recursive, &other: recursive } })]);

    assert_eq!(rows(&ok(port, "repo/gc")), [json!({ "Key": { "/": loose } })]);
    assert_eq!(ok(port, &format!("block/get?arg={kept}")), "kept");
}

#[test]
fn proc_a_block_that_is_put_at_a_kubo_is_pinned_only_with_its_links_and_only_for_the_cluster() {
    let Some(kubo) = cluster_testkit::RealKubo::start("none") else { return };
    let place = crate::place::Place::new(&[], "127.0.0.1");
    place.configure(&[], |file| {
        file["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = json!(kubo.api());
        file["api"]["ipfsproxy"]["node_multiaddress"] = json!(kubo.api());
    });
    let peer = place.start();
    let port = proxy_port(place.path());
    let kubo_pins = || kubo.ask(&["pin", "ls", "--quiet"]);
    let own_pins = kubo_pins();
    let child = "bafkreidz6b3kxxizu5jnw4thx77s7ebccyoredpksgp5vsrp7x6cjsumsy";

    let root = put(port, "pin=true&cid-codec=dag-json", &json!({ "/": child }).to_string());
    assert!(!peer.ctl(&["status", &root]).stdout.contains("PINNED") && !kubo_pins().contains(&root));

    assert_eq!(put(port, "pin=true", "kept"), child);
    until(&peer, &["status", &root], |status| status.contains(": PINNED"));
    for cid in [&root, child] {
        ok(port, &format!("pin/rm?arg={cid}"));
    }
    until(&peer, &["status", "--local"], |_| kubo_pins() == own_pins);
}

#[test]
fn proc_requests_that_the_embedded_node_cannot_serve_are_rejected_by_name() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());

    let unknown = post(port, "pubsub/ls");
    assert!(unknown.status == 501 && unknown.body.contains("pubsub/ls"), "{}", unknown.body);
    assert_eq!(
        post(port, "cat").body,
        "{\"Message\":\"argument \\\"ipfs-path\\\" is required\",\"Code\":0,\"Type\":\"error\"}"
    );
    assert_eq!(post(port, "block/stat?arg=x&arg=y").status, 500);

    // A page in a browser could send these requests.
    let get = send(Request::get(url(port, "repo/gc")).body(Full::default()).expect("a request"));
    assert_eq!((get.status, &get.headers["allow"]), (405, &"POST".parse().expect("a value")));
    for command in ["repo/gc", "add", "version"] {
        let page = Request::post(url(port, command)).header("origin", "http://127.0.0.1").body(Full::default());
        assert_eq!(send(page.expect("a request")).status, 403, "{command}");
    }
    assert_eq!(rows(&ok(port, "version"))[0]["Version"], "1.1.6");
}

#[test]
fn proc_kubo_commands_store_data_and_download_directories_with_the_embedded_node() {
    let (home, source) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("source"));
    tree(&source.path().join("d"));
    let (peer, port) = start(home.path());
    let run = peer.ctl(&["add", "-r", "-Q", source.path().join("d").to_str().expect("a path")]);
    assert_eq!((run.code, run.stdout.trim()), (0, ROOT), "{run:?}");

    let packed = ok(port, &format!("get?arg=/ipfs/{ROOT}"));
    let mut archive = tar::Archive::new(packed.as_bytes());
    let entries = archive.entries().expect("a tar file").map(|entry| {
        let mut entry = entry.expect("an entry");
        let (kind, path) = (entry.header().entry_type(), entry.path().expect("a path").display().to_string());
        let target = entry.link_name().expect("a target").map(|target| target.display().to_string());
        let mut content = String::new();
        std::io::Read::read_to_string(&mut entry, &mut content).expect("content");
        (path, kind, target, content)
    });
    let directory = |path: &str| (path.to_owned(), tar::EntryType::Directory, None, String::new());
    let file = |path: String, content: String| (path, tar::EntryType::Regular, None, content);
    let link = (format!("{ROOT}/link"), tar::EntryType::Symlink, Some("a.txt".to_owned()), String::new());
    let wanted = [
        directory(ROOT),
        file(format!("{ROOT}/a.txt"), "hello\n".into()),
        link,
        directory(&format!("{ROOT}/sub")),
        file(format!("{ROOT}/sub/zeros"), "\0".repeat(300_000)),
    ];
    assert!(entries.eq(wanted), "another tar file");
    assert!(packed.ends_with(&"\0".repeat(1_024)));
    let unzipped = |command: &str| {
        let (answer, mut bytes) = (post(port, command), Vec::new());
        assert_eq!(
            (answer.status, &answer.headers["content-type"]),
            (200, &"application/gzip".parse().expect("a value"))
        );
        std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(&*answer.bytes), &mut bytes).expect("a gzip file");
        bytes
    };
    // Entries have the time of the request. It stands at this place of their headers, with the checksum after it.
    let timeless = |mut tar: Vec<u8>| {
        tar.chunks_mut(512).filter(|block| block[257..].starts_with(b"ustar")).for_each(|head| head[136..156].fill(0));
        tar
    };
    let compressed = unzipped(&format!("get?arg={ROOT}&compress=true&archive=true"));
    assert!(timeless(compressed) == timeless(packed.into_bytes()), "the archives differ");
    assert_eq!(unzipped(&format!("get?arg={ROOT}/sub/zeros&compress=true&compression-level=9")), vec![0; 300_000]);
    let refused = post(port, &format!("get?arg={ROOT}&compress=true")).body;
    assert!(refused.contains("file is not regular"), "{refused}");
    assert_eq!(post(port, &format!("get?arg={ROOT}&compress=true&compression-level=10")).status, 500);

    let json = format!("{{\"a\":[1,null,\"x\"],\"to\":{{\"/\":\"{TEXT}\"}}}}");
    let put = form(port, "dag/put?pin=true", &json);
    let cid = put["Cid"]["/"].as_str().expect("a CID");
    assert_eq!(ok(port, &format!("dag/get?arg={cid}")), json);
    assert_eq!(ok(port, &format!("cat?arg={cid}/to")), "hello\n");
    assert!(ok(port, "pin/ls").contains(cid));
    let raw = form(port, "dag/put?input-codec=raw&store-codec=raw", "bytes");
    assert_eq!(ok(port, &format!("block/get?arg={}", raw["Cid"]["/"].as_str().expect("a CID"))), "bytes");
    let unknown = post(port, "dag/put?input-codec=dag-json&store-codec=dag-pb");
    assert!(unknown.status >= 400, "{}", unknown.body);
    assert_eq!(ok(port, "swarm/peers"), "{\"Peers\":[]}");
}

/// Python writes `True` and `False`.
#[test]
fn proc_options_in_all_spellings_of_kubo_decide_what_is_pinned() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let add = |options: &str, data: &str| {
        form(port, &format!("add?{options}"), data)["Hash"].as_str().expect("a CID").to_owned()
    };

    assert_eq!([add("only-hash=True", "hello\n"), add("n", "hello\n")], [TEXT, TEXT]);
    assert_eq!(post(port, &format!("block/stat?arg={TEXT}&offline")).status, 500, "nothing is stored");
    let (old, new, direct) = (add("pin=1", "old"), add("pin=False", "new"), add("pin=f", "direct"));
    assert_eq!(pins(port), json!({ &old: "recursive" }));

    ok(port, &format!("pin/add?arg={direct}&r=False&n=mine"));
    ok(port, &format!("pin/update?arg={old}&arg={new}&unpin=False"));
    assert_eq!(post(port, &format!("pin/update?arg={old}&arg={new}&unpin=no")).status, 400);
    assert_eq!(post(port, &format!("pin/rm?arg={old}&r=0")).status, 500);
    let block = put(port, "pin=True&mhlen=32", "block");
    assert_eq!(pins(port), json!({ old: "recursive", new: "recursive", &direct: "direct", block: "recursive" }));
    let listed = rows(&ok(port, "pin/ls?s=True&t=direct&names=T"));
    assert_eq!(listed, [json!({ "Cid": direct, "Name": "mine", "Type": "direct" })]);
}

#[test]
fn proc_responses_have_the_names_fields_and_errors_that_kubos_clients_expect() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());

    assert_eq!(form(port, "add", "hello\n"), json!({ "Name": TEXT, "Hash": TEXT, "Size": "14" }));
    let added = rows(&send(with_file(port, "add?p&cid-base=base32", "d/a.txt", b"hello\n")).body);
    assert_eq!(added[0], json!({ "Name": "d/a.txt", "Bytes": 6 }));
    assert!(added[1]["Hash"].as_str().is_some_and(|cid| cid.starts_with("bafy")), "{added:?}");
    assert_eq!(rows(&ok(port, "repo/stat"))[0]["NumObjects"], 2);
    assert_eq!(rows(&ok(port, "refs/local")).len(), 2);
    assert_eq!(rows(&ok(port, "id"))[0]["Addresses"].as_array().map(Vec::len), Some(1));
    ok(port, &format!("get?arg={TEXT}&compression-level=-1"));

    let message = |answer: Answer| rows(&answer.body)[0]["Message"].as_str().expect("an error").to_owned();
    assert!(message(post(port, &format!("pin/rm?arg={SUB}"))).starts_with("not pinned or pinned indirectly"));
    assert_eq!(message(post(port, &format!("pin/ls?arg={SUB}"))), format!("path '{SUB}' is not pinned"));
    assert!(message(send(with_file(port, "add?fast-provide-wait", "a", b"a"))).contains("fast-provide-wait"));
}

#[test]
fn proc_blocks_below_recursive_pins_are_listed_as_indirect_unless_they_have_a_pin() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let [first, second] = ZEROS_PARTS;
    assert_eq!(form(port, "add", &"\0".repeat(300_000))["Hash"], ZEROS);
    ok(port, &format!("pin/add?arg={second}&recursive=false"));
    let kinds = |options: &str| {
        let rows = rows(&ok(port, &format!("pin/ls?stream&{options}")));
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        Value::Object(rows.iter().map(|row| (text(&row["Cid"]), row["Type"].clone())).collect())
    };
    let through = format!("indirect through {ZEROS}");

    assert_eq!(kinds("type=all"), json!({ ZEROS: "recursive", first: "indirect", second: "direct" }));
    assert_eq!(kinds(""), json!({ ZEROS: "recursive", second: "direct" }), "only the pinset");
    assert_eq!(kinds("type=indirect"), json!({ first: "indirect" }));
    assert_eq!(kinds(&format!("type=all&arg={first}&arg={second}")), json!({ first: through, second: "direct" }));
    assert_eq!(kinds(&format!("type=indirect&arg={second}")), json!({ second: through }));
    for other in [ZEROS, TEXT] {
        assert!(post(port, &format!("pin/ls?type=indirect&arg={other}")).body.contains("is not pinned"));
    }
    let direct = post(port, &format!("pin/add?arg={ZEROS}&recursive=false")).body;
    assert!(direct.contains(&format!("{ZEROS} already pinned recursively")), "{direct}");

    ok(port, &format!("pin/add?arg={TEXT}"));
    assert_eq!(kinds("type=indirect"), json!({ first: "indirect" }), "a missing root is no error");
    let broken = json!({ "Cid": TEXT, "BadNodes": [{ "Cid": TEXT, "Err": format!("ipld: could not find {TEXT}") }] });
    assert_eq!(rows(&ok(port, "pin/verify")), [broken]);
    assert!(rows(&ok(port, "pin/verify?verbose")).contains(&json!({ "Cid": ZEROS, "Ok": true })));
}

#[test]
fn proc_the_lines_of_an_add_have_the_mode_and_time_of_their_root() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let part = |(path, attributes, media): (&str, &str, &str)| {
        let disposition = format!("Content-Disposition: form-data; name=\"file{attributes}\"; filename=\"{path}\"");
        format!("--x\r\n{disposition}\r\nContent-Type: application/{media}\r\n\r\n\r\n")
    };
    let parts = [
        ("d", "?mode=0750&mtime=5&mtime-nsecs=7", "x-directory"),
        ("d%2Fa", "?mode=0600", "octet-stream"),
        ("b", "?mtime=9", "octet-stream"),
    ];
    let added = |options: &str| {
        let request = Request::post(url(port, &format!("add?{options}")));
        let request = request.header("content-type", "multipart/form-data; boundary=x");
        let body = format!("{}--x--\r\n", parts.map(part).concat());
        let short =
            |row: Value| json!([row["Name"], row["Hash"].is_string(), row["Mode"], row["Mtime"], row["MtimeNsecs"]]);
        rows(&send(request.body(Full::from(body)).expect("a request")).body).into_iter().map(short).collect::<Vec<_>>()
    };
    let in_d = |name: &str, has_cid: bool| json!([name, has_cid, "0750", 5, 7]);
    let b = |has_cid: bool| json!(["b", has_cid, null, 9, null]);

    let with_progress = [in_d("d/a", false), in_d("d/a", true), in_d("d", true), b(false), b(true)];
    assert_eq!(added("progress&preserve-mode&preserve-mtime"), with_progress, "empty files have progress too");
    assert_eq!(added("silent"), [in_d("d", true)]);
}

#[test]
fn proc_an_export_contains_the_blocks_that_are_in_cids() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let added = rows(&send(with_file(port, "add?w&inline&raw-leaves", "a", b"inlined")).body);
    let root = added[1]["Hash"].as_str().expect("a CID");

    let car = post(port, &format!("dag/export?arg={root}")).bytes;

    // The root is inlined too. So the text is in the header, and in the CID and the data of both blocks.
    assert_eq!(car.windows(7).filter(|bytes| bytes == b"inlined").count(), 5);
}

#[test]
fn proc_go_clients_get_errors_in_a_trailer_without_asking_for_it() {
    use std::io::{Read, Write};
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let form = "--x\r\nContent-Disposition: form-data; filename=\"a\"\r\n\r\na\r\n--x--\r\n";
    let request = format!(
        "POST /api/v0/add?chunker=bad HTTP/1.1\r\nHost: x\r\nUser-Agent: Go-http-client/1.1\r\n\
         Content-Type: multipart/form-data; boundary=x\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );

    let (mut stream, mut answer) =
        (std::net::TcpStream::connect(("127.0.0.1", port)).expect("it listens"), String::new());
    stream.write_all(request.as_bytes()).expect("sent");
    stream.read_to_string(&mut answer).expect("an answer");

    assert!(answer.ends_with("0\r\nX-Stream-Error: unrecognized chunker option: bad\r\n\r\n"), "{answer}");
}

#[test]
fn proc_the_cluster_pins_imported_roots_if_their_dags_are_complete() {
    let (home, other) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("home"));
    let ((_source, from), (_peer, port)) = (start(home.path()), start(other.path()));
    assert_eq!(form(from, "add", &"\0".repeat(300_000))["Hash"], ZEROS);
    let car = post(from, &format!("dag/export?arg={ZEROS}")).bytes;
    let import =
        |options: &str, car: &[u8]| rows(&send(with_file(port, &format!("dag/import?{options}"), "", car)).body);

    let only_the_header = import("", &car[..=usize::from(car[0])]);
    assert_ne!(only_the_header[0]["Root"]["PinErrorMsg"].as_str().expect("a root"), "");
    assert_eq!(import("pin-roots=False&stats", &car)[0]["Stats"]["BlockCount"], 3);
    assert_eq!(pins(port), json!({}));

    assert_eq!(import("", &car), [json!({ "Root": { "Cid": { "/": ZEROS }, "PinErrorMsg": "" } })]);
    assert_eq!(pins(port), json!({ ZEROS: "recursive" }));
    assert_eq!(send(with_file(port, "dag/import", "", &car[..car.len() - 1])).status, 500);
}

#[test]
fn proc_an_imported_root_does_not_rely_on_the_request_of_a_user() {
    let home = tempfile::tempdir().expect("home");
    let (peer, port) = start(home.path());
    let ctl = |args: &[&str]| {
        let run = peer.ctl(args);
        assert_eq!(run.code, 0, "{run:?}");
        run.stdout
    };
    form(port, "add?pin=false", &"\0".repeat(300_000));
    let car = post(port, &format!("dag/export?arg={ZEROS}")).bytes;
    let pin = json!({ "cid": ZEROS, "name": "hers", "expire_at": "2100-01-01T00:00:00Z" });
    let file = home.path().join("pins.json");
    let line = json!({ "cid": ZEROS, "requests": [{ "owner": "user:ann", "pin": pin }] });
    std::fs::write(&file, line.to_string()).expect("written");
    ctl(&["pin", "add", "-f", file.to_str().expect("a path")]);
    let imported = || {
        assert_eq!(send(with_file(port, "dag/import", "", &car)).status, 200);
        serde_json::from_str::<Value>(&ctl(&["--enc", "json", "pin", "ls", ZEROS])).expect("JSON")
    };

    let pin = imported();
    assert_eq!([&pin["name"], &pin["expire_at"]], ["hers", "0001-01-01T00:00:00Z"]);

    ctl(&["pin", "set", ZEROS, "--name", "ours", "--expire-in", "1h"]);
    let mut before: Value = serde_json::from_str(&ctl(&["--enc", "json", "pin", "ls", ZEROS])).expect("JSON");
    before["expire_at"] = "0001-01-01T00:00:00Z".into();
    assert_eq!(imported(), before);
}

#[test]
fn proc_paths_lead_into_blocks_and_files_keep_their_modes_and_times() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let one = |command: String| rows(&ok(port, &command)).remove(0);
    let added = rows(&send(with_file(port, "add?w&mode=0600&mtime=1000000000", "a", b"hello")).body);
    let [file, directory] = [0, 1].map(|at| added[at]["Hash"].as_str().expect("a CID"));
    let data = form(port, "dag/put", &json!({ "list": [{ "b": 1 }, { "/": directory }] }).to_string());
    let data = data["Cid"]["/"].as_str().expect("a CID");

    assert_eq!(one(format!("dag/get?arg={data}/list/0")), json!({ "b": 1 }));
    assert_eq!(
        one(format!("dag/resolve?arg={data}/list/0/b")),
        json!({ "Cid": { "/": data }, "RemPath": "/list/0/b" })
    );
    assert_eq!(one(format!("resolve?arg={data}/list/1/a")), json!({ "Path": format!("/ipfs/{file}") }));
    let stat = json!({
        "Hash": file, "Size": 5, "CumulativeSize": 24, "Blocks": 0, "Type": "file", "Mode": "0600", "Mtime": 1_000_000_000
    });
    assert_eq!(one(format!("files/stat?arg=/ipfs/{directory}/a")), stat);
    let entry = &one(format!("ls?arg={directory}"))["Objects"][0]["Links"][0];
    assert_eq!((&entry["Mode"], &entry["ModTime"]), (&json!(0o600), &json!("2001-09-09T01:46:40Z")));
    let packed = post(port, &format!("get?arg={file}")).bytes;
    let header = tar::Header::from_byte_slice(&packed[..512]);
    assert_eq!((header.mode().ok(), header.mtime().ok()), (Some(0o600), Some(1_000_000_000)));
}

/// The command line of a real Kubo with our peer, if `IPFS_CLUSTER_TEST_KUBO` contains the path of that program.
#[test]
fn proc_the_command_line_of_kubo_works_against_the_embedded_node() {
    let Some(program) = cluster_testkit::RealKubo::program() else { return };
    let (home, source) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("source"));
    let (_peer, port) = start(home.path());
    let ipfs = |args: &[&str], input: &str| {
        let mut command = std::process::Command::new(&program);
        command.args(["--api", &format!("/ip4/127.0.0.1/tcp/{port}")]).args(args);
        command.env("IPFS_PATH", source.path().join("repo")).current_dir(source.path());
        command.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped());
        let mut child = command.stderr(std::process::Stdio::piped()).spawn().expect("ipfs runs");
        std::io::Write::write_all(&mut child.stdin.take().expect("piped"), input.as_bytes()).expect("it reads");
        let output = child.wait_with_output().expect("it ends");
        assert!(output.status.success(), "ipfs {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    };
    tree(&source.path().join("d"));

    assert_eq!(ipfs(&["add", "-r", "-Q", "d"], "").lines().last(), Some(ROOT));
    assert!(ipfs(&["pin", "ls"], "").contains(ROOT));
    assert!(ipfs(&["ls", ROOT], "").contains("a.txt"));
    assert_eq!(ipfs(&["cat", &format!("{ROOT}/a.txt")], ""), "hello");
    ipfs(&["get", ROOT, "-o", "got"], "");
    let zeros = std::fs::read(source.path().join("got/sub/zeros")).expect("it was unpacked");
    assert!(zeros == vec![0; 300_000], "the content differs");
    let json = format!("{{\"to\":{{\"/\":\"{TEXT}\"}}}}");
    let cid = ipfs(&["dag", "put", "--pin"], &json);
    assert_eq!(ipfs(&["dag", "get", &cid], ""), json);
    let block = ipfs(&["block", "put", "--pin"], "a block");
    assert_eq!(ipfs(&["block", "get", &block], ""), "a block");
    assert!(ipfs(&["block", "stat", &block], "").contains("Size: 7"));
    ipfs(&["pin", "rm", &block], "");
    assert!(!ipfs(&["pin", "ls"], "").contains(&block));
    ipfs(&["swarm", "peers"], "");
}

#[test]
fn proc_get_announces_the_size_of_its_content() {
    let (home, source) = (tempfile::tempdir().expect("home"), tempfile::tempdir().expect("source"));
    tree(&source.path().join("d"));
    let (peer, port) = start(home.path());
    assert_eq!(peer.ctl(&["add", "-r", source.path().join("d").to_str().expect("a path")]).code, 0);

    let size = |path: &str| post(port, &format!("get?arg={ROOT}/{path}")).headers["x-content-length"].clone();

    assert_eq!(["a.txt", "a.txt&compress", "link", "sub"].map(size), ["6", "6", "5", "300185"]);
}

/// Some programs compare the whole text.
#[test]
fn proc_errors_of_the_embedded_node_have_only_kubos_text() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let data = form(port, "dag/put?pin", "{}")["Cid"]["/"].take();
    let data = data.as_str().expect("a CID");
    ok(port, "files/mkdir?arg=/d");

    for (command, text) in [
        (format!("pin/rm?arg={SUB}"), "not pinned or pinned indirectly"),
        (format!("pin/update?arg={SUB}&arg={data}"), "'from' cid was not recursively pinned already"),
        ("pin/add?arg=x".into(), "invalid path \"x\": path does not have enough components"),
        (format!("dag/get?arg={data}/k"), "key not found: \"k\""),
        ("add?hash=md0".into(), "unrecognized hash function: \"md0\""),
        ("add?hash=blake3&cid-version=0".into(), "CIDv0 only supports sha2-256"),
        ("dag/import".into(), "unexpected EOF"),
        ("files/mkdir?arg=/d".into(), "file already exists"),
        ("config?arg=X".into(), "failed to get config value: \"X not found\""),
        ("config?arg=Swarm.X.Y".into(), "failed to get config value: \"Swarm.X not found\""),
        (format!("name/publish?arg={data}&key=k&allow-offline"), "no key by the given name was found"),
        (
            format!("pin/add?arg={SUB}&offline"),
            &format!("pin: block was not found locally (offline): ipld: could not find {SUB}"),
        ),
    ] {
        // The commands about pins would read a file as more arguments.
        let has_file = !command.starts_with("pin/");
        let answer = if has_file { send(with_file(port, &command, "f", b"hello")) } else { post(port, &command) };
        assert_eq!(rows(&answer.body)[0]["Message"], text, "{command}");
    }
    assert_eq!(rows(&ok(port, &format!("block/rm?arg={data}")))[0]["Error"], "pinned: recursive");
}

#[test]
fn proc_the_embedded_node_describes_itself_in_the_forms_of_kubo() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let value = |command: &str, key: &str| rows(&ok(port, command))[0][key].take();

    assert_eq!(value("id?peerid-base=base36", "ID"), value("key/list", "Keys")[0]["Id"]);
    assert_eq!(value("config?arg=Addresses.API", "Value"), format!("/ip4/127.0.0.1/tcp/{port}"));
    let most = value("config?arg=Datastore.StorageMax", "Value");
    assert!(most.as_str().and_then(|most| most.strip_suffix('B')?.parse::<u64>().ok()) > Some(0), "{most}");
}

#[test]
fn proc_files_rm_tries_every_path_and_reports_each_failure() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let command = "files/rm?arg=/none&arg=/d&recursive";
    ok(port, "files/mkdir?arg=/d");

    let with_trailer = send(Request::post(url(port, command)).header("te", "trailers").body(Full::default()).unwrap());
    let without = post(port, command);

    assert_eq!((with_trailer.status, rows(&with_trailer.body)), (200, vec![json!("/none: file does not exist")]));
    let both = json!("/none: file does not exist; /d: file does not exist");
    assert_eq!((without.status, &rows(&without.body)[0]["Message"]), (500, &both));
}

#[test]
fn proc_multibase_text_is_converted_up_to_a_limit() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    let convert =
        |command: &str, data: &str| send(with_file(port, &format!("multibase/{command}"), "f", data.as_bytes()));

    assert_eq!(convert("encode", "hi").body, "uaGk");
    assert_eq!(convert("transcode?b=base16", "uaGk").body, "f6869");
    assert_eq!(convert("decode", "f6869\n").body, "hi");
    for (command, data) in [("decode", "?"), ("encode?b=base7", "hi"), ("encode?b=z", &"a".repeat(20_000))] {
        assert_eq!(convert(command, data).status, 500, "{command}");
    }
}

#[test]
fn proc_an_indirect_pin_is_listed_with_each_version_of_its_cid() {
    let home = tempfile::tempdir().expect("home");
    let (_peer, port) = start(home.path());
    for version in [0, 1] {
        send(with_file(port, &format!("add?w&raw-leaves=false&cid-version={version}"), "a", b"hello\n"));
    }

    let listed = rows(&ok(port, "pin/ls?type=indirect&stream"));

    assert!(listed.len() == 2 && listed.iter().any(|row| row["Cid"] == TEXT), "{listed:?}");
}

#[test]
fn proc_the_proxy_serves_tls() {
    let home = tempfile::tempdir().expect("a folder");
    crate::embedded::init(home.path());
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let file = home.path().join("both.pem");
    std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).expect("written");
    let port = crate::peer::free_port();
    let mut program = crate::peer::service();
    program.envs(["CERT", "KEY"].map(|part| (format!("CLUSTER_IPFSPROXY_SSL{part}FILE"), "both.pem")));
    program.env("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS", format!("/ip4/127.0.0.1/tcp/{port}"));
    let _peer = crate::peer::Peer::start_by(program, home.path(), &[], "READY");

    let answers = ["https", "http"].map(|scheme| {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-sf", "-X", "POST", &format!("{scheme}://127.0.0.1:{port}/api/v0/version"), "--cacert"]).arg(&file);
        crate::peer::CtlRun::of(&mut curl).stdout.contains("Version")
    });

    assert_eq!(answers, [true, false]);
}
