//! Finds out whose trust has ended, before a peer that starts takes any changes. It can have missed or lost that record, and would
//! otherwise merge the changes of a removed peer while the record is on its way, and pass them on as its own.

use super::MainCluster;
use super::standing::ANSWERED_WITHIN;
use cluster_component::component::Leadership;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Accounts, Target};
use cluster_component::tasks::TaskScope;
use cluster_core::removals::{Conflict, removed};
use cluster_types::PeerId;
use cluster_types::admission::RecordedTrust;
use cluster_types::problem::{Problem, ProblemKind};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;

impl MainCluster {
    /// Lets the consensus take changes, once the members have answered.
    pub(super) fn start_taking_changes(self: &Arc<Self>, tasks: &TaskScope) {
        if self.parts.consensus.leadership() != Leadership::EveryPeer || self.config.follower_mode {
            return self.parts.consensus.hold_changes(false);
        }
        let this = Arc::clone(self);
        tasks.spawn_until_stopped("cluster-removed", async move {
            let members = this.trusted(this.known_members().into_iter().collect());
            let answers = join_all(members.into_iter().map(|peer| this.ask_for_removed(peer))).await;
            let _first_start = this.said_removed.set(removed(&answers.into_iter().flatten().collect()));
            if let Some(conflict) = this.removal_conflict() {
                return tracing::error!("{}", conflict.text);
            }
            let _its_worker_reports_it = this.load_settings();
            this.parts.consensus.hold_changes(false);
        });
    }

    /// The removed peers whose records this one can have lost, or have yet to receive.
    pub(super) fn removed_without_record(&self) -> BTreeSet<PeerId> {
        let mut peers = self.noted_removals();
        peers.extend(self.said_removed.get().into_iter().flatten().flatten());
        peers.remove(&self.parts.rpc.me());
        peers
    }

    /// With raft, only the log says who is a member. A note can be from a cluster that was given up.
    pub(super) fn noted_removals(&self) -> BTreeSet<PeerId> {
        match self.parts.consensus.leadership() {
            Leadership::EveryPeer => self.parts.network.notes().removed,
            _ => BTreeSet::new(),
        }
    }

    /// Whether a member can say that this peer was removed. A removed one cannot, nor any during a conflict.
    pub(super) async fn can_expel(&self, member: &PeerId) -> bool {
        let said = in_time(&*self.parts.clock, ANSWERED_WITHIN, self.said_removed.wait()).await;
        said.is_some_and(Result::is_ok) && !self.removed_without_record().contains(member)
    }

    pub(super) fn removal_conflict(&self) -> Option<Problem> {
        let Conflict(one, other) = &**self.said_removed.get()?.as_ref().err()?;
        let text = format!(
            "{} and {} have removed each other, so this peer takes no changes, and admits no user of the cluster: stop the one that \
             must stay removed, and restart this peer",
            self.roster.title(one),
            self.roster.title(other)
        );
        Some(Problem::new(ProblemKind::NotReady, text))
    }

    /// Writes the records again that all members have lost, as in an import. One that had missed the removal learns of it then.
    pub(super) async fn record_noted_removals(&self) -> Result<(), ClusterError> {
        let noted = self.noted_removals();
        if noted.is_empty() || self.lacks_pinset() || self.pin_log.check_writable().is_err() {
            return Ok(());
        }
        let lost = &noted - &self.recorded_trust()?.ended;
        if lost.is_empty() {
            return Ok(());
        }
        self.pin_log.log_records(lost.into_iter().map(RecordedTrust::end).collect()).await
    }

    async fn ask_for_removed(&self, member: PeerId) -> Option<(PeerId, Vec<PeerId>)> {
        let asking = async {
            self.connect_contact(member).await;
            self.parts.rpc.patient().call::<Accounts::RemovedPeers>(Target::Peer(member), ()).await
        };
        Some((member, in_time(&*self.parts.clock, ANSWERED_WITHIN, asking).await?.ok()?))
    }
}
