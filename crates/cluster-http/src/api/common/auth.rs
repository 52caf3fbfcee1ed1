//! Authentication of users, by password or by token.

use super::token;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_types::Timestamp;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue};
use std::collections::BTreeMap;
use std::time::Duration;

const BASIC: &str = "Basic realm=\"Restricted IPFS Cluster API\"";
const BEARER: &str = "Bearer realm=\"Restricted IPFS Cluster API\"";
const BAD_TOKEN: &str = "Bearer realm=\"Restricted IPFS Cluster API\", error=\"invalid_token\"";

/// A user who has authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::api) struct User {
    pub(super) name: String,
    /// When the user's token expires, in seconds since 1970. `None` if the token does not expire, or if the user gave a
    /// password.
    pub(super) until: Option<i64>,
}

/// The users and their passwords, and the lifetime of tokens.
pub(super) struct Credentials {
    users: BTreeMap<String, String>,
    token_lifetime: Duration,
}

impl Credentials {
    pub(super) fn new(users: BTreeMap<String, String>, token_lifetime: Duration) -> Self {
        Self { users, token_lifetime }
    }

    /// Authenticates a request. Returns its user, or why it is refused.
    pub(super) fn check(&self, headers: &HeaderMap, now: Timestamp) -> Result<User, Refused> {
        let given = headers.get(AUTHORIZATION).and_then(|v| v.to_str().ok()).unwrap_or("");
        if let Some((user, password)) = basic(given) {
            let known = self.knows(&user, &password);
            let denied = || refusal("unauthorized: access denied", &[BASIC]);
            return known.then_some(User { name: user, until: None }).ok_or_else(denied);
        }
        match given.split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                let user = token::user_of(token.trim(), now, |user| self.users.get(user).map(String::as_str));
                user.ok_or_else(|| refusal("unauthorized: invalid token", &[BAD_TOKEN]))
            }
            _ => Err(refusal("unauthorized: no auth provided", &[BEARER, BASIC])),
        }
    }

    /// Issues a token for a user who has authenticated. If the user did that with a token, the new token does not
    /// expire later than the old one: otherwise a stolen token could be renewed forever.
    pub(super) fn token(&self, user: &User, now: Timestamp) -> Option<String> {
        let lifetime = (!self.token_lifetime.is_zero()).then_some(self.token_lifetime.as_secs());
        let end = lifetime.map(|lifetime| now.unix_secs().saturating_add_unsigned(lifetime));
        let until = [end, user.until].into_iter().flatten().min();
        self.users.get(&user.name).map(|password| token::issue(&user.name, password, until))
    }

    /// Checks a user name and a password. It compares them with all users and looks at every byte, so that the time
    /// that it takes reveals nothing. An empty password is never accepted.
    fn knows(&self, user: &str, password: &str) -> bool {
        let mut known = false;
        for (name, secret) in &self.users {
            known |= equal(name.as_bytes(), user.as_bytes()) & equal(secret.as_bytes(), password.as_bytes());
        }
        known && !user.is_empty() && !password.is_empty()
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

/// Compares two texts, in a time that depends only on the length of the second one.
pub(super) fn equal(secret: &[u8], given: &[u8]) -> bool {
    let mut difference = secret.len() ^ given.len();
    for (i, byte) in given.iter().enumerate() {
        let of_secret = secret.get(i).copied().unwrap_or(0);
        difference |= usize::from(of_secret ^ byte);
    }
    std::hint::black_box(difference) == 0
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
    pub(super) fn tell(&self, headers: &mut HeaderMap) {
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
        let users = [("user", "pass"), ("nobody", "")].map(|(u, p)| (u.to_owned(), p.to_owned()));
        Credentials::new(users.into_iter().collect(), Duration::from_secs(60))
    }

    fn user(name: &str) -> User {
        User { name: name.into(), until: None }
    }

    #[test]
    fn only_the_correct_password_is_accepted() {
        let (credentials, now) = (credentials(), Timestamp::from_unix(1, 0));
        let with = |text: &str| header(&format!("Basic {}", STANDARD.encode(text)));

        assert_eq!(credentials.check(&with("user:pass"), now), Ok(user("user")));
        for wrong in ["user:passs", "user:pas", "user:", "nobody:", ":", "other:pass"] {
            let refused = credentials.check(&with(wrong), now).expect_err(wrong);
            assert_eq!(refused, refusal("unauthorized: access denied", &[BASIC]));
        }
        let refused = credentials.check(&HeaderMap::new(), now).expect_err("nothing given");
        let mut headers = HeaderMap::new();
        refused.tell(&mut headers);
        assert_eq!(headers.get_all(WWW_AUTHENTICATE).iter().count(), 2);
    }

    #[test]
    fn a_token_is_accepted_until_it_expires() {
        let (credentials, now) = (credentials(), Timestamp::from_unix(1_000, 0));
        let token = credentials.token(&user("user"), now).expect("a user");
        let with = header(&format!("bearer {token}"));

        assert_eq!(credentials.check(&with, now).expect("accepted").name, "user");
        credentials.check(&with, Timestamp::from_unix(1_060, 0)).expect_err("too late");
        assert_eq!(credentials.token(&user("stranger"), now), None);
    }

    /// Otherwise a stolen token could be renewed forever.
    #[test]
    fn a_token_requested_with_another_token_expires_with_it() {
        let (credentials, late) = (credentials(), Timestamp::from_unix(1_050, 0));
        let first = credentials.token(&user("user"), Timestamp::from_unix(1_000, 0)).expect("a user");

        let bearer = credentials.check(&header(&format!("bearer {first}")), late).expect("accepted");
        let second = header(&format!("bearer {}", credentials.token(&bearer, late).expect("a user")));

        assert_eq!(credentials.check(&second, late), Ok(bearer));
        credentials.check(&second, Timestamp::from_unix(1_060, 0)).expect_err("too late");
    }
}
