//! The encoding of metrics between peers.
//!
//! A message is a metric in the form of the reference, with one more field: a list of further metrics, which can be
//! empty. The reference and earlier versions ignore that field, and do not send it.

use cluster_types::Metric;
use cluster_types::msgpack::{Known, Malformed, Pack, Reader, Unpack};

/// The size limit for an encoded metric. Those of the reference have a few hundred bytes.
const BYTES_MAX: usize = 64 * 1024;

/// The prefix that the reference wrote before each metric until its version 0.13.4.
const OLD_PREFIX: &[u8] = b"\x09/msgpack\n";

/// The key of the further metrics.
const MORE: &str = "m";

/// Encodes metrics as one message.
pub(super) fn encode(first: &Metric, more: &[Metric]) -> Vec<u8> {
    let mut message = [first.to_msgpack(), MORE.to_owned().to_msgpack(), more.to_msgpack()].concat();
    // The first byte of a map with fewer than 16 fields counts them.
    message[0] += 1;
    message
}

/// Decodes a message, with or without the old prefix. The further metrics are `None` if the sender does not know them.
pub(super) fn decode(message: &[u8]) -> Result<(Metric, Option<Vec<Metric>>), Malformed> {
    if message.len() > BYTES_MAX {
        return Err(Malformed::new("the metric is too large"));
    }
    let (message, mut more) = (message.strip_prefix(OLD_PREFIX).unwrap_or(message), None);
    Reader::new(message).fields(|key, value| {
        if key != MORE.as_bytes() {
            return Ok(Known::No);
        }
        more = Some(Vec::unpack(value)?);
        Ok(Known::Yes)
    })?;
    Ok((Metric::from_msgpack(message)?, more))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::Timestamp;

    const PEER: &str = "12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5";

    fn metric() -> Metric {
        Metric {
            name: "ping".into(),
            peer: PEER.parse().expect("a peer"),
            value: "{\"peer_name\":\"peer1\"}".into(),
            expire: Timestamp::from_unix_nanos(0x1797_9d05_39a9_7915),
            valid: true,
            weight: 0,
            partitionable: false,
            received_at: Timestamp::ZERO,
        }
    }

    /// The same metric, encoded by the reference.
    fn golden() -> Vec<u8> {
        let hex = "85a16ea470696e67a170da00260024080112208a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c\
                   a176b57b22706565725f6e616d65223a227065657231227da165d317979d0539a97915a164c3";
        hex::decode(hex).expect("digits")
    }

    #[test]
    fn a_metric_is_written_and_read_as_the_reference_does() {
        assert_eq!(encode(&metric(), &[]), [&[0x86], &golden()[1..], b"\xa1m\x90"].concat());
        assert_eq!(decode(&golden()), Ok((metric(), None)));
        assert_eq!(decode(&[OLD_PREFIX, &golden()].concat()), Ok((metric(), None)));
    }

    #[test]
    fn earlier_versions_read_the_first_metric_of_a_bundle() {
        let more = vec![Metric { name: "freespace".into(), ..metric() }; 2];
        let message = encode(&metric(), &more);
        assert_eq!(Metric::from_msgpack(&message), Ok(metric()));
        assert_eq!(decode(&message), Ok((metric(), Some(more))));
    }

    #[test]
    fn fuzz_bundles() {
        let samples = [golden(), encode(&metric(), &[metric(), metric()])];
        cluster_testkit::mutate::fuzz("the reader of bundles of metrics", &samples, |bytes| drop(decode(bytes)));
    }

    #[test]
    fn every_kind_of_number_round_trips() {
        for weight in [0, 1, 127, 128, 255, 40_000, 3_000_000_000, i64::MAX, -1, -33, -200, -40_000, i64::MIN] {
            let metric = Metric { weight, partitionable: true, value: "x".repeat(300), ..metric() };
            assert_eq!(decode(&encode(&metric, &[])), Ok((metric, Some(Vec::new()))));
        }
        assert_eq!(Metric { weight: 128, ..metric() }.to_msgpack()[golden().len()..], [0xa1, b'w', 0xd1, 0, 0x80]);
    }

    #[test]
    fn unknown_fields_are_ignored_and_invalid_input_is_rejected() {
        let mut more = golden();
        more[0] = 0x86;
        more.extend_from_slice(&[0xa1, b'z', 0x82, 0xa1, b'a', 0x93, 1, 2, 3, 0xa1, b'b', 0xc0]);
        assert_eq!(decode(&more), Ok((metric(), None)));

        for length in 0..golden().len() {
            assert!(decode(&golden()[..length]).is_err(), "{length} bytes");
        }
        assert!(decode(&[0x81, 0xa1, b'z', 0xdd, 0xff, 0xff, 0xff, 0xff]).is_err());
        assert!(decode(&[[0x81, 0xa1, b'z'].as_slice(), &[0x91; 100]].concat()).is_err());
        assert!(decode(&[0x80]).is_err(), "a metric must have a peer");
    }
}
