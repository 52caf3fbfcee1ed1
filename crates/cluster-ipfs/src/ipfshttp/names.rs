//! Resolves paths. For a followed name, it also finds out which IPNS records lead to the content.

use super::blocks::{BOUNDARY, end, head};
use super::{IpfsHttp, escape};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster_component::content::{NameTarget, rooted};
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::follow::{Edition, Rank};
use cluster_types::{Cid, IpfsPath, Timestamp, peer_id};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use serde::Deserialize;
use std::time::Duration;

#[derive(Deserialize)]
struct PathAnswer {
    #[serde(rename = "Path")]
    path: String,
}

#[derive(Deserialize)]
struct RoutingAnswer {
    /// The record, in base64.
    #[serde(rename = "Extra")]
    record: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectAnswer {
    entry: Record,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    value: String,
    sequence: u64,
    validity: Timestamp,
}

impl IpfsHttp {
    pub(super) async fn resolve_path(&self, path: &str) -> Result<Cid, ConnectorError> {
        let path = IpfsPath::parse_lenient(path).map_err(|e| ConnectorError::Invalid(e.to_string()))?;
        if let Some(cid) = path.bare_cid() {
            return Ok(cid);
        }
        let resolved = self.target(&format!("resolve?arg={}", escape(path.as_str()))).await?;
        let text = || ConnectorError::Unavailable(format!("{path} resolves to {resolved}, which is mutable"));
        resolved.root().ok_or_else(text)
    }

    pub(super) async fn resolve_by_records(&self, path: &str) -> Result<(Cid, Vec<Edition>), ConnectorError> {
        let path = IpfsPath::parse_lenient(path).map_err(|e| ConnectorError::Invalid(e.to_string()))?;
        let editions = &Mutex::new(Vec::new());
        let lookup = |name: String| async move {
            let argument = escape(&format!("/ipns/{name}")).to_string();
            // Also for an IPNS name, because only this request obeys the daemon's denylists.
            let mut path = self.target(&format!("name/resolve?arg={argument}&recursive=false")).await?;
            if let Ok(key) = peer_id::parse(&name) {
                let mut rank = None;
                // The first answer can be from a cache, and so from another record.
                if let Some(record) = self.record(&argument).await? {
                    path = parse(&record.value)?;
                    rank = Some(Rank { sequence: record.sequence, expires: record.validity });
                }
                editions.lock().push(Edition { key, value: path.clone(), rank });
            }
            Ok(NameTarget { path, ttl: Duration::ZERO, record: None })
        };
        let path = rooted(&path, lookup).await?;
        let cid = self.resolve_path(format!("/ipfs/{}/{}", path.root, path.names).trim_end_matches('/')).await?;
        Ok((cid, editions.lock().clone()))
    }

    async fn target(&self, call: &str) -> Result<IpfsPath, ConnectorError> {
        let answer: PathAnswer = Self::read("resolve", &self.daemon.call(call, self.timeout()).await?)?;
        parse(&answer.path)
    }

    /// The best record of a name, which the daemon has verified. `None` if it refuses to show one, as when it is offline.
    async fn record(&self, name: &str) -> Result<Option<Record>, ConnectorError> {
        let record = async {
            let found = self.daemon.call(&format!("routing/get?arg={name}"), self.timeout()).await?;
            let RoutingAnswer { record } = Self::read("routing/get", &found)?;
            let record =
                STANDARD.decode(record).map_err(|e| ConnectorError::Unavailable(format!("routing/get: {e}")))?;
            let form = Bytes::from([&head("record")[..], &record, b"\r\n", &end()].concat());
            let form = Full::new(form).map_err(|never| match never {}).boxed_unsync();
            let inspect =
                async { self.daemon.send_form("name/inspect?dump=false", BOUNDARY, form).await?.next().await };
            Ok::<_, ConnectorError>(self.unless_halted(inspect).await??.map(|InspectAnswer { entry }| entry))
        };
        match record.await {
            Err(error) if error.refusal().is_some_and(|cause| cause != RefusalCause::Transient) => Ok(None),
            result => result,
        }
    }
}

fn parse(path: &str) -> Result<IpfsPath, ConnectorError> {
    path.parse().map_err(|e| ConnectorError::Unavailable(format!("{e}")))
}
