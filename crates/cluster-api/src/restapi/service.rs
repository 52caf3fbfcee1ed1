//! Implements [`Routes`] for the REST API: calls the function that answers a route.

use super::answer::{self, Answer};
use super::config::RestApiConfig;
use super::parameters::job;
use super::route::{self, Found, Route};
use super::{add, backups, bulk, changes, content, dashboard, openapi, peers, pins};
use super::{jobs, trash, users};
pub(super) use crate::common::http_api::ApiRequest;
use crate::common::http_api::{Access, HttpApi, Parts, Routes};
use crate::common::token_routes;
use async_trait::async_trait;
use cluster_component::burst::Burst;
use cluster_component::component::Adder;
use cluster_component::errors::StartError;
use cluster_component::ports::Clock;
use cluster_component::rpc::Rpc;
use cluster_http::access::{Need, Refused};
use cluster_http::server::{RequestBody, Slots};
use cluster_types::{DrainOrder, Multiaddr};
use http::header::WARNING;
use http::{HeaderValue, Method, StatusCode};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// The parts of a peer that the REST API uses.
#[derive(Clone)]
pub(super) struct RestApi {
    /// Each request gets one that calls for its user.
    pub(super) rpc: Rpc,
    pub(super) adder: Arc<dyn Adder>,
    pub(super) clock: Arc<dyn Clock>,
    /// The URL of the gateway, for links.
    pub(super) gateway_url: String,
    /// The URL of the Pinning Service API, for the dashboard.
    pub(super) pinning_url: Arc<str>,
    /// Limits the lists of CIDs that are handled at a time.
    pub(super) lists: bulk::Lists,
    /// Limits the streams of changes.
    pub(super) feeds: Slots,
    /// Limits the downloads.
    pub(super) downloads: Slots,
    /// Limits the log lines about unknown parameters.
    warned: Arc<Burst>,
}

/// Binds the listeners of the REST API. Relative paths in the configuration start from `folder`. `gateway` is the
/// address of the embedded node's gateway.
///
/// # Errors
/// When it cannot listen on an address, when a header in the configuration is invalid, or when the access log cannot be
/// written.
pub async fn bind(
    config: &RestApiConfig,
    folder: &Path,
    adder: Arc<dyn Adder>,
    gateway: Option<&Multiaddr>,
    parts: Parts,
) -> Result<HttpApi, StartError> {
    let clock = Arc::clone(&parts.clock);
    cluster_http::spool::use_folder(folder);
    let routes = RestApi {
        rpc: parts.rpc.clone(),
        adder,
        clock,
        gateway_url: dashboard::gateway_url(config, gateway),
        lists: bulk::Lists::default(),
        feeds: changes::slots(),
        pinning_url: config.pinning_url.as_str().into(),
        downloads: content::slots(),
        warned: Arc::default(),
    };
    HttpApi::bind(config, folder, routes, parts).await
}

#[async_trait]
impl Routes for RestApi {
    fn route(&self, method: &Method, path: &str) -> Option<(&'static str, Option<Need>)> {
        let Found::Route(route, _) = route::find(method, path) else { return None };
        Some((route.name(), route.need()))
    }

    fn refusal(&self, status: StatusCode, text: &str) -> Answer {
        answer::error(status, text)
    }

    async fn answer(&self, access: &Access, path: &str, mut request: ApiRequest, body: RequestBody) -> Answer {
        match route::find(&request.method, path) {
            Found::Nothing => answer::error(StatusCode::NOT_FOUND, "not found"),
            Found::MethodNotAllowed => answer::bare(StatusCode::METHOD_NOT_ALLOWED),
            Found::Route(route, argument) => {
                let rpc = match users::rpc_for(access, route, &mut request) {
                    Ok(rpc) => rpc,
                    Err(refused) => return answer::error(refused.status, refused.message),
                };
                let parameters = route.parameters();
                if let Err(invalid) = request.check(parameters) {
                    return invalid.into();
                }
                if route.reads_pinset() || !super::query::first(&request.query, "pin-update").is_empty() {
                    access.guard.await_changes().await;
                }
                let warnings = parameters.warnings(request.method.is_safe(), &request.query);
                let is_dry_run = request.is_dry_run() && !request.method.is_safe();
                let mut answer = Self { rpc, ..self.clone() }.dispatch(access, route, argument, request, body).await;
                if is_dry_run && answer.status().is_success() {
                    answer.headers_mut().insert("x-dry-run", HeaderValue::from_static("true"));
                }
                self.with_warnings(answer, route, &warnings)
            }
        }
    }

    fn log_listening(&self, how: &str, address: &dyn fmt::Display) {
        tracing::info!(target: "restapi", "RESTAPI ({how}): {address}");
    }
}

impl RestApi {
    /// Adds the warnings to the headers of the response, and logs them.
    fn with_warnings(&self, mut answer: Answer, route: Route, warnings: &[String]) -> Answer {
        for warning in warnings {
            let write = |line: fmt::Arguments<'_>| tracing::warn!(target: "restapi", "{line}");
            self.warned.log(self.clock.now(), write, format_args!("{}: {warning}", route.name()));
            // 299 is the code for any lasting warning (RFC 7234, section 5.5.7).
            if let Ok(value) = HeaderValue::try_from(format!("299 - \"{warning}\"")) {
                answer.headers_mut().append(WARNING, value);
            }
        }
        answer
    }

    async fn dispatch(
        &self,
        access: &Access,
        route: Route,
        argument: &str,
        request: ApiRequest,
        body: RequestBody,
    ) -> Answer {
        let refuse = |refused: Refused| answer::error(refused.status, refused.message);
        match route {
            Route::Backups | Route::BackupCreate | Route::BackupVerify | Route::BackupPrune | Route::BackupRestore => {
                jobs::follow(backups::begin(self, route, &request).await, &request).await
            }
            Route::Jobs => jobs::list(self).await,
            Route::JobCancel => jobs::cancel(self, argument, &request).await,
            Route::VerifyJob => jobs::detach(self, pins::verify(self, job::PIN.given(&request.query)).await).await,
            Route::BackupJob | Route::BackupVerifyJob | Route::PruneJob | Route::RestoreJob => {
                jobs::detach(self, backups::begin(self, route, &request).await).await
            }
            Route::Settings => super::settings::list(self, None).await,
            Route::Setting => super::settings::list(self, Some(argument)).await,
            Route::SettingsChange => super::settings::change(self, &request, body).await.unwrap_or_else(refuse),
            Route::Invite => super::invitations::create(self, &request).await.unwrap_or_else(refuse),
            Route::Denylist | Route::DenylistAdd | Route::DenylistRemove => {
                super::settings::denylist(self, &request, body).await.unwrap_or_else(refuse)
            }
            Route::Users => users::list(access).await.unwrap_or_else(refuse),
            Route::UserAdd | Route::UserSet => {
                users::set(access, &request, argument, body).await.unwrap_or_else(refuse)
            }
            Route::UserRemove => users::remove(access, &request, argument).await.unwrap_or_else(refuse),
            Route::Password => users::password(access, &request, body).await.unwrap_or_else(refuse),
            Route::Usage => users::usage(self).await,
            Route::Space => super::space::of_members(self).await,
            Route::Du => super::space::report(self).await,
            Route::Trash => trash::list(self, &request).await,
            Route::Restore => trash::restore(self, &request).await,
            Route::PinSet => pins::set(self, argument, &request, body).await,
            Route::CheckPinSet => pins::check_set(self, argument, &request).await,
            Route::CheckUnpin => pins::check_unpin(self, argument).await,
            Route::Id => peers::id(self).await,
            Route::Version => peers::version(self).await,
            Route::Peers => peers::list(self, &request).await,
            Route::PeerAdd => peers::add(self, body).await,
            Route::PeerRemove => peers::remove(self, argument).await,
            Route::Drain => peers::drain(self, argument, Some(DrainOrder::Drain)).await,
            Route::DrainCancel => peers::drain(self, argument, Some(DrainOrder::Cancel)).await,
            Route::DrainProgress => peers::drain(self, argument, None).await,
            Route::Graph => peers::graph(self, &request).await,
            Route::Bandwidth => peers::bandwidth(self).await,
            Route::Alerts => peers::alerts(self).await,
            Route::Metrics => peers::metrics(self, argument).await,
            Route::MetricNames => peers::metric_names(self).await,
            Route::Health => answer::no_content(),
            Route::ClusterHealth => peers::cluster_health(self).await,
            Route::Rebalance => peers::rebalance(self, &request).await,
            Route::RebalanceProgress => peers::rebalance_progress(self).await,
            Route::Ready => peers::ready(self, &access.guard).await,
            Route::Page | Route::WebUi => dashboard::file("index.html"),
            Route::DashboardFile => dashboard::file(argument),
            Route::Session => dashboard::session(self, access, &request),
            Route::Latency => peers::latency(self).await,
            Route::Indexes => peers::indexes(self).await,
            Route::Changes => changes::follow(self, access, request).await,
            Route::PinList | Route::UnpinList => bulk::change(self, request, body).await,
            Route::ApiPage => answer::page(openapi::PAGE),
            Route::OpenApi => answer::object(Ok(openapi::document())),
            Route::Content => content::download(self, argument, &request).await.unwrap_or_else(|refusal| refusal),
            Route::Ls => content::list(self, argument, &request).await.unwrap_or_else(|refusal| refusal),
            Route::Explain => pins::explain(self, argument).await,
            Route::Shards => pins::shards(self, argument, &request).await,
            Route::State => peers::state(self).await,
            Route::StateDigest => peers::state_digest(self).await,
            Route::Token => token_routes::sign(access, &request).await.unwrap_or_else(refuse),
            Route::TokenCreate => token_routes::create(access, &request).await.unwrap_or_else(refuse),
            Route::Tokens => token_routes::list(access, &request).await.unwrap_or_else(refuse),
            Route::TokenRevoke => token_routes::revoke(access, &request, argument).await.unwrap_or_else(refuse),
            Route::RepoGc => peers::repo_gc(self, &request).await,
            Route::Allocations => pins::allocations(self, &request).await,
            Route::Allocation => pins::allocation(self, argument, &request).await.unwrap_or_else(|refusal| refusal),
            Route::StatusAll => pins::status_all(self, &request).await,
            Route::Status => pins::status(self, argument, &request).await,
            Route::Recover => pins::recover(self, argument, &request).await,
            Route::Verify => jobs::follow(pins::verify(self, Some(argument)).await, &request).await,
            Route::VerifyAll => jobs::follow(pins::verify(self, None).await, &request).await,
            Route::Purge => pins::purge(self, argument, &request).await,
            Route::RecoverAll => pins::recover_all(self, &request).await,
            Route::Pin => pins::pin(self, argument, &request, body).await.unwrap_or_else(|refusal| refusal),
            Route::PinPath => pins::pin_path(self, argument, &request, body).await.unwrap_or_else(|refusal| refusal),
            Route::Unpin => pins::unpin(self, argument, body).await.unwrap_or_else(|refusal| refusal),
            Route::UnpinPath => pins::unpin_path(self, argument, body).await.unwrap_or_else(|refusal| refusal),
            Route::Add => add::add(self, request, body).await,
        }
    }
}
