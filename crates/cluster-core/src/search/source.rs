//! Where the candidates of a search come from: a range of an index, or the pinset itself.

use super::{Pins, index};
use cluster_types::Requests;
use cluster_types::name_filter::Extent;
use cluster_types::search::{ANY_TIME, NAME_KEY_BYTES, PinOrder, PinQuery, TIME_KEY_BYTES, name_key, time_key};
use cluster_types::store::{DatastoreRead, StoreError, Table, end_of_prefix};
use cluster_types::{Cid, NameFilter, Pin, PinType};
use std::ops::{Bound, ControlFlow, Range};

/// Sources are counted up to these sizes, one after the other, until one of them is smaller.
const PROBES: [usize; 2] = [1_000, 20_000];

/// Rows that contain all results of a query, and how far they were read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    /// The rows of these prefixes are merged by the rest of their keys, the *suffix*. None: the pinset is read.
    prefixes: Vec<Vec<u8>>,
    /// The order in which a suffix is a position. `None`: a time of expiry and a tail.
    pub(super) order: Option<PinOrder>,
    /// The suffixes are greater than this.
    after: Vec<u8>,
    /// The suffixes are less than this.
    before: Option<Vec<u8>>,
    /// How many conditions of the query all of its rows meet.
    conditions_met: usize,
    pub(super) has_ended: bool,
}

/// A pin that can be a result.
#[derive(Debug)]
pub(super) enum Candidate {
    /// A pin that meets the conditions.
    Pin(Box<Pin>),
    /// A row of an index. `is_certain`: the row shows that its pin meets the conditions.
    Row { suffix: Vec<u8>, is_certain: bool },
}

impl Source {
    /// All pins, in the query's order if that is possible.
    pub(super) fn all(query: &PinQuery, has_indexes: bool) -> Self {
        match query.order {
            PinOrder::Newest if has_indexes => Self::by_time(query, vec![index::TIME.into()], 0),
            PinOrder::Name if has_indexes => Self::new(vec![index::NAME.into()], Some(PinOrder::Name)),
            _ if has_indexes && query.owner.is_some() => Self::new(vec![index::CID.into()], Some(PinOrder::Cid)),
            _ => Self::new(Vec::new(), Some(PinOrder::Cid)),
        }
    }

    /// The smallest range of an index for one of the conditions, and whether it is small enough to be sorted at once.
    pub(super) fn narrowest(query: &PinQuery, store: &dyn DatastoreRead) -> Result<Option<(Self, bool)>, StoreError> {
        let mut sources = Self::of_conditions(query);
        // Among large ones, prefer one that needs no sorting.
        sources.sort_by_key(|source| source.order != Some(query.order));
        for most in PROBES.into_iter().take(sources.len()) {
            let sizes = sources
                .iter()
                .map(|source| Ok(source.rows(store, query, most)?.len()))
                .collect::<Result<Vec<_>, StoreError>>()?;
            if let Some((size, number)) = sizes.into_iter().zip(0..).min().filter(|(size, _)| *size < most) {
                return Ok(Some((sources.swap_remove(number), size < PROBES[0])));
            }
        }
        Ok(sources.into_iter().next().map(|source| (source, false)))
    }

    /// Skips the rows up to this suffix.
    pub(super) fn skip_to(&mut self, suffix: &[u8]) {
        if suffix > &self.after[..] {
            self.after = suffix.to_vec();
        }
    }

    /// Goes back, so that the rows after this suffix are read again.
    pub(super) fn return_to(&mut self, suffix: Vec<u8>) {
        (self.after, self.has_ended) = (suffix, false);
    }

    /// Reads the next rows, at most `most`, and returns those that can be results.
    pub(super) fn read<P: Pins>(
        &mut self,
        pins: &P,
        query: &PinQuery,
        most: usize,
    ) -> Result<Vec<Candidate>, P::Error> {
        let Some(store) = pins.indexes().filter(|_| !self.prefixes.is_empty()) else {
            return Ok(self
                .read_pinset(pins, query, most)?
                .into_iter()
                .filter(|pin| query.matches(pin))
                .map(|pin| Candidate::Pin(Box::new(pin)))
                .collect());
        };
        let rows = self.rows(store, query, most)?;
        self.has_ended = rows.len() < most;
        self.after = rows.last().map(|(suffix, _)| suffix.clone()).unwrap_or_default();
        let part = query.name.as_ref().filter(|_| self.order == Some(PinOrder::Name)).map(|name| name_key(name.text()));
        let is_type = |bit| PinType::ALL.into_iter().any(|kind| kind as u8 == bit && query.types.matches(kind));
        let candidate = |(suffix, bit): (Vec<u8>, u8)| {
            let mut is_certain = self.conditions_met == query.conditions();
            if let Some(part) = &part {
                let name = suffix.split(|byte| *byte == 0).next().unwrap_or_default();
                let is_cut = name.len() == NAME_KEY_BYTES;
                is_certain &= !is_cut;
                (is_cut || part.is_empty() || name.windows(part.len()).any(|window| window == part)).then_some(())?;
            }
            (query.types.is_all() || is_type(bit)).then_some(Candidate::Row { suffix, is_certain })
        };
        Ok(rows.into_iter().filter_map(candidate).collect())
    }

    /// The pin of a candidate, if it meets the conditions.
    pub(super) fn fetch<P: Pins>(
        &self,
        pins: &P,
        query: &PinQuery,
        candidate: Candidate,
    ) -> Result<Option<Pin>, P::Error> {
        match candidate {
            Candidate::Pin(pin) => Ok(Some(*pin)),
            Candidate::Row { suffix, .. } => pin_at(pins, query, self.order, &suffix),
        }
    }

    /// Reads the next CIDs of the pinset itself.
    fn read_pinset<P: Pins>(&mut self, pins: &P, query: &PinQuery, most: usize) -> Result<Vec<Pin>, P::Error> {
        let after = Cid::from_sort_key(&self.after).ok();
        let (last, page) = match &query.owner {
            None => pins.page(after.as_ref(), most).map(|page| (page.last().map(|pin| pin.cid), page))?,
            Some(owner) => {
                let page = pins.requests_page(after.as_ref(), most)?;
                (page.last().and_then(Requests::cid), page.iter().filter_map(|requests| requests.of(owner)).collect())
            }
        };
        (self.has_ended, self.after) = (last.is_none(), last.map(|cid| cid.sort_key()).unwrap_or_default());
        Ok(page)
    }

    fn new(prefixes: Vec<Vec<u8>>, order: Option<PinOrder>) -> Self {
        Self { prefixes, order, after: Vec::new(), before: None, conditions_met: 0, has_ended: false }
    }

    fn of_conditions(query: &PinQuery) -> Vec<Self> {
        let pairs = query.metadata.iter().map(|(key, value)| vec![index::of_pair(key, value)]);
        let peer = query.peer.map(|peer| vec![index::of_peer(&peer), index::EVERYWHERE.into()]);
        let mut sources: Vec<Self> = query.name.iter().map(|name| Self::by_name(query, name)).collect();
        sources.extend(pairs.chain(peer).map(|prefixes| Self::by_time(query, prefixes, 1)));
        sources.extend(query.expires.iter().map(|span| Self::new(vec![index::EXPIRY.into()], None).within(span, 1)));
        sources.extend((query.created != ANY_TIME).then(|| Self::by_time(query, vec![index::TIME.into()], 0)));
        sources
    }

    pub(super) fn by_time(query: &PinQuery, prefixes: Vec<Vec<u8>>, conditions_met: usize) -> Self {
        Self::new(prefixes, Some(PinOrder::Newest))
            .within(&query.created, conditions_met + usize::from(query.created != ANY_TIME))
    }

    fn by_name(query: &PinQuery, name: &NameFilter) -> Self {
        let key = name_key(name.text());
        // A key does not show the case, the end of a long name, and whether a byte was 0 or 1.
        let conditions_met = usize::from(name.ignores_case() && key.len() < NAME_KEY_BYTES && !key.contains(&1));
        let all = Self { conditions_met, ..Self::new(vec![index::NAME.into()], Some(PinOrder::Name)) };
        match name.extent() {
            Extent::Whole if query.order == PinOrder::Name => {
                Self { before: Some([&key[..], &[1]].concat()), after: key, ..all }
            }
            Extent::Whole => Self::by_time(query, vec![index::of_name(name.text())], conditions_met),
            Extent::Prefix => Self { before: end_of_prefix(&key), after: key, ..all },
            Extent::Part => all,
        }
    }

    /// Limits the time at the beginning of the suffixes.
    fn within(self, span: &Range<u64>, conditions_met: usize) -> Self {
        match span.end.min(ANY_TIME.end).checked_sub(1).filter(|last| *last >= span.start) {
            Some(last) => Self {
                after: time_key(last).into(),
                before: end_of_prefix(&time_key(span.start)),
                conditions_met,
                ..self
            },
            None => Self { before: Some(Vec::new()), ..self },
        }
    }

    /// The next suffixes, with the types of their pins.
    fn rows(&self, store: &dyn DatastoreRead, query: &PinQuery, most: usize) -> Result<Vec<(Vec<u8>, u8)>, StoreError> {
        let mut rows = Vec::new();
        let user = query.owner.as_ref().map(index::of_user).unwrap_or_default();
        for prefix in &self.prefixes {
            let prefix = &[&user[..], prefix].concat();
            let (from, enough) = ([&prefix[..], &self.after].concat(), rows.len() + most);
            let to =
                self.before.as_ref().map(|before| [&prefix[..], before].concat()).or_else(|| end_of_prefix(prefix));
            store.scan(
                Table::Search,
                Bound::Excluded(&from),
                to.as_deref().map_or(Bound::Unbounded, Bound::Excluded),
                &mut |key, value| {
                    rows.push((key[prefix.len()..].to_vec(), value.first().copied().unwrap_or(0)));
                    if rows.len() < enough { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                },
            )?;
        }
        if self.prefixes.len() > 1 {
            rows.sort();
            rows.truncate(most);
        }
        Ok(rows)
    }
}

/// The part of a suffix that is a position in the `wanted` order, if it has one.
pub(super) fn position_in(suffix: &[u8], order: Option<PinOrder>, wanted: PinOrder) -> Option<&[u8]> {
    match order {
        _ if order == Some(wanted) => Some(suffix),
        None => position_in(suffix.get(TIME_KEY_BYTES..)?, Some(PinOrder::Newest), wanted),
        Some(PinOrder::Name) => {
            position_in(suffix.splitn(2, |byte| *byte == 0).nth(1)?, Some(PinOrder::Newest), wanted)
        }
        Some(PinOrder::Newest) => position_in(suffix.get(TIME_KEY_BYTES..)?, Some(PinOrder::Cid), wanted),
        Some(_) => None,
    }
}

/// The pin of a suffix, if it meets the conditions, and has not moved since the suffix was read.
pub(super) fn pin_at<P: Pins>(
    pins: &P,
    query: &PinQuery,
    order: Option<PinOrder>,
    suffix: &[u8],
) -> Result<Option<Pin>, P::Error> {
    let cid = position_in(suffix, order, PinOrder::Cid).and_then(|key| Cid::from_sort_key(key).ok());
    let cid = cid.ok_or_else(|| StoreError::Corrupt("a row of the search indexes".into()))?;
    let pin = match &query.owner {
        Some(owner) => pins.requests(&cid)?.of(owner),
        None => pins.get(&cid)?,
    };
    Ok(pin.filter(|pin| query.matches(pin) && order.is_none_or(|order| order.position(pin) == suffix)))
}
