//! Gives trust to invited peers, and ends it when they are removed. Only the peer that has made an invitation knows it, so
//! no partition lets it be used twice.

use super::MainCluster;
use async_trait::async_trait;
use cluster_component::component::{Accounts as _, Invitations, Leadership};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::Caller;
use cluster_component::tasks::blocking;
use cluster_types::PeerId;
use cluster_types::access::Actor;
use cluster_types::account::{self, Records};
use cluster_types::admission::RecordedTrust;
use parking_lot::MutexGuard;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most open invitations. A cluster has at most so many members.
const GUESTS_MAX: usize = 1_000;

/// An open invitation.
pub(super) struct Expected {
    until: Duration,
    /// The user who has made it, and their records then. It ends with their password, their role or their token.
    by: Actor,
    account: Records,
}

#[async_trait]
impl Invitations for MainCluster {
    async fn invite(&self, guest: PeerId, lifetime: Duration) -> Result<(), ClusterError> {
        self.pin_log.check_writable()?;
        let by = Caller::current().unwrap_or_default().actor.clone();
        let account = self.login_records(&by).await?;
        let mut guests = self.expected_guests();
        if guests.len() >= GUESTS_MAX {
            return Err(ClusterError::Invalid(format!(
                "{GUESTS_MAX} invitations are open: use them, or restart the peer"
            )));
        }
        guests.insert(guest, Expected { until: self.parts.clock.now().mono.saturating_add(lifetime), by, account });
        Ok(())
    }

    async fn end_invitations(&self, token: String) {
        self.expected_guests().retain(|_, expected| expected.by.token != token);
    }

    async fn expects_guests(&self) -> bool {
        !self.expected_guests().is_empty()
    }

    async fn admit(&self, guest: PeerId, peer: PeerId, removed: Vec<PeerId>) -> Result<bool, ClusterError> {
        let Some(expected) = self.expected_guests().remove(&guest) else { return Ok(false) };
        if self.login_records(&expected.by).await? != expected.account {
            return Ok(false);
        }
        let checked = self.pin_log.check_writable().and_then(|()| self.refuse_if_expelled(&peer));
        if let Err(refusal) = checked.and_then(|()| self.refuse_removals_of_members(&removed)) {
            self.expected_guests().insert(guest, expected);
            return Err(refusal);
        }
        // Only the guest and its inviter know its ID. A secret stays as it is, because a member that is down has it.
        let given = self.recorded_trust()?.given;
        let new = [self.parts.rpc.me()].into_iter().filter(|me| !given.contains(me)).chain([peer]);
        let edits = |peer| {
            let outdated = (!given.contains(&peer)).then(|| RecordedTrust::forget_ending(peer));
            outdated.into_iter().chain([RecordedTrust::give(peer, guest.to_bytes())])
        };
        self.pin_log.log_asked_records(new.flat_map(edits).collect()).await?;
        tracing::info!(%peer, "an invitation was used");
        self.exchange_changes().await.map(|()| true)
    }
}

impl MainCluster {
    pub(super) fn recorded_trust(&self) -> Result<RecordedTrust, ClusterError> {
        Ok(RecordedTrust::of(&blocking(|| self.state.records(RecordedTrust::PREFIX))?))
    }

    /// The [proof](cluster_types::admission::Standing::proof) that a member gives to a peer.
    pub(super) fn proof_for(&self, peer: PeerId, member: PeerId) -> Option<u64> {
        let secret = blocking(|| self.state.record(&RecordedTrust::key_of(peer))).ok()??;
        let digest = Sha256::new().chain_update(member.to_bytes()).chain_update(&secret).finalize();
        // The records of earlier builds have one byte.
        digest.first_chunk().map(|front| u64::from_be_bytes(*front)).filter(|_| secret.len() > 1)
    }

    pub(super) fn refuse_if_expelled(&self, peer: &PeerId) -> Result<(), ClusterError> {
        if !self.recorded_trust()?.ended.contains(peer) {
            return Ok(());
        }
        Err(ClusterError::Invalid(RecordedTrust::refusal(*peer)))
    }

    /// Either this peer has missed such a removal, or the guest has made it after its own. Only the operator knows which.
    fn refuse_removals_of_members(&self, removed: &[PeerId]) -> Result<(), ClusterError> {
        let trust = self.recorded_trust()?;
        let ended = &trust.ended | &self.removed_without_record();
        let is_member =
            |peer: &&PeerId| **peer == self.parts.rpc.me() || trust.given.contains(peer) && !ended.contains(peer);
        let Some(member) = removed.iter().find(is_member) else { return Ok(()) };
        Err(ClusterError::Invalid(format!(
            "this peer has removed {}, which is a member there. If that must stay removed, run `ipfs-cluster-ctl peers rm` there \
             first. Otherwise run `state export -f pins.json` and `state cleanup` here, delete the line `# removed {member}` in \
             `peerstore`, run `state import pins.json` (first delete the pins that must stay removed from that file), and then repeat this command",
            self.roster.title(member)
        )))
    }

    /// The peers that any member has begun to [expel](Self::expel).
    pub(super) fn unfinished_removals(&self) -> Result<Vec<PeerId>, ClusterError> {
        Ok(RecordedTrust::ending(&blocking(|| self.state.records(RecordedTrust::PREFIX))?))
    }

    /// Removes a peer from the members, and ends the trust that it has from an invitation.
    pub(super) async fn expel(&self, peer: PeerId) -> Result<(), ClusterError> {
        let consensus = &self.parts.consensus;
        let trust = self.recorded_trust()?;
        if !trust.given.contains(&peer) || trust.ended.contains(&peer) {
            // The record of its trust can be among those that this peer has lost.
            if self.awaits_first_pinset() && !trust.ended.contains(&peer) {
                consensus.log_edits(vec![RecordedTrust::begin_to_end(peer)]).await?;
            }
            return Ok(consensus.remove_peer(&peer).await?);
        }
        if consensus.leadership() != Leadership::EveryPeer {
            // Only a member can write.
            consensus.log_edits(vec![RecordedTrust::end(peer)]).await?;
            return Ok(consensus.remove_peer(&peer).await?);
        }
        // From the next step on, the removal looks finished, and a peer that removes itself stops.
        if !self.unfinished_removals()?.contains(&peer) {
            consensus.log_edits(vec![RecordedTrust::begin_to_end(peer)]).await?;
            self.exchange_changes().await?;
        }
        consensus.remove_peer(&peer).await?;
        // Without trust, nobody would take the last changes that it has acknowledged.
        if peer != self.parts.rpc.me() {
            consensus.catch_up_with(peer).await?;
        }
        self.exchange_changes().await?;
        consensus.log_edits(vec![RecordedTrust::end(peer)]).await?;
        self.exchange_changes().await
    }

    async fn login_records(&self, actor: &Actor) -> Result<Records, ClusterError> {
        // Without a login, an invitation ends with the first user.
        let prefix = if actor.user.is_empty() { account::HAS_USERS.into() } else { account::prefix(&actor.user) };
        let mut records = self.records(prefix).await?;
        if !actor.token.is_empty() {
            records.extend(self.records(format!("{}{}", account::TOKENS, actor.token)).await?);
        }
        Ok(records)
    }

    fn expected_guests(&self) -> MutexGuard<'_, BTreeMap<PeerId, Expected>> {
        let mut guests = self.guests.lock();
        guests.retain(|_, expected| expected.until > self.parts.clock.now().mono);
        guests
    }
}
