//! Remembers the CIDs that a user of the Pinning Service API has in common with other owners. The search indexes have
//! only the combined pin, so they do not find such a request by its own name, metadata or time.

use cluster_types::{Cid, Owner, Requests};
use std::collections::BTreeMap;

/// The most CIDs that are remembered, in about 30 MB. Each list of a user reads all of that user's.
const CIDS_MAX: usize = 100_000;

/// The users of each CID that has several requests.
#[derive(Debug, Default)]
pub struct Overlaps(BTreeMap<Cid, Vec<Owner>>);

impl Overlaps {
    /// Notes the requests that a CID has now.
    pub fn note(&mut self, cid: Cid, requests: &Requests) {
        self.forget(&cid);
        let users: Vec<Owner> = requests.by_owner.keys().filter(|owner| owner.is_user()).cloned().collect();
        if requests.by_owner.len() > 1 && !users.is_empty() && self.0.len() < CIDS_MAX {
            self.0.insert(cid, users);
        }
    }

    /// Notes that a CID has at most one request.
    pub fn forget(&mut self, cid: &Cid) {
        self.0.remove(cid);
    }

    /// The CIDs of a user.
    #[must_use]
    pub fn of(&self, user: &Owner) -> Vec<Cid> {
        self.0.iter().filter(|(_, users)| users.contains(user)).map(|(cid, _)| *cid).collect()
    }
}
