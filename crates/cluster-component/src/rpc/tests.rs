//! Tests [`Rpc`](super::Rpc): the table determines the policy, and a call before `bind` is an error instead of waiting
//! forever.

mod served;

use super::codec::{Extent, HEAD_MAX, Response, ServiceId, VALUE_MAX, Values};
use super::server::question;
use super::*;
use crate::errors::NetError;
use crate::metrics::{CallSide, Metrics};
use crate::ports::{Clock, Duplex, Wire};
use crate::trace::tests::Kept;
use crate::trace::{Span, SpanKind, Tracer, Value};
use cluster_types::msgpack::{Pack, Unpack, measure};
use cluster_types::{PeerId, PinInfo, TrackerStatus};
use futures::StreamExt;
use futures::executor::block_on;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

#[test]
fn a_call_before_bind_fails_instead_of_hanging() {
    let rpc = Rpc::new(PeerId::random());

    let one = block_on(rpc.call::<Cluster::Version>(Target::Local, ())).expect_err("not bound");
    let many = block_on(rpc.stream::<Cluster::Pins>(Target::Local, ()).collect::<Vec<_>>());

    assert_eq!(one.kind, RpcErrorKind::NotReady);
    assert!(matches!(many.as_slice(), [Err(error)] if error.kind == RpcErrorKind::NotReady));
}

#[test]
fn another_peer_is_unreachable_without_a_network() {
    let rpc = Rpc::new(PeerId::random());
    let other = PeerId::random();

    let answers = block_on(rpc.broadcast::<Cluster::Version>(&[other], ()));

    let [(peer, Err(error))] = answers.as_slice() else { panic!("one answer, an error: {answers:?}") };
    assert_eq!((*peer, error.kind), (other, RpcErrorKind::Unreachable));
    assert!(error.message.starts_with(&format!("failed to dial {other}: ")), "{error}");
}

/// The policy of the reference, from its own list of methods. Methods that are not listed are closed. The last ones of
/// both lists exist only here.
#[test]
fn method_policies_match_the_reference() {
    let open = [
        "Cluster.ID",
        "Cluster.IDStream",
        "Cluster.PeerAdd",
        "Cluster.Version",
        "Cluster.DrainProgress",
        "Cluster.PinsetReport",
        "Cluster.AwaitedMembers",
        "PinTracker.Holds",
        "PinTracker.Confirm",
        "PinTracker.AwaitWritten",
        "IPFSConnector.Links",
        "Cluster.PinVersions",
        "Accounts.StandingOf",
        "Accounts.LacksUsers",
        "Accounts.RemovedPeers",
        "Consensus.PublicMessage",
    ];
    let trusted = [
        "Cluster.PeerRemove",
        "Cluster.Peers",
        "Cluster.RecoverAllLocal",
        "Cluster.RecoverLocal",
        "Cluster.RepoGCLocal",
        "PinTracker.Recover",
        "PinTracker.Status",
        "PinTracker.StatusAll",
        "PinTracker.Statuses",
        "IPFSConnector.BlockStream",
        "IPFSConnector.RepoStat",
        "IPFSConnector.SwarmPeers",
        "Consensus.AddPeer",
        "Consensus.LogPin",
        "Consensus.LogUnpin",
        "Consensus.RmPeer",
        "IPFSConnector.CheckStored",
        "IPFSConnector.KeepFound",
        "IPFSConnector.KeepStored",
        "IPFSConnector.PinStored",
        "Consensus.Message",
        "Cluster.Drain",
        "Cluster.Replacing",
        "PinTracker.Verify",
        "PinTracker.LastCheck",
        "PinTracker.Scrub",
        "IPFSConnector.Announcement",
        "IPFSConnector.Warnings",
        "Cluster.Release",
        "Cluster.UsedSettings",
        "Accounts.Has",
        "Accounts.TakeRecords",
        "Accounts.Sizes",
        "Accounts.RemovedTerms",
        "Accounts.RemovedRequests",
        "Backups.Health",
        "Backups.Offer",
        "Backups.Node",
        "IPFSConnector.StoredBlocks",
        "Cluster.RequestDigests",
        "Cluster.HasKeptPinset",
        "Cluster.OwnProblems",
        "Cluster.HandOverBlock",
        "Cluster.MetMembers",
        "Cluster.MetAddresses",
        "Cluster.OwnRebalance",
        "Cluster.TakeChanges",
        "Cluster.PurgeParts",
        "Cluster.PurgedParts",
        "Cluster.AddPurgedParts",
        "Cluster.WholeTrash",
        "Jobs.Own",
        "Jobs.CancelOwn",
    ];
    for method in METHODS {
        let expected = match method.name {
            name if open.contains(&name) => Policy::Open,
            name if trusted.contains(&name) => Policy::Trusted,
            _ => Policy::Closed,
        };
        assert_eq!(method.policy, expected, "{}", method.name);
    }
}

#[test]
fn names_are_unique_and_rows_are_documented() {
    let names: BTreeSet<_> = METHODS.iter().map(|m| m.name).collect();
    assert_eq!(names.len(), METHODS.len());
    assert!(METHODS.iter().all(|m| m.doc.trim_end().ends_with('.')));
}

/// A stream whose other side is a recording of the reference. What is sent to it is kept.
struct Recording {
    said: futures::io::Cursor<Vec<u8>>,
    sent: Arc<Mutex<Vec<u8>>>,
    /// Whether the other side ends its half only after this side.
    stays: bool,
}

impl futures::io::AsyncRead for Recording {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<std::io::Result<usize>> {
        // A few bytes at a time, as in a slow network.
        let few = buf.len().min(7);
        match Pin::new(&mut self.said).poll_read(cx, &mut buf[..few]) {
            Poll::Ready(Ok(0)) if self.stays => Poll::Pending, // It is polled again when the stream is closed.
            read => read,
        }
    }
}

impl futures::io::AsyncWrite for Recording {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        self.sent.lock().extend_from_slice(buf);
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.stays = false;
        Poll::Ready(Ok(()))
    }
}

/// A network in which every peer sends this answer.
struct Recorded {
    answer: Vec<u8>,
    sent: Arc<Mutex<Vec<u8>>>,
}

#[async_trait::async_trait]
impl Wire for Recorded {
    async fn open(&self, _: &PeerId) -> Result<Duplex, NetError> {
        let said = futures::io::Cursor::new(self.answer.clone());
        Ok(Box::new(Recording { said, sent: Arc::clone(&self.sent), stays: false }))
    }
}

/// A clock that never advances, so that there are no timeouts.
struct Still;

#[async_trait::async_trait]
impl Clock for Still {
    fn now(&self) -> cluster_types::Time {
        cluster_types::Time::default()
    }

    async fn sleep_until(&self, _: std::time::Duration) {
        std::future::pending().await
    }
}

/// An [`Rpc`](super::Rpc) for which all other peers answer with these bytes, and the bytes that are sent to them.
fn among_recordings(answer: Vec<u8>) -> (Rpc, Arc<Mutex<Vec<u8>>>) {
    let (rpc, sent) = (Rpc::new(PeerId::random()), Arc::default());
    rpc.connect(Arc::new(Recorded { answer, sent: Arc::clone(&sent) }), Arc::new(Still));
    (rpc, sent)
}

/// A call recorded from the reference.
struct RecordedCall {
    method: String,
    note: String,
    /// The bytes that its client sent.
    question: Vec<u8>,
    /// Whether the client ended its half of the stream after that.
    is_ended: bool,
    /// The bytes that its server answered.
    answer: Vec<u8>,
}

/// Calls between two hosts of the reference's RPC library, and between one of them and a running peer of the reference.
fn recordings() -> Vec<RecordedCall> {
    let files =
        [include_str!("../../tests/data/gorpc_streams.json"), include_str!("../../tests/data/live_streams.json")];
    files.into_iter().flat_map(read_recordings).collect()
}

fn read_recordings(file: &str) -> Vec<RecordedCall> {
    let calls: serde_json::Value = serde_json::from_str(file).expect("JSON");
    let read = |call: &serde_json::Value| {
        let text = |key: &str| call[key].as_str().expect("a text").to_owned();
        let events = |kind: &str| {
            let events = call["events"].as_array().expect("a list").iter();
            events.filter(|event| event["dir"] == kind).collect::<Vec<_>>()
        };
        let bytes = |direction: &str| {
            let parts = events(direction).into_iter().map(|event| event["hex"].as_str().expect("a text"));
            parts.flat_map(|part| hex::decode(part).expect("hex")).collect()
        };
        RecordedCall {
            method: text("method"),
            note: text("note"),
            question: bytes("client->server"),
            is_ended: !events("client:closeWrite").is_empty(),
            answer: bytes("server->client"),
        }
    };
    calls["calls"].as_array().expect("a list").iter().map(read).collect()
}

/// The bytes of a recorded call: the reference's request and answer.
fn recorded(method: &str, note: &str) -> (Vec<u8>, Vec<u8>) {
    let is_meant = |call: &RecordedCall| call.method == method && call.note.contains(note);
    let call = recordings().into_iter().find(is_meant).expect("the call was recorded");
    (call.question, call.answer)
}

fn other() -> Target {
    Target::Peer(PeerId::random())
}

/// The requests that a caller has sent in these bytes.
fn requests<M: Method>(question: &[u8]) -> Vec<M::Req> {
    let mut values = Values::new(futures::io::Cursor::new(question));
    let head = block_on(values.next(HEAD_MAX)).expect("read").expect("a head");
    assert_eq!(ServiceId::from_msgpack(&head), Ok(ServiceId::of(M::INFO.name)));
    let read = M::FORM.expect("others may call it").read_request;
    let next = || block_on(values.next(VALUE_MAX)).expect("read").map(|value| read(&value).expect("readable"));
    std::iter::from_fn(next).collect()
}

/// Makes a recorded call with our client. Returns whether it succeeded, and the bytes that were sent.
fn ask<M: UnaryMethod>(call: &RecordedCall) -> (bool, Vec<u8>) {
    let (rpc, sent) = among_recordings(call.answer.clone());
    let is_answered = block_on(rpc.call::<M>(other(), requests::<M>(&call.question).remove(0))).is_ok();
    (is_answered, sent.lock().clone())
}

fn ask_stream<M: StreamMethod<Req: Default>>(call: &RecordedCall) -> (bool, Vec<u8>) {
    let (rpc, sent) = among_recordings(call.answer.clone());
    let request = requests::<M>(&call.question).pop();
    let is_empty = request.is_none();
    let pages = block_on(rpc.stream::<M>(other(), request.unwrap_or_default()).collect::<Vec<_>>());
    let mut sent = sent.lock().clone();
    if is_empty {
        // We write the empty value. The reference reads it, and ignores it.
        assert_eq!(sent.pop(), Some(0x80));
    }
    (pages.iter().all(Result::is_ok), sent)
}

fn send_blocks(call: &RecordedCall) -> (bool, Vec<u8>) {
    let (rpc, sent) = among_recordings(call.answer.clone());
    let blocks = requests::<IPFSConnector::BlockStream>(&call.question);
    let stream = futures::stream::iter(blocks.clone()).map(Ok).boxed();
    if block_on(rpc.upload::<IPFSConnector::BlockStream>(other(), stream)).is_err() {
        // This refusal was there before anything was sent.
        return (false, call.question.clone());
    }
    let sent = sent.lock().clone();
    // The reference adds the sizes of linked blocks to the size of a block. Nobody reads it.
    let is_same = requests::<IPFSConnector::BlockStream>(&sent) == blocks && sent.len() == call.question.len();
    (true, if is_same { call.question.clone() } else { sent })
}

#[test]
fn every_recorded_request_is_encoded_identically() {
    let mut asked = 0;
    for call in recordings() {
        let (is_answered, sent) = match call.method.as_str() {
            _ if call.note.contains("bad argument") => continue,
            "Cluster.ID" => ask::<Cluster::ID>(&call),
            "Cluster.Version" => ask::<Cluster::Version>(&call),
            "Cluster.PeerAdd" => ask::<Cluster::PeerAdd>(&call),
            "Cluster.PeerRemove" => ask::<Cluster::PeerRemove>(&call),
            "Cluster.RepoGCLocal" => ask::<Cluster::RepoGCLocal>(&call),
            "PinTracker.Status" => ask::<PinTracker::Status>(&call),
            "PinTracker.Recover" => ask::<PinTracker::Recover>(&call),
            "IPFSConnector.RepoStat" => ask::<IPFSConnector::RepoStat>(&call),
            "IPFSConnector.SwarmPeers" => ask::<IPFSConnector::SwarmPeers>(&call),
            "Cluster.IDStream" => ask_stream::<Cluster::IDStream>(&call),
            "Cluster.Peers" => ask_stream::<Cluster::Peers>(&call),
            "Cluster.RecoverAllLocal" => ask_stream::<Cluster::RecoverAllLocal>(&call),
            "PinTracker.StatusAll" => ask_stream::<PinTracker::StatusAll>(&call),
            "IPFSConnector.BlockStream" => send_blocks(&call),
            closed => {
                assert!(METHODS.iter().all(|row| row.name != closed || row.policy == Policy::Closed), "{closed}");
                continue;
            }
        };
        let is_error = call.answer.windows(5).any(|bytes| bytes == b"Error");
        assert_eq!((is_answered, hex::encode(sent)), (!is_error, hex::encode(&call.question)), "{}", call.method);
        asked += 1;
    }
    assert_eq!(asked, 41);
}

#[test]
fn responses_of_the_reference_are_decoded() {
    let (rpc, _) = among_recordings(recorded("Cluster.ID", "").1);
    let info = block_on(rpc.call::<Cluster::ID>(other(), ())).expect("answered");
    assert_eq!((info.peername.as_str(), info.version.as_str()), ("peer1", "1.1.6"));

    let (rpc, _) = among_recordings(recorded("PinTracker.StatusAll", "filter=pinned").1);
    let pages = rpc.stream::<PinTracker::StatusAll>(other(), TrackerStatus::PINNED).collect::<Vec<_>>();
    let found: Vec<PinInfo> = block_on(pages).into_iter().flat_map(|page| page.expect("no error")).collect();
    assert!(!found.is_empty() && found.iter().all(|info| info.status.status == TrackerStatus::PINNED), "{found:?}");
}

#[test]
fn calls_of_other_peers_are_counted_by_row_and_result() {
    let metrics = Arc::new(Metrics::default());
    for (method, note) in [("Cluster.ID", ""), ("Cluster.ID", ""), ("Cluster.Pin", "authorization")] {
        let (rpc, _) = among_recordings(recorded(method, note).1);
        rpc.count(Arc::clone(&metrics));
        let _either = block_on(rpc.call::<Cluster::ID>(other(), ()));
        let _not_bound = block_on(rpc.call::<Cluster::ID>(Target::Local, ()));
    }

    // A list is counted when it has ended, but not when it is aborted.
    for pages in [usize::MAX, 0] {
        let (rpc, _) = among_recordings(recorded("PinTracker.StatusAll", "filter=pinned").1);
        rpc.count(Arc::clone(&metrics));
        let list = rpc.stream::<PinTracker::StatusAll>(other(), TrackerStatus::PINNED);
        let _pages = block_on(list.take(pages).collect::<Vec<_>>());
    }

    let kinds = [
        ["Cluster.ID", "error"],
        ["Cluster.ID", "ok"],
        ["PinTracker.StatusAll", "error"],
        ["PinTracker.StatusAll", "ok"],
    ];
    assert_eq!(kinds.map(|kind| metrics.calls_asked.with_label_values(&kind).get_sample_count()), [1, 2, 0, 1]);
    assert_eq!(metrics.calls_in_flight(CallSide::Asked).get(), 0);
}

/// There is one span for each call that has ended, in the order of their ends. Aborted calls have none.
#[test]
fn outgoing_calls_are_traced_with_peer_and_result() {
    let (kept, me, peer) = (Arc::new(Kept::default()), PeerId::random(), PeerId::random());
    let tracer = Tracer::new(Arc::clone(&kept) as _, Arc::new(Still), &me);
    let ask = |method: &str, note: &str| {
        let (rpc, _) = among_recordings(recorded(method, note).1);
        rpc.trace(tracer.clone());
        rpc
    };

    block_on(ask("Cluster.ID", "").call::<Cluster::ID>(Target::Peer(peer), ())).expect("answered");
    block_on(ask("Cluster.Pin", "authorization").call::<Cluster::ID>(Target::Peer(peer), ())).expect_err("refused");
    for (method, note, pages) in [
        ("PinTracker.StatusAll", "filter=pinned", usize::MAX),
        ("PinTracker.StatusAll", "filter=pinned", 0),
        ("Cluster.RecoverAllLocal", "handler returns error", usize::MAX),
    ] {
        let list = ask(method, note).stream::<PinTracker::StatusAll>(Target::Peer(peer), TrackerStatus::PINNED);
        let _pages = block_on(list.take(pages).collect::<Vec<_>>());
    }
    let _not_bound = block_on(ask("Cluster.ID", "").call::<Cluster::ID>(Target::Local, ()));
    let _message = block_on(ask("Cluster.ID", "").call::<Consensus::Message>(Target::Peer(peer), Default::default()));

    let spans = kept.0.lock();
    let value = |span: &Span, key: &str| {
        let found = span.attributes.iter().find(|(name, _)| *name == key);
        found.map(|(_, value)| value.clone())
    };
    let text = |text: &str| Some(Value::Text(text.to_owned()));
    let told: Vec<_> = spans.iter().map(|span| (span.name.as_str(), value(span, "error.type"))).collect();
    let expected = [
        ("rpc/Cluster.ID", None),
        ("rpc/Cluster.ID", text("unauthorized")),
        ("rpc/PinTracker.StatusAll", None),
        ("rpc/PinTracker.StatusAll", text("failed")),
    ];
    assert_eq!(told, expected);
    assert!(spans.iter().all(|span| span.kind == SpanKind::Client && value(span, "peer") == text(&peer.to_string())));
    assert_eq!(spans[3].error.as_deref(), Some("recover failed"));
}

#[test]
fn errors_of_the_reference_are_mapped_to_their_kind() {
    let ask = |method: &str, note: &str| {
        let (rpc, _) = among_recordings(recorded(method, note).1);
        block_on(rpc.call::<Cluster::ID>(other(), ())).expect_err("an error was recorded")
    };
    assert_eq!(ask("Cluster.Pin", "authorization").kind, RpcErrorKind::Unauthorized);
    assert_eq!(ask("Cluster.Nope", "unknown method").kind, RpcErrorKind::NoSuchMethod);
    let removal = ask("Cluster.PeerRemove", "plain error");
    assert_eq!(removal, RpcError::new(RpcErrorKind::Failed, "crdt consensus component cannot remove peers"));

    let (rpc, _) = among_recordings(recorded("Cluster.RecoverAllLocal", "handler returns error").1);
    let pages = block_on(rpc.stream::<Cluster::RecoverAllLocal>(other(), ()).collect::<Vec<_>>());
    assert!(matches!(pages.last(), Some(Err(error)) if error.message == "recover failed"), "{pages:?}");
}

/// This includes values that arrive together with the error.
#[test]
fn values_before_an_error_are_returned() {
    let parts = [("PinTracker.StatusAll", "filter=pinned"), ("Cluster.RecoverAllLocal", "handler returns error")];
    let (rpc, _) = among_recordings(parts.map(|(method, note)| recorded(method, note).1).concat());

    let list = rpc.stream::<PinTracker::StatusAll>(other(), TrackerStatus::PINNED);
    let pages = block_on(list.collect::<Vec<_>>());

    assert!(matches!(pages.as_slice(), [Ok(_), Err(error)] if error.message == "recover failed"), "{pages:?}");
}

#[test]
fn a_truncated_or_oversized_response_is_an_error() {
    let (_, answer) = recorded("Cluster.ID", "");
    for length in 0..answer.len() {
        let (rpc, _) = among_recordings(answer[..length].to_vec());
        assert!(block_on(rpc.call::<Cluster::ID>(other(), ())).is_err(), "{length} bytes");
    }
    // The beginning of a text of 4 GiB. It is refused before much of it has been read.
    let endless = [&[0xdb, 0xff, 0xff, 0xff, 0xff][..], &vec![b'x'; 1 << 20]].concat();
    let (rpc, _) = among_recordings(endless);
    let error = block_on(rpc.call::<Cluster::ID>(other(), ())).expect_err("too large");
    assert!(error.message.contains("larger than"), "{error}");
}

#[test]
fn untrusted_peers_cannot_send_large_requests() {
    let ask = |length: u16, policy| {
        let bytes = [&[0xc5][..], &length.to_be_bytes(), &vec![0; usize::from(length)]].concat();
        let mut values = Values::new(futures::io::Cursor::new(bytes));
        block_on(question(&Still, &mut values, policy)).is_ok()
    };
    assert!(ask(100, Policy::Open) && ask(10_000, Policy::Trusted));
    assert!(!ask(10_000, Policy::Open));
}

/// Rescanning everything after each new piece would take minutes for a value with many small parts.
#[test]
fn no_part_of_a_value_is_scanned_twice() {
    // A list of 4,096 `nil` values.
    let mut bytes = [&[0xdd, 0, 0, 0x10, 0][..], &[0xc0; 0x1000]].concat();
    let mut extent = Extent::default();
    assert_eq!(extent.measure(&bytes[..2000]), Ok(None));

    bytes[..2000].fill(0xc1); // No value begins with this byte.
    assert_eq!(extent.measure(&bytes), Ok(Some(bytes.len())));
}

#[test]
fn closed_methods_are_not_sent_to_other_peers() {
    let (rpc, sent) = among_recordings(Vec::new());
    let error = block_on(rpc.call::<Cluster::Alerts>(other(), ())).expect_err("closed");
    assert_eq!(error.kind, RpcErrorKind::Unauthorized);
    assert!(sent.lock().is_empty());
}

proptest! {
    /// Heads of requests and answers, in pieces of any size.
    #[test]
    fn frames_are_read_back_in_pieces_of_any_size(
        names in proptest::collection::vec((".{0,12}", ".{0,12}", ".{0,20}"), 1..5), piece in 1..40_usize,
    ) {
        let mut bytes = Vec::new();
        let mut given = Vec::new();
        for (name, method, error) in names {
            let service = ServiceId { name, method };
            let told = RpcError::new(RpcErrorKind::Failed, error);
            let (good, bad) = (Response::success(service.clone()), Response::failure(service.clone(), &told));
            given.extend([service.to_msgpack(), good.to_msgpack(), bad.to_msgpack()]);
            prop_assert_eq!(ServiceId::from_msgpack(&service.to_msgpack()), Ok(service));
            prop_assert_eq!(Response::from_msgpack(&good.to_msgpack()), Ok(good));
            prop_assert_eq!(Response::from_msgpack(&bad.to_msgpack()), Ok(bad));
        }
        given.iter().for_each(|value| bytes.extend_from_slice(value));
        let mut values = Values::new(Pieces { bytes: futures::io::Cursor::new(bytes), piece });
        for value in &given {
            let read = block_on(values.next(HEAD_MAX)).expect("read").expect("a value");
            prop_assert_eq!(&read[..], &value[..]);
        }
        prop_assert!(block_on(values.next(HEAD_MAX)).expect("the end").is_none());
    }

    #[test]
    fn arbitrary_frames_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _either = (ServiceId::from_msgpack(&bytes), Response::from_msgpack(&bytes));
        let mut extent = Extent::default();
        let mut in_pieces = (0..=bytes.len()).map(|length| extent.measure(&bytes[..length]));
        let found = in_pieces.find(|found| *found != Ok(None)).unwrap_or(Ok(None));
        if let Ok(length) = measure(&bytes) {
            prop_assert_eq!(found, Ok(length));
        }
        let mut values = Values::new(futures::io::Cursor::new(bytes));
        while let Ok(Some(_)) = block_on(values.next(HEAD_MAX)) {}
    }
}

/// A stream that returns this many bytes at a time.
struct Pieces {
    bytes: futures::io::Cursor<Vec<u8>>,
    piece: usize,
}

impl futures::io::AsyncRead for Pieces {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<std::io::Result<usize>> {
        let few = buf.len().min(self.piece);
        Pin::new(&mut self.bytes).poll_read(cx, &mut buf[..few])
    }
}

/// A network on which every peer is silent.
struct Silent;

#[async_trait::async_trait]
impl Wire for Silent {
    async fn open(&self, _: &PeerId) -> Result<Duplex, NetError> {
        std::future::pending().await
    }

    fn is_silent(&self, _: &PeerId) -> bool {
        true
    }
}

#[test]
fn only_patient_calls_and_the_consensus_wait_for_a_silent_peer() {
    use super::{Cluster, Consensus};
    use futures::FutureExt;
    let (rpc, peer) = (Rpc::new(PeerId::random()), PeerId::random());
    rpc.connect(Arc::new(Silent), Arc::new(Still));
    let (to, text) = (Target::Peer(peer), format!("{peer} does not answer: requests skip it until it does"));

    let skipped = rpc.call::<Cluster::Version>(to, ()).now_or_never();
    assert_eq!(skipped, Some(Err(RpcError::new(RpcErrorKind::Unreachable, text))));
    assert_eq!(rpc.patient().call::<Cluster::Version>(to, ()).now_or_never(), None);
    assert_eq!(rpc.call::<Consensus::Message>(to, "vote".into()).now_or_never(), None);
    assert_eq!(rpc.call::<Consensus::PublicMessage>(to, "log".into()).now_or_never(), None);
}
