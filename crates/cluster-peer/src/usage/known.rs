//! Reads what the cluster has recorded about the content of pins. The records are in `cluster_core::pinset::complete`.

use cluster_component::component::StateRead;
use cluster_component::errors::StateError;
use cluster_core::pinset::complete::{self, Complete};
use cluster_types::Pin;
use cluster_types::backup::Restorable;
use cluster_types::copies::PeerCopy;

/// The record for the content of a pin.
pub(crate) fn record(state: &dyn StateRead, pin: &Pin) -> Result<Option<Complete>, StateError> {
    let Some(key) = complete::key(pin) else { return Ok(None) };
    Ok(state.record(&key)?.map(|value| Complete::read(&value)))
}

pub(crate) fn size(state: &dyn StateRead, pin: &Pin) -> Result<Option<u64>, StateError> {
    Ok(record(state, pin)?.and_then(|complete| complete.bytes))
}

/// Whether no peer has ever had all content of a pin. `copies` are the answers of the peers that should hold it.
pub(crate) fn has_never_arrived(state: &dyn StateRead, pin: &Pin, copies: &[PeerCopy]) -> Result<bool, StateError> {
    Ok(complete::is_still_awaited(copies) && !was_complete(state, pin)?)
}

/// Whether the content of a pin has a record, or counts as complete without one.
pub(crate) fn was_complete(state: &dyn StateRead, pin: &Pin) -> Result<bool, StateError> {
    Ok(record(state, pin)?.is_some() || is_assumed(state, pin, state.record(complete::SINCE)?.as_deref())?)
}

/// Whether it counts as complete without a record. `since` is the value of [`complete::SINCE`].
pub(crate) fn is_assumed(state: &dyn StateRead, pin: &Pin, since: Option<&[u8]>) -> Result<bool, StateError> {
    Ok(complete::is_assumed(pin, since)
        && complete::awaited_key(pin).map_or(Ok(None), |key| state.record(&key))?.is_none())
}

/// What the backups had of the pins without a copy, when they were last searched.
pub(crate) fn restorable(state: &dyn StateRead) -> Result<Restorable, StateError> {
    Ok(state.record(Restorable::KEY)?.and_then(|value| serde_json::from_slice(&value).ok()).unwrap_or_default())
}
