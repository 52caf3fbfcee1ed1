//! What the node has exchanged with the IPFS network since its start: `stats bw`, `bitswap stat` and
//! `bitswap wantlist`.

use super::{Node, Refused, as_lines, duration, interfaces, line, texts};
use crate::request::{Answer, ProxyRequest};
use cluster_component::ipfs_node::Traffic;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between two lines of `stats bw --poll`: by default, as in Kubo, and at least.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The bytes that were received and sent until some time.
#[derive(Clone, Copy)]
struct Sample {
    received: u64,
    sent: u64,
    at: Instant,
}

/// With `poll`, there is a line in every interval until the client hangs up, with the rates since the line before it.
pub(super) async fn bandwidth(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    refuse_peer(request)?;
    let (network, protocol) = (interfaces(node)?, request.value("proto").to_owned());
    let interval = duration(request, "interval")?.unwrap_or(INTERVAL).max(INTERVAL_MIN);
    let sample = move || Sample::of(&network.traffic(), &protocol, Instant::now());
    let mut last = sample();
    let first = last.since(last);
    if !request.flag("poll", false) {
        return Ok(request.object(&first));
    }
    let later = stream::repeat(()).then(move |()| sleep(interval)).map(move |()| {
        let before = std::mem::replace(&mut last, sample());
        last.since(before)
    });
    as_lines(request, stream::iter([first]).chain(later).map(|row| Ok(line(&row).into())).boxed()).await
}

pub(super) fn bitswap(node: &Node, command: &str, request: &ProxyRequest) -> Result<Answer, Refused> {
    refuse_peer(request)?;
    let traffic = interfaces(node)?.traffic();
    let wanted: Vec<Value> = traffic.wanted.iter().map(|cid| json!({ "/": request.cids.text(*cid) })).collect();
    let (received, sent) = (traffic.blocks.received, traffic.blocks.sent);
    Ok(request.object(&match command {
        "bitswap/wantlist" => json!({ "Keys": wanted }),
        _ => json!({
            "ProvideBufLen": 0, "Wantlist": wanted, "Peers": texts(&traffic.partners),
            "BlocksReceived": received.blocks, "DataReceived": received.bytes, "BlocksSent": sent.blocks, "DataSent": sent.bytes,
            "DupBlksReceived": 0, "DupDataReceived": 0,
        }),
    }))
}

fn refuse_peer(request: &ProxyRequest) -> Result<(), Refused> {
    match request.value("peer") {
        "" => Ok(()),
        _ => Err(Refused::unsupported("option peer is not supported: the embedded IPFS node has only totals")),
    }
}

impl Sample {
    /// Without the name of a protocol, all of them count.
    fn of(traffic: &Traffic, protocol: &str, at: Instant) -> Self {
        let counted = traffic.bytes.iter().filter(|(name, _)| protocol.is_empty() || *name == protocol);
        let (received, sent) = counted.fold((0, 0), |sum, (_, bytes)| (sum.0 + bytes.0, sum.1 + bytes.1));
        Self { received, sent, at }
    }

    /// The rates are in bytes per second.
    fn since(self, before: Self) -> Value {
        let seconds = (self.at - before.at).max(INTERVAL_MIN).as_secs_f64();
        let rate = |now: u64, before: u64| (now.saturating_sub(before) as f64 / seconds) as u64;
        json!({
            "TotalIn": self.received, "TotalOut": self.sent,
            "RateIn": rate(self.received, before.received), "RateOut": rate(self.sent, before.sent),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_those_of_the_chosen_protocol_since_the_last_line() {
        let traffic = |bytes: u64| Traffic {
            bytes: [("/a".into(), (bytes, 2 * bytes)), ("/b".into(), (7, 7))].into(),
            ..Traffic::default()
        };
        let start = Instant::now();
        let row = |protocol| {
            let later = Sample::of(&traffic(500), protocol, start + Duration::from_secs(2));
            later.since(Sample::of(&traffic(100), protocol, start))
        };

        assert_eq!(row(""), json!({ "TotalIn": 507, "TotalOut": 1007, "RateIn": 200, "RateOut": 400 }));
        assert_eq!(row("/b"), json!({ "TotalIn": 7, "TotalOut": 7, "RateIn": 0, "RateOut": 0 }));
    }
}
