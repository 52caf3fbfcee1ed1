//! Two peers, alpha and beta, each with a fake daemon. The recordings of the API and of the command-line tool were made
//! with such a pair.

use super::{items, pattern, text};
use crate::peer::{DEADLINE, Peer, free_port, service};
use cluster_testkit::kubo::{FakeKubo, Scripted};
use serde_json::{Value, json};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Content that nobody has. Pins of it wait until they time out.
const MISSING: [&str; 9] = [
    "bafkreifre7isp4znimto4vpxlwnvtd4oaddxbv7jxfpmreylqm2zyxs3xa",
    "bafkreidzqafze3heryaaydhpdeakbtr5zbzq4b34cu6i3golsvqtjj3vwm",
    "bafkreid5uitoyuv3utntxjg56p2c6cnjtjmjqqofeonnjtmh34gel7u5va",
    "bafkreia4rj5dvnrtr7ucgo7f7ln24olstdsjzchkmkz4abjmbf6k53yuke",
    "bafkreifjofbr2r7tuzrahascr67exb6nhtdmth4qevqn43jf7jp227fx6q",
    "bafkreignd2fo4z4ubceqrcfmcyfdt2awloqm7jtday6x6mbw452oj75afy",
    "bafkreidp7dx4lfx37qjautbywiskajy6624gmbskxsd2p6a3xkrq372exu",
    "bafkreicuqahyh5eauszjyyscaqjv2vo5hpdqhnl5z25fs4gs45mcrfwnka",
    "bafkreid7n2kixh5d764apk66vavunnac3ur3xzriv57iciybhqd3p3763y",
];

const ALPHA: &str = "12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5";
const BETA: &str = "12D3KooWJWoaqZhDaoEFshF7Rh1bpY9ohihFhzcW6d69Lr2NASuq";
const ALPHA_DAEMON: &str = "12D3KooWRndVhVZPCiQwHBBBdg769GyrPUW13zxwqQyf9r3ANaba";
const BETA_DAEMON: &str = "12D3KooWPT98FXMfDQYavZm66EeVjTqP9Nnehn1gyaydqV8L8BQw";
const ALPHA_KEY: &str = "CAESQAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBiojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w=";
const BETA_KEY: &str = "CAESQAICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICgTl3Dqh9F19Wo1Rmw0x+zMuNipG07jeiXfYPW4/Js5Q=";

/// The two peers and their daemons.
pub(super) struct World {
    pub(super) dir: tempfile::TempDir,
    /// Ports in the recording, and the ones that this run uses for them.
    ports: Vec<(&'static str, u16)>,
    daemons: [Door; 2],
    peers: [Option<Peer>; 2],
    /// The settings that restarts have changed so far.
    settings: Value,
    base: Value,
}

impl World {
    /// Starts everything, and waits until the peers see each other.
    pub(super) fn new(base: &Value) -> Self {
        let names = ["9094", "9095", "9096", "9097", "9194", "9195", "9196", "9197", "9999", "9998", "5001", "5101"];
        let ports: Vec<(&str, u16)> = names.iter().map(|name| (*name, free_port())).collect();
        let find = |name| ports.iter().find(|(n, _)| *n == name).expect("named").1;
        let daemons = [Door::open(find("5001")), Door::open(find("5101"))];
        daemons[1].kubo.world().id = Some(BETA_DAEMON.to_owned());
        daemons[0].kubo.world().addresses = Some(vec!["/ip4/10.9.9.9/tcp/4001", "/ip4/127.0.0.1/tcp/4001"]);
        daemons[1].kubo.world().addresses = Some(vec!["/ip4/127.0.0.1/tcp/4101"]);
        daemons[0].kubo.world().swarm.push(BETA_DAEMON.to_owned());
        daemons[1].kubo.world().swarm.push(ALPHA_DAEMON.to_owned());
        let dir = tempfile::tempdir().expect("temp folder");
        let mut world = Self { dir, ports, daemons, peers: [None, None], settings: json!({}), base: base.clone() };
        world.start(0);
        world.start(1);
        world.wait_for_both();
        world
    }

    pub(super) fn port(&self, theirs: &str) -> u16 {
        self.ports.iter().find(|(name, _)| *name == theirs).expect("a port of the recording").1
    }

    /// Adapts a text of the recording to this run.
    pub(super) fn ours(&self, recorded: &str) -> String {
        let text = recorded.replace("$DIR", &self.dir.path().display().to_string());
        self.ports.iter().fold(text, |text, (theirs, ours)| {
            text.replace(&format!("/tcp/{theirs}"), &format!("/tcp/{ours}"))
                .replace(&format!("127.0.0.1:{theirs}"), &format!("127.0.0.1:{ours}"))
        })
    }

    pub(super) fn replaced(&self) -> Vec<(String, String)> {
        let mut replaced = vec![(self.dir.path().display().to_string(), "$DIR".to_owned())];
        for (theirs, ours) in &self.ports {
            replaced.push((format!("/tcp/{ours}"), format!("/tcp/{theirs}")));
            replaced.push((format!("127.0.0.1:{ours}"), format!("127.0.0.1:{theirs}")));
        }
        replaced
    }

    fn folder(&self, peer: usize) -> PathBuf {
        self.dir.path().join(["alpha", "beta"][peer])
    }

    fn start(&mut self, peer: usize) {
        let folder = self.folder(peer);
        std::fs::create_dir_all(&folder).expect("a folder");
        let identity = [(ALPHA, ALPHA_KEY), (BETA, BETA_KEY)][peer];
        let identity = json!({ "id": identity.0, "private_key": identity.1 });
        write(&folder.join("identity.json"), &identity.to_string());
        write(&folder.join("service.json"), &self.ours(&self.configuration(peer).to_string()));
        self.peers[peer] = Some(Peer::start_until(&folder, &[], "RESTAPI (HTTP"));
    }

    fn configuration(&self, peer: usize) -> Value {
        let mut config = self.base.clone();
        let (first, other) = ([90, 91][peer], [(BETA, 9196), (ALPHA, 9096)][peer]);
        let listen = |last: u32| format!("/ip4/127.0.0.1/tcp/{first}{last}");
        config["cluster"]["peername"] = json!(["alpha", "beta"][peer]);
        config["cluster"]["listen_multiaddress"] = json!([listen(96)]);
        config["cluster"]["peer_addresses"] = json!([format!("/ip4/127.0.0.1/tcp/{}/p2p/{}", other.1, other.0)]);
        for (key, value) in [("mdns_interval", "0s"), ("monitor_ping_interval", "5s"), ("dial_peer_timeout", "2s")] {
            config["cluster"][key] = json!(value);
        }
        config["cluster"]["pubsub"]["heartbeat_interval"] = json!("1s");
        config["consensus"]["crdt"]["rebroadcast_interval"] = json!("2s");
        let daemon = format!("/ip4/127.0.0.1/tcp/{}", [5001, 5101][peer]);
        for (key, value) in [("connect_swarms_delay", "1s"), ("pin_timeout", "4s"), ("node_multiaddress", &daemon)] {
            config["ipfs_connector"]["ipfshttp"][key] = json!(value);
        }
        // The length of the queue is compared, so it must be current.
        for (informer, ttl) in [("disk", "12s"), ("tags", "12s"), ("pinqueue", "6s")] {
            config["informer"][informer]["metric_ttl"] = json!(ttl);
        }
        config["monitor"]["pubsubmon"]["check_interval"] = json!("1s");
        config["api"]["restapi"]["http_listen_multiaddress"] = json!(listen(94));
        config["api"]["pinsvcapi"]["http_listen_multiaddress"] = json!(listen(97));
        config["api"]["ipfsproxy"]["listen_multiaddress"] = json!(listen(95));
        config["api"]["ipfsproxy"]["node_multiaddress"] = json!(daemon);
        config.as_object_mut().expect("a configuration").shift_remove("datastore");
        config["datastore"] = json!({ "fjall": {} });
        if peer == 0 {
            for (key, value) in self.settings.as_object().into_iter().flatten() {
                let (api, key) = key.split_once('.').unwrap_or(("restapi", key));
                config["api"][api][key] = value.clone();
            }
        }
        config
    }

    fn wait_for_both(&self) {
        let seen = |peer: usize| {
            let names = ["ping", "freespace"];
            names.iter().all(|name| {
                self.get(peer, &format!("/monitor/metrics/{name}")).is_some_and(|m| m.matches("\"peer\"").count() == 2)
            })
        };
        self.until("the peers see each other", || seen(0) && seen(1));
    }

    /// Sends a GET request to a peer's API, and returns the body.
    fn get(&self, peer: usize, target: &str) -> Option<String> {
        let address = format!("127.0.0.1:{}", self.port(["9094", "9194"][peer]));
        let answer = super::http::ask(TcpStream::connect(address).ok()?, &super::http::get(target)).ok()?;
        answer["body"].as_str().map(str::to_owned)
    }

    fn until(&self, what: &str, done: impl Fn() -> bool) {
        let begun = Instant::now();
        while !done() {
            assert!(begun.elapsed() < DEADLINE, "timed out waiting until {what}");
            std::thread::park_timeout(Duration::from_millis(50)); // There is no event to wait for, so this polls.
        }
    }

    /// The fake daemon of alpha (0) or beta (1).
    pub(super) fn daemon(&self, peer: usize) -> &FakeKubo {
        &self.daemons[peer].kubo
    }

    /// Makes this content unavailable at both daemons, too.
    pub(super) fn nobody_has(&self, cid: &str) {
        for daemon in &self.daemons {
            daemon.kubo.world().missing.insert(cid.to_owned());
        }
    }

    /// Sends a request to alpha's REST API, and ignores the answer.
    fn ask_rest(&self, method: &str, target: &str) {
        let address = format!("127.0.0.1:{}", self.port("9094"));
        let request = format!("{method} {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        let line = TcpStream::connect(address).expect("the API listens");
        super::http::ask(line, request.as_bytes()).expect("an answer");
    }

    /// Repeats what happened between the previous case and this one.
    pub(super) fn before(&mut self, case: &Value) {
        self.wait_until_settled();
        let before = &case["before"];
        if let Some(asked) = before.get("rest") {
            self.ask_rest(text(asked, "method"), text(asked, "target"));
        }
        if let Some(wait) = before.get("wait_name") {
            let (cid, name) = (text(wait, "cid"), format!("\"name\":\"{}\"", text(wait, "name")));
            let on = |peer: &str| items(wait, "on").any(|on| on == peer);
            let told = |peer: usize| self.get(peer, &format!("/pins/{cid}")).is_some_and(|pin| pin.contains(&name));
            Self::for_a_while(|| (!on("alpha") || told(0)) && (!on("beta") || told(1)));
        }
        self.script_daemon(case);
        if let Some(wait) = before.get("wait_status") {
            let (cid, any_of) = (text(wait, "cid"), wait["any_of"].clone());
            let want: Vec<&str> = any_of.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            self.wait_status(cid, &want);
        }
        if let Some(pin) = before.get("ipfs_pin_rm") {
            let mut world = self.daemons[usize::from(text(pin, "kubo") == "b")].kubo.world();
            world.recursive.remove(text(pin, "cid"));
        }
        if before["sleep"].as_u64() > Some(5) && self.peers[1].is_none() {
            self.wait_until_beta_is_forgotten();
        }
        if let Some(what) = before["start"].as_str() {
            self.set_running(what, true);
        }
        if let Some(what) = before["stop"].as_str() {
            self.set_running(what, false);
        }
        if let Some(changes) = before["restart"]["alpha"].as_object() {
            self.restart(changes);
        }
    }

    /// Waits until both peers have the same pinset, and their daemons have done what can be done. The recorded peers
    /// had the time for that between two cases.
    fn wait_until_settled(&self) {
        let digest =
            |peer| serde_json::from_str::<Value>(&self.get(peer, "/state/digest")?).ok()?.get("digest").cloned();
        let is_working = |peer: usize| {
            let listed = self.get(peer, "/pins?local=true&filter=queued,pinning,unpinning").unwrap_or_default();
            let missing = self.daemon(peer).world().missing.clone();
            let can_end = |line: &str| line.contains("peer_map") && !missing.iter().any(|cid| line.contains(cid));
            self.daemons[peer].open.is_some() && listed.lines().any(can_end)
        };
        Self::for_a_while(|| {
            digest(0).zip(digest(1)).is_none_or(|(one, other)| one == other) && !(0..2).any(is_working)
        });
    }

    /// Makes the daemons answer requests about paths as those in the recording did.
    fn script_daemon(&self, case: &Value) {
        let told = format!("{}{}", text(&case["response"], "body"), text(case, "stdout")).replace("\\\"", "\"");
        let failure = r#"IPFS error \((resolve\?arg=[^)]*)\)\. Code: 500\. Message: (.*?)(?:","Code"|"\}|\n|$)"#;
        if let Some(found) = pattern(failure).captures(&told) {
            let body = json!({ "Message": found[2], "Code": 0, "Type": "error" }).to_string();
            let scripted = Scripted { status: 500, headers: Vec::new(), body: body.into() };
            self.daemon(0).world().scripted.insert(format!("POST /api/v0/{}", &found[1]), scripted);
        }
        let target = text(&case["request"], "target").split('?').next().unwrap_or_default();
        let mut args = items(case, "args").filter_map(Value::as_str);
        let asked =
            target.strip_prefix("/pins").or_else(|| args.find(|arg| arg.starts_with("Qm") || arg.starts_with("/ip")));
        let asked = asked.unwrap_or_default();
        let path = asked.trim_start_matches("/ipfs/");
        let root = r#"^(?:\{.*"cid":")?(Qm\w{44}|baf\w+)"#;
        let root = pattern(root).captures(&told);
        if let Some(root) = root.filter(|_| path.contains('/')) {
            self.daemon(0).world().names.insert(path.to_owned(), root[1].to_owned());
        }
    }

    fn wait_status(&self, cid: &str, any_of: &[&str]) {
        let settled = || {
            let answer = self.get(0, &format!("/pins/{cid}")).unwrap_or_default();
            let info: Value = serde_json::from_str(&answer).unwrap_or_default();
            let states = info["peer_map"].as_object().map(|map| map.values().cloned().collect::<Vec<_>>());
            states.is_some_and(|list| !list.is_empty() && list.iter().all(|s| any_of.contains(&text(s, "status"))))
        };
        Self::for_a_while(settled);
    }

    /// During the recording, this was a sleep until the metrics of a dead peer had expired. Ours are valid for longer,
    /// since a busy machine needs more time for the cases before that.
    fn wait_until_beta_is_forgotten(&self) {
        let told = |target: &str| self.get(0, target).is_some_and(|answer| answer.contains(BETA));
        Self::within(Duration::from_secs(30), || told("/health/alerts") && !told("/monitor/metrics/freespace"));
    }

    fn for_a_while(done: impl Fn() -> bool) {
        Self::within(Duration::from_secs(8), done);
    }

    /// Waits until the condition is true. If it does not become true in this time, the case itself shows that.
    fn within(most: Duration, done: impl Fn() -> bool) {
        let begun = Instant::now();
        while !done() && begun.elapsed() < most {
            std::thread::park_timeout(Duration::from_millis(50)); // There is no event to wait for, so this polls.
        }
    }

    fn set_running(&mut self, what: &str, run: bool) {
        match (what, run) {
            ("beta", true) => self.start(1),
            ("beta", false) => drop(self.peers[1].take()),
            (kubo, run) => {
                let peer = usize::from(kubo == "kubo-b");
                if !run {
                    return self.daemons[peer].close();
                }
                self.daemons[peer].reopen();
                // Until then, its peer asks the daemon less often.
                Self::for_a_while(|| self.get(peer, "/id").is_some_and(|id| id.contains("\"ipfs\":{\"id\":")));
            }
        }
    }

    /// As in the recording: a restart with TLS or with a unix socket resets credentials and headers.
    fn restart(&mut self, changes: &serde_json::Map<String, Value>) {
        if changes.contains_key("ssl_cert_file") || changes.contains_key("http_listen_multiaddress") {
            self.settings = json!({});
        }
        for (key, value) in changes {
            let value = match key.as_str() {
                "ssl_cert_file" | "ssl_key_file" => continue,
                _ => value.clone(),
            };
            self.settings[key] = value;
        }
        self.peers[0] = None;
        self.start(0);
    }
}

fn write(path: &Path, content: &str) {
    std::fs::write(path, content).expect("written");
}

/// A fake daemon behind a port that can be closed and opened again.
struct Door {
    kubo: FakeKubo,
    port: u16,
    /// While the port is open: the flag that closes it, and the thread that accepts connections.
    open: Option<(Arc<AtomicBool>, JoinHandle<Vec<Passing>>)>,
}

impl Door {
    fn open(port: u16) -> Self {
        let kubo = FakeKubo::start();
        kubo.world().missing.extend(MISSING.map(str::to_owned));
        let mut door = Self { kubo, port, open: None };
        door.reopen();
        door
    }

    fn reopen(&mut self) {
        let listener = TcpListener::bind(("127.0.0.1", self.port)).expect("the port is free");
        let (open, behind) = (Arc::new(AtomicBool::new(true)), self.kubo.address());
        let is_open = Arc::clone(&open);
        let accepting = std::thread::spawn(move || {
            let clients = listener.incoming().map_while(Result::ok).take_while(|_| is_open.load(Ordering::SeqCst));
            clients.filter_map(|client| pass_on(client, behind).ok()).collect()
        });
        self.open = Some((open, accepting));
    }

    /// Returns when the peer has noticed the end of each connection, so that its next request finds the port closed.
    fn close(&mut self) {
        let Some((open, accepting)) = self.open.take() else { return };
        open.store(false, Ordering::SeqCst);
        drop(TcpStream::connect(("127.0.0.1", self.port))); // Wakes the thread that accepts connections.
        let begun = Instant::now();
        for (client, reading) in accepting.join().expect("it does not panic") {
            let _has_ended = client.upgrade().map(|client| client.shutdown(Shutdown::Write));
            while !reading.is_finished() {
                assert!(begun.elapsed() < DEADLINE, "the peer keeps a connection open");
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
}

/// A client's connection, and the thread that reads it until the client closes it.
type Passing = (Weak<TcpStream>, JoinHandle<()>);

/// Forwards bytes in both directions, and then their end.
fn pass_on(client: TcpStream, behind: SocketAddr) -> std::io::Result<Passing> {
    let (client, server) = (Arc::new(client), Arc::new(TcpStream::connect(behind)?));
    let forward = |from: &Arc<TcpStream>, to: &Arc<TcpStream>| {
        let (from, to) = (Arc::clone(from), Arc::clone(to));
        std::thread::spawn(move || {
            let _either_end = std::io::copy(&mut &*from, &mut &*to);
            let _either_end = to.shutdown(Shutdown::Write);
        })
    };
    forward(&server, &client);
    Ok((Arc::downgrade(&client), forward(&client, &server)))
}

/// Creates the bytes that a recording describes: text, base64, generated bytes, or a sequence of these.
pub(super) fn content(value: &Value) -> Vec<u8> {
    if let Some(parts) = value["text_parts"].as_array().or_else(|| value.as_array()) {
        return parts.iter().flat_map(content).collect();
    }
    if let Some(encoded) = value["text_base64"].as_str() {
        return super::service::decode_base64(encoded);
    }
    if let Some(lcg) = value.get("lcg") {
        let number = |key: &str| lcg[key].as_u64().expect("a number");
        let mut x = number("seed");
        return (0..number("length"))
            .map(|_| {
                x = (x * 1_103_515_245 + 12_345) & 0xffff_ffff;
                ((x >> 16) & 0xff) as u8
            })
            .collect();
    }
    value["text"].as_str().or_else(|| value.as_str()).unwrap_or("").as_bytes().to_vec()
}

/// Runs the command-line tool with the arguments of a case.
pub(super) fn run_ctl(world: &World, case: &Value) -> super::Outcome {
    let mut command = crate::peer::ctl();
    let mut args: Vec<String> = items(case, "args").filter_map(Value::as_str).map(|arg| world.ours(arg)).collect();
    // A timeout that did not pass in the recording must not pass on a busy machine either.
    if let Some(at) = args.iter().position(|arg| arg == "--wait-timeout").filter(|_| case["exit"] == 0) {
        args[at + 1] = "20s".into();
    }
    let named = args.iter().any(|arg| arg == "-l" || arg.starts_with("--host") || arg.starts_with("-l="));
    if !named && !args.is_empty() {
        command.args(["--host", &format!("/ip4/127.0.0.1/tcp/{}", world.port("9094"))]);
    }
    command.args(args).env("TZ", "UTC").env("HOME", world.dir.path()).env("PATH", "/usr/bin:/bin");
    command.envs(case["env"].as_object().into_iter().flatten().map(|(k, v)| (k, world.ours(v.as_str().unwrap_or("")))));
    let cwd = case["cwd"].as_str().map_or_else(|| world.dir.path().to_owned(), |cwd| PathBuf::from(world.ours(cwd)));
    let patience = super::service::patience("ctl", case);
    let value = super::service::finished(command.current_dir(cwd), &world.ours(text(case, "stdin")), patience);
    super::Outcome { value: Value::Object(value), replaced: world.replaced() }
}

/// Creates the files that the tool needs.
pub(super) fn lay_out(world: &World, recorded: &Value) {
    let root = world.dir.path().join("files");
    for directory in items(recorded, "directories").filter_map(Value::as_str) {
        std::fs::create_dir_all(root.join(directory)).expect("a folder");
    }
    for (path, file) in recorded["files"].as_object().into_iter().flatten() {
        std::fs::write(root.join(path), content(file)).expect("written");
    }
    for (path, target) in recorded["links"].as_object().into_iter().flatten() {
        std::os::unix::fs::symlink(target.as_str().expect("a target"), root.join(path)).expect("linked");
    }
    for path in items(recorded, "fifos").filter_map(Value::as_str) {
        assert!(std::process::Command::new("mkfifo").arg(root.join(path)).status().expect("mkfifo runs").success());
    }
    let _the_program_is_built = service();
}
