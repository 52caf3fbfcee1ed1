//! The users of a cluster and their use of it, as clients see them.

use crate::access::Role;
use serde::{Deserialize, Serialize};

/// The most bytes of a user's name.
pub const NAME_BYTES_MAX: usize = 128;

/// What a user of the cluster can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rights {
    /// The role.
    pub role: Role,
    /// Whether the user sees and changes only their own pins.
    pub tenant: bool,
    /// The most bytes of a tenant's content. Copies do not count. `None`: no limit.
    pub quota_bytes: Option<u64>,
    /// The most pins of a tenant. `None`: no limit.
    pub quota_pins: Option<u64>,
}

/// A user of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserInfo {
    /// The name.
    pub name: String,
    /// What the user can do.
    #[serde(flatten)]
    pub rights: Rights,
    /// A password that the peer has chosen. Only the answer that sets it contains it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub password: String,
}

/// The fields of a user that a client sets. The others stay, or get their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct UserChange {
    /// The password. Empty, or missing for a new user: the peer chooses one.
    pub password: Option<String>,
    /// The role. Default `pin`.
    pub role: Option<Role>,
    /// Whether the user is a tenant. Default: no, unless there is a quota.
    pub tenant: Option<bool>,
    /// The quota of bytes; 0 removes it.
    pub quota_bytes: Option<u64>,
    /// The quota of pins; 0 removes it.
    pub quota_pins: Option<u64>,
}

/// What one user has pinned.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Usage {
    /// The name of the user.
    pub user: String,
    /// The number of pins.
    pub pins: u64,
    /// The bytes of one copy of each.
    pub bytes: u64,
    /// The pins whose size is not known yet, and is missing in `bytes`.
    pub pins_without_size: u64,
    /// See [`Rights`].
    pub quota_bytes: Option<u64>,
    /// See [`Rights`].
    pub quota_pins: Option<u64>,
}

impl Rights {
    /// A role without limits.
    #[must_use]
    pub fn of_role(role: Role) -> Self {
        Self { role, tenant: false, quota_bytes: None, quota_pins: None }
    }

    /// What both allow.
    #[must_use]
    pub fn least(self, other: Self) -> Self {
        let least = |a: Option<u64>, b| a.into_iter().chain(b).min();
        Self {
            role: self.role.min(other.role),
            tenant: self.tenant || other.tenant,
            quota_bytes: least(self.quota_bytes, other.quota_bytes),
            quota_pins: least(self.quota_pins, other.quota_pins),
        }
    }

    /// The rights after a change. A quota makes a user a tenant, and ends when they stop being one.
    ///
    /// # Errors
    /// When they contradict each other. The text says what to do.
    pub fn changed(self, change: &UserChange) -> Result<Self, &'static str> {
        let kept = if change.tenant == Some(false) { Self::of_role(self.role) } else { self };
        let quota_bytes = change.quota_bytes.or(kept.quota_bytes).filter(|quota| *quota > 0);
        let quota_pins = change.quota_pins.or(kept.quota_pins).filter(|quota| *quota > 0);
        let has_quota = quota_bytes.or(quota_pins).is_some();
        match (change.role.unwrap_or(self.role), change.tenant.unwrap_or(self.tenant || has_quota)) {
            (Role::Admin, true) => Err("an admin cannot be a tenant or have a quota: use the role pin or read"),
            (_, false) if has_quota => Err("only a tenant can have a quota: omit one of the two"),
            (role, tenant) => Ok(Self { role, tenant, quota_bytes, quota_pins }),
        }
    }
}

impl UserInfo {
    /// A user, without the password.
    #[must_use]
    pub fn new(name: &str, rights: Rights) -> Self {
        Self { name: name.into(), rights, password: String::new() }
    }
}

/// Checks the name of a user of the cluster.
///
/// # Errors
/// When it is invalid. The text has the rule.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_alphanumeric() || "._-@+".contains(c);
    if name.len() <= NAME_BYTES_MAX && name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "invalid user name: use up to {NAME_BYTES_MAX} bytes of letters, digits and . _ - @ +, and begin with a letter or a digit"
    ))
}
