//! The section `maintenance.backup`.

use crate::retention::Retention;
use bytesize::ByteSize;
use cluster_component::config::{ComponentConfig, ConfigError, Section};
use cluster_types::GoDuration;
use http::Uri;
use serde::{Deserialize, Serialize};
use std::path::Path;

const DAY_SECS: i64 = 24 * 3600;

/// A pack must not take much longer than a few minutes.
const RATE_MIN: u64 = 100_000;

/// Section `maintenance.backup`. It has no secrets: credentials come from the variables and files of AWS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupConfig {
    /// Where backups are: `s3://BUCKET/PREFIX`, or the absolute path of a folder. Empty: there are no backups.
    pub location: String,
    /// The URL of an S3 server other than AWS. Empty: as in the variables and files of AWS.
    pub endpoint: String,
    /// The region of the bucket. Empty: as in the variables and files of AWS, or else `us-east-1`.
    pub region: String,
    /// The absolute path of a file of `age-keygen`, with whose key the location is encrypted. Empty: it is not encrypted.
    pub key_file: String,
    /// Whether to ask the metadata service of an EC2 machine for credentials if there are no others.
    pub instance_role: bool,
    /// The time between two backups. 0: only on request.
    pub interval: GoDuration,
    /// The time in which the schedule reads the whole location once, a part after each backup. 0: only on request.
    pub check_interval: GoDuration,
    /// How many of the latest backups a prune keeps. If all keys `keep…` are 0, the schedule does not prune.
    pub keep: u32,
    /// For how many days with backups a prune keeps the last one.
    pub keep_daily: u32,
    /// The same for weeks.
    pub keep_weekly: u32,
    /// The same for months.
    pub keep_monthly: u32,
    /// The same for years.
    pub keep_yearly: u32,
    /// Whether the schedule brings the content of pins that have no copy from the backups. Otherwise it only reports that.
    pub repair: bool,
    /// For how long a request to an S3 server is retried.
    pub retry_for: GoDuration,
    /// The most bytes per second that a job moves to and from the location, such as `10MB`. Empty: no limit.
    pub rate_max: String,
}

/// A valid location.
pub(crate) enum Location<'a> {
    Folder(&'a Path),
    S3 { bucket: &'a str, prefix: &'a str },
}

/// The values of a file that lacks the keys.
impl Default for BackupConfig {
    fn default() -> Self {
        Self {
            location: String::new(),
            endpoint: String::new(),
            region: String::new(),
            key_file: String::new(),
            instance_role: false,
            interval: GoDuration(0),
            check_interval: GoDuration(0),
            keep: 0,
            keep_daily: 0,
            keep_weekly: 0,
            keep_monthly: 0,
            keep_yearly: 0,
            repair: false,
            retry_for: GoDuration::from_secs(10 * 60),
            rate_max: String::new(),
        }
    }
}

impl ComponentConfig for BackupConfig {
    const SECTION: Section = Section::Maintenance;
    const KEY: &'static str = "backup";

    /// One group: a peer that takes the location from the cluster must not prune it by its own file, or leave out the key.
    const SHARED: &'static [&'static [&'static str]] = &[&[
        "location",
        "endpoint",
        "region",
        "key_file",
        "interval",
        "check_interval",
        "keep",
        "keep_daily",
        "keep_weekly",
        "keep_monthly",
        "keep_yearly",
        "repair",
    ]];

    fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |key: &str, rule: &str| ConfigError::new(format!("backup.{key}"), format!("backup.{key} {rule}"));
        for (key, time) in
            [("interval", self.interval), ("check_interval", self.check_interval), ("retry_for", self.retry_for)]
        {
            if time.0 < 0 {
                return Err(invalid(key, "must not be negative"));
            }
        }
        if !self.endpoint.is_empty() && !is_endpoint(&self.endpoint) {
            return Err(invalid("endpoint", "must be an http or https URL without a user or a password"));
        }
        if !self.key_file.is_empty() && !Path::new(&self.key_file).is_absolute() {
            return Err(invalid("key_file", "must be the absolute path of a file, and not the key itself"));
        }
        if !self.rate_max.is_empty() && self.rate().is_none() {
            return Err(invalid(
                "rate_max",
                "must be at least 100kB (use bytes per second, such as 10MB, or leave it empty)",
            ));
        }
        match self.location.as_str() {
            "" if self.interval.0 > 0 => Err(invalid("location", "must be set, because backup.interval is")),
            "" => Ok(()),
            _ => self.parsed_location().map(drop).ok_or_else(|| invalid("location", LOCATION_RULE)),
        }
    }
}

pub(crate) const LOCATION_RULE: &str = "must be s3://BUCKET/PREFIX, or the absolute path of a folder";

/// The path of the setting.
pub(crate) const SETTING: &str = "maintenance.backup.location";

impl BackupConfig {
    /// The section of a new configuration. Once it has a location and an interval, backups are checked, and are kept for ten years.
    #[must_use]
    pub fn for_new_peers() -> Self {
        Self {
            check_interval: GoDuration::from_secs(30 * DAY_SECS),
            keep: 7,
            keep_daily: 14,
            keep_weekly: 8,
            keep_monthly: 12,
            keep_yearly: 10,
            ..Self::default()
        }
    }

    pub(crate) fn parsed_location(&self) -> Option<Location<'_>> {
        let Some(rest) = self.location.strip_prefix("s3://") else {
            return Some(Path::new(&self.location)).filter(|path| path.is_absolute()).map(Location::Folder);
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        (is_name && object_store::path::Path::parse(prefix).is_ok()).then_some(Location::S3 { bucket, prefix })
    }

    pub(crate) fn retention(&self) -> Retention {
        Retention {
            last: self.keep,
            daily: self.keep_daily,
            weekly: self.keep_weekly,
            monthly: self.keep_monthly,
            yearly: self.keep_yearly,
        }
    }

    /// In bytes per second.
    pub(crate) fn rate(&self) -> Option<u64> {
        self.rate_max.parse::<ByteSize>().ok().map(|size| size.as_u64()).filter(|rate| *rate >= RATE_MIN)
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
            BackupConfig { key_file: "AGE-SECRET-KEY-1hidden".into(), ..at("") },
            BackupConfig { rate_max: "10".into(), ..at("") },
        ] {
            assert!(!invalid.validate().unwrap_err().message.contains("hidden"), "{invalid:?}");
        }
    }
}
