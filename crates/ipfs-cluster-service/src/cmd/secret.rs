//! The sources of the cluster secret. Flags act as the variable `CLUSTER_SECRET`: a new configuration saves the secret,
//! and an existing one is overridden for this run.

use crate::cli::SecretFlags;
use crate::failure::{Doing, Failure};
use cluster_component::config::Environment;
use cluster_node::config::Secret;

/// The description of the operation in errors about variables, in the reference's words.
pub(super) const OF_VARIABLES: &str = "applying environment variables to configuration";

pub(super) const VARIABLE: &str = "CLUSTER_SECRET";

/// Applies the flags to the variables.
pub(super) fn with_flags(mut environment: Environment, flags: &SecretFlags) -> Result<Environment, Failure> {
    if flags.no_secret {
        environment.set(VARIABLE, String::new());
    } else if let Some(path) = &flags.secret_file {
        let doing = "reading the secret";
        environment.set_from_file(VARIABLE, path).doing(doing)?;
        match given(&environment) {
            Some(Ok(secret)) if secret.bytes().is_some() => {}
            _ => return Err(Failure::new(doing, format!("{} must contain 64 hexadecimal digits", path.display()))),
        }
    }
    Ok(environment)
}

/// Refuses an empty variable, which a script passes when its own variable is unset.
pub(super) fn refuse_empty(environment: &Environment, flags: &SecretFlags) -> Result<(), Failure> {
    if flags.no_secret || environment.get(VARIABLE) != Some("") {
        return Ok(());
    }
    let text = "CLUSTER_SECRET is empty, which would open the cluster to everybody (set it to 64 hexadecimal digits, unset \
                it to generate a secret, or pass --no-secret)";
    Err(Failure::new("reading the secret", text))
}

/// The secret in the variables, if there is one.
pub(super) fn given(environment: &Environment) -> Option<Result<Secret, Failure>> {
    environment.get(VARIABLE).map(parse)
}

/// Parses a secret that the user has given.
pub(super) fn parse(text: &str) -> Result<Secret, Failure> {
    Secret::parse(text).map_err(|_| "a secret has 64 hexadecimal digits").doing("reading the secret")
}
