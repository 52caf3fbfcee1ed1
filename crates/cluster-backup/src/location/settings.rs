//! Collects the credentials, the endpoint and the region: from the configuration, the variables of AWS, and its files,
//! in this order.

use super::{OpenError, profile};
use crate::config::{BackupConfig, is_endpoint};
use std::collections::BTreeMap;
use std::io::ErrorKind;

/// Values by the names of their variables.
type Settings = BTreeMap<String, String>;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const ENDPOINT: &str = "AWS_ENDPOINT_URL_S3";

/// The variables with which the library gets the credentials of a role. Without these or a key, it asks the metadata
/// service of the machine.
const ROLES: [&[&str]; 3] = [
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

pub(super) fn collect(config: &BackupConfig, mut all: Settings) -> Result<Settings, OpenError> {
    all.retain(|_, value| !value.is_empty());
    let profile = read_profile(&all)?;
    all.retain(|name, _| name.starts_with("AWS_"));
    let has_role = ROLES.iter().any(|names| names.iter().all(|name| all.contains_key(*name)));
    if !all.contains_key(KEY_ID) && !all.contains_key(SECRET) {
        for name in [KEY_ID, SECRET, "AWS_SESSION_TOKEN"] {
            all.remove(name);
            all.extend(profile.get(&name.to_ascii_lowercase()).map(|value| (name.to_owned(), value.clone())));
        }
    }
    match (all.contains_key(KEY_ID), all.contains_key(SECRET)) {
        (true, true) => {}
        (false, false) if has_role || config.instance_role => {}
        _ => return Err(OpenError::NoCredentials),
    }
    choose(&mut all, &config.region, &["AWS_REGION", "AWS_DEFAULT_REGION"], profile.get("region"));
    choose(&mut all, &config.endpoint, &[ENDPOINT, "AWS_ENDPOINT_URL", "AWS_ENDPOINT"], profile.get("endpoint_url"));
    if all.get(ENDPOINT).is_some_and(|url| !is_endpoint(url)) {
        return Err(OpenError::InvalidEndpoint);
    }
    Ok(all)
}

/// Sets the first of the variables to the value that counts, and removes the others.
fn choose(all: &mut Settings, configured: &str, variables: &[&str], of_profile: Option<&String>) {
    let given: Vec<String> = variables.iter().filter_map(|name| all.remove(*name)).collect();
    let mut values = [configured.to_owned()].into_iter().chain(given).chain(of_profile.cloned());
    all.extend(values.find(|value| !value.is_empty()).map(|value| (variables[0].to_owned(), value)));
}

fn read_profile(variables: &Settings) -> Result<Settings, OpenError> {
    let name = variables.get("AWS_PROFILE").map_or("default", String::as_str);
    let config = read_file(variables, "AWS_CONFIG_FILE", "config")?;
    let credentials = read_file(variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
    let sections = [(&config, name), (&config, &format!("profile {name}")), (&credentials, name)];
    let found: Vec<_> = sections.into_iter().filter_map(|(text, title)| profile::section(text, title)).collect();
    if found.is_empty() && name != "default" {
        return Err(OpenError::NoProfile(name.to_owned()));
    }
    Ok(found.into_iter().flatten().filter(|(_, value)| !value.is_empty()).collect())
}

/// A file at its default place is optional, also if the peer has no access to that place.
fn read_file(variables: &Settings, variable: &'static str, default: &str) -> Result<String, OpenError> {
    let at_home = || variables.get("HOME").map(|home| format!("{home}/.aws/{default}"));
    let Some(path) = variables.get(variable).cloned().or_else(at_home) else { return Ok(String::new()) };
    cluster_component::text::read_text_file(&path).or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::PermissionDenied if !variables.contains_key(variable) => Ok(String::new()),
        _ => Err(OpenError::UnreadableFile { path, reason: error.to_string(), variable }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_configuration_comes_before_variables_and_these_before_files() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        let keys = "[x]\naws_access_key_id = a\naws_secret_access_key = b\naws_session_token = c";
        std::fs::write(home.path().join(".aws/credentials"), keys).unwrap();
        std::fs::write(home.path().join(".aws/config"), "[profile x]\nregion = d\nendpoint_url = http://e").unwrap();
        let files = [("HOME", home.path().to_str().unwrap()), ("AWS_PROFILE", "x")];
        let variables = [(KEY_ID, "f"), (SECRET, "g"), ("AWS_DEFAULT_REGION", "h"), (ENDPOINT, "http://i")];
        let configured = BackupConfig { endpoint: "http://j".into(), ..BackupConfig::default() };

        let of_files = [
            (KEY_ID, "a"),
            (SECRET, "b"),
            ("AWS_SESSION_TOKEN", "c"),
            ("AWS_REGION", "d"),
            (ENDPOINT, "http://e"),
            files[1],
        ];
        assert_eq!(collect(&BackupConfig::default(), settings(&files)), Ok(settings(&of_files)));
        let mixed = [(KEY_ID, "f"), (SECRET, "g"), ("AWS_REGION", "h"), (ENDPOINT, "http://j"), files[1]];
        assert_eq!(collect(&configured, settings(&[&files[..], &variables].concat())), Ok(settings(&mixed)));
    }

    #[test]
    fn without_credentials_no_client_is_made() {
        for variables in [&[][..], &[(KEY_ID, "a")], &[(KEY_ID, ""), (SECRET, "")], &[("AWS_ROLE_ARN", "a")]] {
            assert_eq!(collect(&BackupConfig::default(), settings(variables)), Err(OpenError::NoCredentials));
        }
    }
}
