//! The option `offline` of the commands about pins: paths are resolved with the blocks of this peer, and only content
//! that is stored here becomes a new pin.

use super::access::Access;
use super::indirect::WalkError;
use super::request::ProxyRequest;
use super::service::Proxy;
use super::{indirect, node, pins};
use cluster_component::refusal::MISSING_BLOCK;
use cluster_component::rpc::{Cluster, IPFSConnector, RpcError, RpcErrorKind, Target};
use cluster_types::{Cid, GoDuration, IpfsPath, Pin, PinMode};
use futures::{StreamExt, TryStreamExt, stream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::future::ready;
use std::sync::Arc;

/// Returns the path for the cluster. That resolves paths with the network, so the path of an offline request is
/// replaced by that of its CID.
pub(super) async fn path(proxy: &Proxy, request: &ProxyRequest, path: &IpfsPath) -> Result<String, String> {
    if !request.is_offline() {
        return Ok(path.as_str().to_owned());
    }
    Ok(format!("/ipfs/{}", resolve(&Access::new(&proxy.backend, request), path).await?))
}

/// Like [`path`], for a new pin. Also returns whether its content was found at this peer.
///
/// # Errors
/// When the request is offline, and its content is neither complete here nor in the pinset.
pub(super) async fn path_to_pin(
    proxy: &Proxy,
    request: &ProxyRequest,
    path: &IpfsPath,
    mode: PinMode,
) -> Result<(String, bool), String> {
    if !request.is_offline() {
        return Ok((path.as_str().to_owned(), false));
    }
    let access = Access::new(&proxy.backend, request);
    let cid = resolve(&access, path).await?;
    // An add can store its content at other peers only. Pinning that again fetches nothing new.
    let known = proxy.rpc.call::<Cluster::PinGet>(Target::Local, cid).await;
    let is_new = !known.is_ok_and(|pin| pin.options.mode == PinMode::Recursive || mode == PinMode::Direct);
    if is_new {
        check_stored(&access, cid, mode).await.map_err(|error| request.wording.of_offline_pin(cid, &error))?;
    }
    Ok((format!("/ipfs/{cid}"), is_new))
}

/// Call this when content that [`path_to_pin`] has found has its pin. Until then, nothing has protected it.
///
/// # Errors
/// When a collection has taken it, or this peer is leaving.
pub(super) async fn keep_found(proxy: &Proxy, pin: Pin) -> Result<(), RpcError> {
    let cid = pin.cid;
    let reason = match proxy.rpc.call::<IPFSConnector::KeepFoundLocal>(Target::Local, pin).await {
        Ok(true) => return Ok(()),
        Ok(false) => "a garbage collection has removed blocks of it, or this peer is leaving".into(),
        Err(error) => error.message,
    };
    let text = format!(
        "{cid} is in the pinset, but this peer does not keep its content: {reason} (upload it again, or unpin it)"
    );
    Err(RpcError::new(RpcErrorKind::Failed, text))
}

async fn resolve(access: &Access, path: &IpfsPath) -> Result<Cid, String> {
    #[derive(Deserialize)]
    struct Resolved {
        #[serde(rename = "Path")]
        path: String,
    }
    match (path.bare_cid(), access) {
        (Some(cid), _) => Ok(cid),
        (None, Access::Node(node)) => node::resolve_offline(node, path.as_str()).await,
        (None, Access::Daemon(daemon)) => {
            let command = format!("resolve?arg={}&offline=true", utf8_percent_encode(path.as_str(), NON_ALPHANUMERIC));
            let resolved = serde_json::from_slice::<Resolved>(&daemon.0.call(&command, &daemon.1).await?);
            let resolved = resolved.map_err(|error| format!("invalid response from the IPFS daemon: {error}"))?.path;
            pins::path(&resolved)?.root().ok_or_else(|| format!("{path} resolves to {resolved}, which is mutable"))
        }
    }
}

/// Fails at the first block of a pin that this peer does not have.
async fn check_stored(access: &Access, root: Cid, mode: PinMode) -> Result<(), WalkError> {
    match (access, mode) {
        (Access::Daemon(daemon), PinMode::Direct) => daemon
            .0
            .call(&format!("block/stat?arg={root}&offline=true"), &daemon.1)
            .await
            .map(drop)
            .map_err(WalkError::of_daemon),
        (Access::Daemon(daemon), PinMode::Recursive) => {
            indirect::refs(Arc::clone(daemon), root).try_for_each(|_| ready(Ok(()))).await
        }
        (Access::Node(node), PinMode::Direct) => {
            let node = Arc::clone(node).within(GoDuration::default());
            node.block(&root).await.map(drop).map_err(|error| WalkError::Failed(error.to_string()))
        }
        (Access::Node(node), PinMode::Recursive) => {
            let mut pages = stream::iter(Arc::clone(node).node()).flat_map(move |node| node.survey(root)).boxed();
            while let Some(page) = pages.try_next().await.map_err(|error| WalkError::Failed(error.to_string()))? {
                if let Some(cid) = page.missing.first() {
                    return Err(WalkError::MissingBlock(format!("{MISSING_BLOCK} {cid}")));
                }
            }
            Ok(())
        }
    }
}
