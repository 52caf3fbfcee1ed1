//! The objects at the backup location, by their paths below it.
//!
//! Each object is written with one request, so it appears whole or not at all, and no multipart upload is ever left
//! behind. No write is conditional, because not all S3 servers support that. A list must show what was written before.

use crate::encryption::{self, Excerpt, HEADER_BYTES, Key, Plain};
use crate::error::{Error, Result};
use crate::link::{Link, Transient};
use bytes::Bytes;
use cluster_types::Timestamp;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, Permissions};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// An object is read into memory. None that a backup writes is larger than this.
pub(crate) const OBJECT_BYTES_MAX: usize = 128 << 20;

/// How many small objects are read, written or removed at a time.
pub(crate) const SMALL_AT_ONCE: usize = 16;

/// The most characters of an error that are passed on.
const REASON_MAX: usize = 500;

/// After so long, a job asks whether only this object fails. If the location answers, the object gets a little more time.
const OBJECT_WITHIN: Duration = Duration::from_secs(60);
const LAST_CHANCE: Duration = Duration::from_secs(10);

/// The most headers of encrypted objects that are kept. A restore reads few packs at a time.
const HEADERS_MAX: usize = 1_024;

pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// For errors.
    pub(crate) location: String,
    pub(crate) key: Option<Key>,
    pub(crate) link: Link,
    /// The location, if it is a folder.
    pub(crate) folder: Option<PathBuf>,
    /// Set when the server says that it keeps a removed object.
    pub(crate) keeps_versions: Arc<AtomicBool>,
    headers: RefCell<BTreeMap<String, Bytes>>,
    /// The objects for which the job has waited in vain, with the reasons.
    given_up: RefCell<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Listed {
    pub(crate) size: u64,
    pub(crate) modified: Timestamp,
}

impl Bucket {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, location: &str) -> Self {
        Self {
            store,
            location: location.trim_end_matches('/').to_owned(),
            key: None,
            link: Link::default(),
            folder: None,
            keeps_versions: Arc::default(),
            headers: RefCell::default(),
            given_up: RefCell::default(),
        }
    }

    /// The objects at any depth in a folder, by their paths below it. `list` of the library requests all pages.
    pub(crate) async fn list(&self, folder: &str) -> Result<BTreeMap<String, Listed>> {
        let list = async || {
            let mut objects = self.store.list(Some(&Path::from(folder)));
            let mut all = BTreeMap::new();
            while let Some(object) = objects.try_next().await? {
                let name = object.location.as_ref().strip_prefix(folder).and_then(|rest| rest.strip_prefix('/'));
                let modified = Timestamp::from_unix(object.last_modified.timestamp(), 0);
                all.extend(name.map(|name| (name.to_owned(), Listed { size: object.size, modified })));
            }
            Ok(all)
        };
        self.link.repeat(Duration::MAX, list).await.map_err(|error| match error {
            // The library ends a list at such a key.
            object_store::Error::InvalidPath { source } => Error::Bucket(format!(
                "cannot list {}/{folder}: {} (no backup has such an object: delete it)",
                self.location,
                reason(&source.to_string())
            )),
            error => self.failed("list", folder, &error),
        })
    }

    /// An object as it is stored. `None`: it does not exist.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let read = async || {
            let found = self.store.get(&Path::from(name)).await?;
            if found.meta.size > OBJECT_BYTES_MAX as u64 {
                return Err(object_store::Error::NotSupported {
                    source: "it is larger than any object of a backup".into(),
                });
            }
            found.bytes().await
        };
        self.download(name, read).await
    }

    /// The content of an object that was [sealed](Self::seal).
    pub(crate) async fn read(&self, name: &str) -> Result<Option<Plain>> {
        Ok(self.get(name).await?.map(|stored| self.unseal(stored)))
    }

    /// Unseals an object that was written with so much content. Further bytes are damage, and would cost the last chunk of an
    /// encrypted one.
    pub(crate) fn unseal_up_to(&self, stored: Bytes, content: u64) -> Plain {
        let Some(header) = self.key.as_ref().and_then(|_| encryption::header_bytes(&stored)) else {
            return self.unseal(stored);
        };
        let end = encryption::stored_bytes(header, content).min(stored.len() as u64) as usize;
        let plain = self.unseal(stored.slice(..end));
        Plain { is_damaged: plain.is_damaged || end < stored.len(), ..plain }
    }

    /// For such an object that has this size now: its size without what follows, and how much of the content is left.
    pub(crate) async fn remains(&self, name: &str, size: u64, content: u64) -> Result<(u64, u64)> {
        if self.key.is_none() {
            return Ok((size, size));
        }
        let header = self.header(name, size).await?.unwrap_or_default().len();
        Ok(match encryption::stored_bytes(header, content) {
            whole if whole <= size => (whole, content),
            _ => (size, encryption::bytes_before_cut(header, size)),
        })
    }

    /// A range of the content, in which damaged bytes are wrong or missing. `size` is that of the object.
    pub(crate) async fn read_range(&self, name: &str, size: u64, range: Range<u64>) -> Result<Option<Bytes>> {
        let Some(key) = &self.key else { return self.get_range(name, size, range).await };
        let Some(header) = self.header(name, size).await? else { return Ok(None) };
        let stored = encryption::stored_range(&header, &range);
        let start = stored.start;
        let part = self.get_range(name, size, stored).await?;
        Ok(part.map(|part| key.decrypt_range(Excerpt { header: &header, part: &part, start, size }, range).bytes))
    }

    /// That of an encrypted object. It is empty if it is damaged.
    async fn header(&self, name: &str, size: u64) -> Result<Option<Bytes>> {
        if let Some(known) = self.headers.borrow().get(name) {
            return Ok(Some(known.clone()));
        }
        let Some(start) = self.get_range(name, size, 0..HEADER_BYTES.end).await? else { return Ok(None) };
        let header = start.slice(..encryption::header_bytes(&start).unwrap_or(0));
        let mut headers = self.headers.borrow_mut();
        if headers.len() >= HEADERS_MAX {
            headers.clear();
        }
        headers.insert(name.to_owned(), header.clone());
        Ok(Some(header))
    }

    async fn get_range(&self, name: &str, size: u64, range: Range<u64>) -> Result<Option<Bytes>> {
        match range.start..range.end.min(size) {
            range if range.is_empty() => Ok(Some(Bytes::new())),
            range => self.download(name, async || self.store.get_range(&Path::from(name), range.clone()).await).await,
        }
    }

    /// Encrypts content, if the location has a key.
    pub(crate) fn seal(&self, content: Vec<u8>) -> Bytes {
        match &self.key {
            Some(key) => key.encrypt(&content),
            None => content.into(),
        }
    }

    pub(crate) fn unseal(&self, stored: Bytes) -> Plain {
        match &self.key {
            Some(key) => key.decrypt(&stored),
            None => Plain { bytes: stored, is_damaged: false },
        }
    }

    /// Whether an object of this size can have so many bytes of content.
    pub(crate) fn fits(&self, stored: u64, content: u64) -> bool {
        if self.key.is_some() { encryption::fits(stored, content) } else { stored == content }
    }

    pub(crate) async fn put(&self, name: &str, bytes: impl Into<Bytes>) -> Result<()> {
        let bytes = bytes.into();
        self.make_private(name).map_err(|error| self.failed("write", name, &error))?;
        self.link.pace(bytes.len()).await;
        let write = async || self.store.put(&Path::from(name), bytes.clone().into()).await;
        self.link.repeat(Duration::MAX, write).await.map(drop).map_err(|error| self.failed("write", name, &error))
    }

    /// It is no error if the object does not exist.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.link.repeat(Duration::MAX, async || self.store.delete(&Path::from(name)).await).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed("remove", name, &error)),
        }
    }

    pub(crate) fn has_kept_versions(&self) -> bool {
        self.keeps_versions.load(Ordering::Relaxed)
    }

    /// A failure counts as that of one object only if the location answers otherwise.
    async fn download(&self, name: &str, read: impl AsyncFn() -> object_store::Result<Bytes>) -> Result<Option<Bytes>> {
        let unreadable =
            |reason: &str| Error::Unreadable { name: name.into(), problem: format!("cannot be read: {reason}") };
        if let Some(reason) = self.given_up.borrow().get(name) {
            return Err(unreadable(reason));
        }
        let mut answer = self.link.repeat(OBJECT_WITHIN, &read).await;
        if let Some(error) =
            answer.as_ref().err().filter(|error| !matches!(error, object_store::Error::NotFound { .. }))
        {
            let probe = async || self.store.list(Some(&Path::from("none"))).next().await.transpose();
            self.link.repeat(Duration::MAX, probe).await.map_err(|_| self.failed("read", name, error))?;
            answer = self.link.repeat(LAST_CHANCE, &read).await;
        }
        match answer {
            Ok(bytes) => {
                self.link.pace(bytes.len()).await;
                Ok(Some(bytes))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => {
                let reason = reason(&error.to_string());
                if Transient::of(&error).is_some() {
                    self.given_up.borrow_mut().insert(name.to_owned(), reason.clone());
                }
                Err(unreadable(&reason))
            }
        }
    }

    /// Closes the subfolder of an object to other users. The library would create it as the umask says. One that exists stays
    /// open to its group, and a file system without modes stays as it is.
    fn make_private(&self, name: &str) -> std::io::Result<()> {
        let Some((folder, (first, _))) = self.folder.as_ref().zip(name.split_once('/')) else { return Ok(()) };
        let path = folder.join(first);
        match DirBuilder::new().mode(0o700).create(&path) {
            Ok(()) => File::open(folder)?.sync_all(),
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
            Err(_) => {
                let mode = path.metadata()?.permissions().mode();
                let _only_its_owner_can =
                    (mode & 0o007 != 0).then(|| std::fs::set_permissions(&path, Permissions::from_mode(mode & 0o7770)));
                Ok(())
            }
        }
    }

    fn failed(&self, verb: &str, name: &str, error: &dyn std::fmt::Display) -> Error {
        let advice = match self.location.starts_with("s3://") {
            true => "check the bucket, its endpoint and region, and the credentials",
            false => "check the folder, its permissions and its free space",
        };
        Error::Bucket(format!("cannot {verb} {}/{name}: {} ({advice})", self.location, reason(&error.to_string())))
    }
}

/// Keeps only the code and the message of a server's XML. The rest can repeat the request, with its session token.
pub(crate) fn reason(error: &str) -> String {
    let (text, xml) = error.split_once('<').unwrap_or((error, ""));
    let element = |name: &str| xml.split_once(&format!("<{name}>"))?.1.split('<').next();
    let parts: Vec<&str> = [Some(text), element("Code"), element("Message")].into_iter().flatten().collect();
    parts
        .iter()
        .flat_map(|part| part.split_whitespace())
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(REASON_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_does_not_repeat_the_request() {
        let answer = "403: <?xml version=\"1.0\"?>\n<Error><Code>SignatureDoesNotMatch</Code><Message>Check your key\
                      </Message><CanonicalRequest>x-amz-security-token:hidden</CanonicalRequest></Error>";
        assert_eq!(reason(answer), "403: SignatureDoesNotMatch Check your key");
    }
}
