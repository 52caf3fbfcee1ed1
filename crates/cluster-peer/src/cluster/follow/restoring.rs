//! Decides what a restored version of a followed name becomes. It must not meet the versions of a later following: the
//! next lookup would remove it again, or take its options.

use crate::cluster::MainCluster;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::follow;
use cluster_core::pinset::following::{Following, Version};
use cluster_core::pinset::terms::Terms;
use cluster_types::follow::Followed;
use cluster_types::{Edit, Owner, Pin, Purpose, Requests};

/// Where a restored request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Source {
    /// An export or a backup. It can bring a name that this cluster has never followed, version by version.
    Outside,
    /// The trash. This cluster has followed its names, also those without records.
    Trash,
}

/// The request that a restore sets.
pub(in crate::cluster) struct Restoring {
    /// Another one than before, if a version becomes an ordinary pin.
    pub(in crate::cluster) owner: Owner,
    pin: Pin,
    purpose: Purpose,
    /// These follow its names again.
    records: Vec<Edit>,
    /// Those of them that are [written again](Following::repeated).
    repeated: Vec<Edit>,
    /// Its names, each with the entry that its CID had when this was planned.
    seen: Vec<(String, Option<Followed>)>,
}

impl MainCluster {
    /// Changes nothing yet.
    pub(in crate::cluster) async fn plan_restoring(
        &self,
        owner: &Owner,
        mut pin: Pin,
        purpose: Purpose,
        source: Source,
    ) -> Result<Restoring, ClusterError> {
        let names = Followed::all(&pin.options).filter(|_| owner.is_followed() || *owner == Owner::SHARED);
        let names = Vec::from_iter(names.map(|(path, followed)| (path.to_owned(), followed)));
        let mut records = Vec::new();
        let mut repeated = Vec::new();
        let mut seen = Vec::new();
        for (path, followed) in &names {
            self.parts.consensus.wait_for_sync().await?;
            let versions = self.followed.versions(path)?;
            let following = self.following(path)?;
            let entry = versions.iter().find(|(other, _)| other.cid == pin.cid).map(|(_, entry)| *entry);
            seen.push((path.clone(), entry));
            let is_present = entry == Some(*followed);
            let later = versions.iter().filter(|(_, entry)| entry.version > followed.version).count();
            let is_superseded = versions.first().is_some_and(|(_, latest)| later >= latest.keep.max(1) as usize);
            if is_present || source == Source::Outside && following.is_inherited() && !is_superseded {
                continue;
            }
            if !versions.is_empty() || self.parts.connector.resolve(path).await.ok() != Some(pin.cid) {
                return Ok(self.as_ordinary(pin, path));
            }
            records.extend(self.follow_again(&mut pin, path, *followed, &following)?);
            repeated.extend(following.repeated(&records));
        }
        Ok(Restoring { owner: owner.clone(), pin, purpose, records, repeated, seen })
    }

    /// Returns the owner that has got the request, and all requests for the CID.
    pub(in crate::cluster) async fn log_restoring(
        &self,
        planned: Restoring,
    ) -> Result<(Owner, Requests), ClusterError> {
        self.log_records(planned.records.clone()).await?;
        let decide = async |before: Requests| {
            // The CID can have become another version meanwhile, or be none any more.
            let has_changed = |(path, seen): &&(String, Option<Followed>)| {
                let entry = follow::version(&before, path).map(|(_, entry)| entry);
                entry != *seen && entry != Followed::of(&planned.pin.options, path)
            };
            let ordinary =
                planned.seen.iter().find(has_changed).map(|(path, _)| self.as_ordinary(planned.pin.clone(), path));
            let Restoring { owner, pin, purpose, .. } = ordinary.as_ref().unwrap_or(&planned);
            let change = self.decide_request(owner, pin.clone(), *purpose, false, before).await?;
            Ok(change.map(|logged| (owner.clone(), logged)))
        };
        let (owner, logged) = self.pin_log.change(planned.pin.cid, decide).await?;
        let logged = self.noted(logged);
        self.log_records(planned.repeated).await.map(|()| (owner, logged))
    }

    /// Makes a request a new version of this peer, with the terms that its name had last. Returns the records for that.
    fn follow_again(
        &self,
        pin: &mut Pin,
        path: &str,
        followed: Followed,
        following: &Following,
    ) -> Result<Vec<Edit>, ClusterError> {
        let terms = following.terms().unwrap_or_else(|| Terms::given_to(pin, path, &followed));
        let (next, made) = self.version_after(path, &[], followed.keep)?;
        let followed = Followed { version: next.version.max(followed.version), ..next };
        followed.set(&mut pin.options, path);
        pin.timestamp = made;
        terms.raise(pin, path);
        let version = Version::of(pin, &followed);
        Ok([following.start(version), following.forget_labels(), vec![following.made(version, terms)]].concat())
    }

    fn as_ordinary(&self, version: Pin, path: &str) -> Restoring {
        let owner = follow::ordinary_owner(&version, path);
        let mut pin = Pin { timestamp: self.parts.clock.now().wall, ..follow::unfollowed(version) };
        pin.options.pin_update = None;
        Restoring { owner, pin, purpose: Purpose::Extend, records: Vec::new(), repeated: Vec::new(), seen: Vec::new() }
    }
}
