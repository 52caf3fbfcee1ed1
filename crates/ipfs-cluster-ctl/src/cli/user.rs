//! The arguments of `user`.

use clap::{Args, Subcommand};
use cluster_types::access::Role;

#[derive(Debug, Subcommand)]
pub(crate) enum User {
    /// Add a user. By default, the peer chooses the password
    ///
    /// The first user must have the role admin. From then on, the APIs need a login.
    Add(UserFields),
    /// List the users of the cluster, without those in service.json
    Ls,
    /// Change a user. A new password revokes their tokens
    Set(UserFields),
    /// Remove a user and their tokens. Their pins stay
    Rm {
        /// Name of the user
        name: String,
    },
    /// Change your own password, and revoke your tokens. By default, the command asks for the new one
    Passwd(Password),
}

#[derive(Debug, Args)]
pub(crate) struct UserFields {
    /// Name of the user
    pub(crate) name: String,
    /// read, pin or admin; for a new user by default pin
    #[arg(long)]
    pub(crate) role: Option<Role>,
    /// Limit the user to their own pins
    #[arg(long)]
    pub(crate) tenant: bool,
    /// Give the user access to all pins, and remove their quotas
    #[arg(long, conflicts_with = "tenant")]
    pub(crate) no_tenant: bool,
    /// Limit the content, without its copies, to a size such as 10GB or 1.5TiB; a limit implies --tenant
    #[arg(long, value_name = "SIZE|none", value_parser = quota_bytes)]
    pub(crate) quota_bytes: Option<u64>,
    /// Limit the number of pins; a limit implies --tenant
    #[arg(long, value_name = "N|none", value_parser = quota_pins)]
    pub(crate) quota_pins: Option<u64>,
    #[command(flatten)]
    pub(crate) password: Password,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Password {
    /// Ask for the password, or set this one. Other users of this machine can see arguments
    #[arg(long = "password", value_name = "PASSWORD")]
    #[allow(clippy::option_option)] // This is how clap declares an optional value.
    pub(crate) given: Option<Option<String>>,
    /// Read the password from standard input
    #[arg(long = "password-stdin")]
    pub(crate) is_piped: bool,
    /// Let the peer choose a password, and print it
    #[arg(long = "new-password")]
    pub(crate) is_random: bool,
}

/// Reads a number of bytes, which can have a unit.
pub(crate) fn size_bytes(text: &str) -> Option<u64> {
    // The library saturates.
    let bytes = text.parse().ok().map(|size: bytesize::ByteSize| size.0).filter(|bytes| *bytes < u64::MAX);
    let lacks_unit = text.contains('.') && !text.contains(char::is_alphabetic);
    bytes.filter(|_| !lacks_unit)
}

fn quota_bytes(text: &str) -> Result<u64, String> {
    quota(text, size_bytes(text), "a size such as 10GB or 1.5TiB")
}

fn quota_pins(text: &str) -> Result<u64, String> {
    quota(text, text.parse().ok(), "a whole number")
}

/// The API takes 0 for no limit, which is the opposite of what a person means by it.
fn quota(text: &str, number: Option<u64>, expected: &str) -> Result<u64, String> {
    match number {
        Some(0) => Err("a quota cannot be 0: use `none` for no limit, or `--role read` to allow no new pins".into()),
        Some(number) => Ok(number),
        None if text.eq_ignore_ascii_case("none") => Ok(0),
        None => Err(format!("use {expected}, or `none` for no limit")),
    }
}
