//! Changes single options of a pin. Its other options, its time and, if possible, its peers stay.

use super::MainCluster;
use super::pin::{Check, invalid};
use super::requests::copies;
use super::sharded::Root;
use crate::pinlog::Change;
use cluster_component::component::check_traits;
use cluster_component::errors::ClusterError;
use cluster_core::pinset::terms::Terms;
use cluster_core::pinset::{self, labels, requests};
use cluster_types::follow::KEY_PREFIX;
use cluster_types::minimum;
use cluster_types::pin_change::PinChange;
use cluster_types::{Cid, Owner, Pin, PinType, Requests};
use std::collections::BTreeMap;

impl MainCluster {
    /// Changes the request of `only` this owner, and returns it. Without an owner, it changes the combined pin: the
    /// name and the metadata of the request that they are from, and the copies and the expiry of all. `check` gets
    /// the request with its new name and metadata.
    pub(super) async fn log_change(
        &self,
        cid: Cid,
        change: &PinChange,
        only: Option<&Owner>,
        check: Check,
    ) -> Result<Pin, ClusterError> {
        let (after, root) = self.pin_log.change(cid, |before| self.decide_change(change, only, check, before)).await?;
        let new = after.pin().ok_or(ClusterError::NotPinned)?;
        if let Some(root) = root {
            Box::pin(self.finish_root(&root, &BTreeMap::new(), None)).await?;
        }
        Ok(only.and_then(|owner| after.of(owner)).unwrap_or(new))
    }

    /// Returns the requests afterwards, and the root of sharded content, whose parts must follow.
    pub(super) async fn decide_change(
        &self,
        change: &PinChange,
        only: Option<&Owner>,
        check: Check,
        before: Requests,
    ) -> Result<Change<(Requests, Option<Root>)>, ClusterError> {
        let named = only.or(before.first_owner());
        let mut labelled = named.and_then(|owner| before.of(owner)).ok_or(ClusterError::NotPinned)?;
        let shown = if only.is_some() { Some(labelled.clone()) } else { before.pin() };
        if let Some((pin, expected)) = shown.zip(change.expected.as_ref()) {
            check_traits(&pin, expected)?;
        }
        change.apply_labels(&mut labelled.options);
        check(&labelled)?;
        if change.metadata.keys().any(|key| key.starts_with(KEY_PREFIX)) {
            return Err(ClusterError::Invalid(format!(
                "the metadata {KEY_PREFIX}… is that of followed names: use `pin add --follow`"
            )));
        }
        if change.metadata.contains_key(minimum::KEY) {
            return Err(ClusterError::Invalid(format!(
                "the metadata {} is a minimum of copies: use --replication",
                minimum::KEY
            )));
        }
        let now = self.parts.clock.now().wall;
        let mut decided = Change::none(());
        let mut after = if only.is_none() { decided.add(self.raising(before.clone())?) } else { before.clone() };
        // A repair adds the copies that only the name asks for.
        let old = if change.replication_min.or(change.replication_max).is_some() { before.pin() } else { after.pin() };
        let is_for_all = only.is_none() && change.has_terms();
        // Another peer can be giving a request other options at this moment, so it is written even if it has these.
        let mut renewed = Vec::new();
        for (owner, request) in after.by_owner.iter_mut().filter(|(owner, _)| is_for_all || Some(*owner) == named) {
            renewed.push(owner.clone());
            let mut changed = request.clone();
            if change.has_terms() {
                Terms::remember(&mut changed);
            }
            change.apply_terms(&mut changed.options);
            if Some(owner) == named {
                change.apply_labels(&mut changed.options);
                labels::remember(&mut changed, request);
            }
            if changed != *request {
                request.options =
                    pinset::prepare(changed, None, self.policy.get().default_factors(), now).map_err(invalid)?.options;
            }
        }
        requests::check_size(&after).map_err(invalid)?;
        let (old, mut new) = old.zip(after.pin()).ok_or(ClusterError::NotPinned)?;
        let has_other_copies = copies(&new) != copies(&old);
        // An owner's pin can have met a part in a conflict.
        match if new.kind.is_part() && only.is_some() { labelled.kind } else { new.kind } {
            PinType::Data if has_other_copies => after.allocations = self.allocate(&new, Some(old)).await?,
            PinType::Data | PinType::Meta => {}
            _ => return Err(ClusterError::Invalid("this pin is a part of sharded content: change its root".into())),
        }
        new.allocations.clone_from(&after.allocations);
        let edits = requests::edits(new.cid, &before, &after, &renewed);
        let root = match new.kind {
            PinType::Meta => Some(Box::pin(self.checked_root(new.clone(), None)).await?),
            _ => None,
        };
        if let Some(root) = root.as_ref().filter(|_| has_other_copies) {
            Box::pin(self.check_copies(root)).await?;
        }
        decided.add(Change::pinning(new, edits, ()));
        Ok(decided.map(|()| (after, root)))
    }
}
