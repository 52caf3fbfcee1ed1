//! Lists any state page by page, and reads such a page from a table.

use cluster_component::component::StateRead;
use cluster_component::errors::StateError;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::store::{Datastore, Table};
use cluster_types::{Cid, Pin};
use futures::StreamExt;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// The stored bytes after which a short page ends. A page of ordinary pins has fewer.
pub(super) const SHORT: usize = 256 << 10;

/// The next pins of a table: at most `limit`, and no more once they have `bytes`.
/// `pin` reads a row, or returns `None` if it is not a pin. Damaged pins are
/// left out.
pub(super) fn page<T>(
    store: &dyn Datastore,
    table: Table,
    from: Bound<Vec<u8>>,
    (limit, mut bytes): (usize, usize),
    pin: impl Fn(&[u8], &[u8]) -> Option<Result<T, StateError>>,
) -> Result<Vec<T>, StateError> {
    let mut pins = Vec::with_capacity(limit.min(PAGE_MAX));
    if limit == 0 {
        return Ok(pins);
    }
    scan(store, table, from.as_ref().map(Vec::as_slice), pin, |pin, row_bytes| {
        bytes = bytes.saturating_sub(row_bytes);
        pins.push(pin);
        if pins.len() < limit && bytes > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(pins)
}

/// Visits the pins that a table has at one moment. If one is damaged, this fails after it has visited the others.
pub(super) fn snapshot<T>(
    store: &dyn Datastore,
    table: Table,
    from: Bound<&[u8]>,
    pin: impl Fn(&[u8], &[u8]) -> Option<Result<T, StateError>>,
    mut visit: impl FnMut(T) -> ControlFlow<()>,
) -> Result<(), StateError> {
    scan(store, table, from, pin, |pin, _| visit(pin))?.map_or(Ok(()), Err)
}

/// Visits each pin with the size of its row. Returns the error of the first damaged one.
fn scan<T>(
    store: &dyn Datastore,
    table: Table,
    from: Bound<&[u8]>,
    pin: impl Fn(&[u8], &[u8]) -> Option<Result<T, StateError>>,
    mut visit: impl FnMut(T, usize) -> ControlFlow<()>,
) -> Result<Option<StateError>, StateError> {
    let mut damaged = None;
    store.scan(table, from, Bound::Unbounded, &mut |key, row| {
        match pin(key, row) {
            Some(Ok(pin)) => return visit(pin, row.len()),
            Some(Err(error)) => {
                tracing::warn!(%error, "skipping an unreadable pin in the list");
                damaged.get_or_insert(error);
            }
            None => {}
        }
        ControlFlow::Continue(())
    })?;
    Ok(damaged)
}

/// All pins in the listing order.
pub(super) fn list<S: StateRead>(state: Arc<S>) -> PageStream<Pin, StateError> {
    futures::stream::unfold((state, Some(None::<Cid>)), |(state, position)| async move {
        let after = position?;
        match state.short_page(after.as_ref(), PAGE_MAX) {
            Ok(pins) if pins.is_empty() => None,
            Ok(pins) => {
                let next = pins.last().map(|pin| Some(pin.cid));
                Some((Ok(pins), (state, next)))
            }
            Err(error) => Some((Err(error), (state, None))),
        }
    })
    .boxed()
}
