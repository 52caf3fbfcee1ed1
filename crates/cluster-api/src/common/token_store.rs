//! The random tokens that an API has issued, in a JSON file in the peer's folder.
//!
//! The file has no token, only an HMAC of the user's password with the token as its key. So it reveals neither, and a
//! new password revokes all tokens of its user.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_component::tasks::blocking;
use cluster_types::Timestamp;
use cluster_types::access::TokenInfo;
use parking_lot::{Mutex, RwLock};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

/// How a token begins. Its ID and its random part follow.
const PREFIX: &str = "ipfsc_";

/// The most tokens of a user. Each change rewrites the whole file.
const TOKENS_MAX: usize = 1_000;

pub(super) struct TokenStore {
    path: PathBuf,
    by_id: RwLock<BTreeMap<String, Stored>>,
    writing: Mutex<()>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    info: TokenInfo,
    hmac: String,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("this user has {TOKENS_MAX} tokens: revoke some with `ipfs-cluster-ctl token rm`")]
    TooMany,
    #[error("cannot store the tokens: {0}")]
    Io(#[from] io::Error),
}

impl TokenStore {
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
    pub(super) fn create(&self, info: TokenInfo, password: &str) -> Result<TokenInfo, TokenError> {
        let random = ring::rand::generate::<[u8; 48]>(&ring::rand::SystemRandom::new());
        let random = random.map_err(|_| io::Error::other("the system has no random numbers"))?.expose();
        let info = TokenInfo { id: random[..6].iter().map(|byte| format!("{byte:02x}")).collect(), ..info };
        let token = format!("{PREFIX}{}_{}", info.id, URL_SAFE_NO_PAD.encode(&random[16..]));
        let hmac = URL_SAFE_NO_PAD.encode(hmac::sign(&key(&token), password.as_bytes()));
        self.change(|by_id| {
            by_id.retain(|_, stored| is_current(&stored.info, info.created_at));
            let count = by_id.values().filter(|stored| stored.info.user == info.user).count();
            by_id.insert(info.id.clone(), Stored { info: info.clone(), hmac });
            if count < TOKENS_MAX { Ok(()) } else { Err(TokenError::TooMany) }
        })?;
        Ok(TokenInfo { token, ..info })
    }

    /// Revokes a token. Durable when this returns.
    pub(super) fn revoke(&self, id: &str) -> Result<(), TokenError> {
        self.change(|by_id| {
            by_id.remove(id);
            Ok(())
        })
    }

    /// The tokens that have not expired, the oldest first.
    pub(super) fn list(&self, now: Timestamp) -> Vec<TokenInfo> {
        let mut all: Vec<_> =
            self.by_id.read().values().map(|stored| stored.info.clone()).filter(|info| is_current(info, now)).collect();
        all.sort_by_key(|info| info.created_at);
        all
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
        let (id, _) = token.strip_prefix(PREFIX)?.split_once('_')?;
        let Stored { info, hmac } = self.by_id.read().get(id)?.clone();
        hmac::verify(&key(token), password_of(&info.user)?.as_bytes(), &URL_SAFE_NO_PAD.decode(hmac).ok()?).ok()?;
        is_current(&info, now).then_some(info)
    }

    fn change(
        &self,
        edit: impl FnOnce(&mut BTreeMap<String, Stored>) -> Result<(), TokenError>,
    ) -> Result<(), TokenError> {
        blocking(|| {
            let _one_at_a_time = self.writing.lock();
            let mut by_id = self.by_id.read().clone();
            edit(&mut by_id)?;
            self.save(&by_id)?;
            *self.by_id.write() = by_id;
            Ok(())
        })
    }

    fn save(&self, by_id: &BTreeMap<String, Stored>) -> io::Result<()> {
        let new = self.path.with_extension("new");
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(&serde_json::to_vec_pretty(by_id)?)?;
        file.sync_all()?;
        fs::rename(new, &self.path)?;
        File::open(self.path.with_file_name("."))?.sync_all()
    }
}

fn key(token: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes())
}

fn is_current(info: &TokenInfo, now: Timestamp) -> bool {
    info.expires_at.is_none_or(|end| now < end)
}
