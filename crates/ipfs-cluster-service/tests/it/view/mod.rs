//! What shows the cluster to people and programs: search, lists, the change feed, webhooks, roles and the dashboard.

mod dashboard;
mod feed;
mod roles;
mod search;
mod webhooks;

use crate::peer::{DEADLINE, Peer};
use crate::place::Place;
use serde_json::Value;
use std::io::{BufReader, Write};
use std::net::TcpStream;

fn lone(args: &[&str], edit: impl FnOnce(&mut Value)) -> (Place, Peer) {
    let place = Place::new(args, "127.0.0.1");
    place.configure(&[], edit);
    let peer = place.start();
    (place, peer)
}

fn port(address: &str) -> u16 {
    address.rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port")
}

/// Sends a request such as `GET /id`. Each header ends with CR LF. With HTTP/1.0, the answer has no chunks.
fn send(api: &str, request: &str, headers: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port(api))).expect("it listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    write!(stream, "{request} HTTP/1.0\r\n{headers}\r\n").expect("sent");
    BufReader::new(stream)
}

/// The status of the answer, and its body if that is one JSON value.
fn ask(api: &str, request: &str, headers: &str) -> (u16, Value) {
    let answer = std::io::read_to_string(send(api, request, headers)).expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a body");
    (head[9..12].parse().expect("a status"), serde_json::from_str(body).unwrap_or_default())
}
