//! Restores the requests of a CID in one change, and decides what a version of a followed name becomes. It must not meet
//! the versions of a later following: the next lookup would remove it again, or take its options.

use super::name::Name;
use crate::cluster::MainCluster;
use crate::cluster::pin::invalid;
use crate::cluster::requests::copies;
use crate::pinlog::Change;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::following::Version;
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{follow, labels, requests};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests};
use std::collections::BTreeMap;

/// Where a restored request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Source {
    /// An export or a backup. It can bring a name that this cluster has never followed, version by version.
    Outside,
    /// The entry of the trash with this number. This cluster has followed its names, also those without records.
    Trash(u64),
}

/// A request that a restore sets.
#[derive(Clone)]
pub(in crate::cluster) struct Restoring {
    pub(in crate::cluster) owner: Owner,
    pub(in crate::cluster) pin: Pin,
    pub(in crate::cluster) purpose: Purpose,
}

impl Restoring {
    /// For the request of a restored version. Another version with this content can have become that since, also in the same
    /// restore. In either order, the result has the terms of both, and the labels of this one.
    fn with_later_restores(mut self, existing: &Requests, source: Source) -> Self {
        let Some(own) = existing.by_owner.get(&self.owner) else { return self };
        let replaces =
            source != Source::Outside || self.purpose == Purpose::Verbatim || self.pin.timestamp < own.timestamp;
        requests::raise(&mut self.pin, own);
        Self { purpose: if replaces { Purpose::Verbatim } else { Purpose::Extend }, ..self }
    }

    fn names(&self) -> impl Iterator<Item = (&str, Followed)> {
        Followed::all(&self.pin.options).filter(|_| self.owner.is_followed() || self.owner == Owner::SHARED)
    }
}

/// What names resolve to, if anything.
type Answers = BTreeMap<String, Option<Cid>>;

struct Restored {
    owners: Vec<Owner>,
    requests: Requests,
    /// About the requests that were refused.
    failure: Option<ClusterError>,
}

enum Outcome<T> {
    Decided(T),
    /// This name must be resolved first. That can take a minute, so it is no part of the decision.
    Unresolved(String),
}

impl MainCluster {
    /// Whether a pin brings the entry of a version from another cluster, for a name that no client has followed here.
    pub(in crate::cluster) fn is_new_entry(&self, pin: &Pin) -> Result<bool, ClusterError> {
        for (path, entry) in Followed::all(&pin.options) {
            let name = self.read_name(path)?;
            if !name.following.is_inherited() || name.versions.iter().any(|(_, known)| *known == entry) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the owner that would get a request.
    pub(in crate::cluster) async fn check_restoring(
        &self,
        request: &Restoring,
        source: Source,
    ) -> Result<Owner, ClusterError> {
        let mut answers = Answers::new();
        loop {
            match self.plan_restoring(request, source, &answers)?.result {
                Outcome::Decided(planned) => return Ok(planned.owner),
                Outcome::Unresolved(path) => self.add_answer(&mut answers, path).await,
            }
        }
    }

    /// Returns the owner that has got each request, and all requests for their CID. If one is refused, the others
    /// are still set.
    pub(in crate::cluster) async fn log_restoring(
        &self,
        cid: Cid,
        all: &[Restoring],
        source: Source,
    ) -> Result<(Vec<Owner>, Requests), ClusterError> {
        let mut answers = Answers::new();
        let names = Vec::from_iter(all.iter().flat_map(Restoring::names).map(|(path, _)| path));
        let copied = all.iter().filter(|it| !it.purpose.is_verbatim()).find_map(|it| it.pin.options.pin_update);
        loop {
            let decide = |[before, _]: [Requests; 2]| self.decide_restoring(all, source, &answers, before);
            match self.pin_log.change_all([cid, copied.unwrap_or(cid)], &names, decide).await? {
                Outcome::Decided(Restored { owners, requests, failure }) => {
                    let logged = self.noted(requests);
                    return failure.map_or(Ok((owners, logged)), Err);
                }
                Outcome::Unresolved(path) => self.add_answer(&mut answers, path).await,
            }
        }
    }

    /// Gives the names of an extended line, if they are followed here, at least the terms that its versions were given. Their
    /// next versions would otherwise miss a renewal that only the line has.
    pub(in crate::cluster) async fn extend_names(&self, line: &[Restoring]) -> Result<(), ClusterError> {
        for request in line.iter().filter(|request| request.purpose == Purpose::Extend) {
            for (path, entry) in request.names() {
                let asked = Terms::given_to(&request.pin, path, &entry);
                self.change_name_in_steps(path, [], |name, []| self.decide_extension(name, asked)).await?;
            }
        }
        Ok(())
    }

    /// The result is `None` if the versions fill the change, so that another one must follow.
    async fn decide_extension(&self, mut name: Name, asked: Terms) -> Result<Change<Option<()>>, ClusterError> {
        let versions = name.identities();
        let terms = name.adopt_terms().filter(|_| !versions.is_empty() && !name.following.is_stopped());
        let Some(raised) = terms.map(|terms| terms.and(asked)).filter(|raised| Some(*raised) != terms) else {
            return Ok(Change::none(Some(())));
        };
        if !self.raise_versions(&mut name, &versions, raised, None).await? {
            return Ok(name.decided(None));
        }
        name.record(name.following.extend_terms(raised));
        Ok(name.decided(Some(())))
    }

    async fn add_answer(&self, answers: &mut Answers, path: String) {
        let cid = self.parts.connector.resolve(&path).await.ok();
        answers.insert(path, cid);
    }

    async fn decide_restoring(
        &self,
        all: &[Restoring],
        source: Source,
        answers: &Answers,
        before: Requests,
    ) -> Result<Change<Outcome<Restored>>, ClusterError> {
        let mut change = Change::none(());
        let mut owners = Vec::new();
        let mut failure = None;
        let mut after = before.clone();
        before.by_owner.values().for_each(|request| self.followed.note(request));
        // The requests of users do not depend on each other, and a CID can have thousands.
        let is_wide = all.len() > 1 && before.by_owner.values().all(|request| request.kind == PinType::Data);
        for request in all {
            self.check_source(source, request.pin.cid, &request.owner).await?;
            let mut records = Change::none(());
            let planned = match records.add(self.plan_restoring(request, source, answers)?) {
                Outcome::Decided(planned) => planned,
                Outcome::Unresolved(path) => return Ok(Change::none(Outcome::Unresolved(path))),
            };
            let planned =
                if request.owner.is_restored() { planned.with_later_restores(&after, source) } else { planned };
            let owner = planned.owner.clone();
            match self.restore_into(&mut after, planned, is_wide && owner.user_name().is_some()).await {
                Ok(()) => {
                    change.add(records);
                    owners.push(owner);
                }
                Err(error) if all.len() == 1 => return Err(error),
                Err(error) => failure = failure.or(Some((owner, error))),
            }
            tokio::task::coop::consume_budget().await;
        }
        let failure = failure.map(|(owner, error)| {
            let count = format!("{} of {} requests were not restored", all.len() - owners.len(), all.len());
            ClusterError::Invalid(format!("{count}, such as that of {:?}: {error}", owner.as_str()))
        });
        let most = owners.iter().filter_map(|owner| after.by_owner.get(owner)).max_by_key(|request| copies(request));
        let Some(most) = most.cloned() else { return Err(failure.unwrap_or(ClusterError::NotPinned)) };
        if is_wide {
            requests::check_size(&after).map_err(invalid)?;
            after.allocations = self.allocate_for(all[0].purpose, &most, &before, &after).await?;
        }
        let edits = requests::edits(most.cid, &before, &after, &owners);
        change.add(Change::pinning(after.pin().unwrap_or(most), edits, ()));
        Ok(change.map(|()| Outcome::Decided(Restored { owners, requests: after, failure })))
    }

    /// Sets a request. If it is checked `alone`, the caller must check the size of all, and choose their peers.
    async fn restore_into(&self, all: &mut Requests, request: Restoring, alone: bool) -> Result<(), ClusterError> {
        let Restoring { owner, pin, purpose } = request;
        let replaces = requests::replaces(&pin, purpose);
        if !alone {
            return self.with_request(&owner, pin, purpose, replaces, all).await.map(|after| *all = after);
        }
        let by_owner = all.by_owner.get(&owner).map(|own| (owner.clone(), own.clone())).into_iter().collect();
        let own = Requests { by_owner, allocations: all.allocations.clone() };
        all.by_owner.extend(self.with_request(&owner, pin, purpose, replaces, &own).await?.by_owner);
        Ok(())
    }

    /// Returns what a request becomes, with the records for that.
    fn plan_restoring(
        &self,
        request: &Restoring,
        source: Source,
        answers: &Answers,
    ) -> Result<Change<Outcome<Restoring>>, ClusterError> {
        let cid = request.pin.cid;
        let mut planned = request.clone();
        let mut change = Change::none(());
        for (path, followed) in request.names() {
            let mut name = self.read_name(path)?;
            name.following.raise_restored(path, &mut planned.pin, source != Source::Outside);
            let later = name.versions.iter().filter(|(_, entry)| entry.version > followed.version).count();
            let is_superseded = name.versions.first().is_some_and(|(_, latest)| later >= latest.keep.max(1) as usize);
            match answers.get(path) {
                _ if name.version(cid).is_some_and(|(_, entry)| *entry == followed) => {
                    planned.purpose = if source != Source::Outside { Purpose::Extend } else { request.purpose };
                }
                _ if source == Source::Outside && name.following.is_inherited() && !is_superseded => {
                    name.record(name.following.import(cid));
                }
                None if name.versions.is_empty() => return Ok(Change::none(Outcome::Unresolved(path.to_owned()))),
                Some(answer) if name.versions.is_empty() && *answer == Some(cid) => {
                    self.follow_again(&mut name, &mut planned.pin, followed);
                }
                _ => return Ok(name.decided(Outcome::Decided(self.as_ordinary(planned.pin, path)))),
            }
            change.add(name.change);
        }
        Ok(change.map(|()| Outcome::Decided(planned)))
    }

    /// Makes a request a new version of this peer, with the terms that its name had last. It keeps its own labels.
    fn follow_again(&self, name: &mut Name, pin: &mut Pin, followed: Followed) {
        let terms = name.following.terms().unwrap_or_else(|| Terms::given_to(pin, &name.path, &followed));
        match name.following.labels(&name.path, &(pin.clone(), followed)) {
            Some(start) => labels::remember(pin, &start),
            None => name.record(name.following.forget_labels()),
        }
        let (next, made) = self.next_entry(name, followed.keep);
        let followed = Followed { version: next.version.max(followed.version), ..next };
        followed.set(&mut pin.options, &name.path);
        pin.timestamp = made;
        terms.raise(pin, &name.path);
        let version = Version::of(pin, &followed);
        name.record(name.following.start(version));
        name.record(vec![name.following.made(version, terms)]);
    }

    fn as_ordinary(&self, version: Pin, path: &str) -> Restoring {
        let (owner, pin) = follow::as_ordinary(version, path, self.parts.clock.now().wall);
        Restoring { owner, pin, purpose: Purpose::Extend }
    }
}
