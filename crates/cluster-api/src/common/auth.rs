//! Authentication of users, by password or by token.

use super::password::Password;
use super::token;
use super::token_store::TokenStore;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_types::Timestamp;
use cluster_types::access::Role;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const BASIC: &str = "Basic realm=\"Restricted IPFS Cluster API\"";
const BEARER: &str = "Bearer realm=\"Restricted IPFS Cluster API\"";
const BAD_TOKEN: &str = "Bearer realm=\"Restricted IPFS Cluster API\", error=\"invalid_token\"";

/// A user who has authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The ID of the random token that the user gave, if any.
    pub(super) token_id: Option<String>,
    /// When the user's token expires, in seconds since 1970. `None` if the token does not expire, or if the user gave a
    /// password.
    pub(super) until: Option<i64>,
}

/// The password and the role of each user.
pub(super) type Accounts = BTreeMap<String, (Password, Role)>;

/// The users of an API, and their tokens.
pub(super) struct Credentials {
    users: Accounts,
    pub(super) tokens: TokenStore,
    pub(super) token_lifetime: Duration,
    /// One hash is computed at a time, so that wrong passwords cannot take all cores and memory.
    hashing: Arc<Semaphore>,
}

impl User {
    /// When a new token of this user expires. If the user gave a token, the new one does not outlive it: otherwise a
    /// stolen token could be renewed for ever.
    pub(super) fn end_of_token(&self, now: Timestamp, lifetime: Duration) -> Option<i64> {
        let end = (!lifetime.is_zero()).then(|| now.unix_secs().saturating_add_unsigned(lifetime.as_secs()));
        [end, self.until].into_iter().flatten().min()
    }
}

impl Credentials {
    pub(super) fn new(users: Accounts, tokens: TokenStore, token_lifetime: Duration) -> Self {
        Self { users, tokens, token_lifetime, hashing: Arc::new(Semaphore::new(1)) }
    }

    /// Authenticates a request. Returns its user, or why it is refused.
    pub(super) async fn check(&self, headers: &HeaderMap, now: Timestamp) -> Result<User, Refused> {
        let given = headers.get(AUTHORIZATION).and_then(|v| v.to_str().ok()).unwrap_or("");
        if let Some((name, password)) = basic(given) {
            return self
                .user_of_password(name, &password)
                .await
                .ok_or_else(|| refusal("unauthorized: access denied", &[BASIC]));
        }
        match given.split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => self
                .user_of_token(token.trim(), now)
                .ok_or_else(|| refusal("unauthorized: invalid token", &[BAD_TOKEN])),
            _ => Err(refusal("unauthorized: no auth provided", &[BEARER, BASIC])),
        }
    }

    /// Whether the token with which a user has authenticated is still valid.
    pub(super) fn is_still_valid(&self, user: &User, now: Timestamp) -> bool {
        user.until.is_none_or(|until| now.unix_secs() < until)
            && user.token_id.as_ref().is_none_or(|id| self.tokens.contains(id))
    }

    /// Issues a signed token. `None` if the password is hashed, or if the user gave a random token, which can have a
    /// lower role and can be revoked.
    pub(super) fn token(&self, user: &User, now: Timestamp) -> Option<String> {
        let password = self.plain_password(&user.name).filter(|_| user.token_id.is_none())?;
        Some(token::issue(&user.name, password, user.end_of_token(now, self.token_lifetime)))
    }

    /// The password of a user, or its hash.
    pub(super) fn password_text(&self, name: &str) -> Option<&str> {
        self.users.get(name).map(|(password, _)| password.text.as_str())
    }

    fn plain_password(&self, name: &str) -> Option<&str> {
        self.users.get(name).filter(|(password, _)| !password.is_hashed()).map(|(password, _)| password.text.as_str())
    }

    /// An unknown user takes as long as a known one. An empty name or password is never accepted.
    async fn user_of_password(&self, name: String, given: &str) -> Option<User> {
        let account = self.users.get(&name).filter(|_| !name.is_empty() && !given.is_empty());
        let (password, role) =
            account.or_else(|| self.users.values().max_by_key(|(password, _)| password.is_hashed()))?;
        let is_right = password.accepts(if account.is_some() { given } else { "" }, &self.hashing).await;
        (is_right && account.is_some()).then_some(User { name, role: *role, token_id: None, until: None })
    }

    fn user_of_token(&self, token: &str, now: Timestamp) -> Option<User> {
        if let Some(info) = self.tokens.verify(token, now, |name| self.password_text(name)) {
            let (role, until) =
                (info.role.min(self.users.get(&info.user)?.1), info.expires_at.map(Timestamp::unix_secs));
            return Some(User { name: info.user, role, token_id: Some(info.id), until });
        }
        let token::Holder { name, until } = token::user_of(token, now, |name| self.plain_password(name))?;
        Some(User { role: self.users.get(&name)?.1, name, token_id: None, until })
    }
}

fn basic(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// Why a request is refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused {
    /// The message for the user.
    pub(super) message: &'static str,
    /// The accepted ways to authenticate, as values of `WWW-Authenticate`.
    schemes: &'static [&'static str],
}

impl Refused {
    /// Adds the accepted ways to authenticate to the headers of the response.
    pub(super) fn add_challenges(&self, headers: &mut HeaderMap) {
        for scheme in self.schemes {
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
        }
    }
}

fn refusal(message: &'static str, schemes: &'static [&'static str]) -> Refused {
    Refused { message, schemes }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(text: &str) -> HeaderMap {
        HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::try_from(text).expect("header"))])
    }

    fn credentials() -> Credentials {
        let users = [("user", "pass"), ("nobody", "")].map(|(u, p)| (u.to_owned(), (Password::plain(p), Role::Admin)));
        Credentials::new(
            users.into_iter().collect(),
            TokenStore::open("missing.json".into()).unwrap(),
            Duration::from_secs(60),
        )
    }

    fn user(name: &str) -> User {
        User { name: name.into(), role: Role::Admin, token_id: None, until: None }
    }

    #[tokio::test]
    async fn only_the_correct_password_is_accepted() {
        let (credentials, now) = (credentials(), Timestamp::from_unix(1, 0));
        let with = |text: &str| header(&format!("Basic {}", STANDARD.encode(text)));

        assert_eq!(credentials.check(&with("user:pass"), now).await, Ok(user("user")));
        for wrong in ["user:passs", "user:pas", "user:", "nobody:", ":", "other:pass"] {
            let refused = credentials.check(&with(wrong), now).await.expect_err(wrong);
            assert_eq!(refused, refusal("unauthorized: access denied", &[BASIC]));
        }
        let refused = credentials.check(&HeaderMap::new(), now).await.expect_err("nothing given");
        let mut headers = HeaderMap::new();
        refused.add_challenges(&mut headers);
        assert_eq!(headers.get_all(WWW_AUTHENTICATE).iter().count(), 2);
    }

    #[tokio::test]
    async fn a_token_is_accepted_until_it_expires() {
        let (credentials, now) = (credentials(), Timestamp::from_unix(1_000, 0));
        let token = credentials.token(&user("user"), now).expect("a user");
        let with = header(&format!("bearer {token}"));

        assert_eq!(credentials.check(&with, now).await.expect("accepted").name, "user");
        credentials.check(&with, Timestamp::from_unix(1_060, 0)).await.expect_err("too late");
        assert_eq!(credentials.token(&user("stranger"), now), None);
    }

    /// Otherwise a stolen token could be renewed forever.
    #[tokio::test]
    async fn a_token_requested_with_another_token_expires_with_it() {
        let (credentials, late) = (credentials(), Timestamp::from_unix(1_050, 0));
        let first = credentials.token(&user("user"), Timestamp::from_unix(1_000, 0)).expect("a user");

        let bearer = credentials.check(&header(&format!("bearer {first}")), late).await.expect("accepted");
        let second = header(&format!("bearer {}", credentials.token(&bearer, late).expect("a user")));

        assert_eq!(credentials.check(&second, late).await, Ok(bearer));
        credentials.check(&second, Timestamp::from_unix(1_060, 0)).await.expect_err("too late");
    }

    #[tokio::test]
    async fn a_token_that_is_signed_with_a_hash_is_refused() {
        let (hash, mut credentials) = (bcrypt::hash("pass", 4).unwrap(), credentials());
        credentials.users.insert("user".into(), (Password::parse(&hash).unwrap(), Role::Read));
        let forged = header(&format!("Bearer {}", token::issue("user", &hash, None)));
        credentials.check(&forged, Timestamp::from_unix(1, 0)).await.expect_err("a hash is not a key");
    }
}
