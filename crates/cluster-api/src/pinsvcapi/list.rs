//! Lists pins, with the search indexes. Only the pins of the requested page are kept in memory.
//!
//! Each CID is listed once: as the caller's request, or else as its combined pin.
//!
//! The newest pins come first. To get the next page, a client sends the oldest time of this page as `before=`. It may
//! have cut that time to milliseconds, as a `Date` of JavaScript does. So a page does not end between pins of the same
//! millisecond, if this can be avoided.

use super::answer::{self, Answer};
use super::model::for_caller;
use super::model::{PinStatus, Status, without_strangers};
use super::pins::status;
use super::query::Query;
use cluster_component::PageStream;
use cluster_component::rpc::{Cluster, Rpc, RpcError, Target};
use cluster_http::query::Pairs;
use cluster_types::search::{PinOrder, seconds};
use cluster_types::{Cid, GlobalPinInfo, Owner, Pin, Timestamp, TrackerStatus};
use futures::{StreamExt, TryStreamExt};
use http::StatusCode;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

/// How many pins are requested at a time.
const AT_ONCE: usize = 32;

/// Up to this many pins, their statuses are requested one by one, instead of listing those of all pins.
const PICKED_MAX: u64 = 200;

/// A page has fewer pins than its limit if their names and metadata take more than this. `count` shows that more follow.
const LABEL_BYTES_MAX: usize = 4 << 20;

#[derive(Serialize)]
struct PinResults {
    count: u64,
    results: Vec<PinStatus>,
}

pub(super) async fn list(rpc: &Rpc, caller: &Owner, pairs: &Pairs) -> Answer {
    let query = match Query::read(pairs) {
        Ok(query) => query,
        Err(wrong) => return answer::bad_request(wrong),
    };
    match results(rpc, caller, &query).await {
        Ok(results) => answer::object(StatusCode::OK, &results),
        Err(failed) => answer::failure(&failed),
    }
}

async fn results(rpc: &Rpc, caller: &Owner, query: &Query) -> Result<PinResults, RpcError> {
    let mut page = Page::new(query);
    if !query.cids.is_empty() {
        pick(rpc, caller, &mut page, query.cids.iter().copied().collect()).await?;
        return with_statuses(rpc, page).await;
    }
    // The indexes do not have these requests.
    pick(rpc, caller, &mut page, rpc.call::<Cluster::Overlaps>(Target::Local, caller.clone()).await?).await?;
    if query.statuses.is_empty() {
        newest(rpc, &mut page).await?;
    } else if rpc.call::<Cluster::Count>(Target::Local, query.search()).await? <= PICKED_MAX {
        let pins: Vec<Pin> = rpc.stream::<Cluster::Search>(Target::Local, query.search()).try_concat().await?;
        pick(rpc, caller, &mut page, pins.iter().map(|pin| pin.cid).collect()).await?;
    } else if let Some(results) = by_unfinished(rpc, caller, page.clone()).await? {
        return Ok(results);
    } else {
        scan(rpc, &mut page).await?;
    }
    with_statuses(rpc, page).await
}

/// Asks only about the unfinished pins, and about those of the page. `None` if that is not enough.
async fn by_unfinished(rpc: &Rpc, caller: &Owner, mut page: Page<'_>) -> Result<Option<PinResults>, RpcError> {
    let Some(unfinished) = rpc.call::<Cluster::Unfinished>(Target::Local, ()).await? else { return Ok(None) };
    pick(rpc, caller, &mut page, unfinished).await?;
    if page.query.admits(Status::Pinned) {
        newest(rpc, &mut page).await?;
    }
    // Clients take an empty page for the end.
    Ok(Some(with_statuses(rpc, page).await?).filter(|found| found.count == 0 || !found.results.is_empty()))
}

/// Reads the statuses that are missing. A pin that was just made can have another one than was asked for.
async fn with_statuses(rpc: &Rpc, page: Page<'_>) -> Result<PinResults, RpcError> {
    let query = page.query;
    let count = page.count;
    let asked = futures::stream::iter(page.end()).map(|(pin, info)| async move {
        let info = match info {
            Some(info) => info,
            None => status(rpc, pin.cid).await?,
        };
        Ok::<_, RpcError>(query.admits(Status::of(Some(&info))).then(|| PinStatus::new(&pin, Some(&info))))
    });
    let results: Vec<Option<PinStatus>> = asked.buffered(AT_ONCE).try_collect().await?;
    let others = results.iter().filter(|result| result.is_none()).count() as u64;
    Ok(PinResults { count: count - others, results: results.into_iter().flatten().collect() })
}

/// Offers the pins of these CIDs. CIDs that are not pinned are left out.
async fn pick(rpc: &Rpc, caller: &Owner, page: &mut Page<'_>, cids: Vec<Cid>) -> Result<(), RpcError> {
    let query = page.query;
    let found = futures::stream::iter(cids).map(|cid| async move {
        let requests = rpc.call::<Cluster::Requests>(Target::Local, cid).await?;
        let Some(combined) = requests.pin() else { return Ok(None) };
        let indexed_at = query.time_of(&combined).map(seconds);
        let pin = requests.of(caller).unwrap_or(combined);
        let info = match !query.statuses.is_empty() && query.time_of(&pin).is_some() {
            true => Some(status(rpc, cid).await?),
            false => None,
        };
        Ok::<_, RpcError>(Some((pin, info, indexed_at)))
    });
    let mut found = found.buffered(AT_ONCE);
    while let Some(next) = found.try_next().await? {
        let Some((pin, info, indexed_at)) = next else { continue };
        let cid = pin.cid;
        page.offer(pin, info);
        page.picked.insert(cid, indexed_at);
    }
    Ok(())
}

/// Reads the newest pins until the page is full, and counts the others. The indexes only know whole seconds, so the
/// last second of the page and the second of `after` are read completely.
async fn newest(rpc: &Rpc, page: &mut Page<'_>) -> Result<(), RpcError> {
    let (limit, picked, mut search) = (page.query.limit as u64, page.count, page.query.search());
    search.order = PinOrder::Newest;
    let (mut found, first, mut last) =
        (rpc.stream::<Cluster::Search>(Target::Local, search.clone()), search.created.start, 0);
    'page: loop {
        let Some(pins) = found.try_next().await? else { return Ok(()) };
        for pin in pins {
            if page.count - picked > limit && seconds(pin.timestamp) < last {
                break 'page;
            }
            last = seconds(pin.timestamp);
            page.offer(pin, None);
        }
    }
    search.created = first + 1..last;
    let twice = page.picked.values().flatten().filter(|at| search.created.contains(at)).count() as u64;
    page.count += rpc.call::<Cluster::Count>(Target::Local, search.clone()).await?.saturating_sub(twice);
    search.created = first..first + 1;
    let mut oldest = rpc.stream::<Cluster::Search>(Target::Local, search);
    while let Some(pins) = oldest.try_next().await? {
        pins.into_iter().for_each(|pin| page.offer(pin, None));
    }
    Ok(())
}

/// Reads the matching pins next to the statuses of all pins: both streams are in the listing order.
async fn scan(rpc: &Rpc, page: &mut Page<'_>) -> Result<(), RpcError> {
    let mut found = rpc.stream::<Cluster::Search>(Target::Local, page.query.search());
    let mut states = States::new(rpc.stream::<Cluster::StatusAll>(Target::Local, TrackerStatus::UNDEFINED));
    while let Some(pins) = found.try_next().await? {
        for pin in pins {
            let info = without_strangers(states.of(&pin.cid).await?.unwrap_or_default(), &pin);
            page.offer(pin, Some(for_caller(rpc, info)));
        }
    }
    Ok(())
}

/// A stream of statuses, which is read up to the requested pin. Pins must be requested in the listing order.
struct States {
    pages: PageStream<GlobalPinInfo, RpcError>,
    ahead: VecDeque<GlobalPinInfo>,
}

impl States {
    fn new(pages: PageStream<GlobalPinInfo, RpcError>) -> Self {
        Self { pages, ahead: VecDeque::new() }
    }

    async fn of(&mut self, cid: &Cid) -> Result<Option<GlobalPinInfo>, RpcError> {
        let key = cid.sort_key();
        loop {
            while let Some(front) = self.ahead.front() {
                match front.cid.map(|at| at.sort_key()) {
                    Some(at) if at > key => return Ok(None),
                    Some(at) if at == key => return Ok(self.ahead.pop_front()),
                    _ => drop(self.ahead.pop_front()),
                }
            }
            match self.pages.next().await {
                Some(page) => self.ahead.extend(page?),
                None => return Ok(None),
            }
        }
    }
}

/// The newest pins that match the query, and the number of all pins that match it.
#[derive(Clone)]
struct Page<'a> {
    query: &'a Query,
    count: u64,
    /// The limit of the query, or fewer if the pins are large.
    limit: usize,
    label_bytes: usize,
    /// The CIDs that were offered one by one, each with the second at which the search finds it too, if it does.
    picked: BTreeMap<Cid, Option<u64>>,
    /// There is one pin more than the page can have, to know what follows the page.
    newest: BTreeMap<(Timestamp, Cid), (Pin, Option<GlobalPinInfo>)>,
}

impl<'a> Page<'a> {
    fn new(query: &'a Query) -> Self {
        Self { query, count: 0, limit: query.limit, label_bytes: 0, picked: BTreeMap::new(), newest: BTreeMap::new() }
    }

    /// Adds a pin if it matches the query. `info` is its status, if that was read already.
    fn offer(&mut self, pin: Pin, info: Option<GlobalPinInfo>) {
        let Some(created) = self.query.time_of(&pin).filter(|_| !self.picked.contains_key(&pin.cid)) else { return };
        if info.is_some() && !self.query.admits(Status::of(info.as_ref())) {
            return;
        }
        self.count += 1;
        self.label_bytes += pin.label_bytes();
        self.newest.insert((created, pin.cid), (pin, info));
        while (self.newest.len() > self.limit + 1 || self.newest.len() > 2 && self.label_bytes > LABEL_BYTES_MAX)
            && let Some((_, (oldest, _))) = self.newest.pop_first()
        {
            self.label_bytes -= oldest.label_bytes();
            self.limit = self.newest.len() - 1;
        }
    }

    /// The pins of the page, newest first.
    fn end(self) -> Vec<(Pin, Option<GlobalPinInfo>)> {
        let times: Vec<Timestamp> = self.newest.keys().rev().map(|(created, _)| *created).collect();
        let length = length(&times, self.limit);
        self.newest.into_values().rev().take(length).collect()
    }
}

/// Returns how many of these times, of which the newest is the first, belong to the page.
pub(super) fn length(times: &[Timestamp], limit: usize) -> usize {
    let Some(next) = times.get(limit) else { return times.len() };
    let millis = |time: &Timestamp| (time.unix_secs(), time.subsec_nanos() / 1_000_000);
    let before_group = |same: &dyn Fn(&Timestamp) -> bool| times[..limit].iter().take_while(|time| !same(time)).count();
    let cuts = [before_group(&|time| millis(time) == millis(next)), before_group(&|time| time == next)];
    cuts.into_iter().find(|length| *length > 0).unwrap_or(limit)
}
