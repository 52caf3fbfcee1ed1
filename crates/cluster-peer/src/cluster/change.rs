//! Changes single options of a pin. Its other options, its time and, if possible, its peers stay.

use super::MainCluster;
use super::pin::invalid;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::{self, requests};
use cluster_types::follow::KEY_PREFIX;
use cluster_types::pin_change::PinChange;
use cluster_types::{Cid, Owner, Pin, PinType};
use std::collections::BTreeMap;

impl MainCluster {
    /// Changes the request of `only` this owner, and returns it. Without an owner, it changes the combined pin: the
    /// name and the metadata of the request that they are from, and the copies and the expiry of all.
    pub(super) async fn log_change(
        &self,
        cid: Cid,
        change: &PinChange,
        only: Option<&Owner>,
    ) -> Result<Pin, ClusterError> {
        self.pin_log.check_writable()?;
        if change.metadata.keys().any(|key| key.starts_with(KEY_PREFIX)) {
            return Err(ClusterError::Invalid(format!(
                "the metadata {KEY_PREFIX}… is that of followed names: use `pin add --follow`"
            )));
        }
        // An earlier change that was acknowledged must not be undone.
        self.parts.consensus.wait_for_sync().await?;
        let (before, now) = (self.stored_requests(cid).await?, self.parts.clock.now().wall);
        let named = only.or(before.first_owner()).filter(|owner| before.by_owner.contains_key(owner));
        let ((named, old), mut after) = (named.zip(before.pin()).ok_or(ClusterError::NotPinned)?, before.clone());
        for (owner, request) in after.by_owner.iter_mut().filter(|(owner, _)| only.is_none() || *owner == named) {
            let mut changed = request.clone();
            change.apply_terms(&mut changed.options);
            if owner == named {
                change.apply_labels(&mut changed.options);
            }
            if changed != *request {
                request.options =
                    pinset::prepare(changed, None, self.config.default_factors(), now).map_err(invalid)?.options;
            }
        }
        requests::check_size(&after).map_err(invalid)?;
        let mut new = after.pin().ok_or(ClusterError::NotPinned)?;
        let copies = |pin: &Pin| (pin.options.replication_factor_min, pin.options.replication_factor_max);
        match new.kind {
            PinType::Data if copies(&new) == copies(&old) => {}
            PinType::Data => after.allocations = self.allocate(&new, Some(old)).await?,
            PinType::Meta => return Ok(self.log_sharded(new, &BTreeMap::new()).await?.0),
            _ => return Err(ClusterError::Invalid("this pin is a part of sharded content: change its root".into())),
        }
        new.allocations.clone_from(&after.allocations);
        if after != before {
            self.pin_log.commit_edits(&new, requests::edits(cid, &before, &after, None), now).await?;
        }
        Ok(only.and_then(|owner| after.of(owner)).unwrap_or(new))
    }
}
