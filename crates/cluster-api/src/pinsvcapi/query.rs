//! The parameters of a list: which pins a client requests.

use super::model::{NAME_MAX, Status, created};
use cluster_http::query::{Pairs, first};
use cluster_types::pin::PinTypeFilter;
use cluster_types::search::{ANY_TIME, PinQuery, seconds};
use cluster_types::{Cid, NameFilter, Pin, PinType, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of CIDs in `cid=`. The specification requires at least 10.
const CIDS_MAX: usize = 1000;

/// The maximum number of pins on a page.
const LIMIT_MAX: usize = 1000;

/// The default number of pins on a page.
const LIMIT: usize = 10;

/// The conditions of a list. A pin must meet all of them.
#[derive(Debug)]
pub(super) struct Query {
    /// Only pins of these CIDs. If it is empty, all.
    pub(super) cids: BTreeSet<Cid>,
    /// Only pins with one of these statuses. If it is empty, all.
    pub(super) statuses: BTreeSet<Status>,
    /// The maximum number of pins on the page.
    pub(super) limit: usize,
    name: Option<NameFilter>,
    before: Option<Timestamp>,
    after: Option<Timestamp>,
    meta: BTreeMap<String, String>,
}

impl Query {
    /// Parses the parameters. The error names the one that is wrong.
    pub(super) fn read(pairs: &Pairs) -> Result<Self, String> {
        let given = |name: &str| Some(first(pairs, name)).filter(|text| !text.is_empty());
        Ok(Self {
            cids: given("cid").map_or_else(|| Ok(BTreeSet::new()), cids)?,
            name: name(given("name"), given("match"))?,
            statuses: given("status").map_or_else(|| Ok(BTreeSet::new()), statuses)?,
            before: given("before").map(|text| time("before", text)).transpose()?,
            after: given("after").map(|text| time("after", text)).transpose()?,
            limit: given("limit").map_or(Ok(LIMIT), limit)?,
            meta: given("meta").map_or_else(|| Ok(BTreeMap::new()), meta)?,
        })
    }

    /// Returns the creation time of a pin that meets the conditions, and `None` for other pins. The conditions about
    /// CIDs and statuses are not checked here.
    pub(super) fn time_of(&self, pin: &Pin) -> Option<Timestamp> {
        // The parts of sharded content are not user pins.
        let fits = pin.kind == PinType::Data && self.fits_name(&pin.options.name) && self.fits_meta(pin);
        let created = fits.then(|| created(pin))?;
        let within = self.before.is_none_or(|t| created < t) && self.after.is_none_or(|t| created > t);
        within.then_some(created)
    }

    /// The search for its pins. It also finds those that are in the same second as `before` or `after`, but on the
    /// wrong side.
    pub(super) fn search(&self) -> PinQuery {
        let mut search = PinQuery::default();
        (search.types, search.name, search.metadata) = (PinTypeFilter::DATA, self.name.clone(), self.meta.clone());
        search.created =
            self.after.map_or(ANY_TIME.start, seconds)..self.before.map_or(ANY_TIME.end, |time| seconds(time) + 1);
        search
    }

    pub(super) fn admits(&self, status: Status) -> bool {
        self.statuses.is_empty() || self.statuses.contains(&status)
    }

    fn fits_name(&self, name: &str) -> bool {
        self.name.as_ref().is_none_or(|wanted| wanted.matches(name))
    }

    fn fits_meta(&self, pin: &Pin) -> bool {
        let has = |key: &String| pin.options.metadata.as_ref().and_then(|words| words.get(key));
        self.meta.iter().all(|(key, value)| has(key) == Some(value))
    }
}

fn cids(text: &str) -> Result<BTreeSet<Cid>, String> {
    if text.split(',').count() > CIDS_MAX {
        return Err(format!("more than {CIDS_MAX} CIDs in one request: split the request"));
    }
    text.split(',').map(|word| word.parse().map_err(|e| format!("error decoding cid {word}: {e}"))).collect()
}

fn name(name: Option<&str>, how: Option<&str>) -> Result<Option<NameFilter>, String> {
    if let Some(how) = how.filter(|how| !["exact", "iexact", "partial", "ipartial"].contains(how)) {
        return Err(format!("error in 'match' query param: {how} is not one of exact, iexact, partial, ipartial"));
    }
    let filter = NameFilter::new(name.unwrap_or(""), how.unwrap_or(""));
    let filter = filter.map_err(|e| format!("error in 'match' query param: {e}"))?;
    if name.is_some_and(|name| name.chars().count() > NAME_MAX) {
        return Err(format!("error in 'name' query param: longer than {NAME_MAX} chars"));
    }
    Ok(name.map(|_| filter))
}

fn statuses(text: &str) -> Result<BTreeSet<Status>, String> {
    let word = |word: &str| match word.trim() {
        "queued" => Ok(Status::Queued),
        "pinning" => Ok(Status::Pinning),
        "pinned" => Ok(Status::Pinned),
        "failed" => Ok(Status::Failed),
        other => {
            Err(format!("error decoding 'status' query param: {other:?} is not one of queued, pinning, pinned, failed"))
        }
    };
    let named: BTreeSet<Status> = text.split(',').map(word).collect::<Result<_, _>>()?;
    let is_all = named == [Status::Queued, Status::Pinning, Status::Pinned, Status::Failed].into();
    Ok(if is_all { BTreeSet::new() } else { named })
}

fn time(name: &str, text: &str) -> Result<Timestamp, String> {
    text.parse().map_err(|e| format!("error decoding '{name}' query param: {text}: {e}"))
}

fn limit(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=LIMIT_MAX).contains(number));
    number
        .ok_or_else(|| format!("error parsing 'limit' query param: {text}: it must be a number from 1 to {LIMIT_MAX}"))
}

fn meta(text: &str) -> Result<BTreeMap<String, String>, String> {
    serde_json::from_str(text).map_err(|e| format!("error unmarshalling 'meta' query param: {text}: {e}"))
}
