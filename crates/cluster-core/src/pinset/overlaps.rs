//! Remembers the CIDs that a user of the Pinning Service API has in common with other owners. The search indexes have
//! only the combined pin, so they do not find such a request by its own name, metadata or time.

use cluster_types::{Cid, Owner, Requests};
use std::collections::BTreeMap;

/// The most CIDs that are remembered, in about 30 MB. With more, each list searches for them.
const CIDS_MAX: usize = 100_000;

/// The users of each CID that has several requests.
#[derive(Debug, Default)]
pub struct Overlaps {
    users: BTreeMap<Cid, Vec<Owner>>,
    /// Whether the whole pinset was read, and no CID was missed since.
    is_complete: bool,
    /// Whether a CID was missed since the last reading began.
    has_missed: bool,
}

impl Overlaps {
    /// Notes the requests that a CID has now.
    pub fn note(&mut self, cid: Cid, requests: &Requests) {
        self.forget(&cid);
        let users: Vec<Owner> = requests.by_owner.keys().filter(|owner| owner.is_user()).cloned().collect();
        match requests.by_owner.len() > 1 && !users.is_empty() {
            true if self.users.len() < CIDS_MAX => drop(self.users.insert(cid, users)),
            true => self.doubt(),
            false => {}
        }
    }

    /// Notes that a CID has at most one request.
    pub fn forget(&mut self, cid: &Cid) {
        self.users.remove(cid);
    }

    /// Notes that CIDs can have been missed.
    pub fn doubt(&mut self) {
        self.is_complete = false;
        self.has_missed = true;
    }

    /// Call this before all CIDs of the pinset are noted.
    pub fn begin_reading(&mut self) {
        self.has_missed = false;
    }

    /// Call this after that.
    pub fn end_reading(&mut self) {
        self.is_complete = !self.has_missed;
    }

    /// The CIDs of a user. `None` if not all are known.
    #[must_use]
    pub fn of(&self, user: &Owner) -> Option<Vec<Cid>> {
        let cids = self.users.iter().filter(|(_, users)| users.contains(user)).map(|(cid, _)| *cid);
        self.is_complete.then(|| cids.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;
    use cluster_testkit::contract::pin;

    #[test]
    fn the_cids_of_a_user_are_returned_only_if_all_are_known() {
        let ann = Owner::user("ann");
        let mut requests = Requests::shared(pin(1, "shared"));
        requests.by_owner.insert(ann.clone(), pin(1, "hers"));
        let mut overlaps = Overlaps::default();
        let read = |overlaps: &mut Overlaps, count: usize| {
            overlaps.begin_reading();
            (0..count as u64).for_each(|number| overlaps.note(numbered_cid(number), &requests));
            overlaps.end_reading();
            overlaps.of(&ann).map(|cids| cids.len())
        };

        assert_eq!(overlaps.of(&ann), None);
        assert_eq!([2, CIDS_MAX + 1].map(|count| read(&mut overlaps, count)), [Some(2), None]);
    }
}
