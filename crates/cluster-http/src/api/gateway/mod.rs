//! The gateway: read-only access to content over HTTP, with the same responses as Kubo's gateway under `/ipfs/`.
//!
//! Reading order: `ask` (parses a request), `serve` (makes the response), `answer` (headers and errors), `listing`
//! (directories as pages), `media` (content types). Not supported: names (`/ipns/`) and subdomains.

mod answer;
mod ask;
mod listing;
mod media;
mod serve;

use crate::server::{self, AccessLog, Handler, Journal, Limits, Listeners, LogName, RequestBody};
use answer::{Answer, moved, with_cors};
use ask::Reading;
use async_trait::async_trait;
use cluster_component::component::{Api, Component};
use cluster_component::content::Content;
use cluster_component::errors::StartError;
use cluster_component::metrics::Metrics;
use cluster_component::tasks::TaskScope;
use cluster_component::trace::Tracer;
use cluster_types::Multiaddr;
use http::{Request, Response};
use std::fmt;
use std::sync::Arc;

/// The maximum number of connections. Each holds about one block that waits to be sent: 0.8 MiB with blocks of the
/// usual size.
const CONNECTIONS_MAX: usize = 1_024;

/// The name of the gateway's route in the request metrics.
const ROUTE: &str = "gateway/ipfs";

/// The gateway.
pub struct Gateway {
    listeners: Listeners,
    handler: Arc<GatewayHandler>,
}

struct GatewayHandler {
    content: Arc<dyn Content>,
    journal: Journal,
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("addresses", &self.listeners.addresses()).finish_non_exhaustive()
    }
}

impl Gateway {
    /// Binds the listener. Requests are answered after the start; until then, connections wait. Each is counted, and
    /// reported to the tracer.
    ///
    /// # Errors
    /// When it cannot listen on the address.
    pub async fn bind(
        address: &Multiaddr,
        content: Arc<dyn Content>,
        metrics: Arc<Metrics>,
        tracer: Tracer,
    ) -> Result<Self, StartError> {
        let failed = |e: server::ListenError| StartError {
            component: "embedded",
            reason: format!("cannot start the gateway (ipfs_connector.embedded.gateway_multiaddress): {e}"),
        };
        Ok(Self {
            listeners: Listeners::bind(std::slice::from_ref(address)).await.map_err(failed)?,
            handler: Arc::new(GatewayHandler {
                content,
                journal: Journal::new(AccessLog::to_log(LogName::Gateway), metrics, tracer),
            }),
        })
    }
}

#[async_trait]
impl Component for Gateway {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        for listener in self.listeners.take() {
            tracing::info!("gateway: {}", listener.address());
            let limits = Limits { connections: CONNECTIONS_MAX, ..Limits::default() };
            server::serve(listener, limits, Arc::clone(&self.handler), tasks);
        }
        Ok(())
    }

    async fn shutdown(&self) {
        drop(self.listeners.take());
    }
}

impl Api for Gateway {
    fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.listeners.addresses().to_vec()
    }
}

impl Handler for GatewayHandler {
    async fn handle(self: Arc<Self>, from: Arc<str>, request: Request<RequestBody>) -> Answer {
        let answer = async |request| with_cors(self.answer(&request).await);
        self.journal.follow(from, ROUTE, request, answer).await
    }
}

impl GatewayHandler {
    async fn answer(&self, request: &Request<RequestBody>) -> Answer {
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or(""));
        let answered = match ask::read(request.method(), path, query, request.headers()) {
            Ok(Reading::Ask(ask)) => serve::answer(&self.content, request.method(), &ask).await,
            Ok(Reading::Elsewhere(to)) => Ok(moved(&to)),
            Ok(Reading::Preflight) => Ok(Response::new(server::empty())),
            Err(refusal) => Err(refusal),
        };
        answered.unwrap_or_else(answer::Refusal::answer)
    }
}
