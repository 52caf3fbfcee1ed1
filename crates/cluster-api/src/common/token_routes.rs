//! The routes about tokens, which both APIs have.

use super::answer::{Answer, json, line, no_content};
use super::http_api::{Access, ApiRequest};
use super::parameter::{Group, OneOf, Parameter, Text, text};
use cluster_http::access::{Refused, User};
use cluster_types::access::TokenInfo;
use cluster_types::{GoDuration, Timestamp};
use http::StatusCode;
use std::time::Duration;

const NAME_BYTES_MAX: usize = 255;

const NAME: Parameter<Text> = text("name", "What the token is for");
const ROLE: Parameter<OneOf> =
    Parameter::new("role", OneOf(&["read", "pin", "admin"]), "Default and maximum: the user's role");
const LIFETIME: Parameter<Text> = text("lifetime", "Such as `720h`; `0s`: no limit. Default: `token_lifetime`");
const USER: Parameter<Text> = text("user", "For an admin: the user of the cluster who gets it");

/// The parameters of [`create`].
pub(crate) const PARAMETERS: Group = &[&NAME, &ROLE, &LIFETIME, &USER];

/// `POST /token`: a token that is signed with the user's password, or a random one if only a hash of that is known. A
/// signed token has the caller's name and role, so a request for others gets a random one too.
pub(crate) async fn sign(access: &Access, request: &ApiRequest) -> Result<Answer, Refused> {
    // The text is the reference's.
    let user = caller(request).map_err(|_| Refused::new(StatusCode::UNAUTHORIZED, "unauthorized"))?;
    let names_others = ROLE.given(&request.query).is_some_and(|role| role.parse() != Ok(user.role))
        || USER.given(&request.query).is_some_and(|name| name != user.name);
    // It cannot be revoked, so it never lasts longer than the configuration says. Zero is no limit.
    let limits =
        [lifetime(access, request)?, *access.token_lifetime.get()].into_iter().filter(|limit| !limit.is_zero());
    match access.guard.sign_token(user, limits.min().unwrap_or_default()).filter(|_| !names_others) {
        Some(token) => Ok(json(StatusCode::OK, line(&serde_json::json!({ "token": token })))),
        None => create(access, request).await,
    }
}

pub(crate) async fn create(access: &Access, request: &ApiRequest) -> Result<Answer, Refused> {
    let caller = caller(request)?;
    let now = access.guard.now();
    // Otherwise a stolen token could outlive its revocation.
    if caller.token_id().is_some() {
        return Err(Refused::new(StatusCode::FORBIDDEN, "a token cannot create another one: log in with the password"));
    }
    let user = match USER.given(&request.query).filter(|name| *name != caller.name) {
        Some(name) => &access.guard.managed_user(caller, name).await?,
        None => caller,
    };
    let role = ROLE.given(&request.query).map_or(Ok(user.role), str::parse).map_err(invalid)?;
    if role > user.role {
        let text = format!("a user with the role {} cannot create a token with the role {role}", user.role);
        return Err(Refused::new(StatusCode::FORBIDDEN, text));
    }
    let lifetime = lifetime(access, request)?;
    let name = NAME.given(&request.query).unwrap_or_default().to_owned();
    if name.len() > NAME_BYTES_MAX {
        return Err(invalid(format!("the name of a token can have at most {NAME_BYTES_MAX} bytes")));
    }
    let expires_at = caller.end_of_token(now, lifetime).map(|end| Timestamp::from_unix(end, 0));
    let info = TokenInfo {
        id: String::new(),
        name,
        user: user.name.clone(),
        role,
        created_at: now,
        expires_at,
        token: String::new(),
    };
    Ok(json(StatusCode::OK, line(&access.guard.create_token(user, info).await?)))
}

pub(crate) async fn list(access: &Access, request: &ApiRequest) -> Result<Answer, Refused> {
    Ok(json(StatusCode::OK, line(&access.guard.list_tokens(caller(request)?).await?)))
}

pub(crate) async fn revoke(access: &Access, request: &ApiRequest, id: &str) -> Result<Answer, Refused> {
    access.guard.revoke_token(caller(request)?, id).await.map(|unreached| unreached.warn(no_content()))
}

fn lifetime(access: &Access, request: &ApiRequest) -> Result<Duration, Refused> {
    let Some(text) = LIFETIME.given(&request.query) else { return Ok(*access.token_lifetime.get()) };
    let lifetime = text.parse().ok().filter(|span: &GoDuration| span.0 >= 0).map(GoDuration::get);
    lifetime.ok_or_else(|| invalid("invalid lifetime: use a duration such as 720h, or 0s for no limit".into()))
}

fn invalid(text: String) -> Refused {
    Refused::new(StatusCode::BAD_REQUEST, text)
}

fn caller(request: &ApiRequest) -> Result<&User, Refused> {
    let text = "this API has no users, so it needs no tokens: add a user with `ipfs-cluster-ctl user add`";
    request.user.as_ref().ok_or_else(|| Refused::new(StatusCode::BAD_REQUEST, text))
}
