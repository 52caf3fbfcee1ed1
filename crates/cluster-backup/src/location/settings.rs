//! Collects the credentials, the endpoint and the region: from the configuration, the variables of AWS, and its files,
//! in this order.

use super::{OpenError, profile};
use crate::config::{BackupConfig, is_endpoint};
use cluster_transport::web_tls_trusting;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeMap;

/// Values by the names of their variables.
pub(super) type Values = BTreeMap<String, String>;

pub(super) const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(super) const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
pub(super) const TOKEN: &str = "AWS_SESSION_TOKEN";
const AUTHORITIES: &str = "AWS_CA_BUNDLE";
const CHECKSUMS: &str = "AWS_REQUEST_CHECKSUM_CALCULATION";
pub(super) const ADDRESSING: &str = "AWS_S3_ADDRESSING_STYLE";
pub(super) const ENDPOINT: &str = "AWS_ENDPOINT_URL_S3";

/// The variables with which the library gets the credentials of a role. Without these or a key, it asks the metadata
/// service of the machine.
const ROLES: [&[&str]; 3] = [
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

/// Those of the process. Without `HOME`, the files are in the folder that the system has for the user.
pub(super) fn variables() -> Values {
    let home = std::env::home_dir().map(|home| ("HOME".into(), home.into_os_string()));
    let all = std::env::vars_os().chain(home);
    all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

/// The TLS settings that trust only the certificates which the variables or the files of AWS name, if they do.
pub(super) fn own_authorities() -> Option<ClientConfig> {
    let variables = variables();
    let path = variables.get(AUTHORITIES).cloned().or_else(|| read_profile(&variables).ok()?.remove("ca_bundle"));
    read_authorities(&path?)
}

fn read_authorities(path: &str) -> Option<ClientConfig> {
    web_tls_trusting(CertificateDer::pem_file_iter(path).ok()?.flatten().collect())
}

pub(super) fn collect(config: &BackupConfig, mut all: Values) -> Result<Values, OpenError> {
    all.retain(|_, value| !value.is_empty());
    let profile = read_profile(&all)?;
    all.retain(|name, _| name.starts_with("AWS_"));
    let has_role = ROLES.iter().any(|names| names.iter().all(|name| all.contains_key(*name)));
    if !all.contains_key(KEY_ID) && !all.contains_key(SECRET) {
        for name in [KEY_ID, SECRET, TOKEN] {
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
    choose(&mut all, "", &[ADDRESSING], profile.get("s3.addressing_style"));
    choose(&mut all, "", &[CHECKSUMS], profile.get("request_checksum_calculation"));
    // A bucket with Object Lock refuses an upload without a checksum. Some servers refuse one with it.
    if all.remove(CHECKSUMS).is_none_or(|when| !when.eq_ignore_ascii_case("when_required")) {
        all.entry("AWS_CHECKSUM_ALGORITHM".into()).or_insert_with(|| "sha256".into());
    }
    if let Some(path) =
        all.get(AUTHORITIES).or(profile.get("ca_bundle")).filter(|path| read_authorities(path).is_none())
    {
        let reason = "it is missing, or has no certificate".into();
        return Err(OpenError::UnreadableFile { path: path.clone(), reason, variable: AUTHORITIES });
    }
    if all.get(ENDPOINT).is_some_and(|url| !is_endpoint(url)) {
        return Err(OpenError::InvalidEndpoint);
    }
    Ok(all)
}

/// Sets the first of the variables to the value that counts, and removes the others.
fn choose(all: &mut Values, configured: &str, variables: &[&str], of_profile: Option<&String>) {
    let given: Vec<String> = variables.iter().filter_map(|name| all.remove(*name)).collect();
    let mut values = [configured.to_owned()].into_iter().chain(given).chain(of_profile.cloned());
    all.extend(values.find(|value| !value.is_empty()).map(|value| (variables[0].to_owned(), value)));
}

fn read_profile(variables: &Values) -> Result<Values, OpenError> {
    let name = variables.get("AWS_PROFILE").or(variables.get("AWS_DEFAULT_PROFILE")).map_or("default", String::as_str);
    let config = read_file(variables, "AWS_CONFIG_FILE", "config")?;
    let credentials = read_file(variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
    let sections = [(&config, name), (&config, &format!("profile {name}")), (&credentials, name)];
    let found: Vec<_> = sections.into_iter().filter_map(|(text, title)| profile::section(text, title)).collect();
    if found.is_empty() && name != "default" {
        return Err(OpenError::NoProfile(name.to_owned()));
    }
    let mut profile = Values::from_iter(found.into_iter().flatten().filter(|(_, value)| !value.is_empty()));
    let mut endpoint = profile.get("s3.endpoint_url").cloned();
    if let Some(name) = profile.get("services") {
        let services = profile::section(&config, &format!("services {name}"));
        endpoint = services.ok_or_else(|| OpenError::NoServices(name.clone()))?.remove("s3.endpoint_url").or(endpoint);
    }
    profile.extend(endpoint.filter(|url| !url.is_empty()).map(|url| ("endpoint_url".into(), url)));
    Ok(profile)
}

/// A file at its default place is optional, also if the peer has no access to that place. One that is there can name the endpoint.
fn read_file(variables: &Values, variable: &'static str, default: &str) -> Result<String, OpenError> {
    let at_home = || variables.get("HOME").map(|home| format!("{home}/.aws/{default}"));
    let Some(path) = variables.get(variable).cloned().or_else(at_home) else { return Ok(String::new()) };
    if !variables.contains_key(variable) && !std::path::Path::new(&path).exists() {
        return Ok(String::new());
    }
    let text = cluster_component::text::read_text_file(&path);
    text.map_err(|error| OpenError::UnreadableFile { path, reason: error.to_string(), variable })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECKED: (&str, &str) = ("AWS_CHECKSUM_ALGORITHM", "sha256");

    fn settings(pairs: &[(&str, &str)]) -> Values {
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
            CHECKED,
        ];
        assert_eq!(collect(&BackupConfig::default(), settings(&files)), Ok(settings(&of_files)));
        let by_older_name = collect(&BackupConfig::default(), settings(&[files[0], ("AWS_DEFAULT_PROFILE", "x")]));
        assert_eq!(by_older_name.map(|values| values[ENDPOINT].clone()), Ok("http://e".into()));
        let mixed = [(KEY_ID, "f"), (SECRET, "g"), ("AWS_REGION", "h"), (ENDPOINT, "http://j"), files[1], CHECKED];
        assert_eq!(collect(&configured, settings(&[&files[..], &variables].concat())), Ok(settings(&mixed)));
    }

    #[test]
    fn the_endpoint_for_s3_comes_before_that_of_the_profile() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let variables = [("AWS_CONFIG_FILE", file.path().to_str().unwrap()), (KEY_ID, "a"), (SECRET, "b")];
        let endpoint = |services: &str| {
            let text = format!("[default]\nendpoint_url = http://all\nservices = own\n{services}");
            std::fs::write(&file, text).unwrap();
            collect(&BackupConfig::default(), settings(&variables)).map(|values| values[ENDPOINT].clone())
        };

        assert_eq!(endpoint("[services own]\ns3 =\n  endpoint_url = http://s3"), Ok("http://s3".into()));
        assert_eq!(endpoint("[services own]\nsts =\n  endpoint_url = http://sts"), Ok("http://all".into()));
        assert_eq!(endpoint(""), Err(OpenError::NoServices("own".into())));
    }

    #[test]
    fn without_credentials_no_client_is_made() {
        for variables in [&[][..], &[(KEY_ID, "a")], &[(KEY_ID, ""), (SECRET, "")], &[("AWS_ROLE_ARN", "a")]] {
            assert_eq!(collect(&BackupConfig::default(), settings(variables)), Err(OpenError::NoCredentials));
        }
    }
}
