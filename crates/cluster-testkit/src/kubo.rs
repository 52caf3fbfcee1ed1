//! A fake Kubo daemon: its HTTP API, with pins and blocks in memory. Tests can make it fail. It answers at once, so
//! that what is measured with it is the speed of the cluster itself.

use crate::chance::numbered_cid;
use bytes::Bytes;
use cid::CidGeneric;
use cid::multihash::Multihash;
use cluster_component::refusal::WRONG_HASH;
use cluster_types::Cid;
use futures::StreamExt;
use http::header::{
    ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// The default peer ID of the daemon.
const ID: &str = "12D3KooWRndVhVZPCiQwHBBBdg769GyrPUW13zxwqQyf9r3ANaba";

/// The default address that it reports.
const ADDRESS: &str = "/ip4/10.9.9.9/tcp/4001";

/// The error for a block that it does not have.
const NOT_FOUND: &str = "block was not found locally (offline): ipld: could not find it";
const UNREADABLE: &str = "open blocks/AB/CIQAB.data: permission denied";

/// What the daemon has, and how it misbehaves.
#[derive(Debug, Default)]
pub struct World {
    /// Recursive pins.
    pub recursive: BTreeSet<String>,
    /// The list of all recursive pins also has the first so many of [`numbered_cid`], which take no memory. If there
    /// are any, each CID that is asked for counts as one of them.
    pub numbered: u64,
    /// Direct pins.
    pub direct: BTreeSet<String>,
    /// Whether a peer has put its directory into the mutable file system. As with any pin, a garbage collection then
    /// removes nothing.
    pub has_files: bool,
    /// Blocks, by the CID under which they were stored.
    pub blocks: BTreeMap<String, Bytes>,
    /// Pinning fails with this message, in an ordinary error response.
    pub refuse_pins: Option<String>,
    /// Pinning fails with this message, which comes in a trailer after the response.
    pub refuse_pins_late: Option<String>,
    /// CIDs of content that nobody has: pinning it, or a DAG that contains it, never answers.
    pub missing: BTreeSet<String>,
    /// CIDs of blocks that the daemon lacked below the roots that it pinned recursively. A real one would have fetched
    /// them.
    pub fetched: BTreeSet<String>,
    /// Blocks that it has lost. A request for one with the network gets it back, unless it is
    /// [`missing`](Self::missing).
    pub lost: BTreeSet<String>,
    /// CIDs that it has reported as stored in [`scripted`](Self::scripted) responses.
    pub reported: BTreeSet<String>,
    /// Blocks whose files it cannot read.
    pub unreadable: BTreeSet<String>,
    /// How often `repo/verify` has run.
    pub scans: u64,
    /// Whether `repo/verify` ignores `drop`, as in old versions.
    pub keeps_corrupt: bool,
    /// Pinning never answers.
    pub hang_pins: bool,
    /// Pinning sends these rows, and then nothing more.
    pub stuck_pins: Option<&'static str>,
    /// The CIDs that paths below a CID resolve to.
    pub names: BTreeMap<String, String>,
    /// Responses to the next request with this method and target, such as `POST /api/v0/version`, instead of what this
    /// daemon would answer.
    pub scripted: BTreeMap<String, Scripted>,
    /// The body of every response, if it is set.
    pub garbage: Option<String>,
    /// The peer ID, if it is not the default one.
    pub id: Option<String>,
    /// The addresses, if they are not the default one.
    pub addresses: Option<Vec<&'static str>>,
    /// The IDs of the peers that it is connected to.
    pub swarm: Vec<String>,
    /// The addresses that it was asked to connect to.
    pub connects: Vec<String>,
    /// The number of requests so far.
    pub requests: u64,
    /// The first 10,000 CIDs that it was asked to unpin. A benchmark unpins millions.
    pub unpinned: Vec<String>,
}

/// A response that a test has defined.
#[derive(Debug, Clone, Default)]
pub struct Scripted {
    /// Its status.
    pub status: u16,
    /// Its headers.
    pub headers: Vec<(String, String)>,
    /// Its body.
    pub body: Bytes,
}

/// The daemon. It runs on a thread of its own until the process ends.
#[derive(Debug, Clone)]
pub struct FakeKubo {
    address: SocketAddr,
    world: Arc<Mutex<World>>,
}

impl FakeKubo {
    /// Starts a daemon on a free port of the loopback interface.
    ///
    /// # Panics
    /// When no port or no thread is available.
    #[must_use]
    pub fn start() -> Self {
        Self::start_at("127.0.0.1:0".parse().expect("an address"))
    }

    /// Starts a daemon at an address.
    ///
    /// # Panics
    /// When it cannot listen there.
    #[must_use]
    pub fn start_at(address: SocketAddr) -> Self {
        let listener = std::net::TcpListener::bind(address).expect("the address is free");
        listener.set_nonblocking(true).expect("a socket can be asynchronous");
        let address = listener.local_addr().expect("a bound socket has an address");
        let world = Arc::new(Mutex::new(World::default()));
        let served = Arc::clone(&world);
        in_background(async move {
            let listener = TcpListener::from_std(listener).expect("a listening socket");
            while let Ok((stream, _)) = listener.accept().await {
                let _best_effort = stream.set_nodelay(true);
                serve(stream, &served);
            }
        });
        Self { address, world }
    }

    /// Answers at a Unix socket too, for peers in another network namespace.
    ///
    /// # Panics
    /// When it cannot listen there.
    pub fn listen_also(&self, socket: &Path) {
        let listener = std::os::unix::net::UnixListener::bind(socket).expect("there is no such file yet");
        listener.set_nonblocking(true).expect("a socket can be asynchronous");
        let served = Arc::clone(&self.world);
        in_background(async move {
            let listener = UnixListener::from_std(listener).expect("a listening socket");
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream, &served);
            }
        });
    }

    /// The address of its API, as a multiaddr.
    #[must_use]
    pub fn multiaddr(&self) -> String {
        format!("/ip4/{}/tcp/{}", self.address.ip(), self.address.port())
    }

    /// The address of its API.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The content of the daemon, to read and to change.
    pub fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }
}

fn in_background(task: impl Future<Output = ()> + Send + 'static) {
    std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(task);
    });
}

/// Answers everything that is asked over a connection.
fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, world: &Arc<Mutex<World>>) {
    let world = Arc::clone(world);
    let service = service_fn(move |request| {
        let world = Arc::clone(&world);
        async move { Ok::<_, Infallible>(answer(request, &world).await) }
    });
    let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    drop(tokio::spawn(connection));
}

fn lock(world: &Mutex<World>) -> MutexGuard<'_, World> {
    world.lock()
}

async fn answer(request: Request<Incoming>, world: &Mutex<World>) -> Response<Body> {
    let path = request.uri().path().trim_start_matches("/api/v0/").to_owned();
    let query = request.uri().query().unwrap_or("").to_owned();
    let get = |name: &str| {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.filter(|(key, _)| *key == name).map(|(_, value)| value.to_owned()).next().unwrap_or_default()
    };
    {
        let mut world = lock(world);
        world.requests += 1;
        if let Some(garbage) = &world.garbage {
            return plain(garbage.clone());
        }
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        if let Some(scripted) = world.scripted.remove(&format!("{} {target}", request.method())) {
            if scripted.status == 200 && ["add", "block/put", "dag/put", "dag/import"].contains(&path.as_str()) {
                let body = String::from_utf8_lossy(&scripted.body);
                world.reported.extend(body.split('"').filter(|text| text.parse::<Cid>().is_ok()).map(str::to_owned));
            }
            return written(scripted);
        }
    }
    if request.method() == Method::OPTIONS {
        return preflight(request.headers());
    }
    match path.as_str() {
        "id" => {
            let world = lock(world);
            let id = world.id.as_deref().unwrap_or(ID);
            let one = |at: &&str| format!("\"{at}/p2p/{id}\"");
            let addresses: Vec<String> = world.addresses.as_deref().unwrap_or(&[ADDRESS]).iter().map(one).collect();
            plain(format!("{{\"ID\":\"{id}\",\"Addresses\":[{}]}}", addresses.join(",")))
        }
        "pin/ls" => pin_ls(&get("arg"), &get("type"), &lock(world)),
        "pin/add" => pin_add(&get("arg"), get("recursive") != "false", world).await,
        "pin/rm" => pin_rm(&get("arg"), &mut lock(world)),
        "repo/stat" => {
            let size: usize = lock(world).blocks.values().map(Bytes::len).sum();
            plain(format!("{{\"RepoSize\":{size},\"StorageMax\":10000000000}}"))
        }
        "repo/gc" => gc(&mut lock(world)),
        "files/cp" | "files/rm" if request.uri().query().is_some_and(|query| query.contains("arg=/.ipfs-cluster")) => {
            lock(world).has_files = path == "files/cp";
            plain("")
        }
        "block/put" => block_put(request, world).await,
        "block/get" if lock(world).unreadable.contains(&get("arg")) => error(UNREADABLE),
        "block/get" => block_get(&get("arg"), get("offline") == "true", world).await,
        "block/stat" if get("offline") == "true" => match lock(world).blocks.get(&get("arg")) {
            Some(block) => plain(format!("{{\"Key\":\"{}\",\"Size\":{}}}\n", get("arg"), block.len())),
            None => error(NOT_FOUND),
        },
        "repo/verify" => repo_verify(&mut lock(world), get("drop") == "true"),
        "version" => {
            let mut response = plain("{\"Version\":\"0.44.0\"}");
            let exposed = HeaderValue::from_static("X-Stream-Output, X-Chunked-Output, X-Content-Length");
            response.headers_mut().insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
            response
        }
        "resolve" => resolve(&get("arg"), &lock(world)),
        "swarm/peers" => {
            let one = |id: &String| format!("{{\"Addr\":\"/ip4/127.0.0.1/tcp/4001\",\"Peer\":\"{id}\"}}");
            let peers: Vec<String> = lock(world).swarm.iter().map(one).collect();
            plain(if peers.is_empty() {
                "{\"Peers\":null}".into()
            } else {
                format!("{{\"Peers\":[{}]}}", peers.join(","))
            })
        }
        "swarm/connect" => {
            lock(world).connects.push(decoded(&get("arg")));
            plain("{\"Strings\":[\"connect success\"]}")
        }
        _ => response(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

fn response(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Full::new(body.into()).boxed_unsync());
    *response.status_mut() = status;
    response
}

fn written(scripted: Scripted) -> Response<Body> {
    let status = StatusCode::from_u16(scripted.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = response(status, scripted.body);
    for (name, value) in scripted.headers {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::try_from(value)) {
            response.headers_mut().append(name, value);
        }
    }
    response
}

/// The response to the preflight request of a browser. As in Kubo: pages from the daemon's own origin can send `POST`
/// requests.
fn preflight(asked: &HeaderMap) -> Response<Body> {
    let mut response = response(StatusCode::NO_CONTENT, "");
    let varies = "Origin, Access-Control-Request-Method, Access-Control-Request-Headers";
    response.headers_mut().insert(VARY, HeaderValue::from_static(varies));
    if let Some(origin) = asked.get(ORIGIN).filter(|origin| origin.as_bytes().starts_with(b"http://127.0.0.1:")) {
        response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        response.headers_mut().insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
    }
    response
}

fn decoded(argument: &str) -> String {
    percent_encoding::percent_decode_str(argument).decode_utf8_lossy().into_owned()
}

fn resolve(path: &str, world: &World) -> Response<Body> {
    let path = decoded(path);
    let names = path.trim_start_matches("/ipfs/").trim_start_matches("/ipld/");
    match (world.names.get(names), names.rsplit_once('/')) {
        (Some(cid), _) => plain(format!("{{\"Path\":\"/ipfs/{cid}\"}}")),
        (None, None) => plain(format!("{{\"Path\":\"/ipfs/{names}\"}}")),
        (None, Some((root, name))) => error(&format!("no link named {name:?} under {root}")),
    }
}

fn plain(body: impl Into<Bytes>) -> Response<Body> {
    response(StatusCode::OK, body)
}

fn error(message: &str) -> Response<Body> {
    let body = serde_json::json!({ "Message": message, "Code": 0, "Type": "error" });
    response(StatusCode::INTERNAL_SERVER_ERROR, body.to_string())
}

fn pin_ls(cid: &str, kind: &str, world: &World) -> Response<Body> {
    let pins = if kind == "direct" { &world.direct } else { &world.recursive };
    let row = |cid: &String| format!("{{\"Cid\":\"{cid}\",\"Type\":\"{kind}\"}}\n");
    if cid.is_empty() {
        let (listed, count) = (pins.iter().map(row).collect(), if kind == "direct" { 0 } else { world.numbered });
        return if count == 0 { plain(listed) } else { with_numbered(listed, count) };
    }
    match pins.get(cid) {
        Some(cid) => plain(row(cid)),
        None if world.numbered > 0 && kind != "direct" => plain(row(&cid.to_owned())),
        None => error(&format!("path '{cid}' is not pinned")),
    }
}

fn with_numbered(listed: String, count: u64) -> Response<Body> {
    const PAGE: u16 = 1_000;
    let row = |number| format!("{{\"Cid\":\"{}\",\"Type\":\"recursive\"}}\n", numbered_cid(number));
    let pages = (0..count).step_by(PAGE.into()).map(move |first| (first..count).take(PAGE.into()).map(row).collect());
    let frames = std::iter::once(listed).chain(pages).map(|page| Ok(Frame::data(page.into())));
    Response::new(StreamBody::new(futures::stream::iter(frames)).boxed_unsync())
}

async fn pin_add(cid: &str, recursive: bool, world: &Mutex<World>) -> Response<Body> {
    let hangs = {
        let mut world = lock(world);
        let mut below = Vec::new();
        if recursive {
            // As in Kubo since 0.26: a recursive pin is removed before the DAG is walked again.
            world.recursive.remove(cid);
            below = lacking(cid, &world);
        }
        let nobody_has = |cid: &str| world.missing.contains(cid);
        let hangs = world.hang_pins || nobody_has(cid) || below.iter().any(|cid| nobody_has(cid));
        world.fetched.extend(below);
        hangs
    };
    if hangs {
        std::future::pending::<()>().await;
    }
    let mut world = lock(world);
    if let Some(rows) = world.stuck_pins {
        let frames = futures::stream::iter([Ok(Frame::data(Bytes::from(rows)))]).chain(futures::stream::pending());
        return Response::new(StreamBody::new(frames.boxed()).boxed_unsync());
    }
    if let Some(message) = &world.refuse_pins {
        return error(message);
    }
    // As in Kubo, which reports no progress of direct pins.
    let progress = if recursive { "{\"Progress\":1}\n" } else { "" };
    if let Some(message) = &world.refuse_pins_late {
        return with_late_error(progress, message);
    }
    // As in Kubo: a recursive pin takes the place of a direct one, and not the other way round.
    if recursive {
        world.direct.remove(cid);
        world.recursive.insert(cid.to_owned());
    } else if world.recursive.contains(cid) {
        return error(&format!("pin: {cid} already pinned recursively"));
    } else {
        world.direct.insert(cid.to_owned());
    }
    plain(format!("{progress}{{\"Pins\":[\"{cid}\"]}}\n"))
}

/// The blocks below a root that the daemon does not have.
fn lacking(root: &str, world: &World) -> Vec<String> {
    let (mut lacking, mut seen) = (Vec::new(), HashSet::new());
    let mut waiting = links(root, world).unwrap_or_default();
    while let Some(cid) = waiting.pop() {
        if seen.insert(cid.clone()) {
            match links(&cid, world) {
                Some(links) => waiting.extend(links),
                None => lacking.push(cid),
            }
        }
    }
    lacking
}

/// The links in a block; `None` if the daemon does not have it. As in Kubo, it knows blocks by their hashes.
fn links(cid: &str, world: &World) -> Option<Vec<String>> {
    // CIDs that contain their data can be longer than others.
    let cid: CidGeneric<128> = cid.parse().ok()?;
    let data = if dag::is_inline(&cid) {
        Bytes::copy_from_slice(cid.hash().digest())
    } else {
        let hash = Multihash::<64>::wrap(cid.hash().code(), cid.hash().digest()).ok()?;
        let version_0 = cid::Cid::new_v0(hash).ok();
        let names = [dag::RAW, dag::DAG_PB, dag::links::DAG_CBOR].map(|codec| Some(cid::Cid::new_v1(codec, hash)));
        let mut names = names.into_iter().chain([version_0]).flatten();
        names.find_map(|name| world.blocks.get(&name.to_string()))?.clone()
    };
    let codec = cid::Cid::new_v1(cid.codec(), Multihash::default());
    let links = dag::links::links_of(&codec, &data).unwrap_or_default();
    Some(links.iter().map(ToString::to_string).collect())
}

/// A response that looks successful until its trailer, which has the error.
fn with_late_error(body: &'static str, message: &str) -> Response<Body> {
    let name = HeaderName::from_static("x-stream-error");
    let value = HeaderValue::from_str(message).unwrap_or_else(|_| HeaderValue::from_static("error"));
    let trailers = HeaderMap::from_iter([(name, value)]);
    let frames = futures::stream::iter([Ok(Frame::data(Bytes::from(body))), Ok(Frame::trailers(trailers))]);
    let mut response = Response::new(StreamBody::new(frames.boxed()).boxed_unsync());
    response.headers_mut().insert("trailer", HeaderValue::from_static("X-Stream-Error"));
    response
}

fn pin_rm(cid: &str, world: &mut World) -> Response<Body> {
    world.unpinned.extend((world.unpinned.len() < 10_000).then(|| cid.to_owned()));
    let removed = world.recursive.remove(cid) | world.direct.remove(cid);
    if removed { plain(format!("{{\"Pins\":[\"{cid}\"]}}\n")) } else { error("not pinned or pinned indirectly") }
}

/// Removes all blocks, but only if nothing is pinned: this daemon does not know which blocks belong to a pinned DAG.
fn gc(world: &mut World) -> Response<Body> {
    if !world.recursive.is_empty() || !world.direct.is_empty() || world.has_files {
        return plain("");
    }
    let blocks = std::mem::take(&mut world.blocks);
    plain(blocks.keys().map(|cid| format!("{{\"Key\":{{\"/\":\"{cid}\"}}}}\n")).collect::<String>())
}

/// This daemon pins CIDs whose bytes it never gets, and it cannot invent them. It refuses to show those, as a Kubo
/// whose `API.Authorizations` forbids the command, so that only its list of pins can say whether it has them.
async fn block_get(cid: &str, is_offline: bool, world: &Mutex<World>) -> Response<Body> {
    if !is_offline && lock(world).missing.contains(cid) {
        std::future::pending::<()>().await;
    }
    let mut world = lock(world);
    if world.lost.contains(cid) {
        if is_offline {
            return error(NOT_FOUND);
        }
        world.lost.remove(cid);
        world.fetched.insert(cid.to_owned());
        return plain(world.blocks.get(cid).cloned().unwrap_or_default());
    }
    let is_held = world.numbered > 0
        || [&world.recursive, &world.direct, &world.fetched, &world.reported].iter().any(|set| set.contains(cid));
    match world.blocks.get(cid) {
        Some(block) => plain(block.clone()),
        None if is_offline && is_held => response(StatusCode::NOT_IMPLEMENTED, "the bytes of the block are not known"),
        None => error(NOT_FOUND),
    }
}

/// Lists the blocks that do not match their CIDs, and like Kubo also those that it cannot read. It can remove both.
fn repo_verify(world: &mut World, drops: bool) -> Response<Body> {
    let drops = drops && !world.keeps_corrupt;
    let World { blocks, unreadable, .. } = world;
    let mut rows = String::new();
    blocks.retain(|cid, data| {
        let is_corrupt = cid.parse::<Cid>().is_ok_and(|cid| !dag::hash::verify(&cid, data));
        let Some(reason) = unreadable.contains(cid).then_some(UNREADABLE).or(is_corrupt.then_some(WRONG_HASH)) else {
            return true;
        };
        let outcome = if drops { ", removed" } else { "" };
        rows.push_str(&format!("{{\"Msg\":\"block {cid} was corrupt ({reason}){outcome}\"}}\n"));
        !drops
    });
    world.scans += 1;
    plain(rows)
}

async fn block_put(request: Request<Incoming>, world: &Mutex<World>) -> Response<Body> {
    let content_type = request.headers().get("content-type").and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
    let boundary = content_type.split("boundary=").nth(1).unwrap_or("").to_owned();
    let Ok(body) = request.into_body().collect().await else { return error("unexpected EOF") };
    let mut rows = String::new();
    for (name, data) in parts(&body.to_bytes(), &boundary) {
        if name.parse::<Cid>().is_err() {
            return error("a part is not named by its CID");
        }
        rows.push_str(&format!("{{\"Key\":\"{name}\",\"Size\":{}}}\n", data.len()));
        let mut world = lock(world);
        world.lost.remove(&name);
        // As in Kubo, which does not overwrite a block.
        world.blocks.entry(name).or_insert(data);
    }
    plain(rows)
}

/// The parts of a form: the file name and the content of each.
fn parts(body: &Bytes, boundary: &str) -> Vec<(String, Bytes)> {
    let opening = format!("--{boundary}\r\n");
    let closing = format!("\r\n--{boundary}");
    let find = |from: usize, what: &str| {
        body[from..].windows(what.len()).position(|w| w == what.as_bytes()).map(|at| from + at)
    };
    let (mut parts, mut at) = (Vec::new(), 0);
    while let Some(start) = find(at, &opening) {
        let Some(head_end) = find(start, "\r\n\r\n") else { break };
        let head = String::from_utf8_lossy(&body[start..head_end]).into_owned();
        let name = head.split("filename=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or("");
        let Some(end) = find(head_end + 4, &closing) else { break };
        parts.push((name.to_owned(), body.slice(head_end + 4..end)));
        at = end + 2;
    }
    parts
}
