//! Sets the requests of a tenant. Room is reserved before a request is logged, and until it is counted, so concurrent
//! requests at one peer cannot exceed a quota together.

use super::{TenantView, only_of};
use crate::cluster::follow::{Restoring, Source};
use crate::placement::Planner;
use crate::usage::{Hold, Ledger, has_quota};
use async_trait::async_trait;
use cluster_component::component::{Replacement, Successor, Upload};
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::patience;
use cluster_component::rpc::Caller;
use cluster_component::tasks::blocking;
use cluster_core::feed::usage::Charge;
use cluster_types::account::Size;
use cluster_types::follow::KEY_PREFIX;
use cluster_types::{Cid, Owner, Pin, PinMode, PinOptions, PinType, Purpose, Requests};
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;

/// The most bytes of a request. Its name and metadata count for no quota, and every peer stores them.
const REQUEST_BYTES_MAX: usize = 32 << 10;

struct CountedUpload {
    tenant: TenantView,
    caller: Arc<Caller>,
    /// `None` without a quota.
    hold: Option<Hold>,
    /// The bytes that have arrived, and have no request yet.
    bytes: Mutex<u64>,
}

/// Refuses what no quota can limit.
pub(super) fn check(pin: &Pin) -> Result<(), ClusterError> {
    let refused = [
        (pin.kind != PinType::Data, "pin sharded content"),
        (pin.options.mode != PinMode::Recursive, "make direct pins"),
        (pin.options.metadata.iter().flatten().any(|(key, _)| key.starts_with(KEY_PREFIX)), "follow names"),
        (pin.to_proto().len() > REQUEST_BYTES_MAX, "give a pin more than 32 KiB of name, metadata and origins"),
    ];
    refused.into_iter().find(|(is, _)| *is).map_or(Ok(()), |(_, what)| Err(ClusterError::NotForTenants(what)))
}

/// The `shard_size` of a tenant's request.
fn complete_bytes(size: Size) -> u64 {
    if size.is_complete { size.bytes } else { 0 }
}

impl TenantView {
    /// `size` is what the caller knows itself. What a client says of the size is ignored.
    pub(super) async fn admit(&self, mut pin: Pin, purpose: Purpose, size: Size) -> Result<Pin, ClusterError> {
        // No allocation checks this minimum, and one that is too high would hold up every drain.
        let asked =
            PinOptions { replication_factor_min: -1, metadata: pin.options.metadata.clone(), ..PinOptions::default() };
        if asked.copies_needed() > 1
            && asked.copies_needed()
                > only_of(&self.owner, &self.cluster.stored_requests(pin.cid).await?).copies_needed()
        {
            Planner::check_minimum(&self.cluster.roster.facts_of_present().await?, &Pin::new(pin.cid, asked))?;
        }
        let (size, hold) = self.prepare(&mut pin, purpose, size).await?;
        let this = self.clone();
        self.log_held(size, hold, Box::pin(async move { this.cluster.log_request(&this.owner, pin, purpose).await }))
            .await
    }

    /// For a request from the trash, which has the size that it had.
    pub(super) async fn admit_restored(&self, mut pin: Pin, source: Source) -> Result<Pin, ClusterError> {
        let size = Size { is_complete: pin.options.shard_size > 0, bytes: pin.options.shard_size };
        let (size, hold) = self.prepare(&mut pin, Purpose::Missing, size).await?;
        let request = Restoring { owner: self.owner.clone(), pin, purpose: Purpose::Missing };
        let cluster = Arc::clone(&self.cluster);
        self.log_held(size, hold, Box::pin(async move { cluster.log_verbatim(request, source).await })).await
    }

    /// The caller decides from the tenant's requests alone.
    pub(super) async fn admit_replacement(&self, replacement: Replacement) -> Result<Pin, ClusterError> {
        let Replacement { old, new, choose } = replacement;
        self.check_own(old).await?;
        let (size, hold) = self.reserve(new, Purpose::Successor(old), Size::default()).await?;
        let hold = Arc::new(hold);
        let room = Arc::clone(&hold);
        let owner = self.owner.clone();
        let choose = Arc::new(move |of_old: &Requests, of_new: &Requests| {
            let own = of_old.by_owner.get(&owner).ok_or(ClusterError::NotPinned)?;
            let Successor { mut pin, mut ends, .. } = choose(&only_of(&owner, of_old), &only_of(&owner, of_new))?;
            check(&pin)?;
            pin.options.keep_minimum(pin.options.copies_needed().min(own.options.copies_needed()));
            pin.options.shard_size = complete_bytes(size);
            ends.retain(|other| *other == owner);
            match &*room {
                Some(room) if !ends.is_empty() => room.take_place(),
                Some(room) => room.set(1, size.bytes)?,
                None => {}
            }
            Ok(Successor { owner: owner.clone(), pin, ends })
        });
        let this = self.clone();
        let log = async move {
            let logged = this.cluster.log_replacement(Replacement { old, new, choose }).await?;
            this.count_now(old, Size::default()).await.map(|()| logged)
        };
        self.log_held(size, hold, Box::pin(log)).await
    }

    /// Checks a request, reserves its room, and gives it its size.
    async fn prepare(&self, pin: &mut Pin, purpose: Purpose, size: Size) -> Result<(Size, Option<Hold>), ClusterError> {
        check(pin)?;
        self.check_predecessor(pin, purpose).await?;
        let (size, hold) = self.reserve(pin.cid, purpose, size).await?;
        hold.iter().try_for_each(|hold| hold.set(1, size.bytes))?;
        pin.options.shard_size = complete_bytes(size);
        Ok((size, hold))
    }

    /// Reserves the bytes of a request. Returns what is known of the size of its content.
    async fn reserve(&self, cid: Cid, purpose: Purpose, size: Size) -> Result<(Size, Option<Hold>), ClusterError> {
        let requests = self.cluster.stored_requests(cid).await?;
        let (rights, known) =
            self.with_ledger(move |ledger, owner| Ok((ledger.rights(owner)?, ledger.size(&cid)?))).await?;
        // A restore can bring requests before their users.
        if rights.is_none() && !matches!(purpose, Purpose::Verbatim | Purpose::Missing) {
            return Err(ClusterError::Invalid(
                "the owner is not a user of the cluster: see `ipfs-cluster-ctl user ls`".into(),
            ));
        }
        let known = if known.is_complete { known } else { Charge::of(&requests, known).size };
        let size =
            if known.is_complete { known } else { size.max(known).max(self.size_in_cluster(cid, &requests).await?) };

        let hold = |rights| blocking(|| self.cluster.ledger.hold(&self.owner, rights, Some(cid)));
        let hold = rights.filter(has_quota).map(hold).transpose()?;
        hold.iter().try_for_each(|hold| hold.set(0, size.bytes))?;
        Ok((size, hold))
    }

    /// An update copies the options of another pin, which must be the tenant's.
    async fn check_predecessor(&self, pin: &mut Pin, purpose: Purpose) -> Result<(), ClusterError> {
        if let Purpose::Successor(old) = purpose {
            self.check_own(old).await?;
        }
        let Some(from) = pin.options.pin_update else { return Ok(()) };
        match self.check_own(from).await {
            Err(ClusterError::NotPinned) if from == pin.cid || purpose.is_verbatim() => pin.options.pin_update = None,
            checked => checked?,
        }
        Ok(())
    }

    /// Fails unless the tenant has requested a CID. That can have been acknowledged a moment ago, at another peer.
    async fn check_own(&self, cid: Cid) -> Result<(), ClusterError> {
        if self.own(&cid).await?.is_none() {
            self.cluster.parts.consensus.wait_for_sync().await?;
            self.own(&cid).await?.ok_or(ClusterError::NotPinned)?;
        }
        Ok(())
    }

    /// The size of content that the cluster has, or has had.
    async fn size_in_cluster(&self, cid: Cid, requests: &Requests) -> Result<Size, ClusterError> {
        let is_whole = |pin: &Pin| pin.kind == PinType::Data && pin.options.mode == PinMode::Recursive;
        let held = requests.pin().filter(|_| requests.by_owner.values().all(is_whole));
        let asks = held.is_some();
        let pin = held.unwrap_or_else(|| Pin::new(cid, PinOptions::default()));
        let bytes = self.cluster.sizes_of(&[pin], asks).await?.into_iter().flatten().sum();
        Ok(Size { is_complete: bytes > 0, bytes })
    }

    /// It runs in a task of its own: a client that hangs up must not free the room of a request that is still logged.
    async fn log_held(
        &self,
        size: Size,
        hold: impl Send + 'static,
        log: BoxFuture<'static, Result<Pin, ClusterError>>,
    ) -> Result<Pin, ClusterError> {
        let (this, (answer, answered)) = (self.clone(), oneshot::channel());
        let work = async move {
            let _until_it_is_counted = hold;
            let logged = log.await?;
            this.count_now(logged.cid, size).await.map(|()| logged)
        };
        let work = Caller::current().unwrap_or_default().scope(work).map(|logged| drop(answer.send(logged)));
        let tasks = self.cluster.tasks.get().ok_or(ClusterError::Shutdown)?;
        tasks.spawn_isolated("tenant-request", tasks.until_stopped(Box::pin(patience::carry(work))));
        answered.await.unwrap_or(Err(ClusterError::Shutdown))
    }

    /// Counts a change that was just logged, so that the next request sees it.
    pub(super) async fn count_now(&self, cid: Cid, size: Size) -> Result<(), ClusterError> {
        self.cluster.parts.consensus.wait_for_sync().await?;
        self.with_ledger(move |ledger, _| ledger.count([(cid, size)])).await
    }

    async fn with_ledger<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Ledger, &Owner) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, ClusterError> {
        let (ledger, owner) = (Arc::clone(&self.cluster.ledger), self.owner.clone());
        Ok(self.cluster.reads.run(move || work(&ledger, &owner)).await.ok_or(ClusterError::Shutdown)??)
    }

    pub(super) fn begin_upload(&self) -> Result<Arc<dyn Upload>, ClusterError> {
        let ledger = &self.cluster.ledger;
        let hold = ledger.quota(&self.owner)?.map(|rights| ledger.hold(&self.owner, rights, None)).transpose()?;
        hold.iter().try_for_each(|hold| hold.set(1, 0))?;
        Ok(Arc::new(CountedUpload {
            tenant: self.clone(),
            caller: Caller::current().unwrap_or_default(),
            hold,
            bytes: Mutex::default(),
        }))
    }
}

impl CountedUpload {
    fn reserve(&self, pins: u64, change: impl FnOnce(u64) -> u64) -> Result<(), ClusterError> {
        let mut bytes = self.bytes.lock();
        *bytes = change(*bytes);
        self.hold.iter().try_for_each(|hold| hold.set(pins, *bytes))
    }
}

#[async_trait]
impl Upload for CountedUpload {
    fn count(&self, bytes: u64) -> Result<(), ClusterError> {
        self.reserve(1, |before| before + bytes)
    }

    fn count_roots(&self, bytes: u64) -> Result<(), ClusterError> {
        self.reserve(1, |_| bytes)
    }

    async fn pin(&self, pin: Pin, size: Size) -> Result<Pin, ClusterError> {
        self.reserve(0, |before| before.saturating_sub(size.bytes))?;
        Arc::clone(&self.caller).scope(self.tenant.admit(pin, Purpose::Upload, size)).await
    }
}
