//! Checks that hold for the readers of stored pins, exported pins, statuses, keys and packed rows. The programs in
//! `fuzz/` use this file too.

use cluster_core::crdt::bridge::{blocks, delta};
use cluster_core::crdt::set;
use cluster_core::feed::Entry;
use cluster_core::feed::copies::Watch;
use cluster_core::feed::members::Member;
use cluster_core::tracker::row::{Class, Row, attention_key, read_attention_key};
use cluster_types::search::PinQuery;
use cluster_types::{Cid, Pin, PinOptions, PinProgress, Timestamp, TrackerStatus};

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

pub(crate) fn samples() -> Vec<Vec<u8>> {
    let cid: Cid = CID.parse().expect("a CID");
    let (since, peer) = (Timestamp::from_unix(1_800_000_000, 5), cid.to_string().parse().expect("a peer"));
    let options = PinOptions {
        name: "name".into(),
        expire_at: since,
        metadata: Some([("key".to_owned(), "value".to_owned())].into_iter().collect()),
        origins: Some(vec![format!("/ip4/127.0.0.1/tcp/4001/p2p/{peer}").parse().expect("an address")]),
        ..PinOptions::default()
    };
    let pin = Pin { allocations: vec![peer], timestamp: since, ..Pin::new(cid, options) };
    let (waiting, size) = (Some((Class::Normal, 7)), Some(PinProgress { blocks: 3, bytes: 700_000 }));
    let row = Row {
        status: TrackerStatus::PIN_ERROR,
        since,
        attempts: 2,
        waiting,
        size,
        checked: Some(since),
        error: "refused".into(),
    };
    let element = set::Row(vec![set::Addition {
        dot: set::Dot::default(),
        height: 1,
        owner: Some(cluster_types::Owner::user("ann")),
        value: pin.to_proto().into(),
    }]);
    let key = format!("\n8{}", delta::key_of_cid(&cid)).into_bytes();
    vec![
        element.encode(),
        blocks::pack(&key),
        key,
        pin.to_proto(),
        serde_json::to_vec(&pin).expect("JSON"),
        row.encode(),
        [&[2; 13][..], &[34], &cid.to_bytes(), b"\0\x04name\0"].concat(),
        [&[0x84; 13][..], b"\0\0\0\0\x04ann:\x08user:ann\x01x"].concat(),
        b"replication-min=2&expire-in=1h&meta-a=b&unset-meta=c".to_vec(),
        b"name=a&match=iprefix&created-after=2030-01-01&sort=name&cursor=AmEA".to_vec(),
        attention_key(Class::Unpin, 7, &cid.sort_key()),
    ]
}

/// Panics if these bytes are accepted, and the decoded value cannot be stored and read again.
pub(crate) fn check(bytes: &[u8]) {
    for pin in Pin::from_proto(bytes, None).into_iter().chain(serde_json::from_slice::<Pin>(bytes)) {
        assert_eq!(Pin::from_proto(&pin.to_proto(), None).expect("a stored pin can be read").cid, pin.cid);
        serde_json::to_vec(&pin).expect("a stored pin can be listed");
    }
    if let Some(row) = Row::decode(bytes) {
        assert_eq!(Row::decode(&row.encode()).map(|again| again.encode()), Some(row.encode()));
    }
    if let Some((class, due, cid)) = read_attention_key(bytes) {
        assert_eq!(read_attention_key(&attention_key(class, due, &cid.sort_key())), Some((class, due, cid)));
    }
    let cid = CID.parse().expect("a CID");
    assert_eq!(
        set::Row::pin_in(bytes, cid).ok(),
        set::Row::requests_in(bytes, cid).ok().map(|requests| requests.pin())
    );
    if let Some(row) = set::Row::decode(&bytes.to_vec().into()) {
        assert_eq!(set::Row::decode(&row.encode().into()), Some(row));
    }
    assert_eq!(blocks::unpack(blocks::pack(bytes).into()).as_deref(), Ok(bytes));
    assert!(blocks::unpack(bytes.to_vec().into()).unwrap_or_default().len() <= 2 * bytes.len());
    assert!(Entry::read_all(bytes).unwrap_or_default().len() <= bytes.len() / 17);
    assert!(Watch::from_bytes(bytes).is_none_or(|watch| Watch::from_bytes(&watch.to_bytes()) == Some(watch)));
    assert!(Member::from_bytes(bytes).is_none_or(|member| member.to_bytes() == bytes));
    let pairs = cluster_types::pin_query::parse_query(&String::from_utf8_lossy(bytes));
    let _valid_or_not =
        (PinQuery::from_pairs(&pairs), cluster_types::pin_change::PinChange::from_pairs(&pairs, Timestamp::ZERO));
}
