//! The calls of the client, one for each route.

use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::features::{Feature, is_dry_run};
use crate::stream::{Values, values_of};
use crate::upload::Upload;
use cluster_types::bulk::LineResult;
use cluster_types::event::{Event, FeedRequest, UserEvent};
use cluster_types::integrity::{CheckedExplanation, CopyCheck};
use cluster_types::rebalance::Rebalance;
use cluster_types::{
    AddParams, Added, Alert, BandwidthByProtocol, Cid, ClusterHealth, ConnectGraph, DrainProgress, Explanation,
    GlobalPinInfo, GlobalRepoGc, Metric, PeerId, PeerInfo, Pin, PinOptions, StateDigest, StateEntry, StateInfo,
    Version, pin_query,
};
use futures::StreamExt;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The characters that are not escaped in the value of a query parameter.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The characters that are not escaped in a path.
const PATH: &AsciiSet = &QUERY.remove(b'/').remove(b':');

pub(crate) fn escape(text: &str) -> String {
    utf8_percent_encode(text, QUERY).to_string()
}

pub(crate) fn query(parameters: &[(String, String)]) -> String {
    parameters.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect::<Vec<_>>().join("&")
}

/// Escapes a path for a route. A slash at the end is removed, because the API would answer with a redirect, which this
/// client does not follow.
pub(crate) fn escape_path(path: &str) -> String {
    utf8_percent_encode(path.trim_end_matches('/'), PATH).to_string()
}

pub(crate) fn pins(path: &str) -> String {
    format!("/pins{}", escape_path(path))
}

impl Client {
    pub(crate) async fn list<T: DeserializeOwned + Send + 'static>(&self, ask: Ask) -> Result<Values<T>, ClientError> {
        values_of(self.send_whole(&ask).await?).await
    }

    /// Returns information about the peer itself.
    ///
    /// # Errors
    /// See [`ClientError`]; this is true for all calls.
    pub async fn id(&self) -> Result<PeerInfo, ClientError> {
        self.object(Ask::get("/id")).await
    }

    /// Returns the peer's version.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn version(&self) -> Result<Version, ClientError> {
        self.object(Ask::get("/version")).await
    }

    /// Returns the release of each member that answers. It is empty for a peer of the reference, and for early builds.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn releases(&self) -> Result<BTreeMap<PeerId, String>, ClientError> {
        let members: BTreeMap<PeerId, serde_json::Value> = self.object(Ask::get("/health/space")).await?;
        Ok(members.into_iter().filter_map(|(peer, it)| Some((peer, it["release"].as_str()?.to_owned()))).collect())
    }

    /// Checks whether the peer answers.
    ///
    /// # Errors
    /// When it does not.
    pub async fn health(&self) -> Result<(), ClientError> {
        self.call::<serde::de::IgnoredAny>(Ask::get("/health")).await.map(drop)
    }

    /// Returns information about each member of the cluster.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peers(&self) -> Result<Values<PeerInfo>, ClientError> {
        self.list(Ask::get("/peers")).await
    }

    /// Adds a peer to the cluster, and returns information about it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peer_add(&self, peer: &PeerId) -> Result<PeerInfo, ClientError> {
        let body = serde_json::json!({ "peer_id": peer.to_string() }).to_string();
        let content_type = Some("application/json".into());
        self.object(Ask { content_type, body: body.into(), ..Ask::post("/peers") }).await
    }

    /// Removes a peer from the cluster. A reachable peer is drained before it leaves: this call returns immediately,
    /// and [`peer_drain_progress`](Self::peer_drain_progress) reports the progress.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peer_rm(&self, peer: &PeerId) -> Result<(), ClientError> {
        self.call::<serde::de::IgnoredAny>(Ask::new(Method::DELETE, format!("/peers/{peer}"))).await.map(drop)
    }

    /// Returns the state of the whole cluster.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn cluster_health(&self) -> Result<ClusterHealth, ClientError> {
        self.object(Ask::get("/health/cluster")).await
    }

    /// Moves copies to peers with more free space. It continues after this returns; with `dry_run`, nothing is moved.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn rebalance(&self, dry_run: bool) -> Result<Rebalance, ClientError> {
        self.object(Ask::post(format!("/peers/rebalance?dry-run={dry_run}"))).await
    }

    /// Stops moving copies.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn rebalance_stop(&self) -> Result<Rebalance, ClientError> {
        self.object(Ask::post("/peers/rebalance?stop=true")).await
    }

    /// Returns the progress of the last rebalancing.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn rebalance_progress(&self) -> Result<Rebalance, ClientError> {
        self.object(Ask::get("/peers/rebalance")).await
    }

    /// Drains a peer: its content moves to other peers, and it gets no new pins.
    /// [`peer_drain_progress`](Self::peer_drain_progress) reports when that is done.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peer_drain(&self, peer: &PeerId) -> Result<DrainProgress, ClientError> {
        self.object(Ask::post(format!("/peers/{peer}/drain"))).await
    }

    /// Stops draining a peer.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peer_drain_cancel(&self, peer: &PeerId) -> Result<DrainProgress, ClientError> {
        self.object(Ask::new(Method::DELETE, format!("/peers/{peer}/drain"))).await
    }

    /// Returns the drain progress of a peer.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peer_drain_progress(&self, peer: &PeerId) -> Result<DrainProgress, ClientError> {
        self.object(Ask::get(format!("/peers/{peer}/drain"))).await
    }

    /// Returns which peers are connected to each other.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn connect_graph(&self) -> Result<ConnectGraph, ClientError> {
        self.object(Ask::get("/health/graph")).await
    }

    /// Returns the traffic of the peer, by protocol.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn bandwidth(&self) -> Result<BandwidthByProtocol, ClientError> {
        let traffic: Option<BandwidthByProtocol> = self.object(Ask::get("/health/bandwidth")).await?;
        Ok(traffic.unwrap_or_default())
    }

    /// Pins a CID.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn pin(&self, cid: &Cid, options: &PinOptions) -> Result<Pin, ClientError> {
        self.object(Ask::post(format!("/pins/{cid}?{}", pin_query::options_to_query(options)))).await
    }

    /// Resolves a path such as `/ipfs/<cid>/a`, and pins its CID.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn pin_path(&self, path: &str, options: &PinOptions) -> Result<Pin, ClientError> {
        self.object(Ask::post(format!("{}?{}", pins(path), pin_query::options_to_query(options)))).await
    }

    /// Unpins a CID, and returns the pin that was removed.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn unpin(&self, cid: &Cid) -> Result<Pin, ClientError> {
        self.object(Ask::new(Method::DELETE, format!("/pins/{cid}"))).await
    }

    /// Resolves a path, and unpins its CID.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn unpin_path(&self, path: &str) -> Result<Pin, ClientError> {
        self.object(Ask::new(Method::DELETE, pins(path))).await
    }

    /// Fails if [`unpin`](Self::unpin) would, and changes nothing. Returns the pin.
    ///
    /// # Errors
    /// See [`ClientError`]. The code is also 404 if the peer has no such check.
    pub async fn check_unpin(&self, cid: &Cid) -> Result<Pin, ClientError> {
        self.object(Ask::get(format!("/allocations/{cid}/unpin/check"))).await
    }

    /// Returns a pin of the pinset.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn allocation(&self, cid: &Cid) -> Result<Pin, ClientError> {
        self.object(Ask::get(format!("/allocations/{cid}"))).await
    }

    /// Returns a pin with its requests. From a peer of the reference or of an earlier version, it is plain.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn requests(&self, cid: &Cid) -> Result<StateEntry, ClientError> {
        self.object(Ask::get(format!("/allocations/{cid}?requests=true"))).await
    }

    /// Returns the pins of the shards of a root. Content that is not sharded has none.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn shards(&self, root: &Cid) -> Result<Values<Pin>, ClientError> {
        self.list(Ask::get(format!("/allocations/{root}/shards"))).await
    }

    /// Returns all pins of some types. `filter` holds the names of the types, separated by commas; if it is empty, all
    /// pins are returned.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn allocations(&self, filter: &str) -> Result<Values<Pin>, ClientError> {
        self.list(Ask::get(format!("/allocations?filter={}", escape(filter)))).await
    }

    /// Returns all pins with their requests. From a peer of the reference or of an earlier version, all are plain.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn export(&self) -> Result<Values<StateEntry>, ClientError> {
        self.list(Ask::get("/allocations?requests=true".to_owned())).await
    }

    /// As [`export`](Self::export), once the peer has the changes that it has missed.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn export_current(&self) -> Result<Values<StateEntry>, ClientError> {
        self.list(Ask::get("/allocations?requests=true&current=true".to_owned())).await
    }

    /// As [`allocations`](Self::allocations), but only pins with this name. For `how`, see
    /// [`NameFilter::new`](cluster_types::NameFilter::new). A peer of the reference ignores both, and returns all pins.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn allocations_named(&self, filter: &str, name: &str, how: &str) -> Result<Values<Pin>, ClientError> {
        let (filter, name, how) = (escape(filter), escape(name), escape(how));
        self.list(Ask::get(format!("/allocations?filter={filter}&name={name}&match={how}"))).await
    }

    /// Returns the status of a pin at all peers, or with `local` only at the peer that answers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn status(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo, ClientError> {
        self.object(Ask::get(format!("/pins/{cid}?local={local}"))).await
    }

    /// Returns the status of the pins in `cids`, or if it is empty, of all pins that match the filter. The filter is a
    /// comma-separated list of statuses; an empty filter matches all pins.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn status_all(
        &self,
        filter: &str,
        cids: &[Cid],
        local: bool,
    ) -> Result<Values<GlobalPinInfo>, ClientError> {
        let cids: Vec<String> = cids.iter().map(ToString::to_string).collect();
        let (filter, cids) = (escape(filter), escape(&cids.join(",")));
        self.list(Ask::get(format!("/pins?local={local}&filter={filter}&cids={cids}"))).await
    }

    /// Retries a pin on the peers where it failed.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn recover(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo, ClientError> {
        self.object(Ask::post(format!("/pins/{cid}/recover?local={local}"))).await
    }

    /// Retries all failed pins, and returns those that were queued.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn recover_all(&self, local: bool) -> Result<Values<GlobalPinInfo>, ClientError> {
        self.list(Ask::post(format!("/pins/recover?local={local}"))).await
    }

    /// Collects the garbage of the IPFS daemons.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc, ClientError> {
        self.object(Ask::post(format!("/ipfs/gc?local={local}"))).await
    }

    /// Returns the names of all metrics.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn metric_names(&self) -> Result<Vec<String>, ClientError> {
        self.object(Ask::get("/monitor/metrics")).await
    }

    /// Returns the valid metrics with this name.
    ///
    /// # Errors
    /// See [`ClientError`]. An empty name is an error too.
    pub async fn metrics(&self, name: &str) -> Result<Vec<Metric>, ClientError> {
        if name.is_empty() {
            return Err(ClientError::Local("bad metric name".into()));
        }
        self.object(Ask::get(format!("/monitor/metrics/{}", utf8_percent_encode(name, PATH)))).await
    }

    /// Returns the status of a pin, the reason for it, and what the user can do.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn explain(&self, cid: &Cid) -> Result<Explanation, ClientError> {
        Ok(self.explain_with_checks(cid).await?.explanation)
    }

    /// As [`explain`](Self::explain), with the time at which each peer last checked its copy.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn explain_with_checks(&self, cid: &Cid) -> Result<CheckedExplanation, ClientError> {
        self.object(Ask::get(format!("/pins/{cid}/explain"))).await
    }

    /// Has the peers read, hash and repair their copies of a pin, or of all pins. Dropping the list ends the checks.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn verify(&self, cid: Option<&Cid>) -> Result<Values<CopyCheck>, ClientError> {
        self.list(Ask::post(cid.map_or("/health/verify".into(), |cid| format!("/pins/{cid}/verify")))).await
    }

    /// Returns the size of the peer's pinset and of its history.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn state_info(&self) -> Result<StateInfo, ClientError> {
        self.object(Ask::get("/state")).await
    }

    /// Returns the digest of the peer's pinset. Peers with equal pinsets have equal digests.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn state_digest(&self) -> Result<StateDigest, ClientError> {
        self.object(Ask::get("/state/digest")).await
    }

    /// Returns the alerts about failing peers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn alerts(&self) -> Result<Vec<Alert>, ClientError> {
        self.object(Ask::get("/health/alerts")).await
    }

    /// Adds content. The stream reports progress. The content is pinned only if the stream ends without an error.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn add(&self, upload: Upload, params: &AddParams) -> Result<Values<Added>, ClientError> {
        let params = AddParams { stream_channels: true, ..params.clone() };
        let mut ask = Ask::post(format!("/add?{}", pin_query::add_params_to_query(&params)));
        ask.content_type = Some(upload.content_type());
        ask.upload_bytes = Some(upload.size());
        let upload = upload.for_one_add();
        let values = self.stream(ask, &|| Box::pin(std::future::ready(upload.body()))).await;
        let values = values.map_err(|told| upload.cause(told))?;
        Ok(values.map(move |value| value.map_err(|told| upload.cause(told))).boxed())
    }

    /// Pins each line of a list: CIDs, CSV with a header, or JSON lines. Options in a line replace these.
    ///
    /// # Errors
    /// See [`ClientError`]. Errors of single lines are in their results.
    pub async fn pin_list(&self, list: Vec<u8>, options: &PinOptions) -> Result<Values<LineResult>, ClientError> {
        self.list(Ask { body: list.into(), ..Ask::post(format!("/pins?{}", pin_query::options_to_query(options))) })
            .await
    }

    /// As [`pin_list`](Self::pin_list), but a pin that exists only gets a longer life, more copies or a greater depth.
    ///
    /// # Errors
    /// See [`ClientError`]. A peer that cannot do this does not get the list.
    pub async fn extend_pins(&self, list: Vec<u8>, options: &PinOptions) -> Result<Values<LineResult>, ClientError> {
        let ask = Ask::post(format!("/pins?extend=true&{}", pin_query::options_to_query(options)));
        self.list(Ask { body: list.into(), ..ask }.needing(Feature::Extend)).await
    }

    /// Unpins each line of a list.
    ///
    /// # Errors
    /// See [`ClientError`]. Errors of single lines are in their results.
    pub async fn unpin_list(&self, list: Vec<u8>) -> Result<Values<LineResult>, ClientError> {
        self.list(Ask { body: list.into(), ..Ask::new(Method::DELETE, "/pins") }).await
    }

    /// Returns what [`unpin_list`](Self::unpin_list) would, and removes nothing.
    ///
    /// # Errors
    /// See [`ClientError`]. A peer without dry runs does not get the list.
    pub async fn unpin_list_dry_run(&self, list: Vec<u8>) -> Result<Values<LineResult>, ClientError> {
        let ask = Ask { body: list.into(), ..Ask::new(Method::DELETE, "/pins?dry-run=true") };
        let response = self.send_whole(&ask.needing(Feature::DryRun)).await?;
        if response.status().is_success() && !is_dry_run(response.headers()) {
            let text = "an older peer behind the same address has ignored the dry run, and can have removed pins: \
                        see `pin trash`";
            return Err(ClientError::Answer(text.into()));
        }
        values_of(response).await
    }

    /// Follows the change feed. The first event is a heartbeat. The stream ends when the peer stops.
    ///
    /// # Errors
    /// See [`ClientError`]. The code is 410 if the cursor is too old, or another peer's.
    pub async fn changes(&self, request: &FeedRequest) -> Result<Values<Event>, ClientError> {
        self.feed(request).await
    }

    /// As [`changes`](Self::changes), with the user, the token and the owner of each event.
    ///
    /// # Errors
    /// As there.
    pub async fn changes_with_users(&self, request: &FeedRequest) -> Result<Values<UserEvent>, ClientError> {
        self.feed(request).await
    }

    async fn feed<T: DeserializeOwned + Send + 'static>(
        &self,
        request: &FeedRequest,
    ) -> Result<Values<T>, ClientError> {
        let kinds: Vec<_> = request.kinds.iter().map(|kind| kind.as_str()).collect();
        let (cursor, cid) = (
            request.cursor.map(String::from).unwrap_or_default(),
            request.cid.map(|cid| cid.to_string()).unwrap_or_default(),
        );
        self.list(Ask::get(format!(
            "/changes?cursor={cursor}&last={}&events={}&cid={cid}",
            request.last,
            kinds.join(",")
        )))
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailing_slash_is_removed_from_a_path() {
        assert_eq!(pins("/ipns/example.org/a b/"), "/pins/ipns/example.org/a%20b");
        assert_eq!(pins("/ipns/example.org"), "/pins/ipns/example.org");
    }
}
