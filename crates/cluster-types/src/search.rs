//! Searches of the pinset: their conditions, the order of their results, and their form in query strings.

use crate::Owner;
use crate::pin::PinTypeFilter;
use crate::{NameFilter, PeerId, Pin, Placement, Timestamp, peer_id};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Names are sorted and indexed by this many bytes. A key of the datastore must stay short, and names have no limit.
pub const NAME_KEY_BYTES: usize = 255;

/// The length of a time in a key. Five bytes of seconds last beyond the year 9999.
pub const TIME_KEY_BYTES: usize = 5;

/// All times that a key can have, in seconds since 1970.
pub const ANY_TIME: Range<u64> = 0..(1 << (8 * TIME_KEY_BYTES)) - 1;

/// A search of the pinset. A pin must meet all conditions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PinQuery {
    /// The types of the pins.
    pub types: PinTypeFilter,
    /// Their name.
    pub name: Option<NameFilter>,
    /// Pairs that their metadata must contain.
    pub metadata: BTreeMap<String, String>,
    /// A peer that should hold them. Pins that every member should hold are included.
    pub peer: Option<PeerId>,
    /// When they were created, in seconds since 1970.
    pub created: Range<u64>,
    /// When they expire, in seconds since 1970. Pins that never expire only match `None`.
    pub expires: Option<Range<u64>>,
    /// Search the requests of this [user](Owner::user), and not the combined pins.
    pub owner: Option<Owner>,
    /// The order of the results.
    pub order: PinOrder,
    /// Only results after this [position](PinOrder::position). Empty: from the first one.
    pub after: Vec<u8>,
}

/// The order of a search's results. Pins that are otherwise equal are in the listing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum PinOrder {
    /// The listing order of CIDs.
    #[default]
    Cid,
    /// By time of creation, the newest first.
    Newest,
    /// By name, ignoring case; then the newest first.
    Name,
    /// The largest first, and those without a size last; then the newest first.
    Size,
}

/// The state of a peer's search indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum IndexProgress {
    /// They are switched off. Searches read all pins.
    #[default]
    Off,
    /// They are being built. Until then, searches read all pins.
    Building {
        /// The pins that are indexed.
        pins_done: u64,
        /// All pins.
        pins: u64,
    },
    /// They are complete.
    Ready,
}

/// A parameter of a search is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {parameter} value: {reason}")]
pub struct SearchError {
    parameter: &'static str,
    reason: String,
}

impl Default for PinQuery {
    fn default() -> Self {
        Self {
            types: PinTypeFilter::ALL,
            name: None,
            metadata: BTreeMap::new(),
            peer: None,
            created: ANY_TIME,
            expires: None,
            owner: None,
            order: PinOrder::Cid,
            after: Vec::new(),
        }
    }
}

impl PinQuery {
    /// Reads the decoded pairs of a query string. Unknown and empty parameters are ignored.
    ///
    /// # Errors
    /// When a value is invalid.
    pub fn from_pairs(pairs: &[(String, String)]) -> Result<Self, SearchError> {
        let given = |name: &str| {
            pairs.iter().find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value.as_str())
        };
        let time = |name| given(name).map(|text| parse_time(name, text)).transpose();
        let span = |from: Option<u64>, to: Option<u64>| from.unwrap_or(ANY_TIME.start)..to.unwrap_or(ANY_TIME.end);
        let name = NameFilter::new(given("name").unwrap_or(""), given("match").unwrap_or(""))
            .map_err(|e| invalid("match", e))?;
        let metadata =
            pairs.iter().filter_map(|(key, value)| Some((key.strip_prefix("meta-")?.to_owned(), value.clone())));
        let (from, to) = (time("expires-after")?, time("expires-before")?);
        let order = match given("sort") {
            None | Some("cid") => PinOrder::Cid,
            Some("newest") => PinOrder::Newest,
            Some("name") => PinOrder::Name,
            Some("size") => PinOrder::Size,
            Some(other) => return Err(invalid("sort", format!("{other:?} is not one of cid, newest, name, size"))),
        };
        Ok(Self {
            types: PinTypeFilter::ALL,
            name: given("name").map(|_| name),
            metadata: metadata.collect(),
            peer: given("peer").map(peer_id::parse).transpose().map_err(|e| invalid("peer", e))?,
            created: span(time("created-after")?, time("created-before")?),
            expires: from.or(to).map(|_| span(from, to)),
            owner: None,
            order,
            after: given("cursor").map(|cursor| order.position_of_cursor(cursor)).transpose()?.unwrap_or_default(),
        })
    }

    /// Whether a pin meets the conditions. [`after`](Self::after) is not one of them.
    #[must_use]
    pub fn matches(&self, pin: &Pin) -> bool {
        let options = &pin.options;
        let has = |(key, value)| options.metadata.as_ref().and_then(|pairs| pairs.get::<String>(key)) == Some(value);
        let is_at = |peer| Placement::of(pin).is_some_and(|at| at.is_everywhere() || at.peers.contains(&peer));
        let expires_in = |span: &Range<u64>| !options.expire_at.is_zero() && span.contains(&seconds(options.expire_at));
        (self.types.is_all() || self.types.matches(pin.kind))
            && self.created.contains(&seconds(pin.timestamp))
            && self.expires.as_ref().is_none_or(expires_in)
            && self.name.as_ref().is_none_or(|name| name.matches(&options.name))
            && self.metadata.iter().all(has)
            && self.peer.is_none_or(is_at)
    }

    /// The number of conditions, without that about types.
    #[must_use]
    pub fn conditions(&self) -> usize {
        let given = [self.name.is_some(), self.peer.is_some(), self.created != ANY_TIME, self.expires.is_some()];
        given.into_iter().filter(|is_given| *is_given).count() + self.metadata.len()
    }
}

impl PinOrder {
    /// Bytes that sort as the pin does in this order. They end with the sort key of its CID.
    #[must_use]
    pub fn position(self, pin: &Pin) -> Vec<u8> {
        self.position_with(pin, None)
    }

    /// As [`position`](Self::position), for a pin whose size can be known.
    #[must_use]
    pub fn position_with(self, pin: &Pin, size_bytes: Option<u64>) -> Vec<u8> {
        let mut position = Vec::with_capacity(64);
        if self == Self::Size {
            position.extend((!size_bytes.map_or(0, |bytes| bytes.saturating_add(1))).to_be_bytes());
        }
        if self == Self::Name {
            position.extend(name_key(&pin.options.name));
            position.push(0);
        }
        if self != Self::Cid {
            position.extend(time_key(seconds(pin.timestamp)));
        }
        pin.cid.write_sort_key(&mut position);
        position
    }

    /// The value of `cursor` that continues a search after this pin.
    #[must_use]
    pub fn cursor(self, pin: &Pin) -> String {
        self.cursor_with(pin, None)
    }

    /// As [`cursor`](Self::cursor), for a pin whose size can be known.
    #[must_use]
    pub fn cursor_with(self, pin: &Pin, size_bytes: Option<u64>) -> String {
        BASE64URL_NOPAD.encode(&[&[self as u8][..], &self.position_with(pin, size_bytes)].concat())
    }

    fn position_of_cursor(self, cursor: &str) -> Result<Vec<u8>, SearchError> {
        match BASE64URL_NOPAD.decode(cursor.as_bytes()).as_deref() {
            Ok([order, position @ ..]) if *order == self as u8 && position.len() < 4 * NAME_KEY_BYTES => {
                Ok(position.to_vec())
            }
            _ => Err(invalid("cursor", "use the cursor of the previous page, with the same sort order")),
        }
    }
}

/// A time in whole seconds, within [`ANY_TIME`].
#[must_use]
pub fn seconds(time: Timestamp) -> u64 {
    u64::try_from(time.unix_secs()).unwrap_or(0).min(ANY_TIME.end - 1)
}

/// Seconds as a part of a key. Later times sort first.
#[must_use]
pub fn time_key(seconds: u64) -> [u8; TIME_KEY_BYTES] {
    let [_, _, _, key @ ..] = (!seconds).to_be_bytes();
    key
}

/// A name as a part of a key: in lower case, without zero bytes, and at most [`NAME_KEY_BYTES`] long.
#[must_use]
pub fn name_key(name: &str) -> Vec<u8> {
    crate::name_filter::fold_case(name).bytes().take(NAME_KEY_BYTES).map(|byte| byte.max(1)).collect()
}

/// Reads a time or a date, and rounds it up to seconds, as pins have whole seconds.
fn parse_time(parameter: &'static str, text: &str) -> Result<u64, SearchError> {
    let time: Result<Timestamp, _> = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse());
    let time = time.map_err(|_| {
        invalid(parameter, format!("{text:?} is not a date like 2030-12-31 or a time like 2030-12-31T18:00:00Z"))
    })?;
    Ok(seconds(time) + u64::from(time.subsec_nanos() > 0))
}

fn invalid(parameter: &'static str, reason: impl ToString) -> SearchError {
    SearchError { parameter, reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pin_query::parse_query;

    #[test]
    fn times_can_be_dates_and_fractions_are_rounded_up() {
        let query =
            PinQuery::from_pairs(&parse_query("created-after=1970-01-02&expires-before=1970-01-01T00:00:09.5Z"));
        assert_eq!(query, Ok(PinQuery { created: 86_400..ANY_TIME.end, expires: Some(0..10), ..PinQuery::default() }));
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_parameter() {
        for text in ["sort=color", "peer=x", "created-after=today", "cursor=!", "cursor=AAE&sort=name", "match=x"] {
            let pairs = parse_query(text);
            assert_eq!(PinQuery::from_pairs(&pairs).unwrap_err().parameter, pairs[0].0);
        }
    }
}
