//! Lets `object_store` send its requests with our HTTP client, and so with our certificates and proxies.

use crate::bucket::OBJECT_BYTES_MAX;
use async_trait::async_trait;
use cluster_component::errors::root_cause;
use cluster_transport::{WebClient, web_tls};
use http_body_util::{BodyExt, Limited};
use hyper_util::client::legacy::connect::HttpConnector as Tcp;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use std::fmt;
use std::time::Duration;
use tokio::time::timeout;

const CONNECT_MAX: Duration = Duration::from_secs(10);

/// How long a server can be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// An upload gets as much more time as it takes at this rate.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;

#[derive(Debug)]
pub(super) struct Connector;

struct Service(WebClient<HttpRequestBody>);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut tcp = Tcp::new();
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        tcp.set_nodelay(true);
        Ok(HttpClient::new(Service(WebClient::new(tcp, web_tls))))
    }
}

#[async_trait]
impl HttpService for Service {
    /// Reads the whole body, so that the library's retries also cover a body that breaks off.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = SILENCE_MAX + Duration::from_secs(request.body().content_length() as u64 / BYTES_PER_SECOND_MIN);
        let silent = |_| failed("the server does not answer".into());
        let response = timeout(limit, self.0.request(request)).await.map_err(silent)?;
        let (head, body) = response.map_err(|error| failed(root_cause(&error)))?.into_parts();
        let mut body = Limited::new(body, OBJECT_BYTES_MAX);
        let mut bytes = Vec::new();
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await.map_err(silent)? {
            if let Ok(data) = frame.map_err(|error| failed(error.to_string()))?.into_data() {
                bytes.extend_from_slice(&data);
            }
        }
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Service")
    }
}

/// The library always retries this kind. All our requests can be repeated.
fn failed(reason: String) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Request, reason.into())
}
