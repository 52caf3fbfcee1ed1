//! Sends the engine's messages and snapshots to other members.
//!
//! Deadlines and heartbeats are separate: each message has `network_timeout`, and while the leader waits for an answer,
//! it goes on sending heartbeats. So a long or slow link delays changes, but causes neither failures nor elections.

use crate::identity::{ClusterId, LoggedPeers};
use crate::machine::Machine;
use crate::runtime::{Instant, sleep, spawn_for};
use crate::snapshot::{SnapshotError, SnapshotFile};
use crate::types::{Member, StorageError, TypeConfig};
use crate::wire::{Answer, AskError, Courier, Message, ask};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{
    AnyError, Entry, EntryPayload, OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot, StorageIOError, Vote,
};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The longest time that a member can take to install a large snapshot.
const INSTALL_MAX: Duration = Duration::from_secs(600);

/// If a member makes no progress for this long, the order to install a snapshot, or its answer, counts as lost. The
/// member gets no entries and heartbeats until then.
const INSTALL_IDLE_MAX: Duration = Duration::from_secs(30);

/// The wait before a piece that was not answered is sent again.
const PIECE_AGAIN: Duration = Duration::from_millis(200);

/// How long one piece is tried. Then sending is given up, and the engine starts again with the snapshot that is current
/// by then.
const PIECE_MAX: Duration = Duration::from_secs(60);

/// The most unanswered heartbeats next to one message. Each needs a stream.
const HEARTBEATS_MAX: usize = 16;

/// If a later heartbeat overtakes a message of at most this size, the message is stuck, as on a dead connection. It is
/// then sent again without waiting for its deadline.
const SMALL_BYTES: usize = 16 << 10;

/// Creates a [`Link`] to each member.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) courier: Arc<dyn Courier>,
    pub(crate) machine: Arc<Machine>,
    /// The members that turned out to be in another cluster.
    pub(crate) logged: Arc<LoggedPeers>,
    /// The deadline of each message.
    pub(crate) timeout: Duration,
    /// How often a member gets a heartbeat while its answer to a message is outstanding.
    pub(crate) heartbeat: Duration,
}

/// Sends messages to one member.
#[derive(Clone)]
pub(crate) struct Link {
    network: Network,
    target: Member,
    /// Whether it has sent a message. openraft has one link for replicating to a member, and creates another one for
    /// each read, with a single message without entries. Those need no heartbeats.
    is_used: bool,
}

type RpcError = RPCError<Member, (), RaftError<Member>>;
type SendError = StreamingError<TypeConfig, Fatal<Member>>;

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: Member, _node: &()) -> Link {
        Link { network: self.clone(), target, is_used: false }
    }
}

/// An answer that does not fit the request.
#[derive(Debug, thiserror::Error)]
#[error("{0} sent an unexpected response: {1}")]
struct Odd(Member, String);

impl Link {
    async fn ask(&self, message: Message, within: Duration) -> Result<Answer, AskError> {
        let answer = ask(&*self.network.courier, self.target, &message, within).await;
        if let Err(error @ AskError::OtherCluster(_)) = &answer
            && self.network.logged.is_first(self.target)
        {
            tracing::error!("{error}");
        }
        answer
    }

    /// Sends a message, and heartbeats until it is answered. `bytes`: the size of its changes; `None` if it is a
    /// heartbeat itself, so that the answer to any of them will do.
    async fn ask_with_heartbeats(
        &self,
        message: Message,
        bytes: Option<usize>,
        heartbeat: impl Fn() -> Message,
    ) -> Result<Answer, AskError> {
        let Network { timeout, heartbeat: interval, .. } = self.network;
        let (mut asked, mut heartbeats, mut due) =
            (pin!(self.ask(message, timeout)), FuturesUnordered::new(), sleep(interval));
        loop {
            // Order: answers first, since they make a further heartbeat needless.
            tokio::select! {
                biased;
                answer = &mut asked => return answer,
                Some(answer) = heartbeats.next() => match (answer, bytes) {
                    (Ok(Ok(answer)), None) => return Ok(answer),
                    (Ok(Ok(_)), Some(..=SMALL_BYTES)) => return Err(AskError::Late(self.target)),
                    _ => continue,
                },
                () = &mut due => due = sleep(interval),
            }
            if heartbeats.len() < HEARTBEATS_MAX {
                // A task of its own reads the answer even if nobody waits for it, so that its stream returns to the
                // pool.
                let (link, heartbeat) = (self.clone(), heartbeat());
                heartbeats.push(spawn_for("raft-heartbeat", async move { link.ask(heartbeat, timeout).await }));
            }
        }
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.network.machine.cluster()
    }

    fn odd(&self, answer: &Answer) -> NetworkError {
        let text = match answer {
            Answer::Refused(reason) => reason.clone(),
            _ => "another kind of answer".to_owned(),
        };
        NetworkError::new(&Odd(self.target, text))
    }

    #[expect(clippy::result_large_err, reason = "the engine takes this type")]
    async fn send_snapshot(
        &self,
        vote: Vote<Member>,
        snapshot: Snapshot<TypeConfig>,
        within: Duration,
    ) -> Result<SnapshotResponse<Member>, SendError> {
        let (file, meta) = (*snapshot.snapshot, snapshot.meta);
        let number = number_of(&file, &vote);
        for piece in 0..file.pieces {
            self.send_piece(&file, number, piece, within).await?;
        }
        let cluster = self.cluster();
        let install = Message::Install { snapshot: number, pieces: file.pieces, vote, meta, cluster };
        // Order: an answer counts, however long the member was idle.
        let answer = tokio::select! {
            biased;
            answer = self.ask(install, INSTALL_MAX) => answer,
            () = self.until_idle(within) => Err(AskError::Late(self.target)),
        };
        match answer.map_err(unreachable)? {
            Answer::Installed(Ok(response)) => Ok(response),
            Answer::Installed(Err(fatal)) => Err(RemoteError::new(self.target, fatal).into()),
            other => Err(self.odd(&other).into()),
        }
    }

    /// Returns when the member has reported no progress for [`INSTALL_IDLE_MAX`].
    async fn until_idle(&self, within: Duration) {
        let (mut progress, mut since) = (None, Instant::now());
        while Instant::now() - since < INSTALL_IDLE_MAX {
            sleep(INSTALL_IDLE_MAX / 10).await;
            if let Ok(Answer::Hello(hello)) = self.ask(Message::Hello, within).await
                && progress.replace(hello.progress) != Some(hello.progress)
            {
                since = Instant::now();
            }
        }
    }

    /// Sends a piece, and repeats it until it is answered. So the pieces that the member already has are not lost when
    /// a message is.
    #[expect(clippy::result_large_err, reason = "the engine takes this type")]
    async fn send_piece(
        &self,
        file: &SnapshotFile,
        number: u64,
        piece: u32,
        within: Duration,
    ) -> Result<(), SendError> {
        let until = Instant::now() + PIECE_MAX;
        loop {
            let data = file.piece(piece).map_err(reading)?;
            let cluster = self.cluster();
            match self.ask(Message::Piece { snapshot: number, piece, data, cluster }, within).await {
                Ok(Answer::Done) => return Ok(()),
                Ok(other) => return Err(self.odd(&other).into()),
                Err(error @ AskError::OtherCluster(_)) => return Err(unreachable(error)),
                Err(error) if Instant::now() >= until => return Err(unreachable(error)),
                Err(error) => {
                    tracing::debug!(%error, snapshot = number, piece, "resending a snapshot piece");
                    sleep(PIECE_AGAIN).await;
                }
            }
        }
    }
}

fn change_bytes(entry: &Entry<TypeConfig>) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.groups.iter().map(|group| group.changes.len()).sum(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// The number by which the receiver knows a snapshot. Each peer counts its own, so the leader and its term are mixed
/// in: otherwise the pieces of two leaders could be taken for those of one snapshot.
fn number_of(file: &SnapshotFile, vote: &Vote<Member>) -> u64 {
    file.number() ^ u64::from(crc32fast::hash(vote.to_string().as_bytes())) << 32
}

fn unreachable(error: AskError) -> SendError {
    Unreachable::new(&error).into()
}

/// Converts an error of reading a snapshot. If the snapshot was replaced in the meantime, or is damaged, the result is
/// a network error, so that the engine asks for the snapshot again. A damaged one is then rebuilt.
fn reading(error: SnapshotError) -> SendError {
    match error {
        SnapshotError::Replaced(_) | SnapshotError::Damaged { .. } => NetworkError::new(&error).into(),
        other => StorageError::from(StorageIOError::read_snapshot(None, AnyError::new(&other))).into(),
    }
}

impl RaftNetwork<TypeConfig> for Link {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Member>, RpcError> {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = rpc;
        let (cluster, bytes) = (self.cluster(), entries.iter().map(change_bytes).reduce(|sum, bytes| sum + bytes));
        let append = |entries| Message::Append { vote, prev_log_id, entries, leader_commit, cluster };
        let answer = if std::mem::replace(&mut self.is_used, true) || bytes.is_some() {
            self.ask_with_heartbeats(append(entries), bytes, || append(Vec::new())).await
        } else {
            self.ask(append(entries), self.network.timeout).await
        };
        match answer {
            Ok(Answer::Append(result)) => result.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            Ok(other) => Err(self.odd(&other).into()),
            Err(error) => Err(Unreachable::new(&error).into()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<Member>, _: RPCOption) -> Result<VoteResponse<Member>, RpcError> {
        let VoteRequest { vote, last_log_id } = rpc;
        let request = Message::Vote { vote, last_log_id, cluster: self.cluster() };
        match self.ask(request, self.network.timeout).await {
            Ok(Answer::Vote(result)) => result.map_err(|e| RPCError::RemoteError(RemoteError::new(self.target, e))),
            Ok(other) => Err(self.odd(&other).into()),
            Err(error) => Err(Unreachable::new(&error).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<Member>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Member>, SendError> {
        self.network.machine.snapshots().note_sending();
        // Order: if the replication has ended, stop, rather than do more work for it.
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, self.network.timeout) => sent,
        }
    }

    /// A member that cannot be reached is retried soon, by default after 200 ms:
    /// when one of three is away, the cluster needs both others.
    fn backoff(&self) -> openraft::network::Backoff {
        openraft::network::Backoff::new(std::iter::repeat(self.network.heartbeat * 2 / 5))
    }
}
