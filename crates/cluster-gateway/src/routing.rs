//! Answers the [Delegated Routing API](https://specs.ipfs.tech/routing/http-routing-v1/) for the content of the cluster, so
//! that a client needs no other router.

use super::answer::{Answer, Refusal, set};
use super::site;
use cluster_component::content::{Content, Providers};
use cluster_component::errors::ConnectorError;
use cluster_http::server::{buffered, empty};
use cluster_types::{Cid, peer_id};
use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use serde::Serialize;

/// What the paths of this API begin with.
pub(super) const PREFIX: &str = "/routing/v1/";

/// The most providers of an answer. As in the specification.
const PROVIDERS_MAX: usize = 100;

const BITSWAP: &str = "transport-bitswap";
const GATEWAY: &str = "transport-ipfs-gateway-http";

/// A request of this API.
pub(super) enum Question {
    Providers(Cid),
    Record(String),
    Preflight,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    schema: &'static str,
    #[serde(rename = "ID")]
    id: String,
    addrs: Vec<String>,
    protocols: Vec<&'static str>,
}

impl Question {
    /// Reads the path after [`PREFIX`].
    pub(super) fn read(method: &Method, path: &str) -> Result<Self, Refusal> {
        let invalid = |text: &str| Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, text);
        match (method, path.split_once('/')) {
            (&Method::OPTIONS, _) => Ok(Self::Preflight),
            (&Method::GET | &Method::HEAD, Some(("providers", cid))) => {
                cid.parse().map(Self::Providers).map_err(|_| invalid("invalid CID after /routing/v1/providers/"))
            }
            (&Method::GET | &Method::HEAD, Some(("ipns", name))) => peer_id::parse(name)
                .map(|_| Self::Record(name.to_owned()))
                .map_err(|_| invalid("invalid IPNS name after /routing/v1/ipns/")),
            _ => Err(Refusal::new(
                StatusCode::NOT_IMPLEMENTED,
                "this router answers only GET /routing/v1/providers/<CID> and GET /routing/v1/ipns/<name>",
            )),
        }
    }

    /// The path of the content that it is about.
    pub(super) fn path(&self) -> Option<String> {
        match self {
            Self::Providers(cid) => Some(format!("/ipfs/{cid}")),
            Self::Record(name) => Some(format!("/ipns/{name}")),
            Self::Preflight => None,
        }
    }

    pub(super) async fn answer(self, content: &dyn Content, request: &Parts) -> Result<Answer, Refusal> {
        let failed = |error: ConnectorError| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
        let (body, media, seconds) = match self {
            Self::Preflight => return Ok(Response::new(empty())),
            Self::Providers(cid) => {
                let own = site::own_address(&request.uri, &request.headers);
                let records = records(content.providers(&cid).await.map_err(failed)?, own);
                let seconds = if records.is_empty() { 15 } else { 300 };
                (serde_json::json!({ "Providers": records }).to_string().into(), "application/json", seconds)
            }
            Self::Record(name) => match content.lookup(name).await.map(|target| (target.record, target.ttl)) {
                Ok((Some(record), ttl)) => (record, "application/vnd.ipfs.ipns-record", ttl.as_secs()),
                // By the specification, any other content type means that there is no record.
                _ => ("no record was found\n".into(), "text/plain; charset=utf-8", 15),
            },
        };
        let mut response = Response::new(if request.method == Method::HEAD { empty() } else { buffered(body) });
        let headers = response.headers_mut();
        set(headers, header::CACHE_CONTROL, &format!("public, max-age={seconds}"));
        set(headers, header::CONTENT_TYPE, media);
        // The address of this gateway comes from the request.
        set(headers, header::VARY, "Accept, X-Forwarded-Host, X-Forwarded-Proto");
        set(headers, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        Ok(response)
    }
}

/// This gateway comes first. Clients keep one record per ID, so its record includes its node.
fn records(providers: Providers, own_address: Option<String>) -> Vec<Record> {
    let record = |id, addrs, protocol| Record { schema: "peer", id, addrs, protocols: vec![protocol] };
    let own = providers.gateway.zip(own_address).map(|(id, address)| record(id.to_string(), vec![address], GATEWAY));
    let mut records = Vec::from_iter(own);
    for (id, addresses) in providers.nodes {
        let node = record(id.to_string(), addresses.iter().map(ToString::to_string).collect(), BITSWAP);
        match records.iter_mut().find(|known| known.id == node.id) {
            Some(known) if known.protocols.contains(&BITSWAP) => {}
            Some(known) => {
                known.addrs.extend(node.addrs);
                known.protocols.push(BITSWAP);
            }
            None => records.push(node),
        }
    }
    records.truncate(PROVIDERS_MAX);
    records
}
