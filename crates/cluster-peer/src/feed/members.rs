//! Reports peers that join, drain, are lost, return and leave.

use super::{Feed, RETRIED_AFTER};
use async_trait::async_trait;
use cluster_component::errors::ClusterError;
use cluster_component::ports::sleep;
use cluster_component::worker::{Step, Worker};
use cluster_core::feed::keys::MEMBERS;
use cluster_core::feed::members::{Member, Standing};
use cluster_types::PeerId;
use cluster_types::store::{Batch, DatastoreReadExt, Table};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

const CHECKED_EVERY: Duration = Duration::from_secs(2);

/// The most peers that are remembered. Open clusters see followers come and go; beyond this, lost ones are forgotten.
const PEERS_MAX: usize = 10_000;

/// Compares the members with what the feed has reported.
pub(super) struct MemberEvents {
    feed: Arc<Feed>,
    /// `None`: they must be read from the datastore, as after a step that has not stored its changes.
    known: Option<BTreeMap<PeerId, Member>>,
    all_heard_at: Duration,
}

impl MemberEvents {
    pub(super) fn new(feed: &Arc<Feed>) -> Self {
        Self { feed: Arc::clone(feed), known: None, all_heard_at: feed.all_heard_at() }
    }
}

#[async_trait]
impl Worker for MemberEvents {
    async fn wait(&mut self) {
        sleep(&*self.feed.clock, CHECKED_EVERY).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        let feed = &self.feed;
        let mut known = self.known.take().map_or_else(|| feed.load_members(), Ok)?;
        if let Err(error) = feed.compare_members(&mut known, feed.clock.now().mono >= self.all_heard_at).await {
            // The members may not be known for a while, as after a start.
            self.all_heard_at = feed.all_heard_at() + RETRIED_AFTER;
            return Err(error);
        }
        self.known = Some(known);
        Ok(Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::debug!(%error, "cannot report changes of members, retrying");
    }
}

impl Feed {
    /// The time from which a silent peer counts as lost: after a start, its first ping can still be on its way.
    pub(super) fn all_heard_at(&self) -> Duration {
        self.clock.now().mono + self.ping_interval * 2
    }

    fn load_members(&self) -> Result<BTreeMap<PeerId, Member>, ClusterError> {
        let mut known = BTreeMap::new();
        self.store.scan_prefix(Table::Feed, MEMBERS, &mut |key, row| {
            known.extend(PeerId::from_bytes(&key[MEMBERS.len()..]).ok().zip(Member::from_bytes(row)));
            ControlFlow::Continue(())
        })?;
        Ok(known)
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
