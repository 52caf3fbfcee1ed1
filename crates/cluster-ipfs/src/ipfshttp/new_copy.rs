//! Checks the blocks that a new pin finds at the daemon. Kubo hashes those that it fetches, and takes stored ones as they are.

use super::IpfsHttp;
use super::verify::{Stored, walk};
use cluster_component::component::Verified;
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::{Cid, Pin};
use dag::check::Checked;
use dag::links::links_of;
use std::collections::HashSet;

/// The most links of one level of a version that are compared, in about 15 MB. What is below the others is read.
const COMPARED_MAX: usize = 100_000;

impl IpfsHttp {
    pub(super) async fn verify_new_copy(&self, pin: &Pin) -> Result<Option<Verified>, ConnectorError> {
        match async { self.verify_pin(pin, None, self.unchanged_parts(pin).await?).await }.await {
            // A daemon that shows no blocks must still take pins. Such a copy confirms no move, and `health` reports it.
            Err(ConnectorError::Forbidden(_) | ConnectorError::Daemon(_)) => Ok(None),
            verified => verified,
        }
    }

    /// Removes the corrupt blocks of a pin that has failed: the daemon would follow their links in each attempt. The error says
    /// why one stays.
    pub(super) async fn clear_way(&self, pin: &Pin, failure: &ConnectorError) -> Result<(), ConnectorError> {
        let can_be_the_cause = matches!(failure, ConnectorError::Stalled(_))
            || matches!(failure.refusal(), Some(RefusalCause::Failed | RefusalCause::WrongHash));
        if can_be_the_cause
            && !self.damaged.contains(&pin.cid)
            && let Err(refusal @ ConnectorError::Refused(_)) =
                walk(pin, None, None, |cid| self.unless_corrupt(cid)).await
        {
            return Err(refusal);
        }
        Ok(())
    }

    /// What a version shares with the one that it replaces here, so that an update reads only what has changed. These blocks
    /// are as good as that copy, unless damage was found that can be in any.
    async fn unchanged_parts(&self, pin: &Pin) -> Result<Option<Checked>, ConnectorError> {
        let Some(from) = pin.options.pin_update.filter(|from| *from != pin.cid) else { return Ok(None) };
        if *self.findings.borrow() > 0 || !self.updatable(&from, pin).await {
            return Ok(None);
        }
        let unchanged = Checked::default();
        let mut old = HashSet::from([from]);
        let mut new = HashSet::from([pin.cid]);
        while !old.is_empty() && !new.is_empty() {
            old = self.level_below(old).await?;
            new = self.level_below(new).await?;
            new.extract_if(|cid| old.remove(cid)).for_each(|cid| unchanged.skip(&cid));
        }
        Ok(Some(unchanged))
    }

    async fn level_below(&self, level: HashSet<Cid>) -> Result<HashSet<Cid>, ConnectorError> {
        let mut below = HashSet::new();
        for cid in level.into_iter().filter(|cid| cid.codec() != dag::RAW) {
            if below.len() < COMPARED_MAX
                && let Stored::Good(data) = self.stored(cid).await?
            {
                below.extend(links_of(&cid, &data).unwrap_or_default().into_iter().map(Cid));
            }
        }
        Ok(below)
    }
}
