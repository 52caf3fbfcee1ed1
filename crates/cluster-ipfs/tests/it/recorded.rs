//! Plays recorded answers of a real Kubo to the connector. The connector must send the recorded request, and understand
//! the answer.

use bytes::Bytes;
use cluster_component::component::{IpfsConnector, PinProgress, ProgressSink};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts, Source};
use cluster_testkit::ManualClock;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus, PeerId, Pin, PinOptions};
use futures::{StreamExt, TryStreamExt, stream};
use http::header::TRANSFER_ENCODING;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The number of recorded exchanges. Each is played, or has a reason why not.
const RECORDED: usize = 384;

/// The recorded answers to the question whether a CID is pinned: one for "no", one for "yes".
const NOT_PINNED: &str = "pin-ls-not-pinned-stream";
const PINNED: &str = "pin-ls-arg-stream";

#[derive(Deserialize)]
struct Recording {
    played: Vec<Exchange>,
    not_applicable: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Deserialize)]
struct Exchange {
    id: String,
    request: Asked,
    response: Answer,
}

#[derive(Clone, Debug, Deserialize)]
struct Asked {
    path: String,
    query: Vec<(String, String)>,
    #[serde(default)]
    body: String,
}

#[derive(Clone, Deserialize)]
struct Answer {
    status: u16,
    headers: Vec<(String, String)>,
    /// The length of each chunk in bytes. Empty if the answer was not sent in chunks.
    chunks: Vec<usize>,
    body: Content,
    trailers: Vec<(String, String)>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Content {
    Text(String),
    Hex(String),
}

impl Asked {
    async fn read(request: Request<Incoming>) -> Self {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8().expect("text").into_owned();
        let pairs = request.uri().query().into_iter().flat_map(|query| query.split('&'));
        let query = pairs.filter_map(|pair| pair.split_once('=')).map(|(name, value)| (decoded(name), decoded(value)));
        let (path, query) = (request.uri().path().to_owned(), query.collect());
        let body = request.into_body().collect().await.expect("a whole request").to_bytes();
        Self { path, query, body: String::from_utf8(body.to_vec()).expect("text") }
    }

    fn arguments(&self) -> Vec<&str> {
        self.query.iter().filter(|(name, _)| name == "arg").map(|(_, value)| value.as_str()).collect()
    }

    fn has(&self, name: &str, value: &str) -> bool {
        self.query.iter().any(|pair| (pair.0.as_str(), pair.1.as_str()) == (name, value))
    }

    /// The contents of the form's parts.
    fn parts(&self) -> Vec<&str> {
        let boundary = self.body.lines().next().unwrap_or("--");
        let parts = self.body.split(boundary).filter_map(|part| part.split_once("\r\n\r\n"));
        parts.map(|(_, content)| content.strip_suffix("\r\n").expect("the end of a part")).collect()
    }
}

impl Answer {
    fn content(&self) -> Bytes {
        match &self.body {
            Content::Text(text) => text.clone().into(),
            Content::Hex(digits) => hex::decode(digits).expect("digits").into(),
        }
    }

    /// The answer as an HTTP response, in the same chunks as it was recorded.
    fn response(&self) -> Response<impl Body<Data = Bytes, Error = Infallible> + use<>> {
        let mut rest = self.content();
        let mut frames: Vec<_> = self.chunks.iter().map(|length| Frame::data(rest.split_to(*length))).collect();
        if !rest.is_empty() {
            frames.push(Frame::data(rest));
        }
        if !self.trailers.is_empty() {
            frames.push(Frame::trailers(headers(&self.trailers)));
        }
        let mut response = Response::new(StreamBody::new(stream::iter(frames.into_iter().map(Ok))));
        *response.status_mut() = self.status.try_into().expect("a status");
        *response.headers_mut() = headers(&self.headers);
        // The server sets this header itself.
        response.headers_mut().remove(TRANSFER_ENCODING);
        response
    }
}

fn headers(pairs: &[(String, String)]) -> HeaderMap {
    let header = |(name, value): &(String, String)| {
        (name.parse::<HeaderName>().expect("a name"), HeaderValue::from_str(value).expect("a value"))
    };
    pairs.iter().map(header).collect()
}

impl Exchange {
    fn call(&self) -> &str {
        self.request.path.trim_start_matches("/api/v0/")
    }

    fn is_refused(&self) -> bool {
        self.response.status != 200
    }

    /// Whether an argument makes no difference to this answer, so that the connector may send another value or none.
    fn is_idle(&self, name: &str, value: &str) -> bool {
        match (self.call(), name) {
            // This only limited the time of the recorded requests.
            (_, "timeout") => true,
            // These are Kubo's defaults.
            ("pin/add", "recursive") => value == "true",
            ("block/put", "cid-codec") => value == "raw",
            ("block/put", "mhtype") => value == "sha2-256",
            ("block/put", "mhlen") => value == "32" || value == "64" && self.request.has("mhtype", "sha2-512"),
            ("block/put", "pin") => value == "false",
            // None of the blocks is big.
            ("block/put", "allow-big-block") => true,
            // The CIDs are pinned in this way, or not at all.
            ("pin/ls", "type") => value == "recursive" && !self.request.arguments().is_empty(),
            // All blocks were there.
            ("dag/export", "offline") => !self.is_refused() && self.response.trailers.is_empty(),
            // These change how the work is done and reported, but not a refusal.
            ("pin/ls", "stream") | ("pin/add", "progress") | ("pin/update", "unpin") => self.is_refused(),
            _ => false,
        }
    }

    /// The request without the arguments that make no difference.
    fn essence<'a>(&self, asked: &'a Asked) -> (&'a str, Vec<&'a (String, String)>, Vec<&'a str>) {
        let mut query: Vec<_> = asked.query.iter().filter(|(name, value)| !self.is_idle(name, value)).collect();
        query.sort_by_key(|(name, _)| name);
        (&asked.path, query, asked.parts())
    }

    /// The content of the answer: its rows, or the error.
    fn reported(&self) -> Result<Vec<Value>, String> {
        let text = self.response.content();
        let rows = || serde_json::Deserializer::from_slice(&text).into_iter::<Value>().map(|row| row.expect("JSON"));
        let error = match self.is_refused() {
            true => rows().next().and_then(|row| Some(row["Message"].as_str()?.to_owned())),
            false => self.response.trailers.first().map(|(_, text)| text.clone()),
        };
        match (self.call(), error) {
            ("pin/ls", Some(error)) if error.ends_with("is not pinned") => Ok(vec![json!({ "Type": "unpinned" })]),
            // The CID is already unpinned, as it should be.
            ("pin/rm", Some(error)) if error == "not pinned or pinned indirectly" => Ok(Vec::new()),
            // The connector ignores whether this worked.
            ("swarm/connect", _) => Ok(Vec::new()),
            // The rows contain the errors.
            ("repo/gc", Some(error)) if error == "encountered errors during gc run" => Ok(rows().collect()),
            (_, Some(error)) => Err(error),
            ("block/get" | "dag/export", None) => Ok(vec![json!(text.to_vec())]),
            ("pin/add", None) => {
                let mut progress: Vec<Value> = rows().filter(|row| row.get("Progress").is_some()).collect();
                progress.dedup();
                Ok(progress)
            }
            (_, None) => Ok(rows().collect()),
        }
    }
}

/// Whether `whole` contains everything that is in `part`.
fn is_within(part: &Value, whole: &Value) -> bool {
    match (part, whole) {
        (Value::Object(part), Value::Object(whole)) => {
            part.iter().all(|(key, value)| is_within(value, whole.get(key).unwrap_or(&Value::Null)))
        }
        (Value::Array(part), Value::Array(whole)) => {
            part.len() == whole.len() && part.iter().zip(whole).all(|(part, whole)| is_within(part, whole))
        }
        _ => part == whole,
    }
}

/// Starts a daemon that gives the recorded answer. Returns its address, and the requests of the recorded kind that it
/// receives.
async fn serve(exchange: &Exchange, recording: &Recording) -> (SocketAddr, Arc<Mutex<Vec<Asked>>>) {
    let named = |id: &str| recording.played.iter().find(|exchange| exchange.id == id).expect(id).response.clone();
    let (exchange, pinned, not_pinned) = (exchange.clone(), named(PINNED), named(NOT_PINNED));
    let is_no_block =
        |other: &&Exchange| other.call() == "block/get" && other.request.has("offline", "true") && other.is_refused();
    let no_block = recording.played.iter().find(is_no_block).expect("a missing block").response.clone();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let requests = Arc::<Mutex<Vec<Asked>>>::default();
    let noted = Arc::clone(&requests);
    let answer = Arc::new(move |asked: Asked| {
        if asked.path == exchange.request.path {
            noted.lock().push(asked);
            return exchange.response.response();
        }
        // Before it stores a block, the connector asks whether the daemon has a damaged one.
        if asked.path.ends_with("/block/get") {
            return no_block.response();
        }
        // Before it pins, the connector asks whether the CID is pinned already; before an update, whether the old CID
        // is.
        let is_source = exchange.call() == "pin/update" && asked.arguments()[0] == exchange.request.arguments()[0];
        if is_source { pinned.response() } else { not_pinned.response() }
    });
    drop(tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let answer = Arc::clone(&answer);
            let service = service_fn(move |request| {
                let answer = Arc::clone(&answer);
                async move { Ok::<_, Infallible>(answer(Asked::read(request).await)) }
            });
            let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service);
            drop(tokio::spawn(connection));
        }
    }));
    (address, requests)
}

fn cid(text: &str) -> Cid {
    text.parse().expect("a CID")
}

fn row_of(pin: &IpfsPin) -> Value {
    json!({ "Cid": pin.cid.to_string(), "Type": word(pin.status) })
}

fn word(status: IpfsPinStatus) -> &'static str {
    match status {
        IpfsPinStatus::Direct => "direct",
        IpfsPinStatus::Recursive => "recursive",
        IpfsPinStatus::Indirect => "indirect",
        IpfsPinStatus::Unpinned => "unpinned",
        IpfsPinStatus::Unknown => "unknown",
    }
}

/// Makes the connector send the recorded request. Returns its result in the form of the daemon's answer; `None` if the
/// result is only that it succeeded.
async fn ask(exchange: &Exchange, address: SocketAddr) -> Result<Option<Vec<Value>>, ConnectorError> {
    let clock = Arc::new(ManualClock::default());
    let source = Source::new(&format!("http://{address}"), Arc::clone(&clock) as _)?;
    let node_multiaddress = format!("/ip4/{}/tcp/{}", address.ip(), address.port());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::default() };
    let config = IpfsHttpConfig { node_multiaddress, ..IpfsHttpConfig::default() };
    let connector = Arc::new(IpfsHttp::new(config, parts).expect("an address"));

    let asked = &exchange.request;
    let arguments = asked.arguments();
    match (exchange.call(), &arguments[..]) {
        ("version", _) => Ok(source.answers().await.then(|| vec![json!({})])),
        ("id", _) => {
            let id = connector.id().await?;
            let addresses: Vec<String> = id.addresses.iter().map(ToString::to_string).collect();
            Ok(Some(vec![json!({ "ID": id.id.map(|id| id.to_string()), "Addresses": addresses })]))
        }
        ("pin/ls", [item]) => {
            let max_depth = if asked.has("type", "direct") { 0 } else { -1 };
            let pin = Pin { max_depth, ..Pin::new(cid(item), PinOptions::default()) };
            Ok(Some(vec![json!({ "Type": word(connector.pin_ls_cid(&pin).await?) })]))
        }
        ("pin/ls", _) => {
            let indirect = asked.has("type", "indirect");
            let kind = if indirect { IpfsPinStatus::Indirect } else { IpfsPinStatus::Recursive };
            let pages: Vec<_> = connector.pin_ls(&[kind]).try_collect().await?;
            Ok(Some(pages.iter().flatten().map(row_of).collect()))
        }
        ("pin/add", [item]) => {
            let told = Arc::<Mutex<Vec<Value>>>::default();
            let rows = Arc::clone(&told);
            let sink: ProgressSink = Arc::new(move |PinProgress { blocks, bytes }| {
                rows.lock().push(json!({ "Progress": blocks, "Bytes": bytes }));
            });
            let max_depth = if asked.has("recursive", "false") { 0 } else { -1 };
            let pin = Pin { max_depth, ..Pin::new(cid(item), PinOptions::default()) };
            connector.pin(&pin, Some(sink)).await?;
            Ok(Some(told.lock().clone()))
        }
        ("pin/update", [from, to]) => {
            let options = PinOptions { pin_update: Some(cid(from)), ..PinOptions::default() };
            connector.pin(&Pin::new(cid(to), options), None).await.map(|()| None)
        }
        ("pin/rm", [item]) => connector.unpin(&cid(item)).await.map(|()| None),
        ("block/put", _) => {
            let keys =
                exchange.reported().expect("names").into_iter().map(|row| cid(row["Key"].as_str().expect("a name")));
            let content = asked.parts().into_iter().map(|content| Bytes::from(content.to_owned()));
            let blocks: Vec<_> = keys.zip(content).map(|(key, content)| Ok(Block::claimed(key, content))).collect();
            connector.block_put(stream::iter(blocks).boxed()).await.map(|()| None)
        }
        ("block/get", [item]) => {
            let offline = asked.has("offline", "true");
            let block = if offline { source.block(&cid(item)).await } else { connector.block_get(&cid(item)).await };
            Ok(Some(vec![json!(block?.to_vec())]))
        }
        ("dag/export", [root]) => {
            let (mut export, mut car) = (source.export(&cid(root)).await?, Vec::new());
            while let Some(piece) = export.next().await? {
                car.extend_from_slice(&piece);
            }
            Ok(Some(vec![json!(car)]))
        }
        ("resolve", [path]) => {
            let resolved = connector.resolve(path).await?;
            Ok(Some(vec![json!({ "Path": format!("/ipfs/{resolved}") })]))
        }
        ("repo/stat", _) => Ok(Some(vec![json!(connector.repo_stat().await?)])),
        ("repo/gc", _) => {
            let rows = connector.repo_gc().await?;
            let key = |key: &Cid| json!({ "/": key.to_string() });
            let row = rows.iter().map(|row| match row.error.as_str() {
                "" => json!({ "Key": row.key.as_ref().map(key) }),
                error => json!({ "Key": row.key.as_ref().map(key), "Error": error }),
            });
            Ok(Some(row.collect()))
        }
        ("swarm/connect", [address]) => {
            connector.connect_swarms(&[address.parse().expect("an address")]).await.map(|()| None)
        }
        ("swarm/peers", _) => {
            let peers: Vec<Value> =
                connector.swarm_peers().await?.iter().map(|id| json!({ "Peer": id.to_string() })).collect();
            Ok(Some(vec![json!({ "Peers": if peers.is_empty() { Value::Null } else { peers.into() } })]))
        }
        other => panic!("{}: no connector call for {other:?}", exchange.id),
    }
}

/// Plays an exchange. The error describes what was wrong.
async fn play(exchange: &Exchange, recording: &Recording) -> Result<(), String> {
    let (address, requests) = serve(exchange, recording).await;
    let made = ask(exchange, address).await;
    let told = exchange.reported();
    let is_understood = match (&made, &told) {
        (Ok(None), Ok(_)) => exchange.call() != "version",
        (Ok(Some(made)), Ok(told)) => is_within(&json!(made), &json!(told)),
        (Err(ConnectorError::Daemon(made)), Err(told)) => made.to_string().contains(told.as_str()),
        _ => false,
    };
    if !is_understood {
        return Err(format!("{}: the daemon said {told:?}, the connector {made:?}", exchange.id));
    }
    let requests = requests.lock();
    let recorded = exchange.essence(&exchange.request);
    match &requests[..] {
        [request] if exchange.essence(request) == recorded => Ok(()),
        // What is not pinned directly may be pinned recursively.
        [request, _] if exchange.essence(request) == recorded && exchange.request.has("type", "direct") => Ok(()),
        // The peering list is read after a connection.
        [request, _] if exchange.essence(request) == recorded && exchange.call() == "swarm/connect" => Ok(()),
        other => Err(format!("{}: recorded {recorded:?}, but sent {other:?}", exchange.id)),
    }
}

#[tokio::test]
async fn recorded_kubo_responses_are_parsed() {
    let recording: Recording = serde_json::from_str(include_str!("../data/kubo.json")).expect("a recording");
    let mut wrong = Vec::new();
    for exchange in &recording.played {
        wrong.extend(play(exchange, &recording).await.err());
    }

    println!("{} exchanges played", recording.played.len());
    for (reason, exchanges) in &recording.not_applicable {
        println!("{} not applicable: {reason}", exchanges.len());
    }
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), recording.played.len(), wrong.join("\n"));
    let not_applicable: usize = recording.not_applicable.values().map(Vec::len).sum();
    assert_eq!(recording.played.len() + not_applicable, RECORDED);
}
