//! Finds providers at routers (delegated routing), and fetches blocks from those that are trustless gateways. Each
//! block is verified, so neither has to be trusted.

mod client;
mod records;

use super::pace::Pace;
use super::{Command, Orders, SwarmConfig};
use bytes::Bytes;
use client::{Client, Failure};
use cluster_types::{Cid, Networks};
use futures::future::join_all;
use parking_lot::Mutex;
use records::Providers;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use url::Url;

/// Routers are asked for the same CID at most this often.
const ASKED_EVERY: Duration = Duration::from_secs(15);

/// How many CIDs are searched for at a time. Callers that still wait ask again.
const SEARCHES_AT_ONCE: usize = 16;

/// Of how many CIDs the gateways are remembered: more than can be requested at a time.
const REMEMBERED_MAX: usize = 1_024;

/// How many requests a gateway gets at a time. Each needs a connection.
const REQUESTS_AT_ONCE: usize = 16;

/// The timeout for a request. It is shorter than the caller's, so that a server that is too slow loses its place.
const REQUEST_MAX: Duration = Duration::from_secs(25);

/// For how long a server gets no request after a failure, and the longest time that it can ask for instead.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The routers, and the gateways that they have named.
pub(super) struct Web {
    client: Client,
    routers: Vec<Server>,
    searches: Semaphore,
    /// The latest searches, the newest first.
    found: watch::Sender<VecDeque<Search>>,
    /// All searches share the turns and the pause of a gateway.
    gateways: Mutex<HashMap<Url, Weak<Server>>>,
}

struct Search {
    cid: Cid,
    at: Instant,
    gateways: Vec<Arc<Server>>,
}

struct Server {
    url: Url,
    turns: Semaphore,
    paused_until: Mutex<Instant>,
}

impl Web {
    /// `None` without routers. The configuration was validated before.
    pub(super) fn new(config: &SwarmConfig, pace: Option<Arc<Pace>>) -> Option<Self> {
        let routers: Vec<Server> = config.routers.iter().filter_map(|text| router_url(text)).map(Server::new).collect();
        (!routers.is_empty()).then(|| Self {
            client: Client::new(Networks::parse(&config.origin_networks).unwrap_or_default(), pace),
            routers,
            searches: Semaphore::new(SEARCHES_AT_ONCE),
            found: watch::Sender::default(),
            gateways: Mutex::default(),
        })
    }

    /// Asks the routers for the providers of a CID, unless that was just done. Connects to the peers among them, and
    /// remembers the gateways.
    pub(super) async fn search(&self, cid: Cid, orders: &Orders) {
        let Ok(_turn) = self.searches.try_acquire() else { return };
        let is_due = self.found.send_if_modified(|found| {
            let earlier = found.iter().position(|search| search.cid == cid);
            if earlier.is_some_and(|at| found[at].at.elapsed() < ASKED_EVERY) {
                return false;
            }
            let gateways = earlier.and_then(|at| found.remove(at)).map(|search| search.gateways).unwrap_or_default();
            found.truncate(REMEMBERED_MAX - 1);
            found.push_front(Search { cid, at: Instant::now(), gateways });
            true
        });
        let ask = async |router: &Server| {
            let url = router.url.join(&format!("routing/v1/providers/{}", version_1(&cid)))?;
            let getting = self.client.get(url, "application/json", true);
            let Some(answer) = tokio::time::timeout(REQUEST_MAX, getting).await?? else { return Ok(()) };
            let Providers { peers, gateways } = Providers::read(&answer)?;
            self.remember(cid, gateways);
            let _stopped = orders.0.send(Command::Holders(peers)).await;
            Ok(())
        };
        let routers = self.routers.iter().filter(|router| is_due && !router.is_paused());
        join_all(routers.map(async |router| ask(router).await.unwrap_or_else(|failure| router.pause(&failure)))).await;
    }

    fn remember(&self, cid: Cid, urls: Vec<Url>) {
        let mut all = self.gateways.lock();
        all.retain(|_, gateway| gateway.strong_count() > 0);
        self.found.send_modify(|found| {
            let Some(search) = found.iter_mut().find(|search| search.cid == cid) else { return };
            for url in urls {
                let known = all.entry(url.clone()).or_default();
                let gateway = known.upgrade().unwrap_or_else(|| Arc::new(Server::new(url)));
                *known = Arc::downgrade(&gateway);
                search.gateways.retain(|other| !Arc::ptr_eq(other, &gateway));
                search.gateways.push(gateway);
            }
            search.gateways.drain(..search.gateways.len().saturating_sub(2 * records::PROVIDERS_MAX));
        });
    }

    /// Fetches a block from the gateways that were named for one of these CIDs, as soon as there are any. It never returns
    /// if none has it.
    pub(super) async fn get(&self, cid: &Cid, searched: &[Cid]) -> Bytes {
        let (mut found, mut lacking) = (self.found.subscribe(), Vec::new());
        loop {
            let next = {
                let found = found.borrow_and_update();
                let gateways = found.iter().filter(|search| searched.contains(&search.cid));
                let gateways = gateways.flat_map(|search| &search.gateways);
                // One that has never failed comes first.
                gateways
                    .filter(|gateway| !lacking.contains(&gateway.url))
                    .min_by_key(|at| *at.paused_until.lock())
                    .cloned()
            };
            let Some(gateway) = next.filter(|gateway| !gateway.is_paused()) else {
                let _either_way = tokio::time::timeout(PAUSE, found.changed()).await;
                continue;
            };
            let _turn = gateway.turns.acquire().await;
            if gateway.is_paused() {
                continue;
            }
            match self.get_from(&gateway.url, cid).await {
                Ok(Some(block)) => return block,
                Ok(None) => lacking.push(gateway.url.clone()),
                Err(failure) => gateway.pause(&failure),
            }
        }
    }

    async fn get_from(&self, gateway: &Url, cid: &Cid) -> Result<Option<Bytes>, Failure> {
        let (url, cid) = (gateway.join(&format!("ipfs/{}?format=raw", version_1(cid)))?, *cid);
        let getting = self.client.get(url, "application/vnd.ipld.raw", false);
        let Some(block) = tokio::time::timeout(REQUEST_MAX, getting).await?? else { return Ok(None) };
        let checked = tokio::task::spawn_blocking(move || dag::hash::verify(&cid, &block).then_some(block)).await?;
        Ok(Some(checked.ok_or_else(|| format!("it sent other bytes than those of block {cid}"))?))
    }
}

impl Server {
    fn new(url: Url) -> Self {
        Self { url, turns: Semaphore::new(REQUESTS_AT_ONCE), paused_until: Mutex::new(Instant::now()) }
    }

    fn is_paused(&self) -> bool {
        *self.paused_until.lock() > Instant::now()
    }

    fn pause(&self, failure: &Failure) {
        if !self.is_paused() {
            let server = self.url.origin().ascii_serialization();
            tracing::info!(server, error = failure.reason, "cannot use a router or a provider of the IPFS network");
        }
        let until = Instant::now() + failure.retry_after.unwrap_or_default().clamp(PAUSE, PAUSE_MAX);
        let mut paused_until = self.paused_until.lock();
        *paused_until = until.max(*paused_until);
    }
}

/// Reads the URL of a router, with or without the path of the API. `None` if it is invalid.
pub(super) fn router_url(text: &str) -> Option<Url> {
    let url: Url = format!("{}/", text.trim_end_matches('/').trim_end_matches("/routing/v1")).parse().ok()?;
    let is_plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
    Some(url).filter(|url| is_plain && matches!(url.scheme(), "http" | "https"))
}

/// Routers take only this form, and gateways that use subdomains prefer it.
fn version_1(cid: &Cid) -> cid::Cid {
    cid::Cid::new_v1(cid.codec(), *cid.hash())
}
