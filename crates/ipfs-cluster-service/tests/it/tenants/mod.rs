//! Users of the cluster: who gets in where, what tenants see, quotas, revocations and the trash.

mod balancer;
mod defaults;
mod dry_runs;
mod owners;
mod quotas;
mod revocation;
mod routes;
mod statuses;
mod trash;

use crate::crdt_cluster::can_choose;
use crate::peer::{DEADLINE, Peer, look_again};
use crate::place::{Place, port_of, read};
use base64::Engine;
use cluster_testkit::RealKubo;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

/// A running peer, and the ports of its APIs.
pub(crate) struct Member {
    peer: Peer,
    place: Place,
    rest: u16,
    proxy: u16,
    pub(crate) service: u16,
}

#[derive(Debug)]
pub(crate) struct Reply {
    status: u16,
    body: Vec<u8>,
}

impl Reply {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The values of a response that has succeeded.
    #[track_caller]
    pub(crate) fn lines(&self) -> Vec<Value> {
        assert!(self.status < 300, "{}: {}", self.status, self.text());
        serde_json::Deserializer::from_slice(&self.body).into_iter().map(|value| value.expect("JSON")).collect()
    }

    #[track_caller]
    pub(crate) fn one(&self) -> Value {
        self.lines().pop().unwrap_or_default()
    }
}

/// All passwords are `secret`.
pub(crate) fn password(user: &str) -> String {
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{user}:secret")))
}

/// Sends a request such as `GET /id`, and returns the status and the body. `login` can be followed by other headers.
fn open(port: u16, login: &str, request: &str, body: &[u8]) -> (u16, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    let form = if body.starts_with(b"--b") { "Content-Type: multipart/form-data; boundary=b\r\n" } else { "" };
    let head = format!("{request} HTTP/1.0\r\nAuthorization: {login}\r\n{form}Content-Length: {}\r\n\r\n", body.len());
    let _refused_early = stream.write_all(&[head.as_bytes(), body].concat());
    let mut answer = BufReader::new(stream);
    let head: Vec<String> =
        (&mut answer).lines().map(|line| line.expect(request)).take_while(|line| !line.is_empty()).collect();
    (head[0][9..12].parse().expect("a status"), answer)
}

pub(crate) fn call(port: u16, login: &str, request: &str, body: impl AsRef<[u8]>) -> Reply {
    let ((status, mut answer), mut body) = (open(port, login, request, body.as_ref()), Vec::new());
    let _cut_by_an_error = answer.read_to_end(&mut body);
    Reply { status, body }
}

fn form(content: &[u8]) -> Vec<u8> {
    [b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n", content, b"\r\n--b--\r\n"]
        .concat()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[track_caller]
fn becomes<T: PartialEq<U> + std::fmt::Debug, U: std::fmt::Debug>(read: impl Fn() -> T, expected: U) {
    let begun = Instant::now();
    while let Some(other) = Some(read()).filter(|value| *value != expected) {
        look_again(begun, format_args!("{other:?} instead of {expected:?}"));
    }
}

/// Peers with embedded nodes.
fn cluster<const N: usize>(consensus: &str) -> [Member; N] {
    let mut join = Vec::<String>::new();
    let members = std::array::from_fn(|_| {
        let member =
            Member::start(&["--consensus", consensus], &join.iter().map(String::as_str).collect::<Vec<_>>(), |_| {});
        join.extend(["--bootstrap".into(), member.place.address.clone()]);
        member
    });
    members.iter().for_each(|member| can_choose(&member.peer, N));
    members
}

/// Makes a configuration use this Kubo in place of the embedded node.
fn use_kubo(file: &mut Value, kubo: Option<&RealKubo>) {
    if let Some(kubo) = kubo {
        file["ipfs_connector"] = json!({"ipfshttp": {"node_multiaddress": kubo.api()}});
        file["api"]["ipfsproxy"]["node_multiaddress"] = json!(kubo.api());
    }
}

impl Member {
    /// Starts a peer with an embedded node, with these arguments of `init` and of `daemon`.
    pub(crate) fn start(init: &[&str], daemon: &[&str], edit: impl FnOnce(&mut Value)) -> Self {
        let place = Place::new(&[&["--embedded"], init].concat(), "127.0.0.1");
        place.configure(&[], |file| {
            file["ipfs_connector"].as_object_mut().expect("a section").remove("ipfshttp");
            edit(file);
        });
        let (peer, apis) =
            (Peer::start_with(place.path(), daemon), read(place.path().join("service.json"))["api"].take());
        let [proxy, service] =
            [&apis["ipfsproxy"]["listen_multiaddress"], &apis["pinsvcapi"]["http_listen_multiaddress"]]
                .map(|at| port_of(&at.to_string()));
        Self { rest: port_of(&peer.api), proxy, service, peer, place }
    }

    fn ask(&self, login: &str, request: &str) -> Reply {
        call(self.rest, login, request, "")
    }

    /// The status of a read at the REST API, the Pinning Service API and the proxy.
    fn at_each_port(&self, login: &str) -> [u16; 3] {
        [(self.rest, "GET /version"), (self.service, "GET /pins"), (self.proxy, "POST /api/v0/version")]
            .map(|(port, request)| call(port, login, request, "").status)
    }

    /// Adds the admin `ada` and the tenants `ann` and `bob`. Returns their logins.
    pub(crate) fn add_team(&self) -> [String; 3] {
        [("ada", json!({"role": "admin"})), ("ann", json!({"tenant": true})), ("bob", json!({"tenant": true}))]
            .map(|(name, fields)| self.add_user(name, fields))
    }

    /// Returns a login with a token.
    fn add_user(&self, name: &str, mut fields: Value) -> String {
        fields["password"] = json!("secret");
        call(self.rest, &password("ada"), &format!("POST /users/{name}"), fields.to_string()).one();
        self.token(name)
    }

    fn set_user(&self, name: &str, fields: &Value) {
        call(self.rest, &password("ada"), &format!("PATCH /users/{name}"), fields.to_string()).one();
    }

    fn token(&self, name: &str) -> String {
        format!("Bearer {}", text(&self.ask(&password("ada"), &format!("POST /tokens?user={name}")).one()["token"]))
    }

    pub(crate) fn upload(&self, login: &str, query: &str, content: &[u8]) -> String {
        text(&call(self.rest, login, &format!("POST /add?{query}"), form(content)).one()["cid"])
    }

    pub(crate) fn cids(&self, login: &str) -> Vec<String> {
        self.ask(login, "GET /allocations").lines().iter().map(|pin| text(&pin["cid"])).collect()
    }

    /// The pins and the bytes of a tenant.
    fn usage(&self, login: &str) -> Value {
        let usage = self.ask(login, "GET /usage").one();
        json!([usage[0]["pins"], usage[0]["bytes"]])
    }

    /// The statuses of a pin at its holders.
    fn statuses(&self, login: &str, cid: &str) -> Vec<String> {
        let status = self.ask(login, &format!("GET /pins/{cid}")).one();
        status["peer_map"]
            .as_object()
            .expect("peers")
            .values()
            .map(|at| text(&at["status"]))
            .filter(|status| status != "remote")
            .collect()
    }

    /// The first events of these types.
    fn events(&self, login: &str, types: &str, count: usize) -> Vec<Value> {
        let (_, feed) = open(self.rest, login, &format!("GET /changes?last=100000&events={types}"), b"");
        feed.lines()
            .skip(1)
            .take(count)
            .map(|line| serde_json::from_str(&line.expect("an event")).expect("JSON"))
            .collect()
    }
}
