//! Carries out the lines of a list.

use super::options::Defaults;
use super::order::Turn;
use crate::restapi::pin_list::{Content, Line, REQUESTS};
use crate::restapi::query::{Pairs, first};
use cluster_component::component::ShardedOrder;
use cluster_component::patience;
use cluster_component::rpc::{Accounts, Cluster, IPFSConnector, Rpc, Target};
use cluster_http::server::LARGE_BYTES;
use cluster_types::bulk::LineResult;
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests, StateEntry};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// How long the daemon can search for the blocks on a path. Reverse proxies give up after a minute of silence.
const RESOLVE_MAX: Duration = Duration::from_secs(45);

/// The longest error of a line. Errors can quote values, and thousands can wait to be sent.
const ERROR_BYTES_MAX: usize = 1_000;

/// Parsed requests can take ten times the size of their line, so large ones are restored one at a time.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(1);

/// For how many roots of sharded content the daemon looks up the shards at a time.
const ROOTS_AT_ONCE: usize = 64;

const WITHOUT_ROOT: &str = "this part of sharded content is pinned only with its root (type meta-pin), which is not in the list or has failed, or has \
     another form by now";

/// The error for each pin of sharded content. It is empty after a success.
type Outcomes = BTreeMap<Cid, String>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Pin,
    Unpin,
    /// Reports what `Unpin` would do.
    DryRun,
}

/// What all lines of a list share.
pub(super) struct Job {
    pub(super) rpc: Rpc,
    pub(super) action: Action,
    /// How the lines with requests are set. If they only extend, the others do too.
    pub(super) purpose: Purpose,
    pub(super) defaults: Defaults,
    pub(super) sharded: Outcomes,
}

impl Line<Cid> {
    pub(super) fn cid(&self) -> Option<Cid> {
        self.fields.as_ref().ok().map(|(cid, _)| *cid)
    }
}

impl Job {
    pub(super) async fn resolve_line(self: Arc<Self>, line: Line) -> Line<Cid> {
        let fields = match line.fields {
            Ok((Content::Cid(cid), pairs)) => Ok((cid, pairs)),
            Ok((Content::Path(path), pairs)) => Box::pin(self.resolve(path)).await.map(|cid| (cid, pairs)),
            Err(error) => Err(error),
        };
        Line { number: line.number, fields }
    }

    pub(super) async fn apply(self: Arc<Self>, line: Line<Cid>, mut turn: Option<Turn>) -> LineResult {
        let cid = line.cid();
        let changed = async {
            let (cid, pairs) = line.fields?;
            if let Some(turn) = &mut turn {
                turn.wait().await;
            }
            // What is rare and large is in a box.
            match self.action {
                Action::Pin if first(&pairs, REQUESTS).len() > LARGE_BYTES => {
                    Box::pin(self.pin_alone(cid, pairs)).await
                }
                Action::Pin => self.pin(cid, pairs).await,
                Action::Unpin => {
                    self.rpc.call::<Cluster::Unpin>(Target::Local, cid).await.map(drop).map_err(|error| error.message)
                }
                Action::DryRun => self.check_unpin(cid).await,
            }
        };
        let error: String = changed.await.err().unwrap_or_default();
        LineResult { line: line.number, cid, error: error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned() }
    }

    async fn resolve(&self, path: String) -> Result<Cid, String> {
        if self.action != Action::Pin && path.starts_with("/ipns/") {
            return Err(
                "the name can have changed since it was pinned: list the CID, or use `pin rm` with the name".into()
            );
        }
        let resolving = self.rpc.call::<IPFSConnector::Resolve>(Target::Local, path);
        let late = |_| format!("the path was not resolved within {} s: list its CID", RESOLVE_MAX.as_secs());
        tokio::time::timeout(RESOLVE_MAX, resolving).await.map_err(late)?.map_err(|error| error.message)
    }

    /// This is a task, so that it does not keep its turn while its client is not reading.
    async fn pin_alone(self: Arc<Self>, cid: Cid, pairs: Pairs) -> Result<(), String> {
        let task = tokio::spawn(patience::carry(async move {
            let _turn = LARGE_REQUESTS.acquire().await;
            self.pin(cid, pairs).await
        }));
        AbortOnDropHandle::new(task).await.map_err(|error| error.to_string())?
    }

    async fn pin(&self, cid: Cid, pairs: Pairs) -> Result<(), String> {
        let (requests, expired) = self.requests(&pairs)?;
        let pin = self.defaults.pin(cid, pairs)?;
        if pin.kind != PinType::Data
            && let Some(error) = self.sharded_error(&pin.cid, requests.as_ref())
        {
            return Err(error.to_owned());
        }
        match requests {
            Some(mut whole) if pin.kind == PinType::Meta && self.purpose == Purpose::Extend => {
                whole.by_owner.retain(|_, request| request.kind == PinType::Data);
                Box::pin(restore(&self.rpc, &pin, whole, self.purpose)).await
            }
            _ if pin.kind != PinType::Data => {
                requests.unwrap_or_else(|| names_of_root(&pin)).lost_with_shards().map_or(Ok(()), Err)
            }
            Some(requests) => Box::pin(restore(&self.rpc, &pin, requests, self.purpose)).await,
            None if self.purpose == Purpose::Extend => {
                // With a time, a pin that has copied the metadata of a version would be one.
                let has_entry = Followed::all(&pin.options).any(|(_, entry)| entry.by.is_some());
                let timestamp = if pin.timestamp.is_zero() && !has_entry { self.defaults.now } else { pin.timestamp };
                let requests = Requests::shared(Pin { timestamp, ..pin.clone() });
                Box::pin(restore(&self.rpc, &pin, requests, self.purpose)).await
            }
            None => self.rpc.call::<Cluster::Pin>(Target::Local, pin).await.map(drop).map_err(|error| error.message),
        }?;
        let Some(owner) = expired.first() else { return Ok(()) };
        Err(format!(
            "the request of {:?} has expired in this line, and was not restored (expired requests: {}): if it was \
             renewed since, check that it exists",
            owner.as_str(),
            expired.len()
        ))
    }

    /// The error of a line of sharded content, which was pinned before all other lines. Content that was extended in another
    /// form does not need its listed parts.
    fn sharded_error(&self, cid: &Cid, requests: Option<&Requests>) -> Option<&str> {
        let owners = requests.iter().flat_map(|all| all.by_owner.keys()).filter(|_| self.purpose == Purpose::Extend);
        let of_root = owners.filter_map(Owner::as_sharded).find_map(|(root, _)| self.sharded.get(&root));
        Some(self.sharded.get(cid).or(of_root).map_or(WITHOUT_ROOT, String::as_str)).filter(|error| !error.is_empty())
    }

    /// The requests of a line that have not expired, if it has any, and the owners of the others.
    fn requests(&self, pairs: &Pairs) -> Result<(Option<Requests>, Vec<Owner>), String> {
        let text = Some(first(pairs, REQUESTS)).filter(|text| !text.is_empty());
        let entry = text.map(serde_json::from_str).transpose().map_err(|error| format!("invalid requests: {error}"))?;
        let Some(StateEntry::Requests(mut requests)) = entry else { return Ok((None, Vec::new())) };
        let owners = requests.by_owner.len();
        // A tenant has one request: their own, or else one with the options of the line, which satisfy all others.
        requests.by_owner.retain(|owner, _| self.rpc.tenant().is_none_or(|tenant| tenant == owner));
        // The parts of sharded content live as long as their root.
        let has_ended = |request: &Pin| request.kind == PinType::Data && request.is_expired(self.defaults.now);
        let expired = requests.by_owner.extract_if(.., |_, request| has_ended(request));
        let expired = Vec::from_iter(expired.map(|(owner, _)| owner));
        // Without a request, the options of the line count. They have expired too, unless the user has changed them.
        if requests.by_owner.is_empty()
            && (expired.is_empty() || expired.len() == owners && self.purpose != Purpose::Extend)
        {
            return Ok((None, Vec::new()));
        }
        Ok((Some(requests), expired))
    }

    /// The errors are those of the removal.
    async fn check_unpin(&self, cid: Cid) -> Result<(), String> {
        self.rpc.call::<Accounts::CheckUnpin>(Target::Local, cid).await.map_err(|error| error.message)
    }
}

/// The requests of followed names that the listed pin of a sharded root shows.
fn names_of_root(pin: &Pin) -> Requests {
    let names = Followed::all(&pin.options).filter(|_| pin.kind == PinType::Meta);
    let by_owner = names.map(|(path, _)| (Owner::followed(path), Pin::new(pin.cid, Default::default()))).collect();
    Requests { by_owner, allocations: Vec::new() }
}

/// Pins each root together with all its parts, wherever their lines are.
pub(super) async fn restore_sharded(rpc: &Rpc, pins: Vec<Pin>, purpose: Purpose) -> Outcomes {
    let (roots, parts): (Vec<Pin>, Vec<Pin>) = pins.into_iter().partition(|pin| pin.kind == PinType::Meta);
    let parts = &Arc::new(parts.into_iter().map(|pin| (pin.cid, pin)).collect());
    let restore = |root: Pin| async move {
        let order = ShardedOrder { root, parts: Arc::clone(parts), hold: None, uploader: None, purpose };
        (order.root.cid, rpc.call::<Cluster::PinSharded>(Target::Local, order).await)
    };
    let mut restored = stream::iter(roots).map(restore).buffered(ROOTS_AT_ONCE);
    let mut outcomes = Outcomes::new();
    while let Some((root, result)) = restored.next().await {
        result.iter().flatten().for_each(|part| _ = outcomes.entry(part.cid).or_default());
        // All lines of a root share one outcome, so none of them may hide the failure of another.
        let outcome = outcomes.entry(root).or_default();
        if let Err(error) = result {
            *outcome = error.message;
        }
    }
    outcomes
}

/// Sets the requests of an exported pin. They keep their times, and so their IDs.
async fn restore(rpc: &Rpc, pin: &Pin, requests: Requests, purpose: Purpose) -> Result<(), String> {
    let placed_as_listed = |(owner, mut request): (Owner, Pin)| {
        request.options.user_allocations.clone_from(&pin.options.user_allocations);
        (owner, Pin { timestamp: request.timestamp, ..Pin::new(pin.cid, request.options) })
    };
    let by_owner = requests.by_owner.into_iter().map(placed_as_listed).collect();
    let requests = Requests { by_owner, allocations: Vec::new() };
    rpc.call::<Cluster::Import>(Target::Local, (requests, purpose)).await.map_err(|error| error.message)
}
