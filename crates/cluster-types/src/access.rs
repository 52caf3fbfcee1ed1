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

/// A revocable token. It is valid only at the API that issued it.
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
