//! Implements [`Routes`] for the Pinning Service API.

use super::answer::{self, Answer};
use super::config::PinSvcApiConfig;
use super::{list, pins};
use crate::common::http_api::{Access, ApiRequest, HttpApi, Parts, Routes};
use crate::common::table::{
    self, Found,
    Part::{Any, Is},
};
use crate::common::token_routes;
use async_trait::async_trait;
use cluster_component::errors::StartError;
use cluster_component::ports::Clock;
use std::sync::Arc;

use cluster_http::access::{Need, Refused};
use cluster_http::server::RequestBody;
use cluster_types::Owner;
use http::{Method, StatusCode};
use std::path::Path;

// As in the REST API: the names of the reference's handlers, in the order in which it tries them. No route has a dry
// run. The parameters of a list are those of the specification, and `query.rs` reads them.
table::routes! {
    TokenCreate: POST [Is("tokens")] READ_OWN takes [token_routes::PARAMETERS],
    Tokens: GET [Is("tokens")] READ_OWN,
    TokenRevoke: DELETE [Is("tokens"), Any] READ_OWN,
    ListPins: GET [Is("pins")] READ_OWN,
    AddPin: POST [Is("pins")] PIN_OWN,
    GetPin: GET [Is("pins"), Any] READ_OWN,
    ReplacePin: POST [Is("pins"), Any] PIN_OWN,
    RemovePin: DELETE [Is("pins"), Any] PIN_OWN,
    Token: POST [Is("token")] READ_OWN,
    Health: GET [Is("health")] ANYONE,
}

struct PinningService {
    clock: Arc<dyn Clock>,
}

/// All routes: the method, the path with `{id}` for its variable part, and what it requires of a user.
pub fn routes() -> impl Iterator<Item = (Method, String, Option<Need>)> {
    let text = |part: &table::Part| if let Is(word) = part { format!("/{word}") } else { "/{id}".into() };
    ROUTES.iter().map(move |(method, parts, route)| (method.clone(), parts.iter().map(text).collect(), route.need()))
}

/// Binds the listeners of this API. Relative paths in the configuration start from `folder`.
///
/// # Errors
/// When it cannot listen on an address, when a header in the configuration is invalid, or when the access log cannot be
/// written.
pub async fn bind(config: &PinSvcApiConfig, folder: &Path, parts: Parts) -> Result<HttpApi, StartError> {
    HttpApi::bind(config, folder, PinningService { clock: Arc::clone(&parts.clock) }, parts).await
}

#[async_trait]
impl Routes for PinningService {
    fn route(&self, method: &Method, path: &str) -> Option<(&'static str, Option<Need>)> {
        let Found::Route(route, _) = table::find(ROUTES, method, path) else { return None };
        Some((route.name(), route.need()))
    }

    fn refusal(&self, status: StatusCode, text: &str) -> Answer {
        answer::error(status, text)
    }

    async fn answer(&self, access: &Access, path: &str, request: ApiRequest, body: RequestBody) -> Answer {
        let refuse = |refused: Refused| answer::error(refused.status, refused.message);
        let rpc = access.guard.rpc_for(request.user.as_ref());
        let caller = request.user.as_ref().map_or(Owner::SHARED, |user| Owner::user(&user.name));
        let (route, id) = match table::find(ROUTES, &request.method, path) {
            Found::Nothing => return answer::error(StatusCode::NOT_FOUND, "not found"),
            Found::MethodNotAllowed => return answer::bare(StatusCode::METHOD_NOT_ALLOWED),
            Found::Route(route, id) => (route, id),
        };
        if let Err(invalid) = request.check(route.parameters()) {
            return answer::error(StatusCode::BAD_REQUEST, invalid.0);
        }
        if let Err(text) = cluster_http::query::refuse_owner(&request.query) {
            return answer::error(StatusCode::BAD_REQUEST, text);
        }
        if matches!(route, Route::ListPins | Route::GetPin | Route::ReplacePin | Route::RemovePin) {
            access.guard.await_changes().await;
        }
        match route {
            Route::ListPins => list::list(&rpc, &caller, &request.query).await,
            Route::AddPin => pins::add(&rpc, &caller, body).await,
            Route::GetPin => pins::get(&rpc, &caller, id).await,
            Route::ReplacePin => pins::replace(&rpc, &*self.clock, &caller, id, body).await,
            Route::RemovePin => pins::remove(&rpc, &*self.clock, &caller, id).await,
            Route::Token => token_routes::sign(access, &request).await.unwrap_or_else(refuse),
            Route::TokenCreate => token_routes::create(access, &request).await.unwrap_or_else(refuse),
            Route::Tokens => token_routes::list(access, &request).await.unwrap_or_else(refuse),
            Route::TokenRevoke => token_routes::revoke(access, &request, id).await.unwrap_or_else(refuse),
            Route::Health => answer::no_content(),
        }
    }

    fn log_listening(&self, how: &str, address: &dyn std::fmt::Display) {
        tracing::info!(target: "pinsvcapi", "PINSVCAPI ({how}): {address}");
    }
}
