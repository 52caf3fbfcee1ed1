//! Collects blocks in packs, and uploads these while the next one is filled.

use crate::catalog::{Catalog, Pack, Placed};
use crate::error::Result;
use crate::index;
use crate::job::Job;
use crate::pack::{self, Builder};
use bytes::Bytes;
use cluster_types::Cid;
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use tokio::sync::mpsc;

/// The most blocks that are added at a time. They stay together, so that a restore can read them with one request.
pub(crate) const BATCH_MAX: usize = 32;

/// A pack ends after the batch with which it reaches this size. A larger one needs more memory, and more is lost when a
/// backup is interrupted; smaller ones need more requests.
const PACK_BYTES: usize = if cfg!(test) { 400 } else { 16 << 20 };

/// The same for its blocks, each of which takes 140 bytes of memory.
const PACK_BLOCKS: usize = 16_384;

/// One more pack can wait.
const UPLOADS_AT_ONCE: usize = 2;

pub(crate) struct Packer<'a> {
    job: &'a Job,
    id: &'a str,
    catalog: &'a Catalog,
    /// With its number in the catalog.
    open: RefCell<Option<(u32, Builder)>>,
    count: Cell<u64>,
    full: mpsc::Sender<(u32, Builder)>,
}

/// Runs work that adds blocks, and returns when all of them are stored. The catalog lists them before that, as needed.
pub(crate) async fn packing<T>(
    job: &Job,
    id: &str,
    catalog: &Catalog,
    work: impl AsyncFnOnce(&Packer<'_>) -> Result<T>,
) -> Result<T> {
    let (full, mut waiting) = mpsc::channel(1);
    let fill = async move {
        let packer = Packer { job, id, catalog, open: RefCell::default(), count: Cell::new(0), full };
        let done = work(&packer).await?;
        if let Some(last) = packer.open.take() {
            packer.room().await.send(last);
        }
        Ok(done)
    };
    let upload = async |(number, pack): (u32, Builder)| {
        let name = catalog.packs()[number as usize].name.clone();
        let stored = job.bucket.seal(pack.bytes);
        let stored_bytes = stored.len() as u64;
        // In this order, an index without its pack means damage.
        job.bucket.put(&pack::path(&name), stored).await?;
        index::write(&job.bucket, &name, pack.entries, stored_bytes).await
    };
    let uploads = stream::poll_fn(|cx| waiting.poll_recv(cx)).map(upload).buffer_unordered(UPLOADS_AT_ONCE);
    Ok(futures::future::try_join(fill, uploads.try_collect::<()>()).await?.0)
}

impl Packer<'_> {
    /// Adds a batch of blocks whose hashes were checked, except those that the catalog has.
    pub(crate) async fn add(&self, blocks: &[(Cid, Bytes)]) -> Result<()> {
        let room = self.room().await;
        let mut open = self.open.borrow_mut();
        for (cid, data) in blocks {
            if self.catalog.get(*cid)?.is_none() {
                let (number, pack) = open.get_or_insert_with(|| self.begin());
                let placed = Placed { pack: *number, entry: pack.add(*cid, data).clone() };
                self.catalog.add(placed.pack, &placed.entry)?;
                self.catalog.need(&placed);
                self.job.count(|totals| totals.bytes += data.len() as u64);
            }
        }
        if let Some(full) =
            open.take_if(|(_, pack)| pack.bytes.len() >= PACK_BYTES || pack.entries.len() >= PACK_BLOCKS)
        {
            room.send(full);
        }
        Ok(())
    }

    fn begin(&self) -> (u32, Builder) {
        self.count.set(self.count.get() + 1);
        let name = pack::name(self.id, self.count.get());
        (self.catalog.add_pack(Pack { name, ..Pack::default() }), Builder::default())
    }

    async fn room(&self) -> mpsc::Permit<'_, (u32, Builder)> {
        self.full.reserve().await.expect("the receiver outlives the packer")
    }
}
