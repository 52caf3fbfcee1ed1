//! Finds out whose trust has ended, before a peer that starts takes any changes. It can have missed or lost that record, and would
//! otherwise merge the changes of a removed peer while the record is on its way, and pass them on as its own.

use super::MainCluster;
use super::standing::ANSWERED_WITHIN;
use cluster_component::component::Leadership;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Accounts, Target};
use cluster_component::tasks::TaskScope;
use cluster_types::PeerId;
use futures::future::join_all;
use std::sync::Arc;

impl MainCluster {
    /// Lets the consensus take changes: at once, unless the cluster can have trust that ends, which is that of invitations.
    pub(super) fn start_taking_changes(self: &Arc<Self>, tasks: &TaskScope) {
        let has_invitations = || self.recorded_trust().is_ok_and(|trust| !trust.given.is_empty());
        let asks = self.parts.consensus.leadership() == Leadership::EveryPeer
            && !self.config.follower_mode
            && (has_invitations() || self.awaits_first_pinset());
        if !asks {
            return self.parts.consensus.hold_changes(false);
        }
        let this = Arc::clone(self);
        tasks.spawn_until_stopped("cluster-removed", async move {
            join_all(this.known_members().into_iter().map(|peer| this.ask_for_removed(peer))).await;
            let _its_worker_reports_it = this.load_settings();
            this.parts.consensus.hold_changes(false);
        });
    }

    async fn ask_for_removed(&self, member: PeerId) {
        let rpc = self.parts.rpc.patient();
        if !self.parts.consensus.trusts(&member) {
            return;
        }
        let asking = async {
            self.connect_contact(member).await;
            rpc.call::<Accounts::RemovedPeers>(Target::Peer(member), ()).await
        };
        if let Some(Ok(removed)) = in_time(&*self.parts.clock, ANSWERED_WITHIN, asking).await {
            self.said_removed.lock().extend(removed.into_iter().filter(|peer| *peer != rpc.me()));
        }
    }
}
