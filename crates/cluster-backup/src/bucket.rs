//! The objects at the backup location, by their paths below it.
//!
//! Each object is written with one request, so it appears whole or not at all, and no multipart upload is ever left
//! behind. No write is conditional, because not all S3 servers support that. A list must show what was written before.

use crate::error::{Error, Result};
use bytes::Bytes;
use cluster_types::Timestamp;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// An object is read into memory. None that a backup writes is larger than this.
pub(crate) const OBJECT_BYTES_MAX: usize = 128 << 20;

/// How many small objects are read, written or removed at a time.
pub(crate) const SMALL_AT_ONCE: usize = 16;

/// The most characters of an error that are passed on.
const REASON_MAX: usize = 500;

pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// For errors.
    location: String,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Listed {
    pub(crate) size: u64,
    pub(crate) modified: Timestamp,
}

impl Bucket {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, location: &str) -> Self {
        Self { store, location: location.trim_end_matches('/').to_owned() }
    }

    /// The objects at any depth in a folder, by their paths below it. `list` of the library requests all pages.
    pub(crate) async fn list(&self, folder: &str) -> Result<BTreeMap<String, Listed>> {
        let mut objects = self.store.list(Some(&Path::from(folder)));
        let mut all = BTreeMap::new();
        while let Some(object) = objects.try_next().await.map_err(|error| self.failed("list", folder, &error))? {
            let name = object.location.as_ref().strip_prefix(folder).and_then(|rest| rest.strip_prefix('/'));
            let modified = Timestamp::from_unix(object.last_modified.timestamp(), 0);
            all.extend(name.map(|name| (name.to_owned(), Listed { size: object.size, modified })));
        }
        Ok(all)
    }

    /// `None`: it does not exist.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let read = match self.store.get(&Path::from(name)).await {
            Ok(found) if found.meta.size > OBJECT_BYTES_MAX as u64 => {
                return Err(Error::damaged(name, "is larger than any object of a backup"));
            }
            Ok(found) => found.bytes().await,
            Err(error) => Err(error),
        };
        self.found(name, read)
    }

    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.found(name, self.store.get_range(&Path::from(name), range).await)
    }

    pub(crate) async fn put(&self, name: &str, bytes: impl Into<Bytes>) -> Result<()> {
        let written = self.store.put(&Path::from(name), bytes.into().into()).await;
        written.map(drop).map_err(|error| self.failed("write", name, &error))
    }

    /// It is no error if the object does not exist.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.store.delete(&Path::from(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed("remove", name, &error)),
        }
    }

    fn found(&self, name: &str, read: object_store::Result<Bytes>) -> Result<Option<Bytes>> {
        match read {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed("read", name, &error)),
        }
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let advice = match self.location.starts_with("s3://") {
            true => "check the bucket, its endpoint and region, and the credentials",
            false => "check the folder, its permissions and its free space",
        };
        Error::Bucket(format!("cannot {verb} {}/{name}: {} ({advice})", self.location, reason(&error.to_string())))
    }
}

/// Keeps only the code and the message of a server's XML. The rest can repeat the request, with its session token.
fn reason(error: &str) -> String {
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
