//! The section `maintenance.backup`.

use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_types::GoDuration;
use http::Uri;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Section `maintenance.backup`. It has no secrets: credentials come from the variables and files of AWS.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupConfig {
    /// Where backups are: `s3://BUCKET/PREFIX`, or the absolute path of a folder. Empty: this peer has no backups.
    pub location: String,
    /// The URL of an S3 server other than AWS. Empty: as in the variables and files of AWS.
    pub endpoint: String,
    /// The region of the bucket. Empty: as in the variables and files of AWS, or else `us-east-1`.
    pub region: String,
    /// Whether to ask the metadata service of an EC2 machine for credentials if there are no others.
    pub instance_role: bool,
    /// The time between two backups. 0: only on request.
    pub interval: GoDuration,
    /// How many complete backups stay when old ones are pruned after a scheduled backup. 0: all.
    pub keep: u32,
}

/// A valid location.
pub(crate) enum Location<'a> {
    Folder(&'a Path),
    S3 { bucket: &'a str, prefix: &'a str },
}

impl ComponentConfig for BackupConfig {
    const SECTION: Section = Section::Maintenance;
    const KEY: &'static str = "backup";

    fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |key: &str, rule: &str| ConfigError::new(format!("backup.{key}"), format!("backup.{key} {rule}"));
        if self.interval.0 < 0 {
            return Err(invalid("interval", "must not be negative"));
        }
        if !self.endpoint.is_empty() && !is_endpoint(&self.endpoint) {
            return Err(invalid("endpoint", "must be an http or https URL without a user or a password"));
        }
        match self.location.as_str() {
            "" if self.interval.0 > 0 => Err(invalid("location", "must be set, because backup.interval is")),
            "" => Ok(()),
            _ => self.parsed_location().map(drop).ok_or_else(|| invalid("location", LOCATION_RULE)),
        }
    }
}

pub(crate) const LOCATION_RULE: &str = "must be s3://BUCKET/PREFIX, or the absolute path of a folder";

impl BackupConfig {
    pub(crate) fn parsed_location(&self) -> Option<Location<'_>> {
        let Some(rest) = self.location.strip_prefix("s3://") else {
            return Some(Path::new(&self.location)).filter(|path| path.is_absolute()).map(Location::Folder);
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        (is_name && object_store::path::Path::parse(prefix).is_ok()).then_some(Location::S3 { bucket, prefix })
    }
}

pub(crate) fn is_endpoint(text: &str) -> bool {
    !text.contains('@') && text.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_refused_without_being_repeated() {
        let at = |location: &str| BackupConfig { location: location.into(), ..BackupConfig::default() };
        for valid in ["", "/mnt/backup", "s3://bucket", "s3://bucket/", "s3://my.bucket/a/b/"] {
            assert_eq!(at(valid).validate(), Ok(()), "{valid}");
        }
        for invalid in [
            at("relative"),
            at("s3://"),
            at("s3://bucket/a/../b"),
            at("s3://key:hidden@bucket"),
            BackupConfig { endpoint: "http://key:hidden@localhost".into(), ..at("s3://bucket") },
            BackupConfig { endpoint: "localhost:3900".into(), ..at("s3://bucket") },
            BackupConfig { interval: GoDuration::from_secs(1), ..at("") },
        ] {
            assert!(!invalid.validate().unwrap_err().message.contains("hidden"), "{invalid:?}");
        }
    }
}
