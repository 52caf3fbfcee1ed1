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
use cluster_component::rpc::Rpc;
use cluster_http::server::RequestBody;
use cluster_types::Owner;
use cluster_types::access::Role;
use http::{Method, StatusCode};
use std::path::Path;

// As in the REST API: the names of the reference's handlers, in the order in which it tries them.
table::routes! {
    TokenCreate: POST [Is("tokens")] READ,
    Tokens: GET [Is("tokens")] READ,
    TokenRevoke: DELETE [Is("tokens"), Any] READ,
    ListPins: GET [Is("pins")] READ,
    AddPin: POST [Is("pins")] PIN,
    GetPin: GET [Is("pins"), Any] READ,
    ReplacePin: POST [Is("pins"), Any] PIN,
    RemovePin: DELETE [Is("pins"), Any] PIN,
    Token: POST [Is("token")] READ,
    Health: GET [Is("health")] ANYONE,
}

/// The parts of a peer that this API uses.
struct PinningService {
    rpc: Rpc,
}

/// Binds the listeners of this API. Relative paths in the configuration start from `folder`.
///
/// # Errors
/// When it cannot listen on an address, when a header in the configuration is invalid, or when the access log cannot be
/// written.
pub async fn bind(config: &PinSvcApiConfig, folder: &Path, parts: Parts) -> Result<HttpApi, StartError> {
    HttpApi::bind(config, folder, PinningService { rpc: parts.rpc.clone() }, parts).await
}

#[async_trait]
impl Routes for PinningService {
    fn route(&self, method: &Method, path: &str) -> Option<(&'static str, Option<Role>)> {
        let Found::Route(route, _) = table::find(ROUTES, method, path) else { return None };
        Some((route.name(), route.role()))
    }

    fn refusal(&self, status: StatusCode, text: &str) -> Answer {
        answer::error(status, text)
    }

    async fn answer(&self, access: &Access, path: &str, request: ApiRequest, body: RequestBody) -> Answer {
        let refuse = |(status, text): (_, String)| self.refusal(status, &text);
        let caller = request.user.as_ref().map_or(Owner::SHARED, |user| Owner::user(&user.name));
        match table::find(ROUTES, &request.method, path) {
            Found::Nothing => answer::error(StatusCode::NOT_FOUND, "not found"),
            Found::MethodNotAllowed => answer::bare(StatusCode::METHOD_NOT_ALLOWED),
            Found::Route(Route::ListPins, _) => list::list(&self.rpc, &caller, &request.query).await,
            Found::Route(Route::AddPin, _) => pins::add(&self.rpc, &caller, body).await,
            Found::Route(Route::GetPin, id) => pins::get(&self.rpc, &caller, id).await,
            Found::Route(Route::ReplacePin, id) => pins::replace(&self.rpc, &caller, id, body).await,
            Found::Route(Route::RemovePin, id) => pins::remove(&self.rpc, &caller, id).await,
            Found::Route(Route::Token, _) => token_routes::sign(access, &request).unwrap_or_else(refuse),
            Found::Route(Route::TokenCreate, _) => token_routes::create(access, &request).unwrap_or_else(refuse),
            Found::Route(Route::Tokens, _) => token_routes::list(access, &request).unwrap_or_else(refuse),
            Found::Route(Route::TokenRevoke, id) => token_routes::revoke(access, &request, id).unwrap_or_else(refuse),
            Found::Route(Route::Health, _) => answer::no_content(),
        }
    }

    fn log_listening(&self, how: &str, address: &dyn std::fmt::Display) {
        tracing::info!(target: "pinsvcapi", "PINSVCAPI ({how}): {address}");
    }
}
