//! Tests the forms with bytes that the reference wrote, and with random ones.

use super::*;
use crate::{
    Block, Cid, Metric, Multiaddr, PeerId, PeerInfo, Pin, PinInfo, RepoGc, RepoGcKey, RepoStat, Timestamp,
    TrackerStatus, Version,
};
use bytes::Bytes;
use proptest::prelude::*;

/// Reads bytes that were recorded for a type, and writes the value again.
fn again(kind: &str, bytes: &[u8]) -> Option<Result<Vec<u8>, Malformed>> {
    fn round<T: Pack + Unpack>(bytes: &[u8]) -> Result<Vec<u8>, Malformed> {
        T::from_msgpack(bytes).map(|value| value.to_msgpack())
    }
    Some(match kind {
        "struct{}" => round::<()>(bytes),
        "api.Cid" => round::<Cid>(bytes),
        "peer.ID" => round::<PeerId>(bytes),
        "[]peer.ID" => round::<Vec<PeerId>>(bytes),
        "api.Pin" => round::<Pin>(bytes),
        "api.PinInfo" => round::<PinInfo>(bytes),
        "api.ID" => round::<PeerInfo>(bytes),
        "api.RepoGC" => round::<RepoGc>(bytes),
        "api.IPFSRepoGC" => round::<RepoGcKey>(bytes),
        "api.NodeWithMeta" => round::<Block>(bytes),
        "[]api.Multiaddr" => round::<Vec<Multiaddr>>(bytes),
        "api.IPFSRepoStat" => round::<RepoStat>(bytes),
        "api.Version" => round::<Version>(bytes),
        "api.TrackerStatus" => round::<TrackerStatus>(bytes),
        "api.Metric" => round::<Metric>(bytes),
        _ => return None,
    })
}

/// Values that the reference can write but that have no meaning here. They are refused, or are written in another form.
const OTHERWISE: [(&str, &str); 14] = [
    // The reference writes a text that was set to the empty string.
    ("api.ID", ""),
    // The reference writes the entries of a map in random order.
    ("api.Pin", "full"),
    ("api.Cid", "undef"),
    ("peer.ID", "empty"),
    ("[]peer.ID", "nil"),
    ("api.Pin", "zero"),
    ("api.PinInfo", "zero"),
    ("api.PinInfo", ""),
    ("api.RepoGC", "nil keys"),
    ("api.Metric", "zero"),
    ("api.Metric", "freespace as stored by receiver (ReceivedAt set)"),
    ("api.ID", "zero"),
    ("api.RepoGC", "zero"),
    ("api.Version", "zero"),
];

#[test]
fn values_written_by_the_reference_round_trip() {
    let recorded: Vec<serde_json::Value> =
        serde_json::from_str(include_str!("../../tests/data/msgpack_types.json")).expect("JSON");
    let (mut equal, mut otherwise) = (0, 0);
    for row in &recorded {
        let (kind, note) = (row["type"].as_str().unwrap_or_default(), row["note"].as_str().unwrap_or_default());
        let bytes = hex::decode(row["msgpack_hex"].as_str().unwrap_or_default()).expect("hex");
        assert_eq!(measure(&bytes), Ok(Some(bytes.len())), "{kind} {note}");
        match again(kind, &bytes) {
            None => {}
            Some(written) if OTHERWISE.contains(&(kind, note)) => {
                let same = written.as_ref().ok().and_then(|written| again(kind, written));
                assert!(same.is_none_or(|same| same == written), "{kind} {note}: the value round-trips");
                otherwise += usize::from(written != Ok(bytes));
            }
            Some(written) => {
                assert_eq!(written.map(hex::encode), Ok(hex::encode(&bytes)), "{kind} {note}");
                equal += 1;
            }
        }
    }
    assert!(equal >= 20, "{equal} equal, {otherwise} otherwise");
}

/// Input that the reference's decoder accepts but ours refuses: forms that nobody writes, and values without a meaning.
const REFUSED: [&str; 7] = [
    "peer.ID as array of ints",
    "peer.ID nil",
    "Cid nil",
    "[]byte as array",
    "int64 from float",
    "bool from int 1",
    "Metric map32 header",
];

/// Other versions of the reference may write a value in another form than today's.
#[test]
fn alternative_encodings_are_decoded_as_in_the_reference() {
    let recorded: Vec<serde_json::Value> =
        serde_json::from_str(include_str!("../../tests/data/go_decoder_leniency.json")).expect("JSON");
    let (mut read, mut wrong) = (0, Vec::new());
    for row in &recorded {
        let text = |key: &str| row[key].as_str().unwrap_or_default();
        let bytes = hex::decode(text("hex")).expect("hex");
        let mut input = Reader::new(&bytes);
        let ours = match text("target") {
            "peer.ID" => PeerId::from_msgpack(&bytes).map(|id| id.to_string()),
            "api.Cid" => Cid::from_msgpack(&bytes).map(|cid| cid.to_string()),
            "string" => input.text(),
            "[]byte" => input.raw().map(|raw| format!("{:?}", raw.unwrap_or_default()).replace(',', "")),
            "int64" => input.int().map(|number| number.to_string()),
            "uint64" => input.uint().map(|number| number.to_string()),
            "bool" => input.bool().map(|is_true| is_true.to_string()),
            "time" => input.time().map(|time| time.to_string()),
            "api.Metric" => Metric::from_msgpack(&bytes).map(|_| text("value").to_owned()),
            _ => continue,
        };
        let theirs = if text("result") == "ok" { Some(text("value").to_owned()) } else { None };
        read += 1;
        let is_refused = ours.is_err() && REFUSED.contains(&text("name"));
        if ours.as_ref().ok() != theirs.as_ref() && !is_refused {
            wrong.push(format!("{}: {theirs:?}, but ours is {ours:?}", text("name")));
        }
    }
    assert!(wrong.is_empty(), "of {read}:\n{}", wrong.join("\n"));
    assert!(read >= 30, "{read}");
}

/// The reference leaves out `nil`, but writes lists, maps and texts that are empty.
#[test]
fn empty_fields_are_read_like_absent_ones() {
    let bytes = |hex: &str| hex::decode(hex).expect("hex");
    // The options are a part of a pin.
    let pin = |fields: u8, options: &str, reference: &str| {
        let cid = "a163da002401551220e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        bytes(&format!("{:02x}{options}{cid}a17402a16190{reference}", 0x83 + fields))
    };
    let plain = pin(0, "", "");
    for (kind, theirs, ours) in [
        ("api.Pin", pin(1, "a16d80", ""), plain.clone()),
        ("api.Pin", pin(1, "", "a172c0"), plain),
        ("api.Pin", pin(1, "a2756190", ""), pin(1, "a2756190", "")),
        ("api.Pin", pin(1, "a165a400000000", ""), pin(1, "a165a400000000", "")),
        ("api.ID", bytes("81a2697081a16190"), bytes("81a2697081a16190")),
        ("api.IPFSRepoGC", bytes("81a165a178"), bytes("81a165a178")),
        ("[]api.Multiaddr", bytes("90"), bytes("90")),
    ] {
        let written = again(kind, &theirs).expect("a type that is sent");
        assert_eq!(written.map(hex::encode), Ok(hex::encode(ours)), "{kind} {}", hex::encode(theirs));
    }
    for (kind, hex) in [("api.Pin", "82a163c0a172c0"), ("api.NodeWithMeta", "80"), ("api.NodeWithMeta", "81a164a0")] {
        assert!(matches!(again(kind, &bytes(hex)), Some(Err(_))), "{kind} without a CID");
    }
}

#[test]
fn long_values_begin_as_in_the_reference() {
    assert!(Bytes::from(vec![0; 70_000]).to_msgpack().starts_with(&[0xdb, 0, 1, 0x11, 0x70, 0]));
    assert!(vec![(); 20].to_msgpack().starts_with(&[0xdc, 0, 20]));
}

#[test]
fn times_are_written_in_their_shortest_form_and_read_in_every_one() {
    let cases = [
        ("a400000000", Timestamp::from_unix(0, 0)),
        ("a46553f100", Timestamp::from_unix(1_700_000_000, 0)),
        ("a81d6f34546553f100", Timestamp::from_unix(1_700_000_000, 123_456_789)),
        ("ac0000000500000004a817c800", Timestamp::from_unix(20_000_000_000, 5)),
        ("ac00000000ffffffffffffffff", Timestamp::from_unix(-1, 0)),
        ("c0", Timestamp::ZERO),
    ];
    for (hex, time) in cases {
        let mut out = Writer::default();
        out.time(time);
        assert_eq!(hex::encode(out.into_bytes()), hex);
        assert_eq!(Reader::new(&hex::decode(hex).expect("hex")).time(), Ok(time));
    }
    for form in ["d6ff6553f100", "c4046553f100"] {
        let bytes = hex::decode(form).expect("hex");
        assert_eq!(Reader::new(&bytes).time(), Ok(Timestamp::from_unix(1_700_000_000, 0)), "{form}");
    }
}

#[test]
fn a_value_is_measured_without_trusting_its_lengths() {
    assert_eq!(measure(&[0x92, 1]), Ok(None));
    assert_eq!(measure(&[0x92, 1, 2, 3]), Ok(Some(3)));
    assert_eq!(measure(&[0xdd, 0xff, 0xff, 0xff, 0xff, 1]), Ok(None));
    assert!(measure(&[0x91; 100]).is_err(), "nested too deep");
    assert!(measure(&[0xc1]).is_err());
    assert!(<Vec<PeerId>>::from_msgpack(&[0xdd, 0xff, 0xff, 0xff, 0xff]).is_err());
}

proptest! {
    #[test]
    fn random_bytes_never_cause_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for kind in ["api.Pin", "api.PinInfo", "api.ID", "api.RepoGC", "api.Metric", "struct{}", "[]peer.ID"] {
            let _either = again(kind, &bytes);
        }
        let _either = measure(&bytes);
    }

    #[test]
    fn integers_round_trip(number in any::<i64>(), unsigned in any::<u64>()) {
        let mut out = Writer::default();
        out.int(number);
        out.uint(unsigned);
        let bytes = out.into_bytes();
        let mut input = Reader::new(&bytes);
        prop_assert_eq!((input.int(), input.uint()), (Ok(number), Ok(unsigned)));
        prop_assert!(input.is_empty());
    }
}
