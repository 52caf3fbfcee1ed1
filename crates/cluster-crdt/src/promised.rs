//! Changes that are acknowledged while their group is still open (section `batching`). Until the group closes, each of
//! them is durable in a row of its own. The writer merges them into the pinset with the group, or at the next start
//! after a crash.

use cluster_core::crdt::keys::PREFIX_PROMISED;
use cluster_types::access::Actor;
use cluster_types::protobuf::{Reader, Value, Writer};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Edit, Owner, Pin};
use std::ops::ControlFlow;

/// The field of a row that names the user. No pin has it.
const BY: u64 = 1_003;

/// The changes that are stored in this way.
#[derive(Default)]
pub(crate) struct Promised {
    /// The keys of their rows.
    keys: Vec<Vec<u8>>,
    /// The number of the next change.
    next: u64,
}

impl Promised {
    /// Loads the changes that are stored. Returns them in their order.
    pub(crate) fn load(store: &dyn Datastore) -> Result<(Self, Vec<Edit>), StoreError> {
        let (mut this, mut changes) = (Self::default(), Vec::new());
        store.scan_prefix(Table::CrdtMeta, PREFIX_PROMISED, &mut |key, row| {
            this.keys.push(key.to_vec());
            if let Some((number, change)) = decode(key, row) {
                this.next = number + 1;
                changes.push(change);
            }
            ControlFlow::Continue(())
        })?;
        Ok((this, changes))
    }

    /// Whether these edits have such a row. All others close their group.
    pub(crate) fn takes(edits: &[Edit]) -> bool {
        match edits {
            [Edit::By(_, edit)] => Self::takes(std::slice::from_ref(edit)),
            [Edit::Request(owner, _)] => *owner == Owner::SHARED,
            edits => matches!(edits, [Edit::Unpin(_)]),
        }
    }

    /// Adds the row of edits that it [takes](Self::takes) to the batch.
    pub(crate) fn add(&mut self, edits: &[Edit], batch: &mut Batch) {
        let (cid, row) = encode(&edits[0]);
        let key = [PREFIX_PROMISED, &self.next.to_be_bytes(), &cid.to_bytes()].concat();
        self.next += 1;
        batch.put(Table::CrdtMeta, key.clone(), row);
        self.keys.push(key);
    }

    /// Removes all rows, in the batch that applies their changes.
    pub(crate) fn remove(&self, batch: &mut Batch) {
        self.keys.iter().for_each(|key| batch.delete(Table::CrdtMeta, key.clone()));
    }

    /// Call this when that batch is written.
    pub(crate) fn note_removed(&mut self) {
        self.keys.clear();
    }
}

fn encode(edit: &Edit) -> (Cid, Vec<u8>) {
    match edit {
        Edit::Request(_, pin) => (pin.cid, [vec![1], pin.to_proto()].concat()),
        Edit::Unpin(cid) => (*cid, vec![0]),
        Edit::By(actor, edit) => {
            let (cid, row) = encode(edit);
            let mut row = Writer(row);
            row.bytes(BY, actor.to_text().as_bytes());
            (cid, row.0)
        }
        _ => unreachable!("other edits close their group"),
    }
}

pub(crate) fn decode(key: &[u8], row: &[u8]) -> Option<(u64, Edit)> {
    let (number, cid) = key.strip_prefix(PREFIX_PROMISED)?.split_first_chunk()?;
    let cid = Cid::from_bytes(cid).ok()?;
    let change = match row.split_first()? {
        (1, pin) => Edit::Request(Owner::SHARED, Pin::from_proto(pin, Some(cid)).ok()?),
        _ => Edit::Unpin(cid),
    };
    let mut fields = Reader(&row[1..]);
    let actor = match std::iter::from_fn(|| fields.field().ok()?).last() {
        Some((BY, Value::Bytes(text))) => Actor::from_text(&String::from_utf8_lossy(text)),
        _ => Actor::default(),
    };
    Some((u64::from_be_bytes(*number), change.by(actor)))
}
