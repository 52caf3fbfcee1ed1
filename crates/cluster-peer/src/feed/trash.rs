//! Reads the trash, and keeps it within its limits.

use super::Feed;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::blocking;
use cluster_core::feed::trash::Trash;
use cluster_types::PinType;
use cluster_types::store::StoreError;
use cluster_types::trash::{Removed, TrashQuery};
use futures::{StreamExt, stream};
use std::sync::Arc;

impl Feed {
    /// The requests that are not in the pinset again. Sharded content is listed by its root.
    pub(crate) fn trash(self: Arc<Self>, query: TrashQuery) -> PageStream<Removed, ClusterError> {
        let pages = stream::try_unfold((self, query), |(this, mut query)| async move {
            if query.before.is_none() {
                this.catch_up().await?;
            }
            loop {
                match blocking(|| this.next_removed(&mut query))? {
                    Some(page) if page.is_empty() => tokio::task::yield_now().await,
                    page => return Ok(page.map(|page| (page, (this, query)))),
                }
            }
        });
        pages.boxed()
    }

    fn next_removed(&self, query: &mut TrashQuery) -> Result<Option<Vec<Removed>>, ClusterError> {
        let Some(mut page) = Trash::load(&*self.store)?.find(&*self.store, query)? else { return Ok(None) };
        let is_back = |removed: &Removed| {
            self.state.requests(&removed.pin.cid).is_ok_and(|now| now.by_owner.contains_key(&removed.owner))
        };
        page.retain(|removed| matches!(removed.pin.kind, PinType::Data | PinType::Meta) && !is_back(removed));
        Ok(Some(page))
    }

    /// The caller holds `next_row`.
    pub(super) fn trim_trash(&self) -> Result<(), StoreError> {
        /// More than one move can add, and about a tenth of a second.
        const STEPS_MAX: usize = 16;
        let (store, now) = (&*self.store, self.clock.now().wall);
        for _ in 0..STEPS_MAX {
            match Trash::load(store)?.trim(store, now, self.trash_retention, self.trash_bytes)? {
                batch if batch.is_empty() => break,
                batch => store.write(batch)?,
            }
        }
        Ok(())
    }
}
