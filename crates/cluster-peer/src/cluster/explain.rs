//! Explains the state of a pin. No peer holds the root of sharded content, so its summary is about the copies of its
//! shards.

use super::MainCluster;
use crate::census::stores::describe_unsure;
use crate::census::{Question, all_of};
use crate::usage::known;
use cluster_component::component::{Copies, Pins};
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::blocking;
use cluster_core::pinset::minimums;
use cluster_core::pinset::sharded::{is_below_root, lacks_list};
use cluster_types::copies::{CopyState, Counting, PeerCopy};
use cluster_types::explain::explain;
use cluster_types::{Cid, Explanation, GlobalPinInfo, PeerId, Pin, PinInfoShort, PinType, TrackerStatus};

impl MainCluster {
    pub(super) async fn explain_pin(&self, cid: Cid) -> Result<Explanation, ClusterError> {
        let mut status = self.status(&cid).await?;
        let requests = self.stored_requests(cid).await?;
        let mut pin = requests.pin();
        if let Some((pin, needed)) = pin.as_mut().zip(minimums::raised(&requests)) {
            pin.options.replication_factor_min = i32::try_from(needed).unwrap_or(i32::MAX);
        }
        self.remove_volunteers(&mut status);
        self.add_kept_copies(cid, &mut status).await?;
        let mut explanation = explain(cid, pin.as_ref(), &status);
        if let Some(pin) = pin.as_ref().filter(|_| explanation.holders == 0) {
            explanation.summary += self.history_of(pin, &PeerCopy::all(&status))?;
            if let Some(peer) = self.volunteer_with(cid).await? {
                explanation.summary += &format!(" {} has a copy, but can give it up.", self.roster.title(&peer));
            }
        }
        if let Some(root @ Pin { kind: PinType::Meta, reference: Some(top), .. }) = &pin {
            let shards = match self.shard_pins(top).await {
                Ok((shards, missing)) if missing.is_empty() => self.summarize_shards(root, &shards).await?,
                Ok((shards, missing)) => format!(
                    "Shards that are not pinned: {} of {}. The cluster pins them again.",
                    missing.len(),
                    shards.len() + missing.len()
                ),
                Err(_) => format!("The list of the shards cannot be read: see `ipfs-cluster-ctl explain {top}`."),
            };
            explanation.summary = format!("{shards} {}", explanation.summary);
        }
        if pin.as_ref().is_some_and(lacks_list) {
            explanation.summary = "The content is not kept: unpin it, and pin or add it again.".into();
            explanation.peers.iter_mut().for_each(|peer| peer.advice.clear());
        }
        let mut holders = status.peer_map;
        holders.retain(|_, at| at.status.intersects(TrackerStatus::PINNED | TrackerStatus::SHARDED));
        if let Some(peer) = self.census.unsure(holders.into_keys().collect()).await.unproven.first() {
            explanation.summary = format!("{} But {}.", explanation.summary, describe_unsure(&self.roster.title(peer)));
        }
        if let Err(denied) = self.parts.connector.check_allowed(&cid) {
            explanation.summary = format!("{} At this peer, {denied}.", explanation.summary);
        }
        Ok(explanation)
    }

    /// Whether the content of a pin without a copy is lost, if that is known.
    fn history_of(&self, pin: &Pin, copies: &[PeerCopy]) -> Result<&'static str, StateError> {
        blocking(|| {
            Ok(if known::has_never_arrived(&*self.state, pin, copies)? {
                " No peer is known to have had all of the content."
            } else if known::restorable(&*self.state)?.cids.contains(&pin.cid) {
                " The backups have the content: run `ipfs-cluster-ctl backup restore --lost`."
            } else if pin.kind != PinType::Meta && known::record(&*self.state, pin)?.is_some() {
                " A peer has had all of the content before."
            } else {
                ""
            })
        })
    }

    /// A peer whose copy does not count.
    async fn volunteer_with(&self, cid: Cid) -> Result<Option<PeerId>, ClusterError> {
        let volunteers = self.roster.present().await?;
        let volunteers =
            volunteers.iter().filter(|peer| self.census.is_volunteer(peer) && !self.parts.rpc.is_silent(peer));
        let tally = self.census.take(Question::Status, all_of(volunteers, &[cid])).await;
        Ok(tally.of(&cid).iter().find(|copy| copy.state == CopyState::Volunteered).map(|copy| copy.peer))
    }

    /// A status asks only the allocated peers. While one of them lacks the content, former holders matter too.
    async fn add_kept_copies(&self, cid: Cid, status: &mut GlobalPinInfo) -> Result<(), ClusterError> {
        let is_settled = |at: &PinInfoShort| at.status.intersects(TrackerStatus::PINNED | TrackerStatus::REMOTE);
        if status.peer_map.values().all(is_settled) {
            return Ok(());
        }
        let mut others = self.roster.present().await?;
        others.retain(|peer| status.peer_map.get(peer).is_some_and(|at| at.status == TrackerStatus::REMOTE));
        let survey = self.census.quick_survey(&mut others, &[cid]).await;
        let kept = survey.of(&cid).iter().filter(|copy| copy.state.is_kept());
        status.peer_map.extend(kept.map(|copy| (copy.peer, copy.said.clone())));
        Ok(())
    }

    async fn summarize_shards(&self, root: &Pin, shards: &[Pin]) -> Result<String, ClusterError> {
        let facts = self.roster.facts_of_present().await?;
        let cids: Vec<Cid> = shards.iter().map(|shard| shard.cid).collect();
        let survey = self.census.quick_survey(&mut facts.up().copied().collect(), &cids).await;
        let copies = |shard: &Pin| survey.count(&shard.cid, Counting::Readable);
        let is_short = |shard: &&Pin| is_below_root(shard, root) || copies(shard) < root.options.copies_needed();
        let short: Vec<&Pin> = shards.iter().filter(is_short).collect();
        let Some(worst) = short.iter().min_by_key(|shard| copies(shard)) else {
            return Ok(format!("All {} shards have their minimum of copies.", shards.len()));
        };
        let (lacking, problem) = match short.iter().filter(|shard| copies(shard) == 0).count() {
            0 => (short.len(), "Shards below their minimum of copies"),
            lost => (lost, "Shards without a copy at any present peer"),
        };
        Ok(format!("{problem}: {lacking} of {}. See `ipfs-cluster-ctl explain {}`.", shards.len(), worst.cid))
    }
}
