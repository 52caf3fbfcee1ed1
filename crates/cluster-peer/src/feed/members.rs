//! Reports peers that join, drain, are lost, return and leave.

use super::{Feed, RETRIED_AFTER};
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_core::feed::keys::MEMBERS;
use cluster_core::feed::members::{Member, Standing};
use cluster_types::PeerId;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

const CHECKED_EVERY: Duration = Duration::from_secs(2);

/// The most peers that are remembered. Open clusters see followers come and go; beyond this, lost ones are forgotten.
const PEERS_MAX: usize = 10_000;

impl Feed {
    pub(super) async fn keep_reporting_members(self: Arc<Self>) {
        loop {
            let Err(error) = self.report_members().await;
            tracing::debug!(%error, "cannot report changes of members, retrying");
            sleep(&*self.clock, RETRIED_AFTER).await;
        }
    }

    /// The time from which a silent peer counts as lost: after a start, its first ping can still be on its way.
    pub(super) fn all_heard_at(&self) -> Duration {
        self.clock.now().mono + self.ping_interval * 2
    }

    async fn report_members(&self) -> Result<Infallible, ClusterError> {
        let (mut known, all_heard_at) = (BTreeMap::new(), self.all_heard_at());
        self.store.scan_prefix(Table::Feed, MEMBERS, &mut |key, row| {
            known.extend(PeerId::from_bytes(&key[MEMBERS.len()..]).ok().zip(Member::from_bytes(row)));
            ControlFlow::Continue(())
        })?;
        loop {
            sleep(&*self.clock, CHECKED_EVERY).await;
            self.compare_members(&mut known, self.clock.now().mono >= all_heard_at).await?;
        }
    }

    async fn compare_members(
        &self,
        known: &mut BTreeMap<PeerId, Member>,
        has_heard_all: bool,
    ) -> Result<(), ClusterError> {
        let (present, draining) = (self.roster.present().await?, self.roster.draining());
        let (mut entries, mut batch) = (Vec::new(), Batch::new());
        let key = |peer: &PeerId| [MEMBERS, &peer.to_bytes()].concat();
        for peer in &present {
            known.entry(*peer).or_default();
        }
        for (peer, member) in known.iter_mut() {
            let standing = match present.contains(peer) {
                true if draining.contains(peer) => Standing::Draining,
                true => Standing::Present,
                false if member.standing == Standing::Outside || self.roster.has_left(peer).await? => Standing::Outside,
                false if has_heard_all => Standing::Lost,
                false => member.standing,
            };
            if standing != member.standing {
                entries.extend(member.update(*peer, standing, self.roster.name_of(peer)));
                batch.put(Table::Feed, key(peer), member.to_bytes());
            }
        }
        if known.len() > PEERS_MAX {
            known
                .extract_if(.., |peer, _| !present.contains(peer))
                .for_each(|(peer, _)| batch.delete(Table::Feed, key(&peer)));
        }
        Ok(self.append(&entries, batch)?)
    }
}
