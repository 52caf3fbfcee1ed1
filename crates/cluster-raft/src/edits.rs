//! Edits in the log, as protobuf. Each is one field, whose number is its kind, with a list of byte strings.
//!
//! ```text
//! 1 request   owner │ pin         3 unpin  CID              5 record  key │ value, unless it is removed
//! 2 withdraw  CID │ owner         4 place  CID │ peers…
//! ```

use cluster_types::access::Actor;
use cluster_types::protobuf::{Reader, Value, Writer};
use cluster_types::{Cid, Edit, Owner, PeerId, Pin};
use std::iter::once;

const REQUEST: u64 = 1;
const WITHDRAW: u64 = 2;
const UNPIN: u64 = 3;
const PLACE: u64 = 4;
const RECORD: u64 = 5;

/// The user of an edit comes before it, as the removal of a record that never exists: this prefix, and the user. So
/// members that know no users apply the same entries.
const BY: &str = "\0by/";

pub(crate) fn write(edits: &[Edit]) -> Vec<u8> {
    let mut out = Writer::default();
    for edit in edits {
        let (kind, parts) = match edit {
            Edit::Request(owner, pin) => (REQUEST, vec![owner.as_str().into(), pin.to_proto()]),
            Edit::Withdraw(cid, owner) => (WITHDRAW, vec![cid.to_bytes(), owner.as_str().into()]),
            Edit::Unpin(cid) => (UNPIN, vec![cid.to_bytes()]),
            Edit::Place(cid, peers) => {
                (PLACE, once(cid.to_bytes()).chain(peers.iter().map(|peer| peer.to_bytes())).collect())
            }
            Edit::By(actor, edit) => {
                out.0.extend(write(&[Edit::Record(format!("{BY}{}", actor.to_text()), None)]));
                out.0.extend(write(std::slice::from_ref(edit)));
                continue;
            }
            Edit::Record(key, value) => (RECORD, once(key.as_str().into()).chain(value.clone()).collect()),
        };
        let mut list = Writer::default();
        parts.iter().for_each(|part| list.bytes(1, part));
        out.bytes(kind, &list.0);
    }
    out.0
}

/// `None` if any of the edits is invalid.
pub(crate) fn read(bytes: &[u8]) -> Option<Vec<Edit>> {
    let (mut edits, mut actor) = (Vec::new(), Actor::default());
    for (kind, list) in fields(bytes)? {
        match read_one(kind, list).filter(|edit| edit.check().is_ok())? {
            Edit::Record(key, None) if key.starts_with(BY) => actor = Actor::from_text(&key[BY.len()..]),
            edit => edits.push(edit.by(std::mem::take(&mut actor))),
        }
    }
    Some(edits)
}

fn read_one(kind: u64, list: &[u8]) -> Option<Edit> {
    let parts: Vec<&[u8]> = fields(list)?.into_iter().map(|(_, part)| part).collect();
    let (text, cid) = (|part| str::from_utf8(part).ok(), |part| Cid::from_bytes(part).ok());
    Some(match (kind, &parts[..]) {
        (REQUEST, [owner, pin]) => Edit::Request(Owner::from_text(text(owner)?), Pin::from_proto(pin, None).ok()?),
        (WITHDRAW, [of, owner]) => Edit::Withdraw(cid(of)?, Owner::from_text(text(owner)?)),
        (UNPIN, [of]) => Edit::Unpin(cid(of)?),
        (PLACE, [of, peers @ ..]) => {
            Edit::Place(cid(of)?, peers.iter().map(|peer| PeerId::from_bytes(peer).ok()).collect::<Option<_>>()?)
        }
        (RECORD, [key]) => Edit::Record(text(key)?.into(), None),
        (RECORD, [key, value]) => Edit::Record(text(key)?.into(), Some(value.to_vec())),
        _ => return None,
    })
}

fn fields(bytes: &[u8]) -> Option<Vec<(u64, &[u8])>> {
    let (mut reader, mut fields) = (Reader(bytes), Vec::new());
    while let Some((number, value)) = reader.field().ok()? {
        let Value::Bytes(bytes) = value else { return None };
        fields.push((number, bytes));
    }
    Some(fields)
}
