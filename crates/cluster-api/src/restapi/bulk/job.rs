//! Carries out the lines of a list.

use super::options::Defaults;
use super::order::Turn;
use super::sharded::Sharded;
use crate::restapi::pin_list::{Content, Line, REQUESTS};
use crate::restapi::query::{Pairs, first};
use cluster_component::patience;
use cluster_component::rpc::{Accounts, Cluster, IPFSConnector, Rpc, RpcError, Target};
use cluster_http::server::LARGE_BYTES;
use cluster_types::bulk::LineResult;
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests, StateEntry};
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
    pub(super) sharded: Sharded,
}

/// The content of a line.
pub(super) struct Resolved {
    cid: Cid,
    /// The path, if the line has one.
    path: Option<String>,
}

impl Line<Resolved> {
    pub(super) fn cid(&self) -> Option<Cid> {
        self.fields.as_ref().ok().map(|(content, _)| content.cid)
    }
}

impl Job {
    pub(super) async fn resolve_line(self: Arc<Self>, line: Line) -> Line<Resolved> {
        let fields = match line.fields {
            Ok((Content::Cid(cid), pairs)) => Ok((Resolved { cid, path: None }, pairs)),
            Ok((Content::Path(path), pairs)) => {
                Box::pin(self.resolve(path.clone())).await.map(|cid| (Resolved { cid, path: Some(path) }, pairs))
            }
            Err(error) => Err(error),
        };
        Line { number: line.number, fields }
    }

    pub(super) async fn apply(self: Arc<Self>, line: Line<Resolved>, mut turn: Option<Turn>) -> LineResult {
        let cid = line.cid();
        let changed = async {
            let (content, pairs) = line.fields?;
            if let Some(turn) = &mut turn {
                turn.wait().await;
            }
            // What is rare and large is in a box.
            match self.action {
                Action::Pin if first(&pairs, REQUESTS).len() > LARGE_BYTES => {
                    Box::pin(self.pin_alone(line.number, content, pairs)).await
                }
                Action::Pin => self.pin(line.number, content, pairs).await,
                Action::Unpin => {
                    let unpinned = self.rpc.call::<Cluster::Unpin>(Target::Local, content.cid).await;
                    unpinned.map(drop).map_err(|error| error.message)
                }
                Action::DryRun => self.check_unpin(content.cid).await,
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
    async fn pin_alone(self: Arc<Self>, line: u64, content: Resolved, pairs: Pairs) -> Result<(), String> {
        let task = tokio::spawn(patience::carry(async move {
            let _turn = LARGE_REQUESTS.acquire().await;
            self.pin(line, content, pairs).await
        }));
        AbortOnDropHandle::new(task).await.map_err(|error| error.to_string())?
    }

    async fn pin(&self, line: u64, Resolved { cid, path }: Resolved, pairs: Pairs) -> Result<(), String> {
        let (requests, expired) = self.requests(&pairs)?;
        let pin = self.defaults.pin(cid, pairs)?;
        if pin.kind != PinType::Data
            && let Some(error) = self.sharded.error(&cid, requests.as_ref().filter(|_| self.purpose == Purpose::Extend))
        {
            return Err(error.to_owned());
        }
        match requests {
            Some(mut whole) if pin.kind == PinType::Meta && self.purpose == Purpose::Extend => {
                whole.by_owner.retain(|_, request| request.kind == PinType::Data);
                Box::pin(restore(&self.rpc, &pin, whole, self.purpose)).await
            }
            _ if pin.kind != PinType::Data => {
                requests.unwrap_or_else(|| names_of(&pin)).lost_with_shards().map_or(Ok(()), Err)
            }
            Some(requests) => Box::pin(restore(&self.rpc, &pin, requests, self.purpose)).await,
            None if self.purpose == Purpose::Extend => {
                // With a time, a pin that has copied the metadata of a version would be one.
                let has_entry = Followed::all(&pin.options).any(|(_, entry)| entry.by.is_some());
                let timestamp = if pin.timestamp.is_zero() && !has_entry { self.defaults.now } else { pin.timestamp };
                let requests = Requests::shared(Pin { timestamp, ..pin.clone() });
                Box::pin(restore(&self.rpc, &pin, requests, self.purpose)).await
            }
            None if self.sharded.replaces(&cid, line) => names_of(&pin).lost_with_shards().map_or(Ok(()), Err),
            None => self.rpc.call::<Cluster::Pin>(Target::Local, pin).await.map(drop).map_err(|error| error.message),
        }?;
        if let Some(path) = path {
            self.rpc
                .call::<Cluster::NotePinnedPath>(Target::Local, (path, cid))
                .await
                .map_err(|error| error.message)?;
        }
        // An extension is made also if there are too few peers. Its client must still learn that.
        if self.purpose == Purpose::Extend
            && let Some((allocated, minimum)) = self.shortage(cid).await.map_err(|error| error.message)?
        {
            return Err(format!(
                "it is pinned, but there are not enough peers for more than {allocated} of its {minimum} copies: add peers, or \
                 ask for fewer copies with `pin set`"
            ));
        }
        let Some(owner) = expired.first() else { return Ok(()) };
        Err(format!(
            "the request of {:?} has expired in this line, and was not restored (expired requests: {}): if it was \
             renewed since, check that it exists",
            owner.as_str(),
            expired.len()
        ))
    }

    /// The allocations and the minimum of a pin, or of one of its shards, that has too few.
    async fn shortage(&self, cid: Cid) -> Result<Option<(usize, usize)>, RpcError> {
        let Some(pin) = self.rpc.call::<Cluster::Requests>(Target::Local, cid).await?.merged() else { return Ok(None) };
        let minimum = pin.options.copies_needed();
        // A tenant's extension is refused if there are too few peers for it.
        if pin.is_everywhere() && minimum > 1 && self.rpc.tenant().is_none() {
            let peers = self.rpc.call::<Cluster::BlockAllocate>(Target::Local, Pin::new(cid, pin.options)).await?.len();
            return Ok((peers < minimum).then_some((peers, minimum)));
        } else if pin.is_everywhere() {
            return Ok(None);
        }
        let placed = match pin.kind {
            PinType::Meta => self.rpc.call::<Cluster::Shards>(Target::Local, cid).await?,
            _ => vec![pin],
        };
        let allocated = placed.iter().filter(|pin| !pin.is_everywhere()).map(|pin| pin.allocations.len()).min();
        Ok(allocated.filter(|allocated| *allocated < minimum).map(|allocated| (allocated, minimum)))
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

/// The requests of followed names that a listed pin shows, unless it is a part.
fn names_of(pin: &Pin) -> Requests {
    let names = Followed::all(&pin.options).filter(|_| !pin.kind.is_part());
    let by_owner = names.map(|(path, _)| (Owner::followed(path), Pin::new(pin.cid, Default::default()))).collect();
    Requests { by_owner, allocations: Vec::new() }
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
