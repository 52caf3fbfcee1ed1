//! The random tokens of the users of `service.json`, in a JSON file in the peer's folder.
//!
//! The file has no token, only an HMAC of the user's password with the token as its key. So it reveals neither, and a
//! new password revokes all tokens of its user.

use super::{Refused, failed, random_hex};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_component::file::{self, PRIVATE};
use cluster_component::tasks::blocking;
use cluster_types::Timestamp;
use cluster_types::access::TokenInfo;
use http::StatusCode;
use parking_lot::{Mutex, RwLock};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

/// How a token begins. Its ID and its random part follow.
const PREFIX: &str = "ipfsc_";

/// The most tokens of a user. Each change rewrites the whole file.
const TOKENS_MAX: usize = 1_000;

pub(super) struct TokenFile {
    path: PathBuf,
    by_id: RwLock<BTreeMap<String, Stored>>,
    writing: Mutex<()>,
}

/// A token as the file or a record has it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stored {
    #[serde(flatten)]
    pub(super) info: TokenInfo,
    hmac: String,
}

impl Stored {
    /// Draws a token. Returns what to store, and the description with the token.
    pub(super) fn issue(info: TokenInfo, password: &str) -> Result<(Self, TokenInfo), Refused> {
        let token = format!("{PREFIX}{}_{}", info.id, random_hex(24)?);
        let hmac = URL_SAFE_NO_PAD.encode(hmac::sign(&key(&token), password.as_bytes()));
        Ok((Self { info: info.clone(), hmac }, TokenInfo { token, ..info }))
    }

    pub(super) fn accepts(&self, token: &str, password: &str, now: Timestamp) -> bool {
        let is_right = |hmac: Vec<u8>| hmac::verify(&key(token), password.as_bytes(), &hmac).is_ok();
        URL_SAFE_NO_PAD.decode(&self.hmac).is_ok_and(is_right) && is_current(&self.info, now)
    }
}

impl TokenFile {
    pub(super) fn open(path: PathBuf) -> Result<Self, String> {
        let read = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let by_id = read.map_err(|error| {
            format!("cannot read {}: {error} (removing the file revokes all tokens)", path.display())
        })?;
        Ok(Self { path, by_id: RwLock::new(by_id), writing: Mutex::default() })
    }

    /// Creates a token, and returns the description with ID and token filled in. Durable when this returns.
    pub(super) fn create(&self, info: TokenInfo, password: &str) -> Result<TokenInfo, Refused> {
        let (stored, info) = Stored::issue(TokenInfo { id: random_hex(6)?, ..info }, password)?;
        self.change(|by_id| {
            by_id.retain(|_, stored| is_current(&stored.info, info.created_at));
            let count = by_id.values().filter(|stored| stored.info.user == info.user).count();
            by_id.insert(info.id.clone(), stored);
            check_count(count)
        })?;
        Ok(info)
    }

    /// Revokes a token. Durable when this returns.
    pub(super) fn revoke(&self, id: &str) -> Result<(), Refused> {
        self.change(|by_id| {
            by_id.remove(id);
            Ok(())
        })
    }

    pub(super) fn list(&self) -> Vec<TokenInfo> {
        self.by_id.read().values().map(|stored| stored.info.clone()).collect()
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.by_id.read().contains_key(id)
    }

    /// The description of a token, if it is valid.
    pub(super) fn verify<'a>(
        &self,
        token: &str,
        now: Timestamp,
        password_of: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<TokenInfo> {
        let stored = self.by_id.read().get(id_in(token)?)?.clone();
        stored.accepts(token, password_of(&stored.info.user)?, now).then_some(stored.info)
    }

    fn change(&self, edit: impl FnOnce(&mut BTreeMap<String, Stored>) -> Result<(), Refused>) -> Result<(), Refused> {
        blocking(|| {
            let _one_at_a_time = self.writing.lock();
            let mut by_id = self.by_id.read().clone();
            edit(&mut by_id)?;
            self.save(&by_id).map_err(|error| failed(format!("cannot store the tokens: {error}")))?;
            *self.by_id.write() = by_id;
            Ok(())
        })
    }

    fn save(&self, by_id: &BTreeMap<String, Stored>) -> io::Result<()> {
        file::replace(&self.path, &serde_json::to_vec_pretty(by_id)?, PRIVATE)
    }
}

/// The ID that a token contains.
pub(super) fn id_in(token: &str) -> Option<&str> {
    Some(token.strip_prefix(PREFIX)?.split_once('_')?.0)
}

/// Checks that a user with so many tokens can have another.
pub(super) fn check_count(count: usize) -> Result<(), Refused> {
    let text = format!("this user has {TOKENS_MAX} tokens: revoke some with `ipfs-cluster-ctl token rm`");
    if count < TOKENS_MAX { Ok(()) } else { Err(Refused::new(StatusCode::CONFLICT, text)) }
}

fn key(token: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes())
}

pub(super) fn is_current(info: &TokenInfo, now: Timestamp) -> bool {
    info.expires_at.is_none_or(|end| now < end)
}
