//! The routes about tokens, which both APIs have. Errors are a status and a text, for the API to put into its own form.

use super::answer::{Answer, json, line, no_content};
use super::auth::{Credentials, User};
use super::http_api::{Access, ApiRequest};
use super::token_store::TokenError;
use cluster_http::query::first;
use cluster_types::access::{Role, TokenInfo};
use cluster_types::{GoDuration, Timestamp};
use http::StatusCode;

const NAME_BYTES_MAX: usize = 255;

type Refusal = (StatusCode, String);

/// `POST /token`: a token that is signed with the user's password, or a random one if only a hash of that is known.
pub(crate) fn sign(access: &Access, request: &ApiRequest) -> Result<Answer, Refusal> {
    // The text is the reference's.
    let (credentials, user) =
        caller(access, request).map_err(|_| (StatusCode::UNAUTHORIZED, "unauthorized".to_owned()))?;
    match credentials.token(user, access.now()) {
        Some(token) => Ok(json(StatusCode::OK, line(&serde_json::json!({ "token": token })))),
        None => create(access, request),
    }
}

pub(crate) fn create(access: &Access, request: &ApiRequest) -> Result<Answer, Refusal> {
    let ((credentials, user), now) = (caller(access, request)?, access.now());
    let given = |name| Some(first(&request.query, name)).filter(|text| !text.is_empty());
    let invalid = |text: String| (StatusCode::BAD_REQUEST, text);
    // Otherwise a stolen token could outlive its revocation.
    if user.token_id.is_some() {
        return Err((StatusCode::FORBIDDEN, "a token cannot create another one: log in with the password".into()));
    }
    let role = given("role").map_or(Ok(user.role), str::parse).map_err(invalid)?;
    if role > user.role {
        return Err((
            StatusCode::FORBIDDEN,
            format!("a user with the role {} cannot create a token with the role {role}", user.role),
        ));
    }
    let lifetime =
        given("lifetime").map(|text| text.parse().ok().filter(|span: &GoDuration| span.0 >= 0).map(GoDuration::get));
    let lifetime = lifetime.unwrap_or(Some(credentials.token_lifetime));
    let lifetime =
        lifetime.ok_or_else(|| invalid("invalid lifetime: use a duration such as 720h, or 0s for no limit".into()))?;
    let name = given("name").unwrap_or_default().to_owned();
    if name.len() > NAME_BYTES_MAX {
        return Err(invalid(format!("the name of a token can have at most {NAME_BYTES_MAX} bytes")));
    }
    let expires_at = user.end_of_token(now, lifetime).map(|end| Timestamp::from_unix(end, 0));
    let info = TokenInfo {
        id: String::new(),
        name,
        user: user.name.clone(),
        role,
        created_at: now,
        expires_at,
        token: String::new(),
    };
    let created =
        credentials.tokens.create(info, credentials.password_text(&user.name).unwrap_or_default()).map_err(failed)?;
    Ok(json(StatusCode::OK, line(&created)))
}

pub(crate) fn list(access: &Access, request: &ApiRequest) -> Result<Answer, Refusal> {
    Ok(json(StatusCode::OK, line(&visible(access, request)?)))
}

pub(crate) fn revoke(access: &Access, request: &ApiRequest, id: &str) -> Result<Answer, Refusal> {
    if !visible(access, request)?.iter().any(|token| token.id == id) {
        return Err((
            StatusCode::NOT_FOUND,
            "no token has this ID at this peer: see `ipfs-cluster-ctl token ls`".into(),
        ));
    }
    caller(access, request)?.0.tokens.revoke(id).map_err(failed)?;
    Ok(no_content())
}

/// An admin manages all tokens, other users their own, and other tokens only themselves.
fn visible(access: &Access, request: &ApiRequest) -> Result<Vec<TokenInfo>, Refusal> {
    let (credentials, user) = caller(access, request)?;
    let is_own = |token: &TokenInfo| token.user == user.name && user.token_id.as_ref().is_none_or(|id| *id == token.id);
    Ok(credentials
        .tokens
        .list(access.now())
        .into_iter()
        .filter(|token| user.role == Role::Admin || is_own(token))
        .collect())
}

fn caller<'a>(access: &'a Access, request: &'a ApiRequest) -> Result<(&'a Credentials, &'a User), Refusal> {
    let open = || {
        (
            StatusCode::BAD_REQUEST,
            "this API has no users, so it needs no tokens: add `users` to its section of service.json".into(),
        )
    };
    access.credentials.as_deref().zip(request.user.as_ref()).ok_or_else(open)
}

fn failed(error: TokenError) -> Refusal {
    let status =
        if matches!(error, TokenError::TooMany) { StatusCode::CONFLICT } else { StatusCode::INTERNAL_SERVER_ERROR };
    (status, error.to_string())
}
