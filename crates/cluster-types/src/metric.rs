//! Metrics that peers send to each other, and the alerts when a peer stops sending them.

use crate::{Multiaddr, PeerId, Timestamp, address, peer_id};
use serde::{Deserialize, Serialize};

/// The name of a kind of metric, such as `ping`, `freespace` or `tag:group`.
pub type MetricName = String;

/// A value that a peer reports about itself. It is valid until it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metric {
    /// The name of the metric.
    pub name: MetricName,
    /// The peer that it is about.
    pub peer: PeerId,
    /// The value, as text.
    pub value: String,
    /// When it expires.
    #[serde(with = "nanos")]
    pub expire: Timestamp,
    /// Whether the peer could determine the value.
    pub valid: bool,
    /// The weight of this peer when peers are chosen for a pin. More is better.
    pub weight: i64,
    /// Whether peers with the same value form a group when peers are chosen for a pin.
    pub partitionable: bool,
    /// When this peer received it. On the wire, this field holds the time of sending.
    #[serde(with = "nanos")]
    pub received_at: Timestamp,
}

/// Times as nanoseconds since 1970, the form that metrics have on the wire.
pub(crate) mod nanos {
    use crate::Timestamp;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(moment: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        written(*moment).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        i64::deserialize(deserializer).map(read)
    }

    /// The zero time is written as 0, because the year 1 is out of the range of nanoseconds.
    pub(crate) fn written(moment: Timestamp) -> i64 {
        if moment.is_zero() { 0 } else { moment.unix_nanos() }
    }

    pub(crate) fn read(nanos: i64) -> Timestamp {
        if nanos == 0 { Timestamp::ZERO } else { Timestamp::from_unix_nanos(nanos) }
    }
}

impl Metric {
    /// Whether the metric does not count at `now`, because it is invalid or has expired.
    #[must_use]
    pub fn is_discardable(&self, now: Timestamp) -> bool {
        !self.valid || self.is_expired(now)
    }

    /// Whether the metric has expired at `now`.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now > self.expire
    }
}

/// An alert: a peer has stopped renewing a metric.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The last metric received.
    #[serde(flatten)]
    pub metric: Metric,
    /// When the alert was raised.
    pub triggered_at: Timestamp,
}

/// The value of the metric `ping`, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PingValue {
    /// The peer's name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    /// The peer ID of its IPFS daemon.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "peer_id::optional")]
    pub ipfs_id: Option<PeerId>,
    /// Addresses at which other machines can reach that daemon.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "address::list")]
    pub ipfs_addresses: Vec<Multiaddr>,
}

/// The fields that a ping carries in addition to its [`PingValue`]. Peers of the reference ignore it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PingNotes {
    /// Whether the peer is draining: it gets no new pins, and its pins are moved to others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// Whether the peer was removed, and stops after this ping. A peer that is only silent can rejoin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left: bool,
}

impl PingNotes {
    /// The value of a ping: both parts as one JSON object.
    #[must_use]
    pub fn with(self, value: &PingValue) -> String {
        #[derive(Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            value: &'a PingValue,
            #[serde(flatten)]
            notes: PingNotes,
        }
        serde_json::to_string(&Both { value, notes: self }).unwrap_or_default()
    }

    /// Reads them from the value of a ping.
    #[must_use]
    pub fn of(value: &str) -> Self {
        serde_json::from_str(value).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_has_both_parts_and_matches_the_reference_without_notes() {
        let value = PingValue { peer_name: "one".into(), ..PingValue::default() };
        assert_eq!(PingNotes::default().with(&value), r#"{"peer_name":"one"}"#);

        let text = PingNotes { draining: true, left: false }.with(&value);
        assert!(PingNotes::of(&text).draining && !PingNotes::of("").draining);
        assert_eq!(serde_json::from_str::<PingValue>(&text).expect("read"), value);
    }

    /// Any peer can send a ping, and base58 takes time that grows with the square of its length.
    #[test]
    fn pings_with_oversized_ids_are_rejected_immediately() {
        let long = "1".repeat(1_000_000);
        for (value, limit) in [
            (format!(r#"{{"ipfs_id": "{long}"}}"#), "too long (1000000 characters)"),
            (format!(r#"{{"ipfs_addresses": ["/p2p/{long}"]}}"#), "it is longer than 4096 bytes"),
        ] {
            let error = serde_json::from_str::<PingValue>(&value).expect_err("too long").to_string();
            assert!(error.contains(limit), "{error}");
        }
    }
}
