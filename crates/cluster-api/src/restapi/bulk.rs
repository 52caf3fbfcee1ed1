//! `POST /pins` and `DELETE /pins`: pins or unpins every line of a list. Nothing happens until the whole list has arrived.

use super::answer::{self, Answer};
use super::pin_list::{self, Line};
use super::query::{Pairs, bad_request};
use super::service::{ApiRequest, RestApi};
use cluster_component::PAGE_MAX;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_component::tasks::blocking;
use cluster_http::server::RequestBody;
use cluster_types::bulk::LineResult;
use cluster_types::{Pin, Timestamp, pin_query};
use futures::{StreamExt, stream};
use http::{Method, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use std::sync::Arc;

/// How many lists are in memory at a time. Further requests wait.
pub(super) const LISTS_MAX: usize = 4;

/// The largest list: about four million CIDs.
const LIST_BYTES_MAX: usize = 256 << 20;

/// How many lines wait for the consensus at a time. It writes them together, with one sync.
const LINES_AT_ONCE: usize = 4_096;

pub(super) async fn change(api: &RestApi, request: ApiRequest, body: RequestBody) -> Answer {
    let (rpc, now, unpins) = (api.rpc.clone(), api.clock.now().wall, request.method == Method::DELETE);
    if let Err(error) = pin_query::options_from_query(&request.query, now) {
        return bad_request(error.to_string());
    }
    let permit = Arc::clone(&api.lists).acquire_owned().await;
    let lines =
        match receive(body).await.and_then(|list| blocking(|| pin_list::read(&list, !unpins)).map_err(bad_request)) {
            Ok(lines) => lines,
            Err(refusal) => return refusal,
        };
    let changes = stream::iter(lines).map(move |line| {
        let _until_the_end = &permit;
        let result =
            LineResult { line: line.number, cid: line.fields.as_ref().ok().map(|(cid, _)| *cid), error: String::new() };
        apply(rpc.clone(), pin_of(line, &request.query, now), unpins, result)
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

/// The options of a line replace those of the request.
fn pin_of(line: Line, defaults: &Pairs, now: Timestamp) -> Result<Pin, String> {
    let (cid, mut pairs) = line.fields?;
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
    Ok(Pin::new(cid, pin_query::options_from_query(&pairs, now).map_err(|error| error.to_string())?))
}

async fn apply(rpc: Rpc, pin: Result<Pin, String>, unpins: bool, result: LineResult) -> LineResult {
    let changed = match pin {
        Ok(pin) if unpins => rpc.call::<Cluster::Unpin>(Target::Local, pin.cid).await,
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
