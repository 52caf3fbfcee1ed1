//! Tests the requests for pins.

use crate::{connector, counted_connector};
use bytes::Bytes;
use cluster_component::PAGE_MAX;
use cluster_component::component::{IpfsConnector, PinProgress, ProgressSink};
use cluster_component::errors::ConnectorError;
use cluster_component::metrics::Metrics;
use cluster_component::ports::Block;
use cluster_component::rpc::Rpc;
use cluster_ipfs::{IpfsHttp, IpfsHttpConfig, Parts};
use cluster_testkit::ManualClock;
use cluster_testkit::kubo::{FakeKubo, Scripted};
use cluster_types::{IpfsPinStatus, PeerId, Pin, PinOptions};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Notify;

const ITEM: &str = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy";

fn item(max_depth: i32) -> Pin {
    Pin { max_depth, ..Pin::new(ITEM.parse().expect("a CID"), PinOptions::default()) }
}

/// Pins a CID, and returns the number of requests that this took.
async fn requests_of_pinning(connector: &IpfsHttp, kubo: &FakeKubo, pin: &Pin) -> u64 {
    let before = kubo.world().requests;
    connector.pin(pin, None).await.expect("it is pinned");
    kubo.world().requests - before
}

/// The user has pinned the CID after the daemon listed its pins. If the daemon were asked to pin it, it would remove
/// this pin, and walk over a DAG that is not complete any more.
#[tokio::test]
async fn a_cid_that_somebody_else_has_pinned_is_not_pinned_again() {
    for (max_depth, kind) in [(-1, IpfsPinStatus::Recursive), (0, IpfsPinStatus::Direct)] {
        let kubo = FakeKubo::start();
        let (connector, _tasks) = connector(&kubo).await;
        let kinds = [IpfsPinStatus::Recursive, IpfsPinStatus::Direct];
        let listed: Vec<_> = Arc::clone(&connector).pin_ls(&kinds).try_collect().await.expect("it lists");
        assert_eq!(listed.concat(), []);

        match kind {
            IpfsPinStatus::Direct => kubo.world().direct.insert(ITEM.into()),
            _ => kubo.world().recursive.insert(ITEM.into()),
        };
        kubo.world().refuse_pins = Some("a block is missing".into());

        assert_eq!(requests_of_pinning(&connector, &kubo, &item(max_depth)).await, 1);
        assert_eq!(connector.pin_ls_cid(&item(max_depth)).await, Ok(kind));
    }
}

#[tokio::test]
async fn a_new_pin_takes_one_lookup_and_one_pin_request() {
    for max_depth in [-1, 0] {
        let kubo = FakeKubo::start();
        let (connector, _tasks) = connector(&kubo).await;

        assert_eq!(requests_of_pinning(&connector, &kubo, &item(max_depth)).await, 2);
    }
}

/// The daemon replaces the direct pin when it has the whole DAG.
#[tokio::test]
async fn a_direct_pin_stays_until_the_cid_is_pinned_recursively() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    connector.pin(&item(0), None).await.expect("pinned");
    kubo.world().refuse_pins = Some("a block is missing".into());

    connector.pin(&item(-1), None).await.expect_err("the walk is cut");
    assert_eq!(connector.pin_ls_cid(&item(0)).await, Ok(IpfsPinStatus::Direct));

    kubo.world().refuse_pins = None;
    connector.pin(&item(-1), None).await.expect("pinned");
    assert_eq!(connector.pin_ls_cid(&item(-1)).await, Ok(IpfsPinStatus::Recursive));
    assert!(kubo.world().direct.is_empty());
}

/// If the CID was pinned recursively before, the progress of that pin must be replaced.
#[tokio::test]
async fn a_direct_pin_is_reported_as_one_block() {
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    let told = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&told);
    let progress: ProgressSink = Arc::new(move |progress| sink.lock().push(progress));

    connector.pin(&item(0), Some(progress)).await.expect("it is pinned");

    assert_eq!(*told.lock(), [PinProgress { blocks: 1, bytes: 0 }]);
}

/// A connector that is not started, for a daemon at a port of this machine.
fn connector_to(port: u16) -> (Arc<IpfsHttp>, Arc<ManualClock>, IpfsHttpConfig) {
    let config =
        IpfsHttpConfig { node_multiaddress: format!("/ip4/127.0.0.1/tcp/{port}"), ..IpfsHttpConfig::default() };
    let clock = Arc::new(ManualClock::default());
    let parts = Parts {
        rpc: Rpc::new(PeerId::random()),
        gc_roots: None,
        clock: Arc::clone(&clock) as _,
        metrics: Arc::default(),
    };
    let connector = Arc::new(IpfsHttp::new(config.clone(), parts).expect("an address"));
    (connector, clock, config)
}

/// The connection stays open, as if the daemon's machine had lost its network.
#[tokio::test]
async fn a_daemon_that_vanishes_while_it_lists_its_pins_times_out() {
    const ROW: &str = r#"{"Cid":"bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy","Type":"recursive"}"#;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let daemon = async move {
        let (mut socket, _) = listener.accept().await.expect("a connection");
        let _asked = socket.read(&mut [0; 4_096]).await.expect("a request");
        let rows = format!("{ROW}\n").repeat(PAGE_MAX);
        let begun = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{rows}\r\n", rows.len());
        socket.write_all(begun.as_bytes()).await.expect("taken");
        std::future::pending::<()>().await;
    };
    drop(tokio::spawn(daemon));
    let (connector, clock, config) = connector_to(port);

    let mut pins = connector.pin_ls(&[IpfsPinStatus::Recursive]);
    assert_eq!(pins.next().await.expect("a page").expect("pins").len(), PAGE_MAX);
    assert_eq!(pins.next().now_or_never(), None);
    clock.advance(config.ipfs_request_timeout.get());

    let given_up = pins.next().now_or_never().flatten().expect("an answer");
    assert!(matches!(given_up, Err(ConnectorError::Stalled(_))), "{given_up:?}");
}

/// A daemon that lists pins, and does not answer any other request. It sends a notification when it is asked to update
/// a pin.
async fn serve_lists_alone(listener: TcpListener, held: &'static str, updating: Arc<Notify>) {
    while let Ok((mut socket, _)) = listener.accept().await {
        let updating = Arc::clone(&updating);
        drop(tokio::spawn(async move {
            let mut bytes = [0; 4_096];
            loop {
                let length = socket.read(&mut bytes).await.expect("a request");
                let asked = String::from_utf8_lossy(&bytes[..length]);
                if !asked.contains("/pin/ls?") {
                    asked.contains("/pin/update?").then(|| updating.notify_one());
                    return std::future::pending::<()>().await;
                }
                let (status, body) = match asked.contains(held) {
                    true => ("200 OK", format!(r#"{{"Cid":"{held}","Type":"recursive"}}"#)),
                    false => ("500 Internal Server Error", r#"{"Message":"it is not pinned"}"#.into()),
                };
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                socket.write_all(answer.as_bytes()).await.expect("taken");
            }
        }));
    }
}

#[tokio::test]
async fn an_update_becomes_a_new_pin_if_the_old_cid_is_unpinned_meanwhile() {
    const OLD: &str = "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4";
    let kubo = FakeKubo::start();
    let (connector, _tasks) = connector(&kubo).await;
    // Only the first question finds the old pin.
    let body = format!(r#"{{"Cid":"{OLD}","Type":"recursive"}}"#).into();
    let question = format!("POST /api/v0/pin/ls?stream=true&arg={OLD}&type=recursive");
    kubo.world().scripted.insert(question, Scripted { status: 200, headers: Vec::new(), body });
    let mut pin = item(-1);
    pin.options.pin_update = Some(OLD.parse().expect("a CID"));

    connector.pin(&pin, None).await.expect("it is pinned");

    assert!(kubo.world().scripted.is_empty());
    assert_eq!(connector.pin_ls_cid(&pin).await, Ok(IpfsPinStatus::Recursive));
}

/// An update reports no progress, but it must not stay in flight forever and block other pins.
#[tokio::test]
async fn an_update_ends_when_the_daemon_does_not_answer_any_more() {
    const HELD: &str = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy";
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let updating = Arc::new(Notify::new());
    drop(tokio::spawn(serve_lists_alone(listener, HELD, Arc::clone(&updating))));
    let (connector, clock, config) = connector_to(port);
    let update = PinOptions { pin_update: Some(HELD.parse().expect("a CID")), ..PinOptions::default() };
    let pin = Pin::new("bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4".parse().expect("a CID"), update);

    let mut pinned = connector.pin(&pin, None);
    tokio::select! {
        done = &mut pinned => panic!("it did not wait: {done:?}"),
        () = updating.notified() => {}
    }
    let time = async {
        loop {
            clock.advance(config.pin_timeout.get());
            tokio::task::yield_now().await;
        }
    };
    let ended = async {
        tokio::select! { done = pinned => done, () = time => unreachable!("it has no end") }
    };
    let ended = tokio::time::timeout(Duration::from_secs(60), ended).await.expect("it has an end");

    assert!(matches!(ended, Err(ConnectorError::Stalled(_) | ConnectorError::Unavailable(_))), "{ended:?}");
}

/// As in the reference: requests are counted by status, with the bytes of both bodies. Refused requests are included.
#[tokio::test]
async fn requests_to_the_daemon_are_counted_with_their_bytes() {
    const ITEM: &str = "bafkreifjjcie6lypi6ny7amxnfftagclbuxndqonfipmb64f2km2devei4";
    let (kubo, metrics) = (FakeKubo::start(), Arc::<Metrics>::default());
    let (connector, _tasks) = counted_connector(&kubo, Arc::clone(&metrics)).await;
    let calls = |status| metrics.daemon_calls.with_label_values(&["POST", status]).get();
    let begun = calls("200");
    let block = Block::claimed(ITEM.parse().expect("a CID"), Bytes::from_static(b"twelve bytes"));

    kubo.world().refuse_pins = Some("no room".into());
    let pin = Pin::new(block.cid, PinOptions::default());
    let refused = connector.pin(&pin, None).await.expect_err("it is refused").to_string();
    connector.block_put(stream::iter([Ok(block)]).boxed()).await.expect("it is taken");

    let sent = |status| metrics.daemon_sent.with_label_values(&["POST", status]).get_sample_sum() as usize;
    let received = |status| metrics.daemon_received.with_label_values(&["POST", status]).get_sample_sum() as usize;
    assert!(refused.contains("no room"), "{refused}");
    // Refused: `pin/ls`, `pin/add`, the read of its root, and the lookup of the block. Answered: `block/put` and `block/stat`.
    assert_eq!((calls("500"), sent("500"), calls("200")), (4, 0, begun + 2));
    assert!(received("500") >= 2 * "no room".len());
    assert!(sent("200") > "twelve bytes".len() && received("200") > 0);
}

#[tokio::test]
async fn requests_that_nobody_answers_are_counted_as_the_reference_counts_them() {
    let metrics = Arc::<Metrics>::default();
    let config = IpfsHttpConfig { node_multiaddress: "/ip4/127.0.0.1/tcp/1".into(), ..IpfsHttpConfig::default() };
    let clock = Arc::new(ManualClock::default());
    let parts = Parts { rpc: Rpc::new(PeerId::random()), gc_roots: None, clock, metrics: Arc::clone(&metrics) };
    let connector = IpfsHttp::new(config, parts).expect("an address");

    connector.id().await.expect_err("nobody is there");

    assert_eq!(metrics.daemon_calls.with_label_values(&["POST", "500"]).get(), 1);
}
