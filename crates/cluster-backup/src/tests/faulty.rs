//! A store in memory that can be full, and can fail to read single objects.

use crate::bucket::Bucket;
use async_trait::async_trait;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Default)]
pub(super) struct Faults {
    pub(super) unreadable: Mutex<BTreeSet<String>>,
    /// These are listed, and not found.
    pub(super) absent: Mutex<BTreeSet<String>>,
    /// Whether new packs lose their last byte.
    pub(super) cuts_packs: AtomicBool,
    /// The most bytes of all objects.
    pub(super) quota: Mutex<Option<u64>>,
}

#[derive(Debug)]
pub(super) struct Faulty {
    pub(super) inner: Arc<InMemory>,
    pub(super) faults: Arc<Faults>,
}

impl Faults {
    /// Leaves no room for another byte.
    pub(super) async fn fill(&self, bucket: &Bucket) {
        let mut bytes = 0;
        for folder in ["backups", "index", "packs"] {
            bytes += bucket.list(folder).await.unwrap().values().map(|object| object.size).sum::<u64>();
        }
        *self.quota.lock() = Some(bytes);
    }
}

impl std::fmt::Display for Faulty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("faulty")
    }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let quota = *self.faults.quota.lock();
        if let Some(quota) = quota.filter(|_| payload.content_length() > 0) {
            let used = self.inner.list(None).try_fold(0, |sum, object| async move { Ok(sum + object.size) }).await?;
            if used + payload.content_length() as u64 > quota {
                return Err(Error::Generic { store: "faulty", source: "the quota is reached".into() });
            }
        }
        if self.faults.cuts_packs.load(Ordering::Relaxed) && path.as_ref().ends_with(crate::pack::SUFFIX) {
            let bytes = bytes::Bytes::from(payload);
            return self.inner.put_opts(path, bytes.slice(..bytes.len() - 1).into(), options).await;
        }
        self.inner.put_opts(path, payload, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        if self.faults.unreadable.lock().contains(path.as_ref()) {
            return Err(Error::Generic { store: "faulty", source: "it is archived".into() });
        }
        if self.faults.absent.lock().contains(path.as_ref()) {
            return Err(Error::NotFound { path: path.to_string(), source: "it is only listed".into() });
        }
        self.inner.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.inner.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("each object is written with one request")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unreachable!("lists have all depths")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("no object is copied")
    }
}
