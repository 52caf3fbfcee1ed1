//! Webhooks, against a receiver that fails, is slow, redirects and restarts.

use super::lone;
use crate::metrics;
use crate::peer::{DEADLINE, Peer, free_port};
use crate::pins::cid;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

const KEYS: [[u8; 32]; 2] = [[9; 32], [8; 32]];

/// A request with a valid signature, which waits for its answer.
struct Received {
    stream: TcpStream,
    id: String,
    name: String,
}

impl Received {
    fn at(listener: &TcpListener) -> Self {
        let ((sender, accepted), listener) = (mpsc::channel(), listener.try_clone().expect("cloned"));
        let accepting = std::thread::spawn(move || sender.send(listener.accept().expect("accepted").0));
        let mut reader = BufReader::new(accepted.recv_timeout(DEADLINE).expect("a request"));
        drop(accepting.join());
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let headers: BTreeMap<_, _> = head.iter().filter_map(|line| line.split_once(": ")).collect();
        let body = std::io::read_to_string(reader.by_ref().take(headers["content-length"].parse().expect("a number")))
            .expect("a body");

        assert_eq!(head[0], "POST /hook HTTP/1.1");
        let signed = format!("{}.{}.{body}", headers["webhook-id"], headers["webhook-timestamp"]);
        let [one, other] =
            KEYS.map(|key| STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), signed.as_bytes())));
        assert_eq!(headers["webhook-signature"], format!("v1,{one} v1,{other}"));
        let body: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(body["type"], "pin.added");
        Self {
            stream: reader.into_inner(),
            id: headers["webhook-id"].into(),
            name: body["data"]["name"].as_str().expect("a name").into(),
        }
    }

    /// Returns the name of the pin.
    fn answer(mut self, status: u16) -> String {
        write!(
            self.stream,
            "HTTP/1.1 {status} x\r\nLocation: /elsewhere\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        )
        .expect("sent");
        self.name
    }
}

fn configure(file: &mut Value, port: u16) {
    let endpoint = json!({"url": format!("http://127.0.0.1:{port}/hook"), "secret": KEYS.map(|key| format!("whsec_{}", STANDARD.encode(key))), "events": ["pin.added"]});
    file["notifications"] = json!({"webhooks": {"endpoints": [endpoint], "timeout": "3s"}});
}

fn pin(peer: &Peer, number: u8) {
    assert_eq!(peer.ctl(&["pin", "add", "--wait", "--name", &number.to_string(), &cid(number).to_string()]).code, 0);
}

#[test]
fn proc_events_arrive_signed_and_in_order_through_failures_and_restarts() {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let (_place, mut peer) = lone(&[], |file| configure(file, port));
    pin(&peer, 1);
    let unanswered = Received::at(&listener);
    pin(&peer, 2);
    let again = Received::at(&listener);
    assert_eq!(again.id, unanswered.id);
    again.answer(307);
    assert_eq!([200, 500].map(|status| Received::at(&listener).answer(status)), ["1", "2"]);

    drop(listener);
    pin(&peer, 3);
    peer.kill();
    let _peer = peer.again();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    assert_eq!([204, 200].map(|status| Received::at(&listener).answer(status)), ["2", "3"]);
}

#[test]
fn proc_a_receiver_that_is_gone_gets_its_events_only_after_a_restart() {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let (_place, mut peer) = lone(&[], |file| configure(file, port));
    pin(&peer, 1);
    Received::at(&listener).answer(410);
    peer.hear("stopped, because it answered 410 Gone");
    pin(&peer, 2);

    assert!(peer.stop().success());
    let _peer = peer.again();

    assert_eq!([200, 200].map(|status| Received::at(&listener).answer(status)), ["1", "2"]);
}

#[test]
fn proc_an_event_that_fails_for_too_long_is_logged_counted_and_skipped() {
    let (port, metrics_port) = (free_port(), free_port());
    let (_place, peer) = lone(&[], |file| {
        configure(file, port);
        file["notifications"]["webhooks"]["retry_for"] = json!("2s");
        file["observations"]["metrics"] =
            json!({"enable_stats": true, "prometheus_endpoint": format!("/ip4/127.0.0.1/tcp/{metrics_port}")});
    });
    pin(&peer, 1);
    peer.hear("skipping event");
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    pin(&peer, 2);

    assert_eq!(Received::at(&listener).answer(200), "2");
    assert!(metrics::get(metrics_port, "/metrics").contains("\nipfscluster_webhook_events_skipped 1\n"));
}

#[test]
fn proc_a_webhook_that_falls_out_of_the_feed_continues_with_what_is_left() {
    let port = free_port();
    let (_place, peer) = lone(&[], |file| {
        configure(file, port);
        file["cluster"]["feed_events"] = json!(4);
    });
    (1..=12).for_each(|number| pin(&peer, number));
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();

    while Received::at(&listener).answer(200) != "12" {}
    peer.hear("events that the feed has removed");
}

#[test]
fn proc_a_setting_replaces_the_receivers_without_a_restart_and_keeps_their_secrets() {
    let [own, shared] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let (_place, peer) = lone(&[], |file| configure(file, own.local_addr().unwrap().port()));
    let mut wanted = json!({});
    configure(&mut wanted, shared.local_addr().unwrap().port());

    let set = peer.ctl(&["config", "set", "endpoints", &wanted["notifications"]["webhooks"]["endpoints"].to_string()]);
    assert!(set.stdout.starts_with("notifications.webhooks.endpoints | hidden:"), "{set:?}");
    assert!(!peer.ctl(&["--enc", "json", "config", "ls"]).stdout.contains("whsec_"));
    pin(&peer, 1);
    assert_eq!(Received::at(&shared).answer(200), "1");

    assert_eq!(peer.ctl(&["config", "unset", "endpoints"]).code, 0);
    assert_eq!(Received::at(&own).answer(200), "1", "it continues where it has stopped");
}
