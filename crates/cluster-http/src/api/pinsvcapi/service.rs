//! Implements [`Routes`] for the Pinning Service API.

use super::answer::{self, Answer};
use super::config::PinSvcApiConfig;
use super::{list, pins};
use crate::api::common::http_api::{Access, ApiRequest, HttpApi, Parts, Routes};
use crate::api::common::table::{
    self, Found,
    Part::{Any, Is},
};
use crate::server::RequestBody;
use async_trait::async_trait;
use cluster_component::errors::StartError;
use cluster_component::rpc::Rpc;
use http::{Method, StatusCode};
use std::path::Path;

// As in the REST API: the names of the reference's handlers, in the order in which it tries them.
table::routes! {
    ListPins: GET [Is("pins")],
    AddPin: POST [Is("pins")],
    GetPin: GET [Is("pins"), Any],
    ReplacePin: POST [Is("pins"), Any],
    RemovePin: DELETE [Is("pins"), Any],
    Token: POST [Is("token")],
    Health: GET [Is("health")],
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
    fn route_name(&self, method: &Method, path: &str) -> &'static str {
        match table::find(ROUTES, method, path) {
            Found::Route(route, _) => route.name(),
            Found::Nothing | Found::MethodNotAllowed => "none",
        }
    }

    fn refusal(&self, status: StatusCode, text: &str) -> Answer {
        answer::error(status, text)
    }

    async fn answer(&self, access: &Access, path: &str, request: ApiRequest, body: RequestBody) -> Answer {
        match table::find(ROUTES, &request.method, path) {
            Found::Nothing => answer::error(StatusCode::NOT_FOUND, "not found"),
            Found::MethodNotAllowed => answer::bare(StatusCode::METHOD_NOT_ALLOWED),
            Found::Route(Route::ListPins, _) => list::list(&self.rpc, &request.query).await,
            Found::Route(Route::AddPin, _) => pins::add(&self.rpc, body).await,
            Found::Route(Route::GetPin, id) => pins::get(&self.rpc, id).await,
            Found::Route(Route::ReplacePin, id) => pins::replace(&self.rpc, id, body).await,
            Found::Route(Route::RemovePin, id) => pins::remove(&self.rpc, id).await,
            Found::Route(Route::Token, _) => token(access, &request),
            Found::Route(Route::Health, _) => answer::no_content(),
        }
    }

    fn log_listening(&self, how: &str, address: &dyn std::fmt::Display) {
        tracing::info!(target: "pinsvcapi", "PINSVCAPI ({how}): {address}");
    }
}

/// Responds with a token for the user of the request. Without a user, the response is an error.
fn token(access: &Access, request: &ApiRequest) -> Answer {
    match access.token(request.user.as_ref()) {
        Some(token) => answer::object(StatusCode::OK, &serde_json::json!({ "token": token })),
        None => answer::error(StatusCode::UNAUTHORIZED, "unauthorized"),
    }
}
