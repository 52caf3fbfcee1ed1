//! Pinning and unpinning: reads the present pin, applies the rules of `cluster-core`, chooses peers, and logs the
//! result in the consensus.

use super::MainCluster;
use super::follow::{IfLast, Restoring, Source};
use super::sharded::Root;
use super::tenant::only_of;
use crate::pinlog::Change;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::Caller;
use cluster_component::tasks::blocking;
use cluster_core::pinset::requests::{repinned_root, replaces, to_update};
use cluster_core::pinset::sharded::Whole;
use cluster_core::pinset::{self, Refusal, follow};
use cluster_types::Edit;
use cluster_types::copies::{CopyState, Counting, PeerCopy};
use cluster_types::follow::{Followed, KEY_PINNED_BEFORE};
use cluster_types::{Cid, Owner, PeerId, Pin, PinMode, PinType, Purpose, Requests, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

const TENANT_AT_SHARDS: &str = "the CID is pinned in shards, or is a shard, which a tenant cannot request: ask an administrator \
                                to keep it. If you have a request for it, change that with `pin set`";

pub(super) fn invalid(refusal: Refusal) -> ClusterError {
    match refusal {
        Refusal::PinnedRecursively => ClusterError::PinnedRecursively(refusal.to_string()),
        Refusal::Invalid(text) => ClusterError::Invalid(text),
    }
}

/// Refuses a change because of what a pin is, or would be.
pub(super) type Check = fn(&Pin) -> Result<(), ClusterError>;

/// The text is Kubo's.
pub(super) fn check_direct(pin: &Pin) -> Result<(), ClusterError> {
    match pin.options.mode {
        PinMode::Direct => Ok(()),
        PinMode::Recursive => Err(ClusterError::Invalid(format!("{} is pinned recursively", pin.cid))),
    }
}

/// What a pin has become, with what is left to do.
#[allow(clippy::large_enum_variant)] // Nearly all are pins.
pub(super) enum Logged {
    Pin(Pin),
    Requests(Requests),
    /// A root whose parts must follow.
    Root(Box<Root>),
}

impl MainCluster {
    /// Logs a pin. Returns it as it was logged: with the defaults filled in, and with the peers that were chosen.
    pub(super) async fn log_pin(&self, pin: Pin) -> Result<Pin, ClusterError> {
        self.log_shared(pin, Purpose::Pin).await
    }

    /// As [`log_pin`](Self::log_pin). For [`Purpose::Extend`], the pin that exists is raised and not replaced.
    pub(super) async fn log_shared(&self, mut pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        if pin.kind == PinType::Data && Followed::all(&pin.options).next().is_some() {
            if !pin.timestamp.is_zero() || follow::is_start(&pin) {
                return Box::pin(self.log_listed_version(pin, purpose)).await;
            }
            // Without a time, a client can have copied the metadata for a pin of its own. That must outlast the versions.
            if self.is_new_entry(&pin)? {
                Box::pin(self.log_listed_version(pin.clone(), purpose)).await?;
            }
            pin = follow::unfollowed(pin);
        }
        self.note_replacement(&pin, purpose).await?;
        let logged = self.change_latest(&pin, |requests| self.decide_pin(pin.clone(), purpose, requests)).await?;
        let pin = self.finish_pin(logged).await?;
        if purpose == Purpose::Extend && pin.kind == PinType::Meta {
            Box::pin(self.check_kept_form(&pin)).await?;
        }
        Ok(pin)
    }

    /// A list of pins has the versions of followed names without their owners. Each name gets its own request, as from
    /// an export, and the shared one changes only if the list says that there was one.
    async fn log_listed_version(&self, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        let (cid, listed_at) = (pin.cid, pin.timestamp);
        // The listed time is then that of another owner. A version without one replaces no other.
        let is_shared = pin.options.metadata.iter().any(|all| all.contains_key(KEY_PINNED_BEFORE));
        let timestamp = if is_shared { Timestamp::ZERO } else { pin.timestamp };
        let mut listed = Requests::shared(Pin { timestamp, ..pin });
        follow::separate(&mut listed);
        let of_versions = match purpose {
            _ if purpose.is_verbatim() => purpose,
            // The listed labels are those of another owner too.
            _ if is_shared => Purpose::Extend,
            _ => Purpose::Verbatim,
        };
        let mut all = Vec::new();
        for (owner, pin) in listed.by_owner {
            if owner.is_followed() {
                all.push(Restoring { owner, pin, purpose: of_versions });
            } else {
                self.note_replacement(&pin, purpose).await?;
                all.push(Restoring { owner, pin: Pin { timestamp: listed_at, ..pin }, purpose });
            }
        }
        self.log_restoring(cid, &all, Source::Outside).await?.1.pin().ok_or(ClusterError::NotPinned)
    }

    pub(super) async fn decide_pin(
        &self,
        pin: Pin,
        purpose: Purpose,
        requests: Requests,
    ) -> Result<Change<Logged>, ClusterError> {
        let now = self.parts.clock.now().wall;
        let existing = requests.pin();
        if let Some(root) = existing.as_ref().and_then(|existing| repinned_root(existing, &pin, purpose)) {
            // In a box, because it is rare and large.
            return Box::pin(async {
                let root = self.checked(&Owner::SHARED, root, existing.as_ref(), now).await?;
                let root = self.checked_root(root, None).await?;
                self.check_copies_for(purpose, &root).await?;
                Ok(Change::shared(root.pin.clone(), Logged::Root(Box::new(root))))
            })
            .await;
        }
        let is_version = existing.iter().any(|pin| Followed::all(&pin.options).next().is_some());
        if purpose != Purpose::Pin || !requests.is_plain() || is_version {
            let replaces = replaces(&pin, purpose);
            let change = Box::pin(self.decide_request(&Owner::SHARED, pin, purpose, replaces, requests)).await?;
            return Ok(change.map(Logged::Requests));
        }
        let pin = self.prepared(pin, existing, now).await?;
        Ok(Change::shared(pin.clone(), Logged::Pin(pin)))
    }

    pub(super) async fn finish_pin(&self, logged: Logged) -> Result<Pin, ClusterError> {
        let pin = match logged {
            Logged::Pin(pin) => pin,
            Logged::Requests(requests) => self.noted(requests).pin().ok_or(ClusterError::NotPinned)?,
            Logged::Root(root) => {
                Box::pin(self.finish_root(&root, &BTreeMap::new(), None)).await?;
                root.pin
            }
        };
        tracing::debug!(cid = %pin.cid, allocations = pin.allocations.len(), "pinned");
        Ok(pin)
    }

    /// This CID, or if no peer has all of its content yet, the version that it was to replace.
    pub(super) async fn stored_version(&self, cid: Cid) -> Result<Cid, ClusterError> {
        let Some(pin) = self.stored_pin(cid).await? else { return Ok(cid) };
        let Some(earlier) = pin.options.pin_update else { return Ok(cid) };
        let may_hold = |copy: &PeerCopy| {
            copy.state.counts(Counting::Readable) || matches!(copy.state, CopyState::Unknown(_) | CopyState::Silent)
        };
        Ok(if self.copies_of(&pin).await?.iter().any(may_hold) { cid } else { earlier })
    }

    /// Checks a pin, fills in its defaults, and chooses its peers. `existing` is the pin that its CID has now.
    async fn prepared(&self, pin: Pin, existing: Option<Pin>, now: Timestamp) -> Result<Pin, ClusterError> {
        let mut pin = self.checked(&Owner::SHARED, pin, existing.as_ref(), now).await?;
        if pin.options.pin_update.is_none() {
            pin.options.pin_update = self.still_replaced(existing.as_ref()).await?;
        }
        // A pin that every peer holds has no allocations, so the metrics are not needed.
        if pin.kind != PinType::Meta && pin.allocations.is_empty() && !pin.is_everywhere() {
            pin.allocations = self.allocate(&pin, existing).await?;
        }
        Ok(pin)
    }

    /// Checks a pin, and fills in its defaults. With `pin_update`, it is a copy of the owner's request for that CID, or
    /// else of its pin, so the change must cover that CID too.
    pub(super) async fn checked(
        &self,
        owner: &Owner,
        pin: Pin,
        existing: Option<&Pin>,
        now: Timestamp,
    ) -> Result<Pin, ClusterError> {
        self.pin_log.check_writable()?;
        self.parts.connector.check_allowed(&pin.cid)?;
        // An update must not land on sharded content.
        let is_sharded = existing.is_some_and(|existing| existing.kind != PinType::Data);
        // The advice of the reference, to unpin it, would not help a tenant, and end their request.
        if is_sharded && pin.kind == PinType::Data && self.is_tenant(owner)? {
            return Err(ClusterError::Invalid(TENANT_AT_SHARDS.into()));
        }
        if let Some(from) = pin.options.pin_update.filter(|_| !is_sharded) {
            match Box::pin(self.to_copy(owner, from)).await {
                Ok(source) => return pinset::update(&source, pin.cid, existing, &pin.options, now).map_err(invalid),
                // As in the reference: a CID that is not pinned can be updated to itself. This pins it.
                Err(ClusterError::NotPinned) if from == pin.cid => {}
                Err(error) => return Err(error),
            }
        }
        pinset::prepare(pin, existing, self.policy.get().default_factors(), now).map_err(invalid)
    }

    fn is_tenant(&self, owner: &Owner) -> Result<bool, ClusterError> {
        Ok(owner.is_user() && blocking(|| self.ledger.rights(owner))?.is_some_and(|rights| rights.tenant))
    }

    /// What an update by this owner copies. A tenant can copy only their own request.
    async fn to_copy(&self, owner: &Owner, from: Cid) -> Result<Pin, ClusterError> {
        self.pinned(&from).await?;
        let mut requests = self.raising(self.stored_requests(from).await?)?.result;
        if self.is_tenant(owner)? {
            requests = only_of(owner, &requests);
        }
        let caller = Caller::current().unwrap_or_default();
        to_update(&requests, owner, &caller.actor.user).map(follow::unfollowed).ok_or(ClusterError::NotPinned)
    }

    /// Reads a pin, together with those of other requests.
    pub(super) async fn stored_pin(&self, cid: Cid) -> Result<Option<Pin>, ClusterError> {
        let state = Arc::clone(&self.state);
        Ok(self.reads.run(move || state.get(&cid)).await.ok_or(ClusterError::Shutdown)??)
    }

    /// Returns the pin of a CID. If it is missing, this waits for the pinset first, since the pin may have been
    /// acknowledged a moment ago.
    pub(super) async fn pinned(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        if let Some(pin) = self.stored_pin(*cid).await? {
            return Ok(pin);
        }
        self.parts.consensus.wait_for_sync().await?;
        self.stored_pin(*cid).await?.ok_or(ClusterError::NotPinned)
    }

    /// Returns the peers that should store the blocks of an add. For a pin that every peer holds, these are all members
    /// that are present, except volunteers: the add must fail if only those can store it.
    pub(super) async fn allocate_blocks(&self, pin: Pin, bytes: Option<u64>) -> Result<Vec<PeerId>, ClusterError> {
        self.pin_log.check_writable()?;
        let mut pin = self.with_defaults(pin)?;
        if pin.is_everywhere() {
            let mut members = self.roster.present().await?;
            members.retain(|peer| !self.census.is_volunteer(peer));
            let staying: Vec<PeerId> = members.difference(&self.roster.draining()).copied().collect();
            return Ok(if staying.is_empty() { members.into_iter().collect() } else { staying });
        }
        // The CID is not known yet, but it decides between peers that are equally good. So each add gets another one.
        let digest = self.parts.clock.now().wall.unix_nanos().to_be_bytes();
        pin.cid = Cid::from_bytes(&[&[1, 0x55, 0, 8], &digest[..]].concat()).unwrap_or(pin.cid);
        // A peer without room for all of it can have most of its blocks already.
        if let Some(bytes) = bytes
            && let Ok(peers) = self.planner.allocate_bytes(&self.choice().await?, &pin, &[], bytes)
        {
            return Ok(peers);
        }
        match self.allocate(&pin, None).await {
            // An upload that replaces the damaged blocks of a full peer needs no room.
            Err(error @ ClusterError::Allocation(_)) => {
                let named = pin.options.user_allocations.as_deref().unwrap_or_default();
                self.planner.allocate(&self.choice().await?.with_full(named), &pin, &[]).or(Err(error))
            }
            chosen => chosen,
        }
    }

    /// The volunteers that get the blocks of an add, because its pin is for every peer. They may be unable to fetch them.
    pub(super) async fn volunteers_for(&self, pin: Pin) -> Result<Vec<PeerId>, ClusterError> {
        if !self.with_defaults(pin).is_ok_and(|pin| pin.is_everywhere()) {
            return Ok(Vec::new());
        }
        let staying = &self.roster.present().await? - &self.roster.draining();
        Ok(staying.into_iter().filter(|peer| self.census.is_volunteer(peer)).collect())
    }

    fn with_defaults(&self, pin: Pin) -> Result<Pin, ClusterError> {
        pinset::prepare(pin, None, self.policy.get().default_factors(), self.parts.clock.now().wall).map_err(invalid)
    }

    /// Whether enough peers have room for all content of a new pin.
    pub(super) async fn is_room_for(&self, pin: Pin, bytes: u64) -> Result<bool, ClusterError> {
        let pin = self.with_defaults(pin)?;
        Ok(pin.is_everywhere() || self.planner.has_room(&self.choice().await?, &pin, bytes))
    }

    pub(super) async fn log_unpin(&self, cid: &Cid) -> Result<Pin, ClusterError> {
        self.log_unpin_if(*cid, |_| Ok(())).await
    }

    /// Removes a pin, unless `check` refuses it.
    pub(super) async fn log_unpin_if(
        &self,
        cid: Cid,
        check: impl Fn(&Pin) -> Result<(), ClusterError> + Copy,
    ) -> Result<Pin, ClusterError> {
        let decide = |requests: Requests| async move {
            requests.pin().as_ref().map_or(Ok(()), check)?;
            let mut change = self.decide_unpin(&requests).await?;
            self.end_versions(&mut change, &requests, &Requests::default(), IfLast::End).await?;
            Ok(change)
        };
        let pin = self.pin_log.change(cid, decide).await?;
        if let Some(whole) = Whole::of(&pin) {
            Box::pin(self.finish_unpinned(whole)).await;
        }
        tracing::debug!(%cid, "unpinned");
        Ok(pin)
    }

    pub(super) async fn decide_unpin(&self, requests: &Requests) -> Result<Change<Pin>, ClusterError> {
        let pin = requests.pin().ok_or(ClusterError::NotPinned)?;
        if let Err(refusal) = pinset::check_unpin(&pin) {
            self.parts.consensus.wait_for_sync().await?;
            if !Box::pin(self.sharding.is_unused(requests)).await? {
                return Err(invalid(refusal));
            }
            Box::pin(self.check_roots_have_copies()).await?;
        }
        Ok(Change::removing(vec![Edit::Unpin(pin.cid)], pin))
    }
}
