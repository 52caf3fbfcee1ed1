//! Searches with `GET /allocations` and `GET /pins`.
//!
//! This peer's indexes answer conditions about the pin itself. Sizes are looked up for each result, and sorted here. The
//! status is known only to the holders. For a rare one, the members list their pins with it, and these are filtered and
//! sorted here; otherwise each result is checked.

use super::answer::{self, Answer};
use super::parameters::LOCAL;
use super::parameters::search::{CONDITIONS, COUNT, LIMIT, LIMIT_MAX, SEARCH, SIZE_MAX, SIZE_MIN, SIZES, STATUS};
use super::pins::{global, status_one, write_global, write_pin};
use super::query::Pairs;
use super::service::{ApiRequest, RestApi};
use crate::common::parameter::InvalidQuery;
use cluster_component::allowance::Allowance;
use cluster_component::rpc::{Cluster, Rpc, RpcError, RpcErrorKind, Target};
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::pin::PinTypeFilter;
use cluster_types::search::{PinOrder, PinQuery};
use cluster_types::{GlobalPinInfo, Pin, PinType, TrackerStatus};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::HeaderValue;
use std::collections::BTreeMap;
use std::future::ready;
use std::ops::RangeInclusive;

/// For how many pins the status is requested at a time.
const STATUS_AT_ONCE: usize = 32;

/// The statuses that nearly all pins have at some peer.
const COMMON: TrackerStatus = TrackerStatus(TrackerStatus::PINNED.0 | TrackerStatus::REMOTE.0);

/// A pin, with its status and its size if those are needed.
struct Found {
    pin: Pin,
    info: GlobalPinInfo,
    size_bytes: Option<u64>,
}

type Results = BoxStream<'static, Result<Found, RpcError>>;

#[derive(Clone)]
struct Search {
    rpc: Rpc,
    query: PinQuery,
    status: TrackerStatus,
    size_bytes: Option<RangeInclusive<u64>>,
    is_local: bool,
    shows_status: bool,
    shows_size: bool,
    only_counts: bool,
    limit: Option<usize>,
}

pub(super) fn is_asked(pairs: &Pairs) -> bool {
    let is_of_search =
        |name: &str| CONDITIONS.iter().chain(SEARCH).any(|parameter| parameter.name == name) || name == SIZES.name;
    pairs
        .iter()
        .any(|(name, value)| name == "name" || name.starts_with("meta-") || (!value.is_empty() && is_of_search(name)))
}

pub(super) async fn pins(api: &RestApi, request: &ApiRequest, types: PinTypeFilter) -> Answer {
    match Search::read(api, &request.query).and_then(|search| Ok((search, SIZES.read(&request.query)?))) {
        Ok((mut search, shows_size)) => {
            search.query.types = types;
            search.shows_size = shows_size && !search.only_counts;
            search.answer(request, if shows_size { write_sized } else { |found, out| write_pin(&found.pin, out) }).await
        }
        Err(invalid) => invalid.into(),
    }
}

pub(super) async fn statuses(api: &RestApi, request: &ApiRequest, filter: TrackerStatus) -> Answer {
    match Search::read(api, &request.query) {
        Ok(search) => {
            let search = Search { status: search.status | filter, shows_status: !search.only_counts, ..search };
            search.answer(request, |found, out| write_global(&found.info, out)).await
        }
        Err(invalid) => invalid.into(),
    }
}

impl Search {
    fn read(api: &RestApi, pairs: &Pairs) -> Result<Self, InvalidQuery> {
        // An empty variable in a script must not select every pin.
        if pairs.iter().any(|(name, value)| name == "name" && value.is_empty()) {
            let text = "invalid name value: it is empty (give a name, or leave the parameter out for all pins)";
            return Err(InvalidQuery(text.into()));
        }
        let statuses = STATUS.given(pairs).unwrap_or_default();
        let is_unknown =
            |word: &&str| !word.is_empty() && TrackerStatus::parse_filter(word) == TrackerStatus::UNDEFINED;
        if let Some(word) = statuses.split(',').find(is_unknown) {
            return Err(InvalidQuery(format!(
                "invalid status value: {word:?} is not a status such as pinned, pinning, queued or error"
            )));
        }
        let min: Option<u64> = SIZE_MIN.read(pairs)?;
        let max: Option<u64> = SIZE_MAX.read(pairs)?;
        Ok(Self {
            rpc: api.rpc.clone(),
            query: PinQuery::from_pairs(pairs).map_err(|error| InvalidQuery(error.to_string()))?,
            status: TrackerStatus::parse_filter(statuses),
            size_bytes: min.or(max).map(|_| min.unwrap_or(0)..=max.unwrap_or(u64::MAX)),
            is_local: LOCAL.read(pairs),
            shows_status: false,
            shows_size: false,
            only_counts: COUNT.read(pairs)?,
            limit: LIMIT.read(pairs)?,
        })
    }

    async fn answer(self, request: &ApiRequest, write: fn(&Found, &mut Vec<u8>)) -> Answer {
        let (mut response, cursor) = if self.only_counts {
            (answer::object(self.count().await.map(|count| serde_json::json!({ "count": count }))), String::new())
        } else {
            match self.pages().await {
                Ok((pages, cursor)) => (answer::stream(pages, request.takes_trailers, write).await, cursor),
                Err(error) => return answer::failure(&error),
            }
        };
        // It is there even if it is empty: that shows clients that the peer has understood the search.
        response
            .headers_mut()
            .insert("x-next-cursor", HeaderValue::try_from(cursor).expect("base64 is valid in a header"));
        response
    }

    async fn count(mut self) -> Result<u64, RpcError> {
        if !self.asks_members() && self.size_bytes.is_none() {
            return self.rpc.call::<Cluster::Count>(Target::Local, self.query).await;
        }
        (self.query.order, self.query.after, self.limit) = Default::default();
        match self.count_pinned().await? {
            Some(count) => Ok(count),
            None => length(self.results().await?).await,
        }
    }

    /// Counts by the indexes, less the unfinished pins that no peer has. `None` for other searches, or if these are not known.
    async fn count_pinned(&self) -> Result<Option<u64>, RpcError> {
        if self.status != TrackerStatus::PINNED
            || self.is_local
            || self.size_bytes.is_some()
            || self.query.owner.is_some()
        {
            return Ok(None);
        }
        let Some(unfinished) = self.rpc.call::<Cluster::Unfinished>(Target::Local, ()).await? else { return Ok(None) };
        let mut this = self.clone();
        // No peer pins the root of sharded content.
        this.query.types = this.query.types.without(PinType::Meta);
        let all = self.rpc.call::<Cluster::Count>(Target::Local, this.query.clone()).await?;
        let rpc = self.rpc.clone();
        let infos =
            stream::iter(unfinished).map(|cid| Ok(GlobalPinInfo { cid: Some(cid), ..GlobalPinInfo::default() }));
        let found = self.with_status(infos.try_filter_map(move |info| with_pin(rpc.clone(), info)).boxed());
        let lacking = found.try_filter(move |found| ready(this.query.matches(&found.pin) && !this.has_status(found)));
        Ok(Some(all.saturating_sub(length(lacking.boxed()).await?)))
    }

    /// The results, and the cursor of the next page.
    async fn pages(self) -> Result<(PageStream<Found, RpcError>, String), RpcError> {
        let order = self.query.order;
        let limit = self.limit;
        let mut results = self.results().await?;
        let mut cursor = String::new();
        if let Some(limit) = limit {
            let mut memory = Allowance::default();
            let mut page: Vec<Found> =
                results.take(limit + 1).and_then(|found| ready(hold(&mut memory, found))).try_collect().await?;
            if page.len() > limit {
                page.pop();
                cursor = order.cursor_with(&page[limit - 1].pin, page[limit - 1].size_bytes);
            }
            results = stream::iter(page)
                .map(move |found| {
                    let _until_the_end = &memory;
                    Ok(found)
                })
                .boxed();
        }
        Ok((results.ready_chunks(PAGE_MAX).map(Result::from_iter).boxed(), cursor))
    }

    fn asks_members(&self) -> bool {
        self.status != TrackerStatus::UNDEFINED
    }

    async fn results(self) -> Result<Results, RpcError> {
        let is_rare = self.asks_members() && !self.status.intersects(COMMON);
        let is_everything = self.query.conditions() == 0 && self.limit.is_none() && self.query.order == PinOrder::Cid;
        if is_rare || (is_everything && self.asks_members()) {
            let listed = self.sorted(self.with_size(self.clone().listed_by_members())).await?;
            // Such a list has only the peers with the wanted status.
            return Ok(if self.shows_status { self.with_status(listed) } else { listed });
        }
        let mut query = self.query.clone();
        let is_sorted_here = query.order == PinOrder::Size;
        if is_sorted_here {
            (query.order, query.after) = Default::default();
        }
        let pins = each(self.rpc.stream::<Cluster::Search>(Target::Local, query));
        let mut found = self.with_size(pins.map_ok(|pin| Found::new(pin, GlobalPinInfo::default())).boxed());
        if self.asks_members() {
            let this = self.clone();
            found = self.with_status(found).try_filter(move |found| ready(this.has_status(found))).boxed();
        }
        if is_sorted_here {
            found = self.sorted(found).await?;
        }
        Ok(if self.shows_status && !self.asks_members() { self.with_status(found) } else { found })
    }

    fn with_status(&self, results: Results) -> Results {
        let rpc = self.rpc.clone();
        let is_local = self.is_local;
        let asked = results.map_ok(move |found| {
            let rpc = rpc.clone();
            async move { status_one(&rpc, found.pin.cid, is_local).await.map(|info| Found { info, ..found }) }
        });
        asked.try_buffered(STATUS_AT_ONCE).boxed()
    }

    /// Adds the sizes if they are needed, and leaves out the pins of other sizes.
    fn with_size(&self, results: Results) -> Results {
        let decides = self.size_bytes.is_some() || self.query.order == PinOrder::Size;
        if !decides && !self.shows_size {
            return results;
        }
        let rpc = self.rpc.clone();
        let wanted = self.size_bytes.clone();
        let pages = results.ready_chunks(PAGE_MAX).map(Result::<Vec<Found>, _>::from_iter).and_then(move |page| {
            let rpc = rpc.clone();
            async move {
                let pins = page.iter().map(|found| found.pin.clone()).collect();
                let sizes = rpc.call::<Cluster::PinSizes>(Target::Local, (pins, decides)).await?;
                Ok(page.into_iter().zip(sizes).map(|(found, size_bytes)| Found { size_bytes, ..found }).collect())
            }
        });
        let has_size =
            move |size: Option<u64>| wanted.as_ref().is_none_or(|all| size.is_some_and(|it| all.contains(&it)));
        each(pages.boxed()).try_filter(move |found: &Found| ready(has_size(found.size_bytes))).boxed()
    }

    fn listed_by_members(self) -> Results {
        let rpc = self.rpc.clone();
        let infos = match self.is_local {
            true => each(rpc.stream::<Cluster::StatusAllLocal>(Target::Local, self.status)).map_ok(global).boxed(),
            false => each(rpc.stream::<Cluster::StatusAll>(Target::Local, self.status)),
        };
        let found = infos.try_filter_map(move |info| with_pin(rpc.clone(), info));
        found.try_filter(move |found| ready(self.query.matches(&found.pin) && self.has_status(found))).boxed()
    }

    /// Brings results from the listing order into the wanted one, from the cursor on.
    async fn sorted(&self, results: Results) -> Result<Results, RpcError> {
        let (order, after, limit) = (self.query.order, self.query.after.clone(), self.limit);
        let position = move |found: &Found| order.position_with(&found.pin, found.size_bytes);
        let mut found = results.try_filter(move |found| ready(position(found) > after)).boxed();
        let mut sorted = BTreeMap::new();
        if order == PinOrder::Cid {
            return Ok(found);
        }
        let mut memory = Allowance::default();
        while let Some(result) = found.try_next().await? {
            let result =
                if limit.is_none_or(|limit| sorted.len() <= limit) { hold(&mut memory, result)? } else { result };
            sorted.insert(position(&result), result);
            match limit {
                Some(limit) if sorted.len() > limit + 1 => drop(sorted.pop_last()),
                None if sorted.len() > LIMIT_MAX => {
                    let which = if self.asks_members() { "have this status" } else { "match" };
                    let text = format!("more than {LIMIT_MAX} pins {which}: give a limit, or do not sort");
                    return Err(RpcError::new(RpcErrorKind::Invalid, text));
                }
                _ => {}
            }
        }
        Ok(stream::iter(sorted.into_values().map(Ok)).boxed())
    }

    /// Whether some peer reports the wanted status.
    fn has_status(&self, Found { pin, info, .. }: &Found) -> bool {
        // A list reports a member that does not answer for every pin.
        let mut concerned = info
            .peer_map
            .iter()
            .filter(|(peer, at)| at.status != TrackerStatus::CLUSTER_ERROR || !pin.is_remote_to(peer));
        concerned.any(|(_, at)| at.status != TrackerStatus::UNDEFINED && at.matches(self.status))
    }
}

impl Found {
    fn new(pin: Pin, info: GlobalPinInfo) -> Self {
        Self { pin, info, size_bytes: None }
    }
}

fn write_sized(found: &Found, out: &mut Vec<u8>) {
    found.pin.write_json(out);
    // The end of the object.
    out.pop();
    out.extend_from_slice(format!(",\"size_bytes\":{}}}\n", serde_json::json!(found.size_bytes)).as_bytes());
}

/// Counts a result that stays in memory: its pin, its status and its text.
fn hold(memory: &mut Allowance, found: Found) -> Result<Found, RpcError> {
    Ok(memory
        .take(3 * found.pin.label_bytes() + size_of::<Found>(), "such a page", "give a smaller limit")
        .map(|()| found)?)
}

fn each<T: Send + 'static>(pages: PageStream<T, RpcError>) -> BoxStream<'static, Result<T, RpcError>> {
    pages.map_ok(|page| stream::iter(page).map(Ok)).try_flatten().boxed()
}

async fn length(results: Results) -> Result<u64, RpcError> {
    results.try_fold(0, |count, _| ready(Ok(count + 1))).await
}

async fn with_pin(rpc: Rpc, info: GlobalPinInfo) -> Result<Option<Found>, RpcError> {
    let Some(cid) = info.cid else { return Ok(None) };
    match rpc.call::<Cluster::PinGet>(Target::Local, cid).await {
        Err(error) if error.is_not_pinned() => Ok(None),
        pin => Ok(Some(Found::new(pin?, info))),
    }
}
