//! Reads the changes that an earlier build has acknowledged while its batch was still open (section `batching`). Each has
//! a row of its own, which is removed in the write that merges it into the pinset.

use cluster_core::crdt::keys::PREFIX_PROMISED;
use cluster_core::crdt::set::Row;
use cluster_core::pinset::requests;
use cluster_types::access::Actor;
use cluster_types::protobuf::{Reader, Value};
use cluster_types::store::{Batch, Datastore, DatastoreReadExt, StoreError, Table};
use cluster_types::{Cid, Edit, Owner, Pin};
use std::ops::ControlFlow;

/// The field of a row that names the user. No pin has it.
const BY: u64 = 1_003;

/// The changes that are stored in this way.
#[derive(Default)]
pub(crate) struct OpenBatch {
    /// In their order.
    pub(crate) edits: Vec<Edit>,
    /// The keys of their rows.
    keys: Vec<Vec<u8>>,
}

impl OpenBatch {
    pub(crate) fn load(store: &dyn Datastore) -> Result<Self, StoreError> {
        let mut this = Self::default();
        store.scan_prefix(Table::CrdtMeta, PREFIX_PROMISED, &mut |key, row| {
            this.keys.push(key.to_vec());
            this.edits.extend(decode(key, row));
            ControlFlow::Continue(())
        })?;
        this.edits = this.edits.into_iter().map(|edit| with_later_request(store, edit)).collect::<Result<_, _>>()?;
        Ok(this)
    }

    /// Removes all rows, in the batch that applies their changes.
    pub(crate) fn remove(&self, batch: &mut Batch) {
        self.keys.iter().for_each(|key| batch.delete(Table::CrdtMeta, key.clone()));
    }
}

/// The rows do not say what their peer had seen. A request with a later time has come from another peer meanwhile, so the
/// two combine as in any conflict. An unpin has no time.
fn with_later_request(store: &dyn Datastore, edit: Edit) -> Result<Edit, StoreError> {
    let (actor, mut edit) = edit.split();
    if let Edit::Request(owner, pin) = &mut edit
        && let Some(row) = store.get(Table::CrdtPins, &pin.cid.sort_key())?
        && let Some(mut later) = Row::requests_in(&row, pin.cid).unwrap_or_default().of(owner)
        && later.timestamp > pin.timestamp
    {
        requests::raise(&mut later, pin);
        if later.is_everywhere() {
            later.allocations.clear();
        } else if later.allocations.len() < pin.allocations.len() {
            let further = pin.allocations.iter().filter(|peer| !later.allocations.contains(peer)).copied();
            later.allocations.extend(Vec::from_iter(further.take(pin.allocations.len() - later.allocations.len())));
        }
        *pin = later;
    }
    Ok(edit.by(actor))
}

pub(crate) fn decode(key: &[u8], row: &[u8]) -> Option<Edit> {
    let (_number, cid) = key.strip_prefix(PREFIX_PROMISED)?.split_first_chunk::<8>()?;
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
    Some(change.by(actor))
}
