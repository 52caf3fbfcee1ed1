//! Sets and removes the requests of single owners, and keeps the allocations in step with their combined pin. The
//! rules are in `cluster_core::pinset::requests`.

use super::MainCluster;
use super::follow::{IfLast, Restoring, Source};
use super::pin::invalid;
use crate::pinlog::Change;
use crate::placement::Planner;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::Caller;
use cluster_component::tasks::blocking;
use cluster_core::pinset::follow;
use cluster_core::pinset::requests::{self, names_copies, takes_any_peers, with_holders};
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::search::PinQuery;
use cluster_types::{Cid, Owner, PeerId, Pin, PinType, Purpose, Requests, StateEntry};
use futures::TryStreamExt;
use std::sync::Arc;

impl MainCluster {
    /// Reads the requests for a CID, together with the reads of other clients.
    pub(super) async fn stored_requests(&self, cid: Cid) -> Result<Requests, ClusterError> {
        self.pin_log.requests(cid).await
    }

    /// The CIDs that a user has in common with other owners. If not all are remembered, the user's requests are read.
    pub(super) async fn find_overlaps(self: Arc<Self>, user: Owner) -> Result<Vec<Cid>, ClusterError> {
        if let Some(cids) = self.overlaps.lock().of(&user) {
            return Ok(cids);
        }
        let mut query = PinQuery::default();
        query.owner = Some(user);
        let mut pages = Arc::clone(&self).find_pins(query);
        let mut cids = Vec::new();
        while let Some(page) = pages.try_next().await? {
            blocking(|| {
                for pin in page {
                    cids.extend((self.state.requests(&pin.cid)?.by_owner.len() > 1).then_some(pin.cid));
                }
                Ok::<_, ClusterError>(())
            })?;
        }
        Ok(cids)
    }

    /// Sets the request of one owner, and returns it.
    pub(super) async fn log_request(&self, owner: &Owner, pin: Pin, purpose: Purpose) -> Result<Pin, ClusterError> {
        match pin.kind {
            PinType::Data => {}
            _ if pin.kind.is_part() && sharded::holder(owner).is_some() => {
                return Box::pin(self.hold_part(owner, pin)).await;
            }
            _ => return Box::pin(self.log_pin(pin)).await,
        }
        if purpose == Purpose::Extend && *owner == Owner::SHARED {
            return Box::pin(self.log_shared(pin, purpose)).await;
        }
        if purpose.is_verbatim() {
            let request = Restoring { owner: owner.clone(), pin, purpose };
            return Box::pin(self.log_verbatim(request, Source::Outside)).await;
        }
        self.note_replacement(&pin, purpose).await?;
        let decide = |before| self.decide_request(owner, pin.clone(), purpose, false, before);
        self.as_logged(owner, self.noted(self.change_latest(&pin, decide).await?)).await
    }

    /// Restores one request, and returns it.
    pub(super) async fn log_verbatim(&self, request: Restoring, source: Source) -> Result<Pin, ClusterError> {
        let (owners, logged) = self.log_restoring(request.pin.cid, &[request], source).await?;
        self.as_logged(&owners[0], logged).await
    }

    /// Sets the requests of an exported pin, in one change.
    pub(super) async fn log_import(&self, mut imported: Requests, purpose: Purpose) -> Result<(), ClusterError> {
        let Some(pin) = imported.merged() else { return Ok(()) };
        if imported.is_plain() {
            return self.log_request(&Owner::SHARED, pin, purpose).await.map(drop);
        }
        follow::separate(&mut imported);
        if purpose == Purpose::Extend && self.stored_pin(pin.cid).await?.is_some_and(|now| now.kind == PinType::Meta) {
            // A root has only the shared request, which stands for those of uploads too.
            self.log_shared(follow::unfollowed(pin), purpose).await?;
            imported.by_owner.retain(|owner, _| !owner.is_replaceable());
            return imported.lost_with_shards().map_or(Ok(()), |lost| Err(ClusterError::Invalid(lost)));
        }
        let all = Vec::from_iter(imported.by_owner.into_iter().map(|(owner, pin)| Restoring { owner, pin, purpose }));
        let restored = self.log_restoring(pin.cid, &all, Source::Outside).await.map(drop);
        restored.and(Box::pin(self.extend_names(&all)).await)
    }

    /// The request of an owner among those that were just logged.
    pub(super) async fn as_logged(&self, owner: &Owner, logged: Requests) -> Result<Pin, ClusterError> {
        let request = logged.of(owner).ok_or(ClusterError::NotPinned)?;
        // A consensus without requests has stored only the combined pin. The user needs the ID of that.
        if owner.is_user() && logged.by_owner.len() > 1 {
            self.parts.consensus.wait_for_sync().await?;
            if let StateEntry::Pin(combined) = self.stored_requests(request.cid).await?.into() {
                return Ok(combined);
            }
        }
        Ok(request)
    }

    /// Makes requests that were just logged known to the lists of their users, and to their followed names.
    pub(super) fn noted(&self, requests: Requests) -> Requests {
        requests.cid().into_iter().for_each(|cid| self.overlaps.lock().note(cid, &requests));
        requests.by_owner.values().for_each(|request| self.followed.note(request));
        requests
    }

    pub(super) async fn decide_request(
        &self,
        owner: &Owner,
        pin: Pin,
        purpose: Purpose,
        replaces: bool,
        before: Requests,
    ) -> Result<Change<Requests>, ClusterError> {
        let after = self.with_request(owner, pin, purpose, replaces, &before).await?;
        Ok(setting(owner, &before, after)?.map(|(_, after)| after))
    }

    /// These requests together with a new one, and the peers for them.
    pub(super) async fn with_request(
        &self,
        owner: &Owner,
        pin: Pin,
        purpose: Purpose,
        replaces: bool,
        before: &Requests,
    ) -> Result<Requests, ClusterError> {
        let now = self.parts.clock.now().wall;
        let names_copies = names_copies(&pin);
        let mut after = before.clone();
        follow::separate(&mut after);
        let own = match purpose {
            Purpose::Extend => requests::to_extend(&after, owner, now),
            _ => after.of(owner),
        };
        let pin = match own.and_then(|own| requests::kept(own, &pin, purpose, now)) {
            Some(own) => Pin { allocations: pin.allocations, ..own },
            None => pin,
        };
        let existing =
            before.pin().filter(|existing| replaces || existing.kind != PinType::Data).or_else(|| after.of(owner));
        let pin = follow::as_request(owner, pin, purpose, after.by_owner.get(owner), now);
        // The version of a name has got its time together with its number.
        let earliest = if owner.is_followed() { pin.timestamp } else { now };
        let mut pin = self.completed(owner, pin, purpose, existing.as_ref()).await?;
        if replaces {
            let following = if names_copies { self.without_choice(&after)? } else { Vec::new() };
            requests::replace(&mut after, &pin, &following);
        }
        if !purpose.is_verbatim() {
            let kept = requests::time_of_rank(&after, owner).filter(|_| purpose == Purpose::Upload);
            pin.timestamp = kept.unwrap_or_else(|| requests::free_time(&after, owner, earliest));
        }
        after.by_owner.insert(owner.clone(), Pin { allocations: Vec::new(), ..pin.clone() });
        requests::check_size(&after).map_err(invalid)?;
        after.allocations = self.allocate_for(purpose, &pin, before, &after).await?;
        Ok(after)
    }

    /// The owners who cannot choose copies: users of the Pinning Service API, unless they are tenants. An unknown user
    /// can be one, because a request can arrive before the record of its user.
    fn without_choice(&self, requests: &Requests) -> Result<Vec<Owner>, ClusterError> {
        blocking(|| {
            let mut owners = Vec::new();
            for owner in requests.by_owner.keys().filter(|owner| owner.is_user()) {
                let is_configured = owner.user_name().is_some_and(|name| self.parts.configured_users.contains(name));
                if self.ledger.rights(owner)?.map_or(is_configured, |rights| !rights.tenant) {
                    owners.push(owner.clone());
                }
            }
            Ok(owners)
        })
    }

    /// Checks a request, and completes it for its purpose.
    async fn completed(
        &self,
        owner: &Owner,
        mut pin: Pin,
        purpose: Purpose,
        existing: Option<&Pin>,
    ) -> Result<Pin, ClusterError> {
        let (timestamp, can_lower, size) = (pin.timestamp, names_copies(&pin), pin.options.shard_size);
        let update = pin.options.pin_update.take_if(|_| purpose.is_verbatim());
        let is_copied = pin.options.pin_update.is_some();
        let mut pin = self.checked(owner, pin, existing, self.parts.clock.now().wall).await?;
        if owner.is_user() {
            // It is the size of the content, which an update must not copy from another CID.
            pin.options.shard_size = size;
        }
        match (purpose, existing) {
            _ if purpose.is_verbatim() => (pin.timestamp, pin.options.pin_update) = (timestamp, update),
            (Purpose::Upload, Some(earlier)) => requests::extend(&mut pin, earlier, can_lower),
            (Purpose::Successor(old), _) if old != pin.cid => {
                // An update has done that, unless its client has named an expiry.
                existing.into_iter().filter(|_| !is_copied).for_each(|replaced| requests::outlive(&mut pin, replaced));
                pin.options.pin_update = Some(self.stored_version(old).await?);
            }
            _ => {}
        }
        if pin.options.pin_update.is_none() {
            pin.options.pin_update = self.still_replaced(existing).await?;
        }
        Ok(pin)
    }

    /// As [`allocate_with`](Self::allocate_with), unless the request [takes any peers](takes_any_peers).
    pub(super) async fn allocate_for(
        &self,
        purpose: Purpose,
        request: &Pin,
        before: &Requests,
        after: &Requests,
    ) -> Result<Vec<PeerId>, ClusterError> {
        // A tenant's copies stay until the tenant lowers them, and too many would hold up every drain.
        let is_tenant = || Caller::current().is_some_and(|caller| caller.tenant.is_some());
        let wants_more =
            || purpose == Purpose::Extend && before.pin().is_none_or(|pin| copies(&pin).0 < copies(request).0);
        match self.allocate_with(request, before, after).await {
            Err(error) if is_tenant() && wants_more() => Err(error),
            Err(ClusterError::Allocation(_)) if takes_any_peers(purpose) => self.allocate_any(request, before).await,
            chosen => chosen,
        }
    }

    /// The holders that a CID has, or else as many peers as there are for a request. The planner adds the others when it can.
    pub(super) async fn allocate_any(&self, request: &Pin, before: &Requests) -> Result<Vec<PeerId>, ClusterError> {
        if !before.allocations.is_empty() {
            return Ok(before.allocations.clone());
        }
        let mut request = request.clone();
        request.options.replication_factor_min = 1;
        self.allocate(&request, None).await
    }

    /// The allocations of a CID after a new request. Those of the request itself are where its blocks are.
    pub(super) async fn allocate_with(
        &self,
        request: &Pin,
        before: &Requests,
        after: &Requests,
    ) -> Result<Vec<PeerId>, ClusterError> {
        let Some(mut combined) = after.pin().filter(|pin| !pin.is_everywhere()) else {
            if request.allocations.is_empty() && !request.is_everywhere() {
                Planner::check_minimum(&self.roster.facts_of_present().await?, request)?;
            }
            return Ok(Vec::new());
        };
        let (given, (min, max)) = (&request.allocations, copies(&combined));
        if after.by_owner.len() == 1 && (min..=max).contains(&given.len()) {
            return Ok(with_holders(given, before, max));
        }
        let preferred = given.iter().chain(request.options.user_allocations.iter().flatten());
        combined.options.user_allocations = Some(preferred.copied().collect());
        // Too few peers for what was asked earlier do not fail this request. The planner adds them later.
        let own = match self.allocate(&combined, before.pin()).await {
            Err(ClusterError::Allocation(_)) if !given.is_empty() => given.clone(),
            Err(ClusterError::Allocation(_)) if copies(request).0 < min => self.allocate(request, before.pin()).await?,
            chosen => return chosen,
        };
        Ok(with_holders(&own, before, max))
    }

    /// Removes the requests of the owners that are chosen, and returns all that the CID had. The parts of sharded content follow
    /// their root.
    pub(super) async fn log_withdrawal(
        &self,
        cid: Cid,
        choose: impl Fn(&Requests) -> Result<Vec<Owner>, ClusterError>,
    ) -> Result<Requests, ClusterError> {
        let decide = |before: Requests| {
            let chosen = choose(&before);
            async move {
                let chosen = chosen?;
                let mut after = before.clone();
                after.by_owner.retain(|owner, _| !chosen.contains(owner));
                let whole = Whole::of(&before.pin().ok_or(ClusterError::NotPinned)?);
                // Requests for it as a whole get their blocks from the shards, which the sweep releases after that.
                let ended = whole.filter(|_| after.by_owner.is_empty());
                Ok(self.decide_withdrawal(&before, after).await?.map(|()| (before, ended)))
            }
        };
        let (before, ended) = self.pin_log.change(cid, decide).await?;
        if let Some(whole) = ended {
            Box::pin(self.finish_unpinned(whole)).await;
        }
        Ok(before)
    }

    /// As [`decide_rest`](Self::decide_rest), with the records of the names that lose a version.
    pub(super) async fn decide_withdrawal(
        &self,
        before: &Requests,
        after: Requests,
    ) -> Result<Change<()>, ClusterError> {
        let mut change = self.decide_rest(before, after.clone()).await?;
        self.end_versions(&mut change, before, &after, IfLast::Leave).await?;
        Ok(change)
    }

    /// The change that leaves only these requests, at no more peers than they need.
    pub(super) async fn decide_rest(&self, before: &Requests, mut after: Requests) -> Result<Change<()>, ClusterError> {
        let Some(pin) = before.pin() else { return Ok(Change::none(())) };
        let cid = pin.cid;
        if let Some(rest) = after.pin().filter(|rest| rest.kind != PinType::Meta && copies(rest) != copies(&pin)) {
            after.allocations = self.allocate_rest(&rest, pin).await?;
        }
        Ok(Change::removing(requests::edits(cid, before, &after, &[]), ()))
    }

    /// The allocations for the requests that are left. If too few peers are up, the holders stay, up to the maximum.
    async fn allocate_rest(&self, rest: &Pin, before: Pin) -> Result<Vec<PeerId>, ClusterError> {
        match self.allocate(rest, Some(before.clone())).await {
            Err(ClusterError::Allocation(_)) => {
                let present = self.roster.present().await?;
                let mut holders = match before.is_everywhere() {
                    true => present.iter().copied().chain(self.roster.missing().await?).collect(),
                    false => before.allocations,
                };
                holders.sort_by_key(|peer| !present.contains(peer));
                holders.truncate(copies(rest).1);
                Ok(holders)
            }
            chosen => chosen,
        }
    }
}

/// The change that leads to these requests, in which that of `owner` is new. Returns them, and their pin.
pub(super) fn setting(
    owner: &Owner,
    before: &Requests,
    after: Requests,
) -> Result<Change<(Pin, Requests)>, ClusterError> {
    let pin = after.pin().ok_or(ClusterError::NotPinned)?;
    let edits = requests::edits(pin.cid, before, &after, std::slice::from_ref(owner));
    Ok(Change::pinning(pin.clone(), edits, (pin, after)))
}

/// The minimum and the maximum of a pin's copies.
pub(super) fn copies(pin: &Pin) -> (usize, usize) {
    let count = |factor: i32| usize::try_from(factor).unwrap_or(usize::MAX);
    (count(pin.options.replication_factor_min), count(pin.options.replication_factor_max))
}
