//! What users of an API can do: roles, and tokens.

use crate::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// What a user or a token can do. Each role includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum Role {
    /// See pins, peers and events.
    Read,
    /// Add, pin, unpin and retry.
    Pin,
    /// Manage peers, collect garbage, and see and revoke the tokens of all users.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Read => "read",
            Self::Pin => "pin",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known =
            [Self::Read, Self::Pin, Self::Admin].into_iter().find(|role| role.to_string().eq_ignore_ascii_case(text));
        known.ok_or_else(|| format!("unknown role {text:?}: use read, pin or admin"))
    }
}

impl TryFrom<String> for Role {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// Who has made a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Actor {
    /// The name of the user. Empty: the cluster itself, a client without a login, or not known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The ID of the user's token, or `signed` for a signed one. Empty for a password.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token: String,
}

impl Actor {
    /// The stored form, `USER:TOKEN`, of less than 256 bytes. It is empty without a user.
    #[must_use]
    pub fn to_text(&self) -> String {
        let Self { user, token } = self;
        match user.is_empty() {
            true => String::new(),
            false => format!("{}:{}", &user[..user.floor_char_boundary(200)], &token[..token.floor_char_boundary(50)]),
        }
    }

    /// Reads the stored form.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        let (user, token) = text.rsplit_once(':').unwrap_or_default();
        Self { user: user.into(), token: token.into() }
    }
}

/// A revocable token. That of a user in `service.json` is valid only at the peer that issued it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    /// Identifies the token in lists. It is not secret.
    pub id: String,
    /// What the token is for.
    pub name: String,
    /// The user who created it.
    pub user: String,
    /// What it can do.
    pub role: Role,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it expires. `None`: never.
    pub expires_at: Option<Timestamp>,
    /// The token itself. Only the answer that creates it contains it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
}
