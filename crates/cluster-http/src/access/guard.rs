//! Admits the requests of one port.

use super::{Configured, Need, Refused, User, Users, hosts};
use crate::server::LoggedUser;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_component::rpc::{Accounts, Cluster, Rpc, Target};
use cluster_types::Cid;
use cluster_types::admission::Standing;
use cluster_types::{Multiaddr, Timestamp};
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::AUTHORIZATION;
use http::request::Parts;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const BASIC: &str = "Basic realm=\"Restricted IPFS Cluster API\"";
const BEARER: &str = "Bearer realm=\"Restricted IPFS Cluster API\"";
const BAD_TOKEN: &str = "Bearer realm=\"Restricted IPFS Cluster API\", error=\"invalid_token\"";

/// Which users guard a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Login {
    /// Those of its own section.
    Section,
    /// Also those of the cluster.
    #[default]
    Cluster,
    /// Also those of another section, if its own has none. While there are none at all, web pages are refused.
    Any,
    /// The same users, and nobody gets in while there are none.
    Required,
}

impl Login {
    /// Whether a configuration can omit it.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the users of other sections count.
    #[must_use]
    pub fn is_strict(self) -> bool {
        matches!(self, Self::Any | Self::Required)
    }
}

/// The access control of one port.
#[derive(Debug, Clone)]
pub struct Guard {
    pub(super) users: Arc<Users>,
    login: Login,
    configured: Option<Arc<Configured>>,
    /// Users who stand in while there are no others.
    substitutes: Option<Arc<Configured>>,
    /// The names that `Host` can have while there are no users. `None`: any.
    hosts: Option<Vec<String>>,
}

impl Guard {
    /// A guard with these users of `service.json`. `substitutes` count only while there are no other users.
    #[must_use]
    pub fn new(
        users: Arc<Users>,
        login: Login,
        configured: Option<Arc<Configured>>,
        substitutes: Option<Arc<Configured>>,
    ) -> Self {
        Self { users, login, configured, substitutes, hosts: None }
    }

    /// The same guard for a port with these addresses, which clients can also know by these names.
    #[must_use]
    pub fn listening_at(self, addresses: &[Multiaddr], names: &[String]) -> Self {
        Self {
            hosts: (self.login.is_strict() && addresses.iter().any(hosts::is_loopback)).then(|| names.to_vec()),
            ..self
        }
    }

    /// The users of the cluster.
    #[must_use]
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// Makes calls for this user.
    #[must_use]
    pub fn rpc_for(&self, user: Option<&User>) -> Rpc {
        user.map_or_else(|| self.users.rpc.clone(), |user| self.users.rpc.acting_for(user.caller()))
    }

    /// Call this before a request reads the pinset. Its client can have changed that at another peer a moment ago.
    pub fn await_changes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _the_request_reports_a_stopping_peer =
                self.users.rpc.call::<Accounts::AwaitChanges>(Target::Local, ()).await;
        })
    }

    /// Checks that a user can read a path, `CID/…` or `/ipfs/CID/…`. That of a tenant must stay below an own pin.
    ///
    /// # Errors
    /// When it does not.
    pub fn check_path<'a>(&'a self, user: Option<&'a User>, path: &'a str) -> BoxFuture<'a, Result<(), Refused>> {
        Box::pin(async move {
            let Some(tenant) = user.filter(|user| user.is_tenant) else { return Ok(()) };
            self.await_changes().await;
            let mut segments = path.strip_prefix("/ipfs/").unwrap_or(path).split('/');
            let root = segments
                .next()
                .and_then(|root| root.parse::<Cid>().ok())
                .filter(|_| segments.all(|segment| segment != ".."));
            for cid in root.into_iter().flat_map(|root| [Some(root), root.other_version()]).flatten() {
                match self.rpc_for(Some(tenant)).call::<Cluster::PinGet>(Target::Local, cid).await {
                    Err(error) if error.is_not_pinned() => {}
                    pinned => return Ok(pinned.map(drop)?),
                }
            }
            Err(Refused::new(
                StatusCode::FORBIDDEN,
                "forbidden: a tenant can read only paths that begin with the CID of an own pin",
            ))
        })
    }

    /// Whether this peer is still receiving the users and the settings that it has missed before its start, or is cut off from them.
    pub fn can_lack_records(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.users.standing().await.is_ok_and(|it| it.lacks_records || it.is_cut_off()) })
    }

    /// The current time. Tokens expire by this clock.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.users.clock.now().wall
    }

    /// Whether a login is needed, as far as that is known without a call.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.login == Login::Required || self.configured().is_some() || self.has_cluster_users()
    }

    /// Returns the user of a request from this address; `None` if the port needs no login.
    ///
    /// # Errors
    /// When the request is refused.
    pub fn admit<'a>(
        &'a self,
        from: &'a str,
        request: &'a Parts,
        need: Need,
    ) -> BoxFuture<'a, Result<Option<User>, Refused>> {
        Box::pin(async move {
            let standing = self.users.standing().await;
            if self.login != Login::Section {
                self.users.look_for_any().await?;
            }
            if !self.is_closed() {
                return self
                    .hosts
                    .iter()
                    .try_for_each(|names| hosts::check(from, &request.headers, names))
                    .map(|()| None);
            }
            let header = request.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or("");
            let user = self.log_in(from, header).await;
            if self.has_cluster_users() && !header.is_empty() && !user.as_ref().is_ok_and(|user| !user.is_of_cluster())
            {
                check_records(standing?)?;
            }
            let user = user?;
            request.extensions.get::<LoggedUser>().iter().for_each(|logged| logged.set(user.caller().actor));
            let reason = if user.role < need.role {
                format!("this request needs the role {}, and this login has the role {}", need.role, user.role)
            } else if user.is_tenant && !need.admits_tenants {
                "a tenant is limited to their own pins, and cannot make this request".to_owned()
            } else {
                return Ok(Some(user));
            };
            Err(Refused::new(StatusCode::FORBIDDEN, format!("forbidden: {reason}")))
        })
    }

    /// Whether a login has neither expired nor lost its token of `service.json`. For the users of the cluster, see
    /// [`until_revoked`](Self::until_revoked).
    #[must_use]
    pub fn is_current(&self, user: &User) -> bool {
        let is_kept = |id| self.configured().is_some_and(|configured| configured.tokens.contains(id));
        user.until.is_none_or(|until| self.now().unix_secs() < until)
            && (user.is_of_cluster() || user.token_id().is_none_or(is_kept))
    }

    pub(super) fn has_cluster_users(&self) -> bool {
        self.login != Login::Section && self.users.exist()
    }

    pub(super) fn configured(&self) -> Option<&Configured> {
        self.configured.as_deref().or(self.substitutes.as_deref().filter(|_| !self.users.exist()))
    }

    async fn log_in(&self, from: &str, header: &str) -> Result<User, Refused> {
        let refusal = |message: &str, schemes| Refused {
            status: StatusCode::UNAUTHORIZED,
            message: format!("unauthorized: {message}"),
            schemes,
        };
        match header.split_once(' ').map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest.trim())) {
            Some((scheme, pair))
                if scheme == "basic"
                    && let Some((name, password)) = basic(pair) =>
            {
                self.user_of_password(from, &name, &password).await?.ok_or_else(|| refusal("access denied", &[BASIC]))
            }
            Some((scheme, token)) if scheme == "bearer" => {
                self.user_of_token(token).await?.ok_or_else(|| refusal("invalid token", &[BAD_TOKEN]))
            }
            _ => Err(refusal("no auth provided", &[BEARER, BASIC])),
        }
    }

    /// A name in `service.json` hides the same one of the cluster.
    async fn user_of_password(&self, from: &str, name: &str, password: &str) -> Result<Option<User>, Refused> {
        match self.configured() {
            Some(configured) if configured.password_text(name).is_some() || !self.has_cluster_users() => {
                configured.user_of_password(name, password, &self.users.hashing, from).await
            }
            _ => self.users.user_of_password(name, password, from).await,
        }
    }

    async fn user_of_token(&self, token: &str) -> Result<Option<User>, Refused> {
        match self.configured().and_then(|configured| configured.user_of_token(token, self.now())) {
            None if self.has_cluster_users() => self.users.user_of_token(token).await,
            user => Ok(user),
        }
    }
}

/// Records that can be outdated neither admit nor refuse a login.
fn check_records(standing: Standing) -> Result<(), Refused> {
    let reason = match standing {
        Standing { is_untrusted: true, .. } => "the members do not trust this peer, so it gets no users (see its log)",
        Standing { lacks_records: true, .. } => {
            "this peer is still receiving the users of its cluster (retry, and see its log if this lasts)"
        }
        _ => return Ok(()),
    };
    Err(Refused::new(StatusCode::SERVICE_UNAVAILABLE, reason))
}

fn basic(encoded: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    text.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()))
}
