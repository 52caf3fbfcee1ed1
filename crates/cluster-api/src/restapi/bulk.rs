//! `POST /pins` and `DELETE /pins`: pins or unpins every line of a list. Nothing happens until the whole list has
//! arrived.

use super::answer::{self, Answer};
use super::pin_list::{self, Line, REQUESTS};
use super::query::{Pairs, bad_request, first};
use super::service::{ApiRequest, RestApi};
use cluster_component::PAGE_MAX;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_component::tasks::blocking;
use cluster_http::server::RequestBody;
use cluster_types::bulk::LineResult;
use cluster_types::{Cid, Pin, PinType, Purpose, Requests, StateEntry, Timestamp, pin_query};
use futures::{StreamExt, stream};
use http::{Method, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many lists are in memory at a time. Further requests wait.
pub(super) const LISTS_MAX: usize = 4;

/// The largest list: about four million CIDs.
const LIST_BYTES_MAX: usize = 256 << 20;

/// How many lines wait for the consensus at a time. It writes them together, with one sync.
const LINES_AT_ONCE: usize = 4_096;

/// For how many roots of sharded content the daemon looks up the shards at a time.
const ROOTS_AT_ONCE: usize = 64;

const WITHOUT_ROOT: &str =
    "this part of sharded content is pinned only with its root (type meta-pin), which is not in the list or has failed";

/// The error for each pin of sharded content. It is empty after a success.
type Outcomes = BTreeMap<Cid, String>;

pub(super) async fn change(api: &RestApi, request: ApiRequest, body: RequestBody) -> Answer {
    let (rpc, now, unpins) = (api.rpc.clone(), api.clock.now().wall, request.method == Method::DELETE);
    if let Err(error) = pin_query::options_from_query(&request.query, now) {
        return bad_request(error.to_string());
    }
    let permit = Arc::clone(&api.lists).acquire_owned().await;
    let read = |list: &[u8]| {
        let (lines, sharded) = pin_list::read_with_sharded(list, !unpins)?;
        let sharded = sharded.into_iter().filter_map(|line| pin_of(line, &request.query, now).ok()).collect();
        Ok::<_, String>((lines, sharded))
    };
    let (lines, sharded) = match receive(body).await.and_then(|list| blocking(|| read(&list)).map_err(bad_request)) {
        Ok(read) => read,
        Err(refusal) => return refusal,
    };
    let sharded = Arc::new(restore_sharded(&rpc, sharded).await);
    let changes = stream::iter(lines).map(move |line| {
        let _until_the_end = &permit;
        let result =
            LineResult { line: line.number, cid: line.fields.as_ref().ok().map(|(cid, _)| *cid), error: String::new() };
        apply(rpc.clone(), entry_of(line, &request.query, now), unpins, Arc::clone(&sharded), result)
    });
    let pages = changes.buffered(LINES_AT_ONCE).ready_chunks(PAGE_MAX).map(Ok).boxed();
    answer::stream(pages, request.takes_trailers, |result, out| out.extend(answer::line(result))).await
}

async fn receive(body: RequestBody) -> Result<bytes::Bytes, Answer> {
    let too_large = || {
        answer::error(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the list is larger than {} MiB: split it", LIST_BYTES_MAX >> 20),
        )
    };
    if body.size_hint().lower() > LIST_BYTES_MAX as u64 {
        return Err(too_large());
    }
    match Limited::new(body, LIST_BYTES_MAX).collect().await {
        Ok(list) => Ok(list.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(error) => Err(bad_request(format!("cannot read the list: {error} (nothing was changed)"))),
    }
}

/// The pin of a line, and its requests that have not expired, if it has any.
fn entry_of(line: Line, defaults: &Pairs, now: Timestamp) -> Result<(Pin, Option<Requests>), String> {
    let text = line.fields.as_ref().ok().map(|(_, pairs)| first(pairs, REQUESTS)).filter(|text| !text.is_empty());
    let entry = text.map(serde_json::from_str).transpose().map_err(|error| format!("invalid requests: {error}"))?;
    let pin = pin_of(line, defaults, now)?;
    let Some(StateEntry::Requests(mut requests)) = entry else { return Ok((pin, None)) };
    requests.by_owner.retain(|_, request| !request.is_expired(now));
    Ok((pin, Some(requests).filter(|requests| !requests.by_owner.is_empty())))
}

/// Sets the requests of an exported pin. They keep their times, and so their IDs.
async fn restore(rpc: &Rpc, pin: &Pin, requests: Requests) -> Result<(), String> {
    for (owner, mut request) in requests.by_owner {
        request.options.user_allocations.clone_from(&pin.options.user_allocations);
        let request = Pin { timestamp: request.timestamp, ..Pin::new(pin.cid, request.options) };
        rpc.call::<Cluster::Request>(Target::Local, (owner, request, Purpose::Verbatim))
            .await
            .map_err(|error| error.message)?;
    }
    Ok(())
}

/// The options of a line replace those of the request.
fn pin_of(line: Line, defaults: &Pairs, now: Timestamp) -> Result<Pin, String> {
    let (cid, mut pairs) = line.fields?;
    let kind = Some(first(&pairs, "type")).filter(|word| !word.is_empty()).map_or(PinType::Data, PinType::from_word);
    let reference = first(&pairs, "reference").parse().ok();
    let replaces =
        |own: &str, default: &str| own == default || (own.starts_with("expire-") && default.starts_with("expire-"));
    // `replication` would override the two factors of a line.
    let split = defaults.iter().filter(|(name, _)| name == "replication");
    let split = split
        .flat_map(|(_, value)| ["replication-min", "replication-max"].map(|name| (name.to_owned(), value.clone())));
    for (name, value) in split.chain(defaults.iter().filter(|(name, _)| name != "replication").cloned()) {
        if !pairs.iter().any(|(own, _)| replaces(own, &name)) {
            pairs.push((name, value));
        }
    }
    // A restored pin returns to the peers that had it, which can still have the blocks.
    if !pairs.iter().any(|(name, value)| name == "user-allocations" && !value.is_empty()) {
        let exported = pairs.iter().find(|(name, _)| name == "allocations").map(|(_, peers)| peers.clone());
        pairs.retain(|(name, _)| name != "user-allocations");
        pairs.extend(exported.map(|peers| ("user-allocations".to_owned(), peers)));
    }
    let options = pin_query::options_from_query(&pairs, now).map_err(|error| error.to_string())?;
    Ok(Pin { kind, reference, ..Pin::new(cid, options) })
}

/// Pins each root together with all its parts, wherever their lines are.
async fn restore_sharded(rpc: &Rpc, pins: Vec<Pin>) -> Outcomes {
    let (roots, parts): (Vec<Pin>, Vec<Pin>) = pins.into_iter().partition(|pin| pin.kind == PinType::Meta);
    let parts = &Arc::new(parts.into_iter().map(|pin| (pin.cid, pin)).collect());
    let restore = |root: Pin| async move {
        (root.cid, rpc.call::<Cluster::PinSharded>(Target::Local, (root, Arc::clone(parts))).await)
    };
    let (mut restored, mut outcomes) = (stream::iter(roots).map(restore).buffered(ROOTS_AT_ONCE), Outcomes::new());
    while let Some((root, result)) = restored.next().await {
        outcomes.extend(result.iter().flatten().map(|part| (*part, String::new())));
        outcomes.insert(root, result.err().map(|error| error.message).unwrap_or_default());
    }
    outcomes
}

async fn apply(
    rpc: Rpc,
    entry: Result<(Pin, Option<Requests>), String>,
    unpins: bool,
    sharded: Arc<Outcomes>,
    result: LineResult,
) -> LineResult {
    let pin = match entry {
        // In a box, because it is rare and large.
        Ok((pin, Some(requests))) if pin.kind == PinType::Data => {
            return LineResult {
                error: Box::pin(restore(&rpc, &pin, requests)).await.err().unwrap_or_default(),
                ..result
            };
        }
        entry => entry.map(|(pin, _)| pin),
    };
    let changed = match pin {
        Ok(pin) if unpins => rpc.call::<Cluster::Unpin>(Target::Local, pin.cid).await,
        Ok(pin) if pin.kind != PinType::Data => {
            let error = sharded.get(&pin.cid).map_or(WITHOUT_ROOT, String::as_str).to_owned();
            return LineResult { error, ..result };
        }
        Ok(pin) => rpc.call::<Cluster::Pin>(Target::Local, pin).await,
        Err(error) => return LineResult { error, ..result },
    };
    LineResult { error: changed.err().map(|error| error.message).unwrap_or_default(), ..result }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PeerId;

    #[test]
    fn an_exported_pin_prefers_its_former_peers_unless_the_request_names_others() {
        let [old, new] = [(); 2].map(|()| PeerId::random());
        let preferred = |allocations: &str, request: &[(String, String)]| {
            let line = format!(
                r#"{{"cid":"QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN","allocations":["{allocations}"]}}"#
            );
            let line = pin_list::read(line.as_bytes(), true).expect("a list").next().expect("a line");
            pin_of(line, &request.to_vec(), Timestamp::ZERO)
                .expect("a pin")
                .options
                .user_allocations
                .unwrap_or_default()
        };
        let naming = |peers: String| [("user-allocations".to_owned(), peers)];

        assert_eq!(preferred(&old.to_string(), &naming(String::new())), [old]);
        assert_eq!(preferred(&old.to_string(), &naming(new.to_string())), [new]);
        assert_eq!(preferred("eu-west", &[]), []);
    }
}
