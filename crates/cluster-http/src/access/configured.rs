//! The users of one section of `service.json`.

use super::hashing::Hashing;
use super::token_file::TokenFile;
use super::{Password, Proof, Refused, User, signed};
use cluster_types::Timestamp;
use cluster_types::access::Role;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The password and the role of each user.
pub type Accounts = BTreeMap<String, (Password, Role)>;

/// The users of a section, and their tokens.
pub struct Configured {
    users: Accounts,
    pub(super) tokens: TokenFile,
    pub(super) manages_cluster: bool,
}

impl std::fmt::Debug for Configured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.users.keys()).finish()
    }
}

impl Configured {
    /// These users, with the tokens in this file. `manages_cluster`: its admins are also those of the cluster's users.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn open(users: Accounts, tokens: PathBuf, manages_cluster: bool) -> Result<Self, String> {
        Ok(Self { users, tokens: TokenFile::open(tokens)?, manages_cluster })
    }

    /// Issues a signed token. `None` if the password is hashed, or if the user gave a random token, which can have a
    /// lower role and can be revoked.
    pub(super) fn sign(&self, user: &User, until: Option<i64>) -> Option<String> {
        let password = self.plain_password(&user.name).filter(|_| user.token_id().is_none())?;
        Some(signed::issue(&user.name, password, until))
    }

    /// The password of a user, or its hash.
    pub(super) fn password_text(&self, name: &str) -> Option<&str> {
        self.users.get(name).map(|(password, _)| password.text.as_str())
    }

    /// An unknown user takes as long as a known one. An empty name or password is never accepted.
    pub(super) async fn user_of_password(
        &self,
        name: &str,
        given: &str,
        hashing: &Hashing,
        from: &str,
    ) -> Result<Option<User>, Refused> {
        let account = self.users.get(name).filter(|_| !name.is_empty() && !given.is_empty());
        let Some((password, _)) =
            account.or_else(|| self.users.values().max_by_key(|(password, _)| password.is_hashed()))
        else {
            return Ok(None);
        };
        let is_right = password.accepts(if account.is_some() { given } else { "" }, hashing, from).await?;
        Ok(self.user(name, Proof::Password, None).filter(|_| is_right && account.is_some()))
    }

    pub(super) fn user_of_token(&self, token: &str, now: Timestamp) -> Option<User> {
        if let Some(info) = self.tokens.verify(token, now, |name| self.password_text(name)) {
            let user = self.user(&info.user, Proof::Token(info.id), info.expires_at.map(Timestamp::unix_secs))?;
            return Some(User { role: user.role.min(info.role), ..user });
        }
        let signed::Holder { name, until } = signed::user_of(token, now, |name| self.plain_password(name))?;
        self.user(&name, Proof::SignedToken, until)
    }

    fn user(&self, name: &str, proof: Proof, until: Option<i64>) -> Option<User> {
        Some(User { name: name.into(), role: self.users.get(name)?.1, is_tenant: false, proof, until, hash: None })
    }

    fn plain_password(&self, name: &str) -> Option<&str> {
        self.users.get(name).filter(|(password, _)| !password.is_hashed()).map(|(password, _)| password.text.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn configured() -> Configured {
        let users = [("user", "pass"), ("nobody", "")].map(|(u, p)| (u.to_owned(), (Password::plain(p), Role::Admin)));
        Configured::open(users.into(), "missing.json".into(), true).unwrap()
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix(seconds, 0)
    }

    fn token(user: &User, now: i64) -> Option<String> {
        configured().sign(user, user.end_of_token(at(now), Duration::from_secs(60)))
    }

    fn user() -> User {
        configured().user("user", Proof::Password, None).unwrap()
    }

    #[tokio::test]
    async fn only_the_correct_password_is_accepted() {
        let with = async |name, password| configured().user_of_password(name, password, &Hashing::default(), "").await;
        assert_eq!(with("user", "pass").await, Ok(Some(user())));
        for (name, wrong) in
            [("user", "passs"), ("user", "pas"), ("user", ""), ("nobody", ""), ("", ""), ("other", "pass")]
        {
            assert_eq!(with(name, wrong).await, Ok(None), "{name}:{wrong}");
        }
    }

    #[test]
    fn a_token_is_accepted_until_it_expires() {
        let name_at = |now| Some(configured().user_of_token(&token(&user(), 1_000)?, at(now))?.name);
        assert_eq!([1_000, 1_060].map(name_at), [Some("user".into()), None]);
        assert_eq!(token(&User { name: "stranger".into(), ..user() }, 1_000), None);
    }

    /// Otherwise a stolen token could be renewed forever.
    #[test]
    fn a_token_requested_with_another_token_expires_with_it() {
        let bearer = configured().user_of_token(&token(&user(), 1_000).unwrap(), at(1_050)).unwrap();
        let second = token(&bearer, 1_050).unwrap();
        assert_eq!([1_050, 1_060].map(|now| configured().user_of_token(&second, at(now))), [Some(bearer), None]);
    }

    #[test]
    fn a_token_that_is_signed_with_a_hash_is_refused() {
        let (hash, mut configured) = (bcrypt::hash("pass", 4).unwrap(), configured());
        configured.users.insert("user".into(), (Password::parse(&hash).unwrap(), Role::Read));
        assert_eq!(configured.user_of_token(&signed::issue("user", &hash, None), at(1)), None);
    }
}
