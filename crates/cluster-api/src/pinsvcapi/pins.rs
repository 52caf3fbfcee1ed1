//! Adds, shows, replaces and removes single pins.

use super::answer::{self, Answer};
use super::model::for_caller;
use super::model::{PinStatus, RequestId, Wanted};
use cluster_component::component::{ChooseOwners, Replacement, Successor};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{Clock, sleep};
use cluster_component::rpc::Accounts;
use cluster_component::rpc::{Cluster, Rpc, RpcError, Target};
use cluster_http::server::RequestBody;
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, GlobalPinInfo};
use cluster_types::{Owner, Pin, PinOptions, PinType, Purpose, Requests, Timestamp};
use futures::TryStreamExt;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, Limited};
use std::sync::Arc;
use std::time::Duration;

/// The maximum size of a body. It has room for all the metadata and origins that are allowed.
const BODY_MAX: usize = 1 << 20;

/// The longest wait in [`retire_id`]. A wrong clock, or an import, can have given a request a time far in the future.
const RETIRED_WITHIN: Duration = Duration::from_secs(2);

pub(super) async fn add(rpc: &Rpc, caller: &Owner, body: RequestBody) -> Answer {
    let wanted = match read(body).await {
        Ok(wanted) => wanted,
        Err(refusal) => return refusal,
    };
    let mut options = PinOptions::default();
    wanted.apply(&mut options);
    match rpc
        .call::<Cluster::Request>(Target::Local, (caller.clone(), Pin::new(wanted.cid, options), Purpose::Pin))
        .await
    {
        Ok(pin) => taken(rpc, &pin).await,
        Err(failed) => answer::failure(&failed),
    }
}

async fn read(body: RequestBody) -> Result<Wanted, Answer> {
    let wrong = |text: &str| answer::bad_request(format!("error decoding request body: {text}"));
    match Limited::new(body, BODY_MAX).collect().await {
        Ok(body) => Wanted::read(&body.to_bytes()).map_err(|text| wrong(&text)),
        Err(error) => Err(wrong(&error.to_string())),
    }
}

/// The response to a successful request: the pin is part of the pinset now.
async fn taken(rpc: &Rpc, pin: &Pin) -> Answer {
    match status(rpc, pin.cid).await {
        Ok(info) => answer::object(StatusCode::ACCEPTED, &PinStatus::new(pin, Some(&info)).taken()),
        Err(failed) => answer::failure(&failed),
    }
}

/// Finds the request with this ID. If there is none, the error has the text `when_gone`.
async fn find(rpc: &Rpc, caller: &Owner, id: &str, when_gone: &str) -> Result<(Named, Pin), Answer> {
    let mut named =
        Named { id: RequestId::read(id).map_err(answer::bad_request)?, caller: caller.clone(), is_own: false };
    let cid = named.id.cid;
    let failure = |failed: RpcError| answer::failure(&failed);
    let found = named.among(&rpc.call::<Cluster::Requests>(Target::Local, cid).await.map_err(failure)?);
    let gone = || answer::error(StatusCode::NOT_FOUND, when_gone);
    let (owner, pin) = found.ok_or_else(gone)?;
    named.is_own = owner == *caller;
    if !named.is_own && named.was_own(rpc).await.map_err(failure)? {
        return Err(gone());
    }
    Ok((named, pin))
}

/// A request ID, as a caller means it. Equal requests that two crdt peers take in one second have the same ID, so one
/// that the caller has had never means the request of another owner.
struct Named {
    id: RequestId,
    caller: Owner,
    is_own: bool,
}

impl Named {
    /// The request and its owner; the caller's own comes first. The combined pin, which lists show to other users,
    /// stands for the request that names it.
    fn among(&self, requests: &Requests) -> Option<(Owner, Pin)> {
        let first = requests.first_owner()?;
        let owners = [&self.caller, first].into_iter().chain(requests.by_owner.keys());
        let all =
            owners.filter_map(|owner| Some((owner, requests.of(owner)?))).chain(requests.pin().map(|pin| (first, pin)));
        let mut meant = all.filter(|(owner, pin)| self.id.means(pin) && (!self.is_own || **owner == self.caller));
        meant.next().filter(|(_, pin)| pin.kind == PinType::Data).map(|(owner, pin)| (owner.clone(), pin))
    }

    /// Whether the trash has a request of the caller with this ID.
    async fn was_own(&self, rpc: &Rpc) -> Result<bool, RpcError> {
        let mut query = TrashQuery::default();
        query.cid = Some(self.id.cid);
        query.owner = Some(self.caller.clone());
        let removed = rpc.stream::<Accounts::Trash>(Target::Local, query).try_concat().await?;
        Ok(removed.iter().any(|removed| self.id == RequestId::of(&removed.pin)))
    }
}

/// The error when a client changes a pin that does not exist. The text is that of the reference.
const NOT_IN_PINSET: &str = "pin is not part of the pinset";

pub(super) async fn get(rpc: &Rpc, caller: &Owner, id: &str) -> Answer {
    let pin = match find(rpc, caller, id, "pin not found").await {
        Ok((_, pin)) => pin,
        Err(refusal) => return refusal,
    };
    match status(rpc, pin.cid).await {
        Ok(info) => answer::object(StatusCode::OK, &PinStatus::new(&pin, Some(&info))),
        Err(failed) => answer::failure(&failed),
    }
}

/// Replaces a pin with another. Fields that the body omits are copied from the old pin.
pub(super) async fn replace(rpc: &Rpc, clock: &dyn Clock, caller: &Owner, id: &str, body: RequestBody) -> Answer {
    let wanted = match read(body).await {
        Ok(wanted) => wanted,
        Err(refusal) => return refusal,
    };
    let (named, old) = match find(rpc, caller, id, NOT_IN_PINSET).await {
        Ok(found) => found,
        Err(refusal) => return refusal,
    };
    if wanted.cid != old.cid {
        retire_id(clock, &old).await;
    }
    match rpc.call::<Cluster::Replace>(Target::Local, replacement(named, wanted)).await {
        Ok(pin) => taken(rpc, &pin).await,
        Err(failed) => answer::failure(&failed),
    }
}

fn replacement(named: Named, wanted: Wanted) -> Replacement {
    let old = named.id.cid;
    let new = wanted.cid;
    let choose = move |of_old: &Requests, _: &Requests| {
        let (owner, pin) = named.among(of_old).ok_or(ClusterError::NotPinned)?;
        let ends = vec![owner.clone()];
        // For the same CID, the request keeps its owner.
        let owner = if new == old { owner } else { named.caller.clone() };
        Ok(Successor { owner, pin: successor(&pin, &wanted), ends })
    };
    Replacement { old, new, choose: Arc::new(choose) }
}

/// Returns the pin that replaces `old`.
pub(super) fn successor(old: &Pin, wanted: &Wanted) -> Pin {
    let mut options = PinOptions { pin_update: None, shard_size: 0, ..old.options.clone() };
    wanted.apply(&mut options);
    Pin { allocations: old.allocations.clone(), ..Pin::new(wanted.cid, options) }
}

pub(super) async fn remove(rpc: &Rpc, clock: &dyn Clock, caller: &Owner, id: &str) -> Answer {
    let (named, old) = match find(rpc, caller, id, NOT_IN_PINSET).await {
        Ok(found) => found,
        Err(refusal) => return refusal,
    };
    retire_id(clock, &old).await;
    let ends: ChooseOwners = Arc::new(move |all| Ok(vec![named.among(all).ok_or(ClusterError::NotPinned)?.0]));
    match rpc.call::<Cluster::Withdraw>(Target::Local, (old.cid, ends)).await {
        Ok(()) => {
            let mut response = answer::bare(StatusCode::ACCEPTED);
            response.headers_mut().insert(CONTENT_TYPE, crate::common::answer::JSON);
            response
        }
        Err(failed) => answer::failure(&failed),
    }
}

/// Waits until the second of a request is over. Call this before it is removed. An equal request of that second would get
/// the same ID, and a client that repeats its call would then remove that one.
async fn retire_id(clock: &dyn Clock, request: &Pin) {
    let over = Timestamp::from_unix(request.timestamp.unix_secs().saturating_add(1), 0);
    sleep(clock, over.saturating_since(clock.now().wall).min(RETIRED_WITHIN)).await;
}

pub(super) async fn status(rpc: &Rpc, cid: Cid) -> Result<GlobalPinInfo, RpcError> {
    rpc.call::<Cluster::Status>(Target::Local, cid).await.map(|info| for_caller(rpc, info))
}
