//! Passwords: plain, or hashed with argon2 or bcrypt.

use super::hashing::Hashing;
use super::{Refused, failed, random_hex};
use argon2::PasswordHasher;
use argon2::{Argon2, PasswordHash, PasswordVerifier};
use ring::digest::{Digest, SHA256, digest};
use std::sync::OnceLock;
use subtle::ConstantTimeEq;

/// The password of one user.
#[derive(Debug)]
pub struct Password {
    /// As it is in the configuration, or in its record.
    pub(super) text: String,
    /// Verifies a password against the text, if that is a hash.
    verify: Option<fn(&str, &str) -> bool>,
    /// The digest of the right password, once it is known. Hashes are too slow to be computed for each request.
    known: OnceLock<Digest>,
}

impl Password {
    /// A password as it is.
    #[must_use]
    pub fn plain(text: &str) -> Self {
        Self { text: text.to_owned(), verify: None, known: digest(&SHA256, text.as_bytes()).into() }
    }

    /// Reads a hash if the text begins with `$`. An unknown hash must not become a password that the file reveals.
    ///
    /// # Errors
    /// When the text is empty, or an unknown or incomplete hash.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let verify: fn(&str, &str) -> bool = if text.is_empty() {
            return Err("the password is empty");
        } else if !text.starts_with('$') {
            return Ok(Self::plain(text));
        } else if text.starts_with("$argon2") && PasswordHash::new(text).is_ok_and(|hash| hash.hash.is_some()) {
            |given, hash| Argon2::default().verify_password(given.as_bytes(), hash).is_ok()
        } else if text.parse::<bcrypt::HashParts>().is_ok() {
            |given, hash| bcrypt::verify(given, hash).unwrap_or(false)
        } else {
            return Err(
                "a password that begins with $ must be a complete argon2 or bcrypt hash, as from `htpasswd -nB USER`",
            );
        };
        Ok(Self { text: text.to_owned(), verify: Some(verify), known: OnceLock::new() })
    }

    pub(super) fn is_hashed(&self) -> bool {
        self.verify.is_some()
    }

    /// A new hash of a password: argon2id, with one pass over 46 MiB. glibc returns an allocation above 32 MiB to the
    /// system, and would keep a smaller one for each thread that has computed a hash.
    pub(super) async fn hash(given: &str, hashing: &Hashing, from: &str) -> Result<String, Refused> {
        let argon2 = Argon2::from(argon2::Params::new(46 << 10, 1, 1, None).map_err(failed)?);
        let (given, salt) = (given.to_owned(), random_hex(16)?);
        let hash =
            move || argon2.hash_password_with_salt(given.as_bytes(), salt.as_bytes()).map(|hash| hash.to_string());
        hashing.turn(from).await?.run(hash).await?.0.map_err(failed)
    }

    /// Whether this is the password that a client at the address `from` has given.
    pub(super) async fn accepts(&self, given: &str, hashing: &Hashing, from: &str) -> Result<bool, Refused> {
        let of_given = digest(&SHA256, given.as_bytes());
        let is_known = || self.known.get().is_some_and(|known| known.as_ref().ct_eq(of_given.as_ref()).into());
        let Some(verify) = self.verify.filter(|_| !is_known()) else { return Ok(is_known()) };
        let turn = hashing.turn(from).await?;
        if is_known() {
            return Ok(true);
        }
        let (given, hash) = (given.to_owned(), self.text.clone());
        let (is_right, _until_it_is_known) = turn.run(move || verify(&given, &hash)).await?;
        if is_right {
            self.known.get_or_init(|| of_given);
        }
        Ok(is_right)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `secret`, from the programs `argon2` and `htpasswd`.
    const HASHES: [&str; 2] = [
        "$argon2id$v=19$m=64,t=1,p=1$c29tZXNhbHQ$4mqQiyq0VpIzuZmp+8eSF3YJ7Av58TkEJ4LIdOVsAc4",
        "$2y$04$eODEAstgJJg9oiM2iV1cMuGb2sJwkCAXRGcX.Jhx1Uk3CurBSeeeC",
    ];

    #[tokio::test]
    async fn a_hash_accepts_only_its_password() {
        for hash in HASHES {
            let (password, hashing) = (Password::parse(hash).unwrap(), Hashing::default());
            for (given, is_right) in
                [("wrong", false), ("secret", true), ("secret", true), ("wrong", false), (hash, false)]
            {
                assert_eq!(password.accepts(given, &hashing, "").await, Ok(is_right), "{hash} {given}");
            }
        }
    }

    #[test]
    fn incomplete_and_unknown_hashes_are_refused() {
        for text in [&HASHES[0][..20], &HASHES[1][..20], "$apr1$x$y", ""] {
            Password::parse(text).expect_err(text);
        }
    }
}
