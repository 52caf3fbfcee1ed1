//! Who can do what at a port.
//!
//! Reading order: [`Guard`] (admits the requests of one port), [`Users`] (those of the cluster, with `admin` for
//! changing them), [`Configured`] (those of `service.json`), `tokens` (of both), `hashing` (the queue of logins).

mod admin;
mod configured;
mod guard;
mod hashing;
mod hosts;
mod password;
mod revoking;
mod signed;
mod token_file;
mod tokens;
mod users;

pub use self::configured::{Accounts, Configured};
pub use self::guard::{Guard, Login};
pub use self::hosts::is_local;
pub use self::password::Password;
pub use self::users::{USERS_MARK, Users};

use cluster_component::rpc::{Caller, RpcError, RpcErrorKind};
use cluster_types::access::{Actor, Role};
use cluster_types::{Owner, Timestamp};
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use std::time::Duration;

/// The members that have not confirmed a change of users or tokens.
#[derive(Debug, Default)]
pub struct Unreached(Vec<cluster_types::PeerId>);

impl Unreached {
    /// Names them in a header `Warning`.
    pub fn warn<B>(&self, mut response: http::Response<B>) -> http::Response<B> {
        /// Reverse proxies limit the size of headers.
        const NAMED_MAX: usize = 16;
        let peers = Vec::from_iter(self.0.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
        let text = format!(
            "299 - \"members that lack this change, and can admit clients as before until they have it: {} ({peers})\"",
            self.0.len()
        );
        if let Some(value) = http::HeaderValue::try_from(text).ok().filter(|_| !self.0.is_empty()) {
            response.headers_mut().append(http::header::WARNING, value);
        }
        response
    }
}

/// What a route requires of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// The lowest role.
    pub role: Role,
    /// Whether tenants can use it, for their own pins.
    pub admits_tenants: bool,
}

impl Need {
    /// Reads what a tenant can be limited to.
    pub const READ_OWN: Self = Self { role: Role::Read, admits_tenants: true };
    /// Changes what a tenant can be limited to.
    pub const PIN_OWN: Self = Self { role: Role::Pin, admits_tenants: true };
    /// Reads something of the whole cluster.
    pub const READ: Self = Self { role: Role::Read, admits_tenants: false };
    /// Changes content of the whole cluster.
    pub const PIN: Self = Self { role: Role::Pin, admits_tenants: false };
    /// Manages the cluster.
    pub const ADMIN: Self = Self { role: Role::Admin, admits_tenants: false };
}

/// A user who has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// The role, or the lower one of the token.
    pub role: Role,
    /// Whether the user is limited to their own pins.
    pub is_tenant: bool,
    proof: Proof,
    /// When the token expires, in seconds since 1970.
    until: Option<i64>,
    /// For a user of the cluster: the hash of the password at the time of the login.
    hash: Option<String>,
}

/// What a user has logged in with.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Proof {
    Password,
    SignedToken,
    /// The revocable token with this ID.
    Token(String),
}

impl User {
    /// For whom the calls of this user's request are made.
    #[must_use]
    pub fn caller(&self) -> Caller {
        let token = if self.proof == Proof::SignedToken { "signed" } else { self.token_id().unwrap_or_default() };
        Caller {
            actor: Actor { user: self.name.clone(), token: token.into() },
            tenant: self.is_tenant.then(|| Owner::user(&self.name)),
        }
    }

    /// Whether it is a user of the cluster, and not one of `service.json`.
    #[must_use]
    pub fn is_of_cluster(&self) -> bool {
        self.hash.is_some()
    }

    /// The ID of the revocable token that the user gave, if any.
    #[must_use]
    pub fn token_id(&self) -> Option<&str> {
        if let Proof::Token(id) = &self.proof { Some(id) } else { None }
    }

    /// When a new token of this user expires. If the user gave a token, the new one does not outlive it: otherwise a
    /// stolen token could be renewed for ever.
    #[must_use]
    pub fn end_of_token(&self, now: Timestamp, lifetime: Duration) -> Option<i64> {
        let end = (!lifetime.is_zero()).then(|| now.unix_secs().saturating_add_unsigned(lifetime.as_secs()));
        [end, self.until].into_iter().flatten().min()
    }

    /// For how long the token of this user is still valid, if it expires.
    #[must_use]
    pub fn time_left(&self, now: Timestamp) -> Option<Duration> {
        self.until.map(|until| Timestamp::from_unix(until, 0).saturating_since(now))
    }
}

/// Why a request is refused. Each API puts it into its own form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The status of the response.
    pub status: StatusCode,
    /// The message for the user.
    pub message: String,
    /// The accepted ways to log in, as values of `WWW-Authenticate`.
    schemes: &'static [&'static str],
}

impl Refused {
    /// A refusal that asks for no login.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), schemes: &[] }
    }

    /// Adds the headers that say how to log in, or when to retry.
    pub fn add_headers(&self, headers: &mut HeaderMap) {
        for scheme in self.schemes {
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
        }
        if matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            headers.insert(RETRY_AFTER, HeaderValue::from(5));
        }
    }
}

impl From<RpcError> for Refused {
    fn from(error: RpcError) -> Self {
        let is_early = error.kind == RpcErrorKind::NotReady;
        Self::new(
            if is_early { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::INTERNAL_SERVER_ERROR },
            error.message,
        )
    }
}

fn failed(message: impl ToString) -> Refused {
    Refused::new(StatusCode::INTERNAL_SERVER_ERROR, message.to_string())
}

/// So many random bytes, in hexadecimal.
fn random_hex(bytes: usize) -> Result<String, Refused> {
    let mut random = vec![0; bytes];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut random)
        .map_err(|_| failed("the system has no random numbers"))?;
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}
