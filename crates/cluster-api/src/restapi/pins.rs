//! Routes about pins: the pinset, the status of pins, and changes to them.
//!
//! A request with a wrong parameter is refused before anything is done. (The reference answers 400, but continues.)

use super::answer::{self, Answer};
use super::expected::{self, Source};
use super::parameters::LOCAL;
use super::parameters::search::{CIDS, CURRENT, FILTER, REQUESTS};
use super::query::{self, bad_request};
use super::search;
use super::service::{ApiRequest, RestApi};
use cluster_component::PageStream;
use cluster_component::component::Started;
use cluster_component::rpc::{Accounts, Cluster, IPFSConnector, Jobs, PinTracker, Rpc, RpcError, RpcErrorKind, Target};
use cluster_http::server::RequestBody;
use cluster_types::integrity::{CheckedExplanation, CopyCheck};
use cluster_types::pin::PinTypeFilter;
use cluster_types::pin_change::PinChange;
use cluster_types::{Cid, GlobalPinInfo, IpfsPath, Pin, PinInfo, PinOptions, StateEntry, TrackerStatus, pin_query};
use futures::StreamExt;
use futures::future::join_all;
use http::HeaderValue;
use http::header::WARNING;

/// For how many CIDs in `cids=` the status is requested at a time.
const STATUS_AT_ONCE: usize = 32;

/// The maximum number of CIDs in `cids=`.
const STATUS_CIDS_MAX: usize = 100_000;

/// For how many of them the other form is looked up, and how many warnings about that fit in the headers.
const FORMS_MAX: usize = 64;
const WARNINGS_MAX: usize = 8;

pub(super) async fn allocations(api: &RestApi, request: &ApiRequest) -> Answer {
    let Ok(filter) = PinTypeFilter::parse(FILTER.given(&request.query).unwrap_or_default()) else {
        return bad_request("invalid filter value");
    };
    let (is_export, is_current) = match (REQUESTS.read(&request.query), CURRENT.read(&request.query)) {
        (Ok(is_export), Ok(is_current)) => (is_export, is_current),
        (Err(invalid), _) | (_, Err(invalid)) => return invalid.into(),
    };
    if is_current && let Err(error) = api.rpc.call::<Cluster::CatchUp>(Target::Local, ()).await {
        return answer::failure(&error);
    }
    let mut response = list(api, request, filter, is_export).await;
    if is_current {
        // Earlier versions ignore the parameter.
        response.headers_mut().insert("x-current", HeaderValue::from_static("true"));
    }
    response
}

async fn list(api: &RestApi, request: &ApiRequest, filter: PinTypeFilter, is_export: bool) -> Answer {
    if is_export {
        if !filter.is_all() || search::is_asked(&request.query) {
            return bad_request("requests=true lists the whole pinset: remove the other parameters");
        }
        let entries = api.rpc.stream::<Cluster::Export>(Target::Local, ());
        return answer::stream(entries, request.takes_trailers, StateEntry::write_line).await;
    }
    if search::is_asked(&request.query) {
        return search::pins(api, request, filter).await;
    }
    let pins = api.rpc.stream::<Cluster::Pins>(Target::Local, ());
    let pins = if filter.is_all() { pins } else { only(pins, move |pin: &Pin| filter.matches(pin.kind)) };
    answer::stream(pins, request.takes_trailers, write_pin).await
}

/// Keeps only the items that pass, and leaves out pages that become empty.
fn only<T: Send + 'static>(
    pages: PageStream<T, RpcError>,
    pass: impl Fn(&T) -> bool + Send + Sync + Clone + 'static,
) -> PageStream<T, RpcError> {
    let filtered = pages.map(move |page| page.map(|items| items.into_iter().filter(|i| pass(i)).collect::<Vec<_>>()));
    filtered.filter(|page| std::future::ready(!matches!(page, Ok(items) if items.is_empty()))).boxed()
}

pub(super) async fn allocation(api: &RestApi, hash: &str, request: &ApiRequest) -> Result<Answer, Answer> {
    let cid = query::cid(hash)?;
    if REQUESTS.read(&request.query).map_err(|error| bad_request(error.0))? {
        let requests = api.rpc.call::<Cluster::Requests>(Target::Local, cid).await;
        if !requests.as_ref().is_ok_and(|requests| requests.by_owner.is_empty()) {
            return Ok(answer::written(requests.map(StateEntry::from), StateEntry::write_line));
        }
    }
    let pin = api.rpc.call::<Cluster::PinGet>(Target::Local, cid).await;
    Ok(answer::written(naming_pinned_form(api, cid, pin).await, write_pin))
}

pub(super) async fn shards(api: &RestApi, hash: &str, request: &ApiRequest) -> Answer {
    let root = match query::cid(hash) {
        Ok(root) => root,
        Err(refusal) => return refusal,
    };
    match api.rpc.call::<Cluster::Shards>(Target::Local, root).await {
        Ok(shards) => {
            answer::stream(futures::stream::iter([Ok(shards)]).boxed(), request.takes_trailers, write_pin).await
        }
        failed => answer::object(naming_pinned_form(api, root, failed).await),
    }
}

pub(super) async fn status_all(api: &RestApi, request: &ApiRequest) -> Answer {
    let local = LOCAL.read(&request.query);
    if let Some(cids) = CIDS.given(&request.query) {
        return status_of(api, request, cids, local).await;
    }
    let text = FILTER.given(&request.query).unwrap_or_default();
    let filter = TrackerStatus::parse_filter(text);
    if filter == TrackerStatus::UNDEFINED && !text.is_empty() {
        return bad_request("invalid filter value");
    }
    if search::is_asked(&request.query) {
        return search::statuses(api, request, filter).await;
    }
    if local {
        let items = api.rpc.stream::<Cluster::StatusAllLocal>(Target::Local, filter);
        return answer::stream(items, request.takes_trailers, write_local).await;
    }
    let items = api.rpc.stream::<Cluster::StatusAll>(Target::Local, filter);
    answer::stream(items, request.takes_trailers, write_global).await
}

/// The status of each CID in a list. All CIDs are parsed before the first status is requested.
async fn status_of(api: &RestApi, request: &ApiRequest, cids: &str, local: bool) -> Answer {
    if cids.split(',').count() > STATUS_CIDS_MAX {
        return bad_request(format!("more than {STATUS_CIDS_MAX} CIDs in one request: split the request"));
    }
    let cids: Vec<Cid> = match cids.split(',').map(query::cid).collect() {
        Ok(cids) => cids,
        Err(refusal) => return refusal,
    };
    let rpc = api.rpc.clone();
    let first = cids[..cids.len().min(FORMS_MAX)].to_vec();
    let items = futures::stream::iter(cids)
        .map(move |cid| {
            let rpc = rpc.clone();
            async move { status_one(&rpc, cid, local).await.map(|item| vec![item]) }
        })
        .buffer_unordered(STATUS_AT_ONCE);
    warning_of_pinned_forms(api, &first, answer::stream(items.boxed(), request.takes_trailers, write_global).await)
        .await
}

pub(super) async fn status_one(rpc: &Rpc, cid: Cid, local: bool) -> Result<GlobalPinInfo, RpcError> {
    if local {
        return rpc.call::<Cluster::StatusLocal>(Target::Local, cid).await.map(global);
    }
    rpc.call::<Cluster::Status>(Target::Local, cid).await
}

pub(super) fn global(info: PinInfo) -> GlobalPinInfo {
    let mut global = GlobalPinInfo::default();
    global.add(info);
    global
}

pub(super) fn write_pin(pin: &Pin, out: &mut Vec<u8>) {
    pin.write_json(out);
    out.push(b'\n');
}

pub(super) fn write_global(item: &GlobalPinInfo, out: &mut Vec<u8>) {
    item.write_json(out);
    out.push(b'\n');
}

fn write_local(item: &PinInfo, out: &mut Vec<u8>) {
    item.write_global_json(out);
    out.push(b'\n');
}

pub(super) async fn status(api: &RestApi, hash: &str, request: &ApiRequest) -> Answer {
    match query::cid(hash) {
        Ok(cid) => {
            let status = status_one(&api.rpc, cid, LOCAL.read(&request.query)).await;
            warning_of_pinned_forms(api, &[cid], answer::object(status)).await
        }
        Err(refusal) => refusal,
    }
}

pub(super) async fn explain(api: &RestApi, hash: &str) -> Answer {
    match query::cid(hash) {
        Ok(cid) => warning_of_pinned_forms(api, &[cid], answer::object(explain_with_checks(&api.rpc, cid).await)).await,
        Err(refusal) => refusal,
    }
}

/// Holders that do not report their last check, such as peers of the reference, are left out of `checked_at`.
async fn explain_with_checks(rpc: &Rpc, cid: Cid) -> Result<CheckedExplanation, RpcError> {
    let explanation = rpc.call::<Cluster::Explain>(Target::Local, cid).await?;
    let check =
        |peer| async move { Some((peer, rpc.call::<PinTracker::LastCheck>(Target::Peer(peer), cid).await.ok()?.at?)) };
    let announcement = |peer| async move {
        let announcement = rpc.call::<IPFSConnector::Announcement>(Target::Peer(peer), cid).await.ok()?;
        announcement.is_enabled.then_some((peer, announcement))
    };
    let holders = explanation.peers.iter().filter(|at| at.status == TrackerStatus::PINNED).map(|at| at.peer);
    let (checks, announcements) =
        futures::join!(join_all(holders.clone().map(check)), join_all(holders.map(announcement)));
    let checked_at = checks.into_iter().flatten().collect();
    let announced = announcements.into_iter().flatten().collect();
    Ok(CheckedExplanation { explanation, checked_at, announced })
}

/// Checks the copies of one pin, or of all pins.
pub(super) async fn verify(api: &RestApi, hash: Option<&str>) -> Result<Started<CopyCheck>, Answer> {
    let cid = hash.map(query::cid).transpose()?;
    if let Some(cid) = cid
        && let missing @ Err(_) = api.rpc.call::<Cluster::PinGet>(Target::Local, cid).await
    {
        return Err(answer::object(naming_pinned_form(api, cid, missing).await));
    }
    api.rpc.call::<Jobs::Verify>(Target::Local, cid).await.map_err(|error| answer::failure(&error))
}

pub(super) async fn purge(api: &RestApi, hash: &str, request: &ApiRequest) -> Answer {
    let cid = match query::cid(hash) {
        Ok(cid) => cid,
        Err(refusal) => return refusal,
    };
    tracing::info!(target: "restapi", %cid, by = request.user.as_ref().map(|user| &user.name), "purging a CID");
    answer::object(api.rpc.call::<Cluster::Purge>(Target::Local, cid).await)
}

pub(super) async fn recover(api: &RestApi, hash: &str, request: &ApiRequest) -> Answer {
    let cid = match query::cid(hash) {
        Ok(cid) => cid,
        Err(refusal) => return refusal,
    };
    let info = if LOCAL.read(&request.query) {
        api.rpc.call::<Cluster::RecoverLocal>(Target::Local, cid).await.map(global)
    } else {
        api.rpc.call::<Cluster::Recover>(Target::Local, cid).await
    };
    warning_of_pinned_forms(api, &[cid], answer::object(info)).await
}

pub(super) async fn recover_all(api: &RestApi, request: &ApiRequest) -> Answer {
    if LOCAL.read(&request.query) {
        let items = api.rpc.stream::<Cluster::RecoverAllLocal>(Target::Local, ());
        return answer::stream(items, request.takes_trailers, write_local).await;
    }
    let items = api.rpc.stream::<Cluster::RecoverAll>(Target::Local, ());
    answer::stream(items, request.takes_trailers, write_global).await
}

fn options(api: &RestApi, request: &ApiRequest) -> Result<PinOptions, Answer> {
    let now = api.clock.now().wall;
    pin_query::options_from_query(&request.query, now).map_err(|e| bad_request(e.to_string()))
}

pub(super) async fn pin(api: &RestApi, hash: &str, request: &ApiRequest, body: RequestBody) -> Result<Answer, Answer> {
    let pin = Pin::new(query::cid(hash)?, options(api, request)?);
    let pinned = match Source::read(&pin.options, body).await? {
        Some(source) => source.update(&api.rpc, pin).await,
        None => api.rpc.call::<Cluster::Pin>(Target::Local, pin).await,
    };
    Ok(answer::written(pinned, write_pin))
}

fn change(api: &RestApi, hash: &str, request: &ApiRequest) -> Result<(Cid, PinChange), Answer> {
    Ok((query::cid(hash)?, PinChange::from_pairs(&request.query, api.clock.now().wall).map_err(bad_request)?))
}

pub(super) async fn set(api: &RestApi, hash: &str, request: &ApiRequest, body: RequestBody) -> Answer {
    let order = async {
        let (cid, mut change) = change(api, hash, request)?;
        change.expected = expected::read(body).await?;
        Ok((cid, change))
    };
    match order.await {
        Ok(order) => answer::written(api.rpc.call::<Cluster::PinSet>(Target::Local, order).await, write_pin),
        Err(refusal) => refusal,
    }
}

/// The checks have routes of their own, which an earlier version cannot take for the change.
pub(super) async fn check_set(api: &RestApi, hash: &str, request: &ApiRequest) -> Answer {
    match change(api, hash, request) {
        Ok(order) => checked(api, order.0, api.rpc.call::<Accounts::CheckPinSet>(Target::Local, order).await).await,
        Err(refusal) => refusal,
    }
}

pub(super) async fn check_unpin(api: &RestApi, hash: &str) -> Answer {
    match query::cid(hash) {
        Ok(cid) => checked(api, cid, api.rpc.call::<Accounts::CheckUnpin>(Target::Local, cid).await).await,
        Err(refusal) => refusal,
    }
}

/// The error of a check, or else the pin.
async fn checked(api: &RestApi, cid: Cid, check: Result<(), RpcError>) -> Answer {
    let pin = match check {
        Ok(()) => api.rpc.call::<Cluster::PinGet>(Target::Local, cid).await,
        Err(error) => Err(error),
    };
    answer::written(naming_pinned_form(api, cid, pin).await, write_pin)
}

pub(super) async fn pin_path(
    api: &RestApi,
    path: &str,
    request: &ApiRequest,
    body: RequestBody,
) -> Result<Answer, Answer> {
    check_path(path)?;
    let options = options(api, request)?;
    let pinned = match Source::read(&options, body).await? {
        Some(source) => update_to_path(&api.rpc, source, path, options).await,
        None => api.rpc.call::<Cluster::PinPath>(Target::Local, (path.to_owned(), options)).await,
    };
    Ok(answer::written(pinned, write_pin))
}

async fn update_to_path(rpc: &Rpc, source: Source, path: &str, options: PinOptions) -> Result<Pin, RpcError> {
    let cid = rpc.call::<IPFSConnector::Resolve>(Target::Local, path.to_owned()).await?;
    let pin = source.update(rpc, Pin::new(cid, options)).await?;
    rpc.call::<Cluster::NotePinnedPath>(Target::Local, (path.to_owned(), cid)).await.map(|()| pin)
}

pub(super) async fn unpin(api: &RestApi, hash: &str, body: RequestBody) -> Result<Answer, Answer> {
    let cid = query::cid(hash)?;
    let pin = match expected::read(body).await? {
        Some(traits) => api.rpc.call::<Cluster::UnpinFound>(Target::Local, (cid, traits)).await,
        None => api.rpc.call::<Cluster::Unpin>(Target::Local, cid).await,
    };
    Ok(answer::written(naming_pinned_form(api, cid, pin).await, write_pin))
}

pub(super) async fn unpin_path(api: &RestApi, path: &str, body: RequestBody) -> Result<Answer, Answer> {
    let cid = check_path(path)?.bare_cid();
    let mut pin = match (expected::read(body).await?, cid) {
        (Some(traits), Some(cid)) => api.rpc.call::<Cluster::UnpinFound>(Target::Local, (cid, traits)).await,
        (Some(_), None) => return Err(bad_request("expected is about one pin: give its CID in place of the path")),
        (None, _) => api.rpc.call::<Cluster::UnpinPath>(Target::Local, path.to_owned()).await,
    };
    if let Some(cid) = cid {
        pin = naming_pinned_form(api, cid, pin).await;
    }
    Ok(answer::written(pin, write_pin))
}

/// Checks the syntax of a path before it is resolved.
fn check_path(path: &str) -> Result<IpfsPath, Answer> {
    path.parse::<IpfsPath>().map_err(|e| bad_request(format!("error parsing path: {e}")))
}

/// If a call failed because the CID is not pinned, but its other form is, adds that form to the error.
pub(super) async fn naming_pinned_form<T>(api: &RestApi, cid: Cid, result: Result<T, RpcError>) -> Result<T, RpcError> {
    match result {
        Err(error) if error.is_not_pinned() => Err(match pinned_form_advice(api, cid).await {
            Some(advice) => RpcError::new(RpcErrorKind::NotFound, format!("{error}: {advice}")),
            None => error,
        }),
        result => result,
    }
}

/// The same for statuses, where a missing pin is not an error.
async fn warning_of_pinned_forms(api: &RestApi, cids: &[Cid], mut response: Answer) -> Answer {
    let all = join_all(cids.iter().map(|cid| pinned_form_advice(api, *cid))).await;
    for advice in all.into_iter().flatten().take(WARNINGS_MAX) {
        let value = HeaderValue::try_from(format!("299 - \"{advice}\"")).expect("CIDs are ASCII");
        response.headers_mut().append(WARNING, value);
    }
    response
}

/// `Qm…` and `bafy…` can name the same content, but are different pins. Returns advice if only the other is pinned.
async fn pinned_form_advice(api: &RestApi, cid: Cid) -> Option<String> {
    let other = cid.other_version()?;
    let get = |cid| api.rpc.call::<Cluster::PinGet>(Target::Local, cid);
    let is_only_form = get(other).await.is_ok() && get(cid).await.is_err_and(|error| error.is_not_pinned());
    is_only_form.then(|| format!("the content of {cid} is pinned as {other}: use that CID"))
}
