//! Opens the configured folder or S3 bucket.

pub(crate) mod profile;
mod settings;
mod web;

use crate::bucket::Bucket;
use crate::config::{BackupConfig, LOCATION_RULE, Location};
use crate::error::{Error, Result};
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Why the location cannot be opened, and what to do.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum OpenError {
    #[error("backup.location {LOCATION_RULE}")]
    InvalidLocation,
    #[error("there is no such folder at the peer (create it, or mount its disk)")]
    NoFolder,
    #[error(
        "the peer has no credentials (set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, put both into \
         ~/.aws/credentials, or set backup.instance_role)"
    )]
    NoCredentials,
    #[error("the endpoint must be an http or https URL without a user or a password")]
    InvalidEndpoint,
    #[error("the files of AWS have no profile {0:?} (add it, or change AWS_PROFILE)")]
    NoProfile(String),
    #[error("cannot read {path}: {reason} (correct the file, or {variable})")]
    UnreadableFile { path: String, reason: String, variable: &'static str },
    /// `object_store` refuses the settings.
    #[error("{0}")]
    Refused(String),
}

/// Each job opens the location again, and so uses the current credentials. This reads files.
pub(crate) fn open(config: &BackupConfig) -> Result<Bucket> {
    let store = match config.parsed_location() {
        Some(Location::Folder(path)) => folder(path),
        Some(Location::S3 { bucket, prefix }) => s3(config, bucket, prefix),
        None => Err(OpenError::InvalidLocation),
    };
    let store = store.map_err(|reason| Error::Invalid(format!("cannot open {}: {reason}", config.location)))?;
    Ok(Bucket::new(store, &config.location))
}

/// Fails if a folder in which this peer has made a backup has none now. It is probably an empty mount point.
pub(crate) fn check_is_mounted(config: &BackupConfig) -> Result<()> {
    match config.parsed_location() {
        Some(Location::Folder(path)) if !path.join("backups").is_dir() => Err(Error::Invalid(format!(
            "the earlier backups are not in {0}: mount their disk, or to begin again, create the folder {0}/backups",
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// The folder is not created: if it is missing, its disk may not be mounted.
fn folder(path: &Path) -> Result<Arc<dyn ObjectStore>, OpenError> {
    if !path.is_dir() {
        return Err(OpenError::NoFolder);
    }
    let store = LocalFileSystem::new_with_prefix(path).map_err(|error| OpenError::Refused(error.to_string()))?;
    // A write goes to a temporary file, which is synced and renamed. Then its folder is synced.
    Ok(Arc::new(store.with_fsync(true).with_automatic_cleanup(true)))
}

fn s3(config: &BackupConfig, bucket: &str, prefix: &str) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let text =
        |(name, value): (std::ffi::OsString, std::ffi::OsString)| name.into_string().ok().zip(value.into_string().ok());
    let settings = settings::collect(config, std::env::vars_os().filter_map(text).collect())?;
    let mut builder = AmazonS3Builder::new();
    for (name, value) in settings {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    // The library retries failed connections, timeouts, and the statuses 408, 429 and 5xx. A longer outage fails the
    // job, whose next run continues it.
    let backoff = BackoffConfig { init_backoff: Duration::from_millis(200), ..BackoffConfig::default() };
    let retry = RetryConfig { backoff, max_retries: 10, retry_timeout: Duration::from_secs(30 * 60) };
    let builder = builder.with_bucket_name(bucket).with_allow_http(true).with_retry(retry);
    // Objects are removed one by one, which every server supports.
    let store = builder
        .with_disable_bulk_delete(true)
        .with_http_connector(web::Connector)
        .build()
        .map_err(|error| OpenError::Refused(error.to_string()))?;
    let prefix = object_store::path::Path::parse(prefix).map_err(|error| OpenError::Refused(error.to_string()))?;
    Ok(Arc::new(PrefixStore::new(store, prefix)))
}
