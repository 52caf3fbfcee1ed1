//! Adds that only the daemon can do: those with `nocopy`, which leave the data in files on its machine, and those that
//! inline larger blocks than the adder can. The daemon stores the content, and then the cluster pins it.

use super::forward::Upstream;
use super::request::{Answer, ProxyRequest};
use super::{outlast, put};
use bytes::Bytes;
use cluster_component::rpc::{Cluster, Rpc, RpcErrorKind, Target};
use cluster_http::server::RequestBody;
use cluster_types::{AddFormat, AddParams, Cid, Owner, Pin, PinMode, PinOptions, Purpose};
use dag::hash::INLINE_MAX;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use serde::Deserialize;
use std::future::ready;

type Lines = BoxStream<'static, Result<Bytes, String>>;

/// Whether an add is one for the daemon. That knows neither shards nor CAR files.
pub(super) fn is_needed(params: &AddParams) -> bool {
    let needs_daemon = params.nocopy || params.beyond.inline.is_some_and(|limit| limit > INLINE_MAX);
    needs_daemon && !params.shard && params.format != AddFormat::Car
}

/// Passes on the daemon's response. If the add succeeds, its roots are pinned before the response ends.
pub(super) async fn add(
    rpc: &Rpc,
    daemon: &Upstream,
    request: &ProxyRequest,
    params: AddParams,
    body: RequestBody,
) -> Answer {
    let pins = !params.no_pin && !request.flag("only-hash", false);
    if pins {
        // Invalid options of the pin are refused before the daemon stores anything. Other obstacles can be gone by
        // then.
        let probe = Pin::new(Cid(Default::default()), params.pin.clone());
        if let Err(error) = rpc.call::<Cluster::BlockAllocate>(Target::Local, probe).await
            && matches!(error.kind, RpcErrorKind::Invalid | RpcErrorKind::Blocked)
        {
            return request.failure(&error);
        }
    }
    // Kubo refuses a name without a pin, and with `silent` it does not report a root that is a file.
    let uri = put::without_pin(request, if pins { &["pin-name", "silent"] } else { &[] });
    let lines = match put::send(daemon, request, uri, body).await {
        Ok(lines) if pins => lines,
        Ok(lines) => return put::streamed(request, lines),
        Err(refusal) => return *refusal,
    };
    // This peer is preferred for the allocation, because no other peer has the blocks.
    let user_allocations = params.pin.user_allocations.clone().or_else(|| Some(vec![rpc.me()]));
    let options = PinOptions { mode: PinMode::Recursive, user_allocations, ..params.pin };
    let lines = pinned(lines, rpc.clone(), Roots { wraps: params.wrap, cids: Vec::new() }, options);
    let is_silent = request.flag("silent", false);
    let is_at_top = |line: &Bytes| serde_json::from_slice(line).is_ok_and(|line: Line| !line.name.contains('/'));
    put::streamed(request, outlast::stream(lines.try_filter(move |line| ready(!is_silent || is_at_top(line)))))
}

fn pinned(lines: Lines, rpc: Rpc, roots: Roots, options: PinOptions) -> Lines {
    let all = stream::try_unfold((lines, rpc, roots, options), |(mut lines, rpc, mut roots, options)| async move {
        if let Some(line) = lines.try_next().await? {
            roots.note(&line)?;
            return Ok(Some((line, (lines, rpc, roots, options))));
        }
        if roots.cids.is_empty() {
            return Err("the IPFS daemon has reported no root: nothing is pinned".into());
        }
        for root in roots.cids {
            let cid: Cid = root.parse().map_err(|error| format!("cannot pin {root}: {error} (lower inline-limit)"))?;
            put::check_stored(&rpc, cid, PinMode::Recursive).await?;
            let pin = rpc
                .call::<Cluster::Request>(
                    Target::Local,
                    (Owner::SHARED, Pin::new(cid, options.clone()), Purpose::Upload),
                )
                .await;
            put::pin_stored(&rpc, pin.map_err(|error| error.message)?).await?;
        }
        Ok(None)
    });
    all.boxed()
}

/// The roots among the lines of an add: the directory without a name if there is one, otherwise every entry at the top
/// level.
struct Roots {
    wraps: bool,
    cids: Vec<String>,
}

#[derive(Deserialize)]
struct Line {
    #[serde(rename = "Name", default)]
    name: String,
    #[serde(rename = "Hash")]
    hash: Option<String>,
}

impl Roots {
    fn note(&mut self, line: &[u8]) -> Result<(), String> {
        let invalid = |error| format!("invalid response from the IPFS daemon: {error}");
        match serde_json::from_slice(line).map_err(invalid)? {
            Line { name, hash: Some(hash) } if name.is_empty() => self.cids = vec![hash],
            Line { name, hash: Some(hash) } if !self.wraps && !name.contains('/') => self.cids.push(hash),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roots_are_the_entries_at_the_top_unless_a_directory_contains_them() {
        let of = |names: &[&str]| {
            let mut roots = Roots { wraps: false, cids: Vec::new() };
            for name in names {
                roots.note(br#"{"Name":"progress","Bytes":1}"#).expect("JSON");
                roots.note(format!(r#"{{"Name":"{name}","Hash":"<{name}>"}}"#).as_bytes()).expect("JSON");
            }
            roots.cids
        };

        assert_eq!(of(&["d/a", "d", "f"]), ["<d>", "<f>"]);
        assert_eq!(of(&["d/a", "d", "f", ""]), ["<>"]);
    }
}
