//! Checks that hold for the readers of raft's messages, log entries and snapshots, whatever bytes they read.

use crate::snapshot::entries_of;
use crate::types::{Change, FORMAT, Group, LogId, Member, Proposal, TypeConfig, decode, encode};
use crate::wire::{Answer, Hello, Message};
use bytes::BytesMut;
use cluster_types::{Cid, Edit, Owner, PeerId, Pin, PinOptions};
use openraft::raft::AppendEntriesResponse;
use openraft::{CommittedLeaderId, Entry, EntryPayload, Membership, SnapshotMeta, Vote};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The bytes before the encoded value: the version and the checksum.
const HEAD_BYTES: usize = 5;

/// Messages, answers and a log entry without their checksums; the changes of a group; a piece of a snapshot.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let text = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
    let (cid, me) = (text.parse::<Cid>().expect("a CID"), Member::new(text.parse::<PeerId>().expect("a peer")));
    let pin = Pin::new(cid, PinOptions { name: "name".into(), ..PinOptions::default() }).to_proto();
    let piece = [&(pin.len() as u32).to_be_bytes()[..], &pin].concat();
    let mut changes = BytesMut::new();
    let edits = vec![
        Edit::Request(Owner::user("ann"), Pin::new(cid, PinOptions::default())),
        Edit::Withdraw(cid, Owner::SHARED),
        Edit::Unpin(cid).by(cluster_types::access::Actor::from_text("ann:1f")),
        Edit::Place(cid, me.peer().into_iter().collect()),
        Edit::Record("key".into(), Some(vec![1])),
        Edit::Record("key".into(), None),
    ];
    [Change::Put(pin), Change::Remove(cid), Change::Edits(edits)]
        .iter()
        .for_each(|change| Group::write(&mut changes, change));
    let (vote, log_id) = (Vote::new(3, me), LogId::new(CommittedLeaderId::new(3, me), 5));
    let groups = vec![Group { from: me, number: 7, changes: changes.clone().freeze() }];
    let entries: Vec<Entry<TypeConfig>> = vec![
        Entry { log_id, payload: EntryPayload::Normal(Proposal { groups }) },
        Entry { log_id, payload: EntryPayload::Membership(Membership::new(vec![[me].into()], None)) },
    ];
    let meta = SnapshotMeta { last_log_id: Some(log_id), ..SnapshotMeta::default() };
    vec![
        body(&entries[0]),
        body(&Message::Append { vote, prev_log_id: None, entries, leader_commit: Some(log_id), cluster: None }),
        body(&Message::Vote { vote, last_log_id: Some(log_id), cluster: None }),
        body(&Message::Piece { snapshot: 1, piece: 2, data: piece.clone().into(), cluster: None }),
        body(&Message::Install { snapshot: 1, pieces: 3, vote, meta, cluster: None }),
        body(&Message::ReadIndex(me)),
        body(&Answer::Append(Ok(AppendEntriesResponse::HigherVote(vote)))),
        body(&Answer::Hello(Hello { members: [me].into(), progress: 1, begun: true, ..Hello::default() })),
        body(&Answer::Judged(Some(log_id), vec![0, 2])),
        [&[7; 16][..], &cid.to_bytes()].concat(),
        changes.to_vec(),
        piece,
    ]
}

/// # Panics
/// When a value is read that cannot be stored or passed on.
pub fn check(bytes: &[u8]) {
    let _nearly_always_refused = decode::<Message>(bytes);
    let sealed = [&[FORMAT][..], &crc32fast::hash(bytes).to_be_bytes(), bytes].concat();
    again::<Message>(&sealed).as_ref().map(Message::sender);
    again::<Answer>(&sealed);
    again::<Entry<TypeConfig>>(&sealed);
    if let Some(bases) = crate::judge::read_bases(bytes) {
        assert_eq!(crate::judge::read_bases(&crate::judge::write_bases(&bases)), Some(bases));
    }
    let mut edits = Vec::new();
    Group { from: Member::default(), number: 1, changes: bytes.to_vec().into() }.read(&mut edits);
    assert!(edits.len() <= bytes.len() / 4);
    assert_eq!(crate::edits::read(&crate::edits::write(&edits)), Some(edits));
    assert!(entries_of(bytes, 1, 2).len() <= bytes.len() / 4);
}

fn again<T: Serialize + DeserializeOwned>(sealed: &[u8]) -> Option<T> {
    let value: T = decode(sealed).ok()?;
    let written = encode(&value).expect("what was read can be written");
    assert_eq!(decode::<T>(&written).and_then(|read| encode(&read)), Ok(written));
    Some(value)
}

fn body(value: &impl Serialize) -> Vec<u8> {
    encode(value).expect("written")[HEAD_BYTES..].to_vec()
}

#[test]
fn fuzz_raft() {
    cluster_testkit::mutate::fuzz("the readers of raft", &samples(), check);
}
