//! The pinset as one owner sees it: their requests are the pins. `admission` sets requests within the quota, and
//! `status` shows the status of a CID with the owner's name and metadata.

mod admission;
mod status;

use super::MainCluster;
use super::follow::Source;
use super::pin::check_direct;
use super::restore::holders_of_parts;
use async_trait::async_trait;
use cluster_component::PageStream;
use cluster_component::component::{ChooseOwners, Pins, Replacement, Upload, check_traits};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::PinTracker;
use cluster_types::account::Size;
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::search::PinQuery;
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::user::Usage;
use cluster_types::{
    Cid, Explanation, GlobalPinInfo, Owner, Pin, PinInfo, PinOptions, Purpose, Requests, StateEntry, TrackerStatus,
};
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct TenantView {
    pub(super) cluster: Arc<MainCluster>,
    pub(super) owner: Owner,
}

impl TenantView {
    async fn own(&self, cid: &Cid) -> Result<Option<Pin>, ClusterError> {
        Ok(self.cluster.stored_requests(*cid).await?.of(&self.owner))
    }

    /// Removes the tenant's request if it is chosen, and returns it.
    async fn withdraw_if(
        &self,
        cid: Cid,
        is_chosen: impl Fn(&Requests) -> Result<bool, ClusterError>,
    ) -> Result<Pin, ClusterError> {
        let choose = |all: &Requests| match is_chosen(&only_of(&self.owner, all))? {
            true => Ok(vec![self.owner.clone()]),
            false => Err(ClusterError::NotPinned),
        };
        let before = self.cluster.log_withdrawal(cid, choose).await?;
        let pin = before.of(&self.owner).ok_or(ClusterError::NotPinned)?;
        self.count_now(cid, Size::default()).await.map(|()| pin)
    }

    fn limited(&self, mut query: PinQuery) -> PinQuery {
        query.owner = Some(self.owner.clone());
        query
    }
}

/// What an owner sees of the requests for a CID.
pub(super) fn only_of(owner: &Owner, all: &Requests) -> Requests {
    let Some(own) = all.by_owner.get(owner) else { return Requests::default() };
    Requests { by_owner: [(owner.clone(), own.clone())].into(), allocations: all.allocations.clone() }
}

#[async_trait]
impl Pins for TenantView {
    async fn pin(&self, pin: Pin) -> Result<Pin, ClusterError> {
        self.admit(pin, Purpose::Pin, Size::default()).await
    }

    async fn replace(&self, replacement: Replacement) -> Result<Pin, ClusterError> {
        self.admit_replacement(replacement).await
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin, ClusterError> {
        self.pin(Pin::new(self.cluster.parts.connector.resolve(path).await?, options)).await
    }

    /// The unpin of a tenant removes only their own request, and needs no record.
    async fn note_pinned_path(&self, _: &str, _: Cid) -> Result<(), ClusterError> {
        Ok(())
    }

    async fn request(&self, _: Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        self.admit(pin, purpose, Size::default()).await
    }

    async fn pin_set(&self, cid: Cid, change: PinChange) -> Result<Pin, ClusterError> {
        self.cluster.log_change(cid, &change, Some(&self.owner), admission::check).await
    }

    async fn unpin(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.withdraw_if(*cid, |_| Ok(true)).await
    }

    async fn check_unpin(&self, cid: Cid) -> Result<(), ClusterError> {
        let decide = |before: Requests| async move {
            let mut after = before.clone();
            after.by_owner.remove(&self.owner).ok_or(ClusterError::NotPinned)?;
            self.cluster.decide_rest(&before, after).await
        };
        self.cluster.pin_log.check(cid, decide).await
    }

    async fn check_pin_set(&self, cid: Cid, change: PinChange) -> Result<(), ClusterError> {
        let decide = |before| self.cluster.decide_change(&change, Some(&self.owner), admission::check, before);
        self.cluster.pin_log.check(cid, decide).await
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin, ClusterError> {
        self.unpin(&self.cluster.parts.connector.resolve(path).await?).await
    }

    async fn unpin_direct(&self, cid: Cid) -> Result<Pin, ClusterError> {
        self.withdraw_if(cid, |own| own.by_owner.values().try_for_each(check_direct).map(|()| true)).await
    }

    async fn unpin_found(&self, cid: Cid, expected: Traits) -> Result<Pin, ClusterError> {
        self.withdraw_if(cid, |own| {
            own.of(&self.owner).map_or(Ok(()), |pin| check_traits(&pin, &expected)).map(|()| true)
        })
        .await
    }

    async fn withdraw(&self, cid: Cid, choose: ChooseOwners) -> Result<(), ClusterError> {
        self.withdraw_if(cid, |own| Ok(choose(own)?.contains(&self.owner))).await.map(drop)
    }

    async fn pin_get(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.own(cid).await?.ok_or(ClusterError::NotPinned)
    }

    async fn requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        Ok(only_of(&self.owner, &self.cluster.stored_requests(cid).await?))
    }

    /// A tenant cannot shard content.
    async fn shards(&self, root: Cid) -> Result<Vec<Pin>, ClusterError> {
        self.pin_get(&root).await.map(|_| Vec::new())
    }

    async fn overlaps(self: Arc<Self>, _: Owner) -> Result<Vec<Cid>, ClusterError> {
        Ok(Vec::new())
    }

    async fn unfinished(self: Arc<Self>) -> Result<Option<Vec<Cid>>, ClusterError> {
        self.cluster.unfinished_among(Arc::<Self>::clone(&self)).await
    }

    fn pins(self: Arc<Self>) -> PageStream<Pin, ClusterError> {
        self.search(PinQuery::default())
    }

    fn export(self: Arc<Self>) -> PageStream<StateEntry, ClusterError> {
        Arc::clone(&self.cluster).export_entries(Some(self.owner.clone()))
    }

    fn search(self: Arc<Self>, query: PinQuery) -> PageStream<Pin, ClusterError> {
        Arc::clone(&self.cluster).find_pins(self.limited(query))
    }

    async fn count(&self, query: PinQuery) -> Result<u64, ClusterError> {
        self.cluster.count_pins(self.limited(query)).await
    }

    async fn status(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError> {
        match self.own(cid).await? {
            Some(own) => Ok(status::labelled(self.cluster.ask_about::<PinTracker::Status>(cid).await?, own)),
            None => Ok(status::merged(self.cluster.asked().await?.into_iter().map(|peer| self.unpinned(*cid, peer)))),
        }
    }

    async fn status_local(&self, cid: &Cid) -> Result<PinInfo, ClusterError> {
        let me = self.cluster.parts.rpc.me();
        match self.own(cid).await? {
            Some(own) => Ok(status::of(&own, me, self.cluster.status_local(cid).await?.status)),
            None => Ok(self.unpinned(*cid, me)),
        }
    }

    fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<GlobalPinInfo, ClusterError> {
        self.statuses(filter, false).map_ok(|page| page.into_iter().map(status::merged).collect()).boxed()
    }

    fn status_all_local(&self, filter: TrackerStatus) -> PageStream<PinInfo, ClusterError> {
        self.statuses(filter, true).map_ok(|page| page.concat()).boxed()
    }

    async fn explain(&self, cid: Cid) -> Result<Explanation, ClusterError> {
        let own = self.own(&cid).await?;
        let mut status = self.status(&cid).await?;
        cluster_component::component::Copies::remove_volunteers(&*self.cluster, &mut status);
        Ok(cluster_types::explain::explain(cid, own.as_ref(), &status))
    }

    async fn recover(&self, cid: &Cid) -> Result<GlobalPinInfo, ClusterError> {
        let own = self.pin_get(cid).await?;
        Ok(status::labelled(self.cluster.ask_about::<PinTracker::Recover>(cid).await?, own))
    }

    fn changes(&self, request: FeedRequest) -> PageStream<UserEvent, ClusterError> {
        Arc::clone(&self.cluster.feed).read(request, Some(self.owner.clone()))
    }

    async fn usage(&self) -> Result<Vec<Usage>, ClusterError> {
        self.cluster.feed.catch_up().await?;
        let (ledger, name) = (&self.cluster.ledger, self.owner.user_name().unwrap_or_default());
        Ok(vec![super::accounts::usage(name, ledger.quota(&self.owner)?, [&ledger.of(&self.owner)?])])
    }

    fn trash(&self, mut query: TrashQuery) -> PageStream<Removed, ClusterError> {
        query.owner = Some(self.owner.clone());
        Arc::clone(&self.cluster.feed).trash(query)
    }

    async fn check_trash(&self, mut query: TrashQuery) -> Result<Option<Restored>, ClusterError> {
        query.owner = Some(self.owner.clone());
        self.cluster.find_unseen(query).await
    }

    async fn restore_among(
        &self,
        mut chosen: TrashQuery,
        removed: Removed,
        is_dry_run: bool,
    ) -> Result<Restored, ClusterError> {
        let own = Some(removed).filter(|removed| removed.owner == self.owner).ok_or(ClusterError::NotPinned)?;
        chosen.owner = Some(self.owner.clone());
        let checked = self.cluster.check_restorable(chosen, &own).await;
        let source = Source::Trash(own.number);
        let (pin, shards, restored) = self.cluster.plan_restore(own).await?;
        let holders = if is_dry_run { Vec::new() } else { holders_of_parts(&pin, &shards) };
        let logged =
            if is_dry_run || checked.is_err() { checked } else { self.admit_restored(pin, source).await.map(drop) };
        self.cluster.finish_restore(restored, logged, holders).await
    }

    fn upload(&self) -> Result<Option<Arc<dyn Upload>>, ClusterError> {
        self.begin_upload().map(Some)
    }
}
