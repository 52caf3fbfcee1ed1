//! Makes the requests to routers and gateways. Only the routers in the configuration can be in any network.

use crate::swarm::pace::Pace;
use bytes::Bytes;
use cluster_transport::{Redirects, WebClient, web_tls};
use cluster_types::{Multiaddr, Networks};
use http::header::{ACCEPT, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

const REDIRECTS_MAX: usize = 5;

/// The timeout for connecting to one address.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Why a request has failed, and for how long the server has asked not to get another.
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) retry_after: Option<Duration>,
}

impl<T: ToString> From<T> for Failure {
    fn from(reason: T) -> Self {
        Self { reason: reason.to_string(), retry_after: None }
    }
}

pub(super) struct Client {
    anywhere: WebClient<Empty<Bytes>>,
    restricted: WebClient<Empty<Bytes>>,
    /// The limit of `download_max`.
    pace: Option<Arc<Pace>>,
}

impl Client {
    pub(super) fn new(networks: Networks, pace: Option<Arc<Pace>>) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        let restricted = WebClient::restricted(tcp.clone(), web_tls, move |ip| networks.allow(&Multiaddr::from(ip)));
        Self { anywhere: WebClient::new(tcp, web_tls), restricted, pace }
    }

    /// Returns the body of the answer; `None` if the server does not have or give it.
    pub(super) async fn get(&self, mut url: Url, accept: &str, is_configured: bool) -> Result<Option<Bytes>, Failure> {
        let agent = HeaderValue::from_static(concat!("ipfs-cluster-embedded/", env!("CARGO_PKG_VERSION")));
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::try_from(accept)?), (USER_AGENT, agent)]);
        let client = if is_configured { &self.anywhere } else { &self.restricted };
        let redirects = Redirects::Through { client: &self.restricted, max: REDIRECTS_MAX };
        let (head, body) = client.get(&mut url, &headers, redirects).await?.into_parts();
        match head.status {
            StatusCode::OK => self.read(body).await.map(Some),
            StatusCode::NOT_FOUND | StatusCode::GONE | StatusCode::UNAVAILABLE_FOR_LEGAL_REASONS => Ok(None),
            status => {
                let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
                Err(Failure {
                    reason: format!("the answer was {status}"),
                    retry_after: seconds.map(Duration::from_secs),
                })
            }
        }
    }

    async fn read(&self, body: hyper::body::Incoming) -> Result<Bytes, Failure> {
        let mut body = Limited::new(body, dag::BLOCK_MAX);
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            bytes.extend_from_slice(&data);
            if let Some(pace) = &self.pace {
                tokio::time::sleep_until(pace.passed(data.len())).await;
            }
        }
        Ok(bytes.into())
    }
}
