//! The messages between members, and the interface that carries them. Both a message and its answer are bytes, which
//! travel in a single row of the RPC table.

use crate::identity::ClusterId;
use crate::imports::Imported;
use crate::machine::snapshot_has_edits;
use crate::runtime::in_time;
use crate::types::{FormError, LogId, Member, TypeConfig, decode, encode_as, entry_has_edits, has_edits};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::errors::{NetError, OTHER_CONSENSUS};
use cluster_component::rpc::{Consensus, Rpc, RpcCause, Target};
use cluster_types::PeerId;
use openraft::error::{Fatal, RaftError};
use openraft::raft::{AppendEntriesResponse, SnapshotResponse, VoteResponse};
use openraft::{Entry, SnapshotMeta, Vote};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Sends messages to members. Simulations have an implementation that loses and delays messages, and splits the
/// network.
#[async_trait]
pub trait Courier: Send + Sync + 'static {
    /// Sends a message, and returns the answer. *Cancel safety:* if it is dropped, the message may or may not have
    /// arrived.
    ///
    /// # Errors
    /// When no answer came. The message may have arrived anyway.
    async fn ask(&self, peer: &PeerId, message: Bytes) -> Result<Bytes, NetError>;
}

/// Sends messages as calls of the RPC table.
#[derive(Debug, Clone)]
pub struct RpcCourier(pub Rpc);

#[async_trait]
impl Courier for RpcCourier {
    async fn ask(&self, peer: &PeerId, message: Bytes) -> Result<Bytes, NetError> {
        let asked = self.0.call::<Consensus::Message>(Target::Peer(*peer), message).await;
        asked.map_err(|error| {
            // Members trust each other and know this method. So a peer that answers one of these errors uses another
            // consensus.
            if error.is_unknown_call() || error.cause == Some(RpcCause::OtherConsensus) {
                return NetError::Unsupported { peer: *peer, names: format!("raft ({})", error.message) };
            }
            NetError::Unreachable { peer: *peer, reason: error.message }
        })
    }
}

/// A message from one member to another. `cluster` is the identity of the sender's cluster; earlier versions neither
/// send nor read it.
#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// Who are you?
    Hello,
    /// From the engine: append these entries.
    Append {
        vote: Vote<Member>,
        prev_log_id: Option<LogId>,
        entries: Vec<Entry<TypeConfig>>,
        leader_commit: Option<LogId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster: Option<ClusterId>,
    },
    /// From the engine: vote for me.
    Vote {
        vote: Vote<Member>,
        last_log_id: Option<LogId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster: Option<ClusterId>,
    },
    /// A piece of a snapshot. The sender numbers its snapshots.
    Piece {
        snapshot: u64,
        piece: u32,
        data: Bytes,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster: Option<ClusterId>,
    },
    /// All pieces of the snapshot were sent, this many: install it.
    Install {
        snapshot: u64,
        pieces: u32,
        vote: Vote<Member>,
        meta: SnapshotMeta<Member, ()>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster: Option<ClusterId>,
    },
    /// To the leader: propose these changes. The fields are those of a [`Group`](crate::types::Group).
    Propose {
        from: Member,
        number: u64,
        changes: Bytes,
        /// For each change, its [bases](crate::judge::write_bases). Earlier versions ignore them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        bases: Vec<Bytes>,
        /// The same for records, if any change has such bases. Versions that judge only CIDs ignore them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        record_bases: Vec<Bytes>,
        /// For each change, how many entries its peer had applied. Earlier versions ignore that.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        seen: Vec<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster: Option<ClusterId>,
    },
    /// To the leader: add a member.
    AddPeer(Member),
    /// To the leader: remove a member.
    RemovePeer(Member),
    /// To the leader, from this member: up to which entry must the log be applied, for a read to see everything that
    /// was acknowledged so far?
    ReadIndex(Member),
    /// You are no longer a member.
    Removed,
    /// To a peer without data: you are about to be added, and nobody counts on what you may have confirmed before.
    Welcome,
    /// The same, with the identity of the cluster: accept no other one from now on. Earlier versions cannot read this.
    WelcomeTo(ClusterId),
}

impl Message {
    /// Whether it needs format 2. The pieces of a snapshot do not: they have no effect without `Install`.
    fn has_edits(&self) -> bool {
        match self {
            Self::Append { entries, .. } => entries.iter().any(entry_has_edits),
            Self::Propose { changes, .. } => has_edits(changes),
            Self::Install { meta, .. } => snapshot_has_edits(meta),
            _ => false,
        }
    }

    /// The peer that sends this message, and the identity of its cluster, as far as the message has them.
    pub(crate) fn sender(&self) -> (Option<Member>, Option<ClusterId>) {
        match self {
            Self::Append { vote, cluster, .. }
            | Self::Vote { vote, cluster, .. }
            | Self::Install { vote, cluster, .. } => (vote.leader_id().voted_for(), *cluster),
            Self::Propose { from, cluster, .. } => (Some(*from), *cluster),
            Self::Piece { cluster, .. } => (None, *cluster),
            Self::WelcomeTo(cluster) => (None, Some(*cluster)),
            _ => (None, None),
        }
    }
}

/// The answer to a [`Message`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    /// Done.
    Done,
    /// To `Hello`: who I am.
    Hello(Hello),
    /// To `Append`, from the engine.
    Append(Result<AppendEntriesResponse<Member>, RaftError<Member>>),
    /// To `Vote`, from the engine.
    Vote(Result<VoteResponse<Member>, RaftError<Member>>),
    /// To `Install`, from the engine.
    Installed(Result<SnapshotResponse<Member>, Fatal<Member>>),
    /// To `Propose`: the changes are committed, in this entry. To `ReadIndex`: apply the log up to this entry.
    Index(Option<LogId>),
    /// To `Propose` with bases: the changes at these positions are outdated. Unless there are none, nothing was logged.
    /// Apply the log up to this entry.
    Judged(Option<LogId>, Vec<u32>),
    /// I am not the leader. Ask this one, if there is one.
    NotLeader(Option<Member>),
    /// Refused, for this reason.
    Refused(String),
    /// Refused, because the message came from another cluster. Nothing was changed.
    OtherCluster,
}

/// What a peer says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The members of its cluster; empty if it is in none yet.
    pub(crate) members: BTreeSet<Member>,
    /// Rises while it receives entries and snapshots.
    pub(crate) progress: u64,
    /// Whether its log has more than the first entry, which lists the members that founded the cluster.
    pub(crate) begun: bool,
    /// The identity of its cluster, if it has one yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<ClusterId>,
    /// Whether it can read [`Message::WelcomeTo`].
    #[serde(default)]
    pub(crate) reads_welcome_to: bool,
    /// Whether it can read and apply format 2.
    #[serde(default)]
    pub(crate) reads_edits: bool,
    /// The import with which its log begins.
    #[serde(default)]
    pub(crate) imported: Imported,
    /// The term and the member of its last vote.
    #[serde(default)]
    pub(crate) vote: (u64, Member),
}

/// Why a member could not be asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    #[error(transparent)]
    Net(NetError),
    #[error(
        "{peer} {} as the cluster (raft of this version): {answer}. Use the same `consensus` section in \
         service.json on all peers, and move pins with state export and state import",
        OTHER_CONSENSUS
    )]
    Other { peer: Member, answer: NetError },
    #[error("{0} did not answer in time")]
    Late(Member),
    #[error("invalid raft message to or from {0}: {1}")]
    Form(Member, FormError),
    #[error("{0} is not a peer ID")]
    Nobody(Member),
    #[error(
        "{0} is a member of another cluster now and rejects messages from this one. To move it back: on {0}, run \
         state export, state cleanup and daemon --bootstrap with the address of a member of this cluster, then add \
         the exported pins. To remove it: run ipfs-cluster-ctl peers rm {0}. To move this peer there: run state cleanup, which keeps a \
         backup, then daemon --bootstrap with the address of {0}, and add the pins of that backup"
    )]
    OtherCluster(Member),
}

impl AskError {
    fn of(peer: Member, error: NetError) -> Self {
        match error {
            NetError::Unsupported { .. } => Self::Other { peer, answer: error },
            other => Self::Net(other),
        }
    }
}

/// Sends a message to a member, and returns its answer if it comes in time.
pub(crate) async fn ask(
    courier: &dyn Courier,
    member: Member,
    message: &Message,
    within: std::time::Duration,
) -> Result<Answer, AskError> {
    let peer = member.peer().ok_or(AskError::Nobody(member))?;
    let bytes = encode_as(message, message.has_edits()).map_err(|error| AskError::Form(member, error))?;
    let answer = in_time(within, courier.ask(&peer, bytes)).await.ok_or(AskError::Late(member))?;
    let answer = answer.map_err(|error| AskError::of(member, error))?;
    match decode(&answer).map_err(|error| AskError::Form(member, error))? {
        Answer::OtherCluster => Err(AskError::OtherCluster(member)),
        answer => Ok(answer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Group, Proposal, encode};
    use openraft::raft::{AppendEntriesRequest, VoteRequest};
    use openraft::{CommittedLeaderId, EntryPayload};

    /// The messages of the versions without an identity.
    #[derive(Serialize, Deserialize)]
    enum Earlier {
        Append(AppendEntriesRequest<TypeConfig>),
        Vote(VoteRequest<Member>),
        Piece { snapshot: u64, piece: u32, data: Bytes },
        Install { snapshot: u64, pieces: u32, vote: Vote<Member>, meta: SnapshotMeta<Member, ()> },
        Propose(Group),
    }

    /// While a cluster is updated, its members have different versions.
    #[test]
    fn earlier_versions_understand_these_messages_and_are_understood() {
        let (me, vote) = (Member::from(1), Vote::new(3, Member::from(1)));
        let group = || Group { from: me, number: 7, changes: Bytes::from_static(b"changes") };
        let id = LogId::new(CommittedLeaderId::new(3, me), 5);
        let entry = || Entry { log_id: id, payload: EntryPayload::Normal(Proposal { groups: vec![group()] }) };
        let meta = || SnapshotMeta { last_log_id: Some(id), snapshot_id: "name".into(), ..SnapshotMeta::default() };
        let messages = |cluster: Option<ClusterId>| {
            let Group { from, number, changes } = group();
            [
                Message::Append { vote, prev_log_id: None, entries: vec![entry()], leader_commit: Some(id), cluster },
                Message::Vote { vote, last_log_id: Some(id), cluster },
                Message::Piece { snapshot: 1, piece: 2, data: Bytes::from_static(b"data"), cluster },
                Message::Install { snapshot: 1, pieces: 3, vote, meta: meta(), cluster },
                Message::Propose {
                    from,
                    number,
                    changes,
                    bases: Vec::from_iter(cluster.map(|_| Bytes::new())),
                    record_bases: Vec::from_iter(cluster.map(|_| Bytes::new())),
                    seen: Vec::from_iter(cluster.map(|_| 6)),
                    cluster,
                },
            ]
        };
        let earlier = [
            Earlier::Append(AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: vec![entry()],
                leader_commit: Some(id),
            }),
            Earlier::Vote(VoteRequest { vote, last_log_id: Some(id) }),
            Earlier::Piece { snapshot: 1, piece: 2, data: Bytes::from_static(b"data") },
            Earlier::Install { snapshot: 1, pieces: 3, vote, meta: meta() },
            Earlier::Propose(group()),
        ];

        let named = decode(&encode(&u64::MAX).expect("written")).expect("an identity");
        for ((earlier, message), named) in earlier.iter().zip(messages(None)).zip(messages(Some(named))) {
            let bytes = encode(earlier).expect("written");
            assert_eq!(encode(&message).expect("written"), bytes);
            let read: Earlier = decode(&encode(&named).expect("written")).expect("an earlier version reads it");
            assert_eq!(encode(&read).expect("written"), bytes);
            assert_eq!(decode::<Message>(&bytes).expect("read").sender(), message.sender());
        }
    }
}
