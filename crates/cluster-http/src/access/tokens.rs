//! Revocable tokens. Those of the cluster's users are records, `token/ID`, which are never changed, so no merge brings
//! one back. An ID begins with a hash of the user's name.

use super::token_file::{Stored, check_count, is_current};
use super::{Guard, Refused, Unreached, User, Users, admin, random_hex};
use cluster_component::rpc::{Cluster, Target};
use cluster_types::access::{Role, TokenInfo};
use cluster_types::account::{RecordEdits, TOKENS};
use http::StatusCode;
use std::time::Duration;

/// The digits of an ID that come from the name, and its random bytes.
const NAME_DIGITS: usize = 6;
const RANDOM_BYTES: usize = 6;

/// The key of a token of the cluster, if this can be the ID of one.
pub(super) fn key_of(id: &str) -> Option<String> {
    (id.len() == NAME_DIGITS + 2 * RANDOM_BYTES).then(|| format!("{TOKENS}{id}"))
}

fn digits_of(name: &str) -> String {
    blake3::hash(name.as_bytes()).to_hex()[..NAME_DIGITS].to_owned()
}

impl Users {
    /// The tokens of one user, or of all. Expired ones are included.
    async fn tokens(&self, name: Option<&str>) -> Result<Vec<TokenInfo>, Refused> {
        let records = self.records(format!("{TOKENS}{}", name.map(digits_of).unwrap_or_default())).await?;
        let all = records.into_values().filter_map(|stored| serde_json::from_slice::<TokenInfo>(&stored).ok());
        Ok(all.filter(|token| name.is_none_or(|name| name == token.user)).collect())
    }

    pub(super) async fn token_removals(
        &self,
        name: &str,
        goes: impl Fn(&TokenInfo) -> bool,
    ) -> Result<RecordEdits, Refused> {
        Ok(self
            .tokens(Some(name))
            .await?
            .into_iter()
            .filter(goes)
            .filter_map(|token| Some((key_of(&token.id)?, None)))
            .collect())
    }

    async fn create_token(&self, info: TokenInfo, hash: &str) -> Result<TokenInfo, Refused> {
        let mut edits = self.token_removals(&info.user, |old| !is_current(old, info.created_at)).await?;
        check_count(self.tokens(Some(&info.user)).await?.len().saturating_sub(edits.len()))?;
        let (stored, created) =
            Stored::issue(TokenInfo { id: digits_of(&info.user) + &random_hex(RANDOM_BYTES)?, ..info }, hash)?;
        edits.extend(key_of(&created.id).map(|key| (key, Some(cluster_types::json::to_go_json(&stored)))));
        self.edit(edits).await.map(|_| created)
    }
}

impl Guard {
    /// A token that is signed with the user's password. `None` if only a hash of that is known, or if the user gave a
    /// revocable token.
    #[must_use]
    pub fn sign_token(&self, user: &User, lifetime: Duration) -> Option<String> {
        self.configured().filter(|_| !user.is_of_cluster())?.sign(user, user.end_of_token(self.now(), lifetime))
    }

    /// The user of the cluster for whom an admin creates a token.
    ///
    /// # Errors
    /// When there is no such user, or `by` does not manage them.
    pub async fn managed_user(&self, by: &User, name: &str) -> Result<User, Refused> {
        if !self.manages_cluster(by) {
            return Err(Refused::new(
                StatusCode::FORBIDDEN,
                "forbidden: only an admin can create a token for another user",
            ));
        }
        self.users.find(name).await?.ok_or_else(admin::unknown)
    }

    /// Creates a token durably, and returns the description with ID and token filled in.
    ///
    /// # Errors
    /// When the user has too many, or it cannot be stored.
    pub async fn create_token(&self, user: &User, info: TokenInfo) -> Result<TokenInfo, Refused> {
        if let Some(hash) = &user.hash {
            return self.users.create_token(info, hash).await;
        }
        let configured = self.configured().ok_or_else(admin::unknown)?;
        configured.tokens.create(info, configured.password_text(&user.name).unwrap_or_default())
    }

    /// The tokens that a user manages, the oldest first: all for an admin, the own ones for other users, and only
    /// itself for another token.
    ///
    /// # Errors
    /// When the records cannot be read.
    pub async fn list_tokens(&self, user: &User) -> Result<Vec<TokenInfo>, Refused> {
        let is_admin = user.role == Role::Admin;
        let of_file = self.configured().filter(|_| is_admin || !user.is_of_cluster());
        let mut all = of_file.map(|configured| configured.tokens.list()).unwrap_or_default();
        if user.is_of_cluster() || self.manages_cluster(user) {
            all.extend(self.users.tokens((!is_admin).then_some(&user.name)).await?);
        }
        let is_own = |token: &TokenInfo| token.user == user.name && user.token_id().is_none_or(|id| id == token.id);
        all.retain(|token| is_current(token, self.now()) && (is_admin || is_own(token)));
        all.sort_by_key(|token| token.created_at);
        Ok(all)
    }

    /// Revokes a token durably.
    ///
    /// # Errors
    /// When the user manages no such token, or the change cannot be stored.
    pub async fn revoke_token(&self, user: &User, id: &str) -> Result<Unreached, Refused> {
        if !self.list_tokens(user).await?.iter().any(|token| token.id == id) {
            return Err(Refused::new(
                StatusCode::NOT_FOUND,
                "no token has this ID at this peer: see `ipfs-cluster-ctl token ls`",
            ));
        }
        if let Some(key) = key_of(id) {
            return self.users.edit(vec![(key, None)]).await;
        }
        self.configured().map_or(Ok(()), |configured| configured.tokens.revoke(id))?;
        let _a_peer_that_does_not_run_has_none =
            self.users.rpc.call::<Cluster::EndInvitations>(Target::Local, id.to_owned()).await;
        Ok(Unreached::default())
    }

    pub(super) fn manages_cluster(&self, user: &User) -> bool {
        user.role == Role::Admin
            && (user.is_of_cluster() || self.configured().is_some_and(|configured| configured.manages_cluster))
    }
}
