//! Both ends of an invitation: a new machine names its peer and those that it has removed, and gets the keys of `service.json` that all members share.

use self::NotAdmitted::{Refused, Unanswered};
use crate::config::{Configuration, RaftConfig, Secret};
use crate::folder::Folder;
use cluster_component::config::Document;
use cluster_component::rpc::{Accounts, Cluster, Rpc, Target};
use cluster_transport::{Reception, VisitError};
use cluster_types::{Multiaddr, PeerId};
use futures::future::BoxFuture;
use libp2p_identity::Keypair;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What an invited machine gets. The settings and the users follow as records.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Membership {
    /// The secret of the cluster.
    pub secret: Secret,
    has_users: bool,
    uses_raft: bool,
    cluster_name: String,
    trusted_peers: Vec<String>,
}

/// Why a machine has got nothing. The text says what to do.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub enum NotAdmitted {
    /// The member has not taken the invitation.
    #[error("{0}")]
    Unanswered(String),
    /// The invitation is valid, but the member does not admit this peer.
    #[error("{0}")]
    Refused(String),
}

const NOT_OPEN: &str =
    "the invitation was used or has expired, or its peer was restarted (run `ipfs-cluster-ctl peers invite` again)";

impl Membership {
    /// Uses an invitation of the member at this address for a peer, which has `removed` these others.
    ///
    /// # Errors
    /// As [`NotAdmitted`] says.
    pub async fn claim(
        member: &Multiaddr,
        code: &str,
        peer: PeerId,
        removed: &BTreeSet<PeerId>,
    ) -> Result<Self, NotAdmitted> {
        let bytes = Secret::parse(code).ok().and_then(|code| code.bytes().copied());
        let key = bytes.and_then(|bytes| Keypair::ed25519_from_bytes(bytes).ok());
        let key =
            key.ok_or_else(|| Refused("an invitation has 64 hexadecimal digits (copy the whole command)".into()))?;
        let question = Vec::from_iter([&peer].into_iter().chain(removed).map(PeerId::to_string)).join(" ");
        let answer = cluster_transport::visit(member, &key, &question).await.map_err(|error| match error {
            VisitError::Unreachable(_) => {
                Unanswered(format!("{error} (check that the peer runs, and that its port is open)"))
            }
            VisitError::Unexpected => Unanswered(NOT_OPEN.into()),
        })?;
        serde_json::from_str(&answer).map_err(|error| Refused(format!("invalid answer: {error}")))?
    }

    /// Checks that an existing peer has the consensus of the cluster.
    ///
    /// # Errors
    /// When it has the other one.
    pub fn check_consensus(&self, configuration: &Configuration) -> Result<(), NotAdmitted> {
        if self.uses_raft == configuration.raft.is_some() {
            return Ok(());
        }
        let consensus = if self.uses_raft { "raft" } else { "crdt" };
        Err(Refused(format!(
            "the cluster uses {consensus}, and this peer does not (use a new invitation, and another folder with --config FOLDER)"
        )))
    }

    /// Closes the ports of the peer if the cluster has users, or the member has some of its own. It is trusted now, also if it reaches no member at its start.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn close_ports(&self, folder: &Folder) -> std::io::Result<()> {
        if self.has_users { folder.note_users() } else { Ok(()) }
    }

    /// Makes an existing peer trust those that the member trusts, and everybody only if that does. It would pass on the changes
    /// of any other.
    ///
    /// # Errors
    /// When its file cannot be changed.
    pub fn share_trust(&self, folder: &Folder, configuration: &Configuration) -> Result<(), NotAdmitted> {
        if self.uses_raft {
            return Ok(());
        }
        let own = configuration.crdt.trusted_peers.iter().filter(|_| configuration.cluster.secret == self.secret);
        let trusted = BTreeSet::from_iter(own.filter(|peer| *peer != "*").chain(&self.trusted_peers));
        let set = |document: &mut Document| {
            document.set(&["consensus", "crdt", "trusted_peers"], serde_json::json!(trusted));
            Ok(())
        };
        let written = crate::edit::edit(folder, set);
        // The file can be read-only, with this list in it.
        if trusted == BTreeSet::from_iter(&configuration.crdt.trusted_peers) {
            return Ok(());
        }
        written.map_err(|error| {
            let list = serde_json::json!(trusted);
            Refused(format!(
                "cannot set consensus.crdt.trusted_peers to {list}: {error} (set it, and use a new invitation)"
            ))
        })
    }

    /// Makes a new configuration that of a member.
    pub fn apply(self, configuration: &mut Configuration) {
        configuration.cluster.secret = self.secret;
        configuration.raft = self.uses_raft.then(RaftConfig::default);
        configuration.crdt.cluster_name = self.cluster_name;
        configuration.crdt.trusted_peers = self.trusted_peers;
    }
}

/// Answers the machines that this peer has invited.
pub(crate) struct Inviter {
    rpc: Rpc,
    membership: Membership,
}

impl Inviter {
    pub(crate) fn new(configuration: &Configuration, rpc: Rpc) -> Self {
        let mut trusted_peers = configuration.crdt.trusted_peers.clone();
        trusted_peers.push(rpc.me().to_string());
        trusted_peers.sort();
        trusted_peers.dedup();
        let membership = Membership {
            secret: configuration.cluster.secret.clone(),
            has_users: configuration.needs_own_login(),
            uses_raft: configuration.raft.is_some(),
            cluster_name: configuration.crdt.cluster_name.clone(),
            trusted_peers,
        };
        Self { rpc, membership }
    }

    async fn admit(&self, guest: PeerId, question: &str) -> Result<Membership, NotAdmitted> {
        // Anybody can send this, and decoding base58 takes the square of its length.
        let parse = |word: &str| Some(word).filter(|word| word.len() < 128)?.parse::<PeerId>().ok();
        let ids: Vec<PeerId> = question.split(' ').map(parse).collect::<Option<_>>().unwrap_or_default();
        let (&peer, removed) = ids.split_first().ok_or_else(|| Refused("invalid peer ID".into()))?;
        match self.rpc.call::<Cluster::Admit>(Target::Local, (guest, peer, removed.to_vec())).await {
            Ok(true) => {
                let standing = self.rpc.call::<Accounts::StandingOf>(Target::Local, peer).await;
                let has_users = standing.map_err(|error| Refused(error.message))?.has_users;
                let removed = self.rpc.call::<Accounts::RemovedPeers>(Target::Local, ()).await;
                let removed =
                    Vec::from_iter(removed.map_err(|error| Refused(error.message))?.iter().map(PeerId::to_string));
                let mut membership = self.membership.clone();
                membership.has_users |= has_users;
                membership.trusted_peers.retain(|peer| !removed.contains(peer));
                Ok(membership)
            }
            Ok(false) => Err(Unanswered(NOT_OPEN.into())),
            Err(error) => Err(Refused(error.message)),
        }
    }
}

impl Reception for Inviter {
    fn is_open(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.rpc.call::<Cluster::ExpectsGuests>(Target::Local, ()).await == Ok(true) })
    }

    fn answer(&self, guest: PeerId, question: String) -> BoxFuture<'_, String> {
        Box::pin(async move { serde_json::json!(self.admit(guest, &question).await).to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_stops_trusting_everybody_also_while_a_variable_hides_that() {
        let temp = tempfile::tempdir().unwrap();
        let folder = Folder::new(temp.path());
        let mut configuration = Configuration::new_embedded();
        configuration.crdt.trusted_peers = vec!["*".into()];
        std::fs::write(folder.service_json(), configuration.to_text()).unwrap();
        let member = PeerId::random();
        configuration.crdt.trusted_peers = vec![member.to_string()];

        Inviter::new(&configuration, Rpc::new(member)).membership.share_trust(&folder, &configuration).unwrap();

        let file: serde_json::Value = serde_json::from_slice(&std::fs::read(folder.service_json()).unwrap()).unwrap();
        assert_eq!(file["consensus"]["crdt"]["trusted_peers"], serde_json::json!([member.to_string()]));
    }
}
