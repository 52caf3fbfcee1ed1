//! Routes about the users of the cluster, and the choice of whose pins a request is about.

use super::answer::{self, Answer};
use super::route::Route;
use super::service::{ApiRequest, RestApi};
use crate::common::http_api::Access;
use cluster_component::rpc::{Accounts, Caller, Rpc, Target};
use cluster_http::access::{Refused, User};
use cluster_http::query::is_owner;
use cluster_http::server::RequestBody;
use cluster_types::Owner;
use cluster_types::user::{UserChange, UserInfo, check_name};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use serde::de::DeserializeOwned;

/// The largest body. It has room for the longest password.
const BODY_MAX: usize = 8 << 10;

/// The calls of a request. Takes `owner` out of its query: with that, anybody who can see all pins gets a tenant's view.
pub(super) fn rpc_for(access: &Access, route: Route, request: &mut ApiRequest) -> Result<Rpc, Refused> {
    let user = request.user.as_ref();
    let rpc = access.guard.rpc_for(request.user.as_ref());
    let owners: Vec<_> = request.query.extract_if(.., |(key, _)| is_owner(key) && route.takes_owner()).collect();
    let Some((_, name)) = owners.first() else { return Ok(rpc) };
    check_name(name).map_err(|text| invalid(format!("owner: {text}")))?;
    if user.is_some_and(|user| user.is_tenant && user.name != *name) {
        return Err(Refused::new(StatusCode::FORBIDDEN, "forbidden: a tenant cannot choose another owner"));
    }
    Ok(rpc.acting_for(Caller { tenant: Some(Owner::user(name)), ..user.map(User::caller).unwrap_or_default() }))
}

pub(super) async fn list(access: &Access) -> Result<Answer, Refused> {
    Ok(answer::object(Ok(access.guard.list_users().await?)))
}

/// Adds a user with `POST`, and otherwise changes one.
pub(super) async fn set(
    access: &Access,
    request: &ApiRequest,
    name: &str,
    body: RequestBody,
) -> Result<Answer, Refused> {
    let by = request.user.as_ref();
    let change: UserChange = read(request, body, BODY_MAX).await?;
    let (user, unreached) = match request.method {
        Method::POST => access.guard.add_user(by, name, &change).await?,
        _ => access.guard.change_user(by, name, &change).await?,
    };
    Ok(unreached.warn(changed(by, &user, change.password.is_some())))
}

pub(super) async fn password(access: &Access, request: &ApiRequest, body: RequestBody) -> Result<Answer, Refused> {
    let by = request.user.as_ref();
    let mut change: UserChange = read(request, body, BODY_MAX).await?;
    let password = change.password.take().filter(|_| change == UserChange::default());
    let password = password.ok_or_else(|| invalid(r#"the body must be {"password": "…"}, and nothing else"#))?;
    let (user, unreached) = access.guard.change_password(by, password).await?;
    Ok(unreached.warn(changed(by, &user, true)))
}

pub(super) async fn remove(access: &Access, request: &ApiRequest, name: &str) -> Result<Answer, Refused> {
    let unreached = access.guard.remove_user(request.user.as_ref(), name).await?;
    tracing::info!(target: "restapi", name, by = request.user.as_ref().map(|by| &by.name), "a user was removed");
    Ok(unreached.warn(answer::no_content()))
}

pub(super) async fn usage(api: &RestApi) -> Answer {
    answer::object(api.rpc.call::<Accounts::Usage>(Target::Local, ()).await)
}

fn changed(by: Option<&User>, user: &UserInfo, new_password: bool) -> Answer {
    let (UserInfo { name, rights, .. }, by) = (user, by.map(|by| &by.name));
    tracing::info!(target: "restapi", name, role = %rights.role, tenant = rights.tenant, new_password, by, "a user was added or changed");
    answer::object(Ok(user))
}

/// Reads a JSON body. A field in the query would be ignored, and a user would get more rights than were meant.
pub(super) async fn read<T: DeserializeOwned + Default>(
    request: &ApiRequest,
    body: RequestBody,
    bytes_max: usize,
) -> Result<T, Refused> {
    if !request.query.is_empty() {
        return Err(invalid("this route has no parameters: send the fields as a JSON object in the body"));
    }
    let wrong = |error: &dyn std::fmt::Display| invalid(format!("error decoding request body: {error}"));
    let body = Limited::new(body, bytes_max).collect().await.map_err(|error| wrong(&error))?.to_bytes();
    if body.is_empty() { Ok(T::default()) } else { serde_json::from_slice(&body).map_err(|error| wrong(&error)) }
}

fn invalid(message: impl Into<String>) -> Refused {
    Refused::new(StatusCode::BAD_REQUEST, message)
}
