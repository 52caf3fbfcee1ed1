//! Opens the configured folder or S3 bucket.

mod credentials;
pub(crate) mod profile;
mod settings;
mod web;

use self::credentials::Renewed;
use crate::bucket::Bucket;
use crate::config::{BackupConfig, LOCATION_RULE, Location};
use crate::encryption::Key;
use crate::error::{Error, Result};
use crate::link::Link;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A file of `age-keygen` has about 200 bytes.
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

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
    #[error("the files of AWS have no section [services {0}], which their profile names (add it)")]
    NoServices(String),
    #[error(
        "{0} is not a file of `age-keygen` with one key that begins with AGE-SECRET-KEY-1 (correct backup.key_file)"
    )]
    InvalidKey(String),
    #[error("cannot read {path}: {reason} (correct the file, or {variable})")]
    UnreadableFile { path: String, reason: String, variable: &'static str },
    /// `object_store` refuses the settings.
    #[error("{0}")]
    Refused(String),
}

/// Where the configured locations are. By default, they are real folders and buckets.
#[derive(Debug, Clone, Default)]
pub struct Locations(Option<Arc<InMemory>>);

impl Locations {
    /// For a simulation: every location is one bucket in memory, which the clones of this value share.
    #[must_use]
    pub fn in_memory() -> Self {
        Self(Some(Arc::default()))
    }

    /// Each job opens the location again, and so uses the current credentials. This reads files.
    pub(crate) fn open(&self, config: &BackupConfig) -> Result<Bucket> {
        match &self.0 {
            Some(store) => Ok(Bucket::new(Arc::clone(store) as _, &config.location)),
            None => try_open(config).map_err(|why| Error::Invalid(format!("cannot open {}: {why}", config.location))),
        }
    }
}

/// The key of a location that is encrypted. This reads a file.
pub(crate) fn key(config: &BackupConfig) -> Result<Option<Key>> {
    read_key(&config.key_file).map_err(|why| Error::Invalid(why.to_string()))
}

fn try_open(config: &BackupConfig) -> Result<Bucket, OpenError> {
    let keeps_versions = Arc::default();
    let (store, path) = match config.parsed_location().ok_or(OpenError::InvalidLocation)? {
        Location::Folder(path) => (folder(path)?, Some(path.to_owned())),
        Location::S3 { bucket, prefix } => (s3(config, bucket, prefix, &keeps_versions)?, None),
    };
    let mut bucket = Bucket::new(store, &config.location);
    bucket.key = read_key(&config.key_file)?;
    bucket.link = Link::new(config.retry_for.get(), config.rate());
    bucket.folder = path;
    bucket.keeps_versions = keeps_versions;
    Ok(bucket)
}

/// No error has anything of the file.
fn read_key(path: &str) -> Result<Option<Key>, OpenError> {
    if path.is_empty() {
        return Ok(None);
    }
    let unreadable = |error: std::io::Error| OpenError::UnreadableFile {
        path: path.into(),
        reason: error.kind().to_string(),
        variable: "backup.key_file",
    };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > KEY_FILE_BYTES_MAX {
        return Err(OpenError::InvalidKey(path.into()));
    }
    let text = cluster_component::text::read_text_file(path).map_err(unreadable)?;
    Key::parse(&text).map(Some).ok_or_else(|| OpenError::InvalidKey(path.into()))
}

/// Fails if a folder in which the cluster has made a backup has none now. It is probably an empty mount point.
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

fn s3(
    config: &BackupConfig,
    bucket: &str,
    prefix: &str,
    keeps_versions: &Arc<AtomicBool>,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut values = settings::collect(config, settings::variables())?;
    let mut builder = AmazonS3Builder::new();
    if let Some(keys) = Renewed::of(config, &values) {
        builder = builder.with_credentials(Arc::new(keys));
    }
    if values.get(settings::ADDRESSING).is_some_and(|style| style == "virtual") {
        builder = builder.with_virtual_hosted_style_request(true);
        // The library expects the bucket in an endpoint that is given.
        values
            .entry(settings::ENDPOINT.into())
            .and_modify(|url| *url = url.replacen("://", &format!("://{bucket}."), 1));
    }
    for (name, value) in values {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    // The bucket's link retries.
    let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    let builder = builder.with_bucket_name(bucket).with_allow_http(true).with_retry(retry);
    // Objects are removed one by one, which every server supports.
    let store = builder
        .with_disable_bulk_delete(true)
        .with_http_connector(web::Connector { keeps_versions: Arc::clone(keeps_versions) })
        .build()
        .map_err(|error| OpenError::Refused(error.to_string()))?;
    let prefix = object_store::path::Path::parse(prefix).map_err(|error| OpenError::Refused(error.to_string()))?;
    Ok(Arc::new(PrefixStore::new(store, prefix)))
}
