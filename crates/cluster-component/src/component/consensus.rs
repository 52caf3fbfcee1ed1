//! The consensus: it keeps the pinset, and knows the members.

use super::decision::judge_then_log;
use super::{Component, Decision, StateRead, Verdict, edited};
use crate::errors::{ConsensusError, TAKES_NO_MESSAGES};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{Cid, Edit, PeerId, Pin, Requests};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// A change of the pinset, as the consensus publishes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PinsetChange {
    /// This pin was added or changed.
    Pinned(Arc<Pin>),
    /// The pin of this CID was removed.
    Unpinned(Cid),
    /// Some changes were missed: compare everything with the pinset.
    Resync,
}

impl PinsetChange {
    /// The change after which a CID has these requests.
    #[must_use]
    pub fn to(cid: Cid, requests: &Requests) -> Self {
        requests.pin().map_or(Self::Unpinned(cid), |pin| Self::Pinned(Arc::new(pin)))
    }

    /// A stream of the changes that are published from now on. A reader that is too slow gets a
    /// [`Resync`](Self::Resync) for those that it missed.
    pub fn follow(told: &broadcast::Sender<Self>) -> BoxStream<'static, Self> {
        futures::stream::unfold(told.subscribe(), |mut changes| async move {
            match changes.recv().await {
                Ok(change) => Some((change, changes)),
                Err(broadcast::error::RecvError::Lagged(_)) => Some((Self::Resync, changes)),
                Err(broadcast::error::RecvError::Closed) => None,
            }
        })
        .boxed()
    }
}

/// How the wait for the changes of another member has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUp {
    /// This peer has them.
    Done,
    /// The member answers, but cannot say what it has, like a peer of the reference.
    Unsupported,
    /// It does not answer.
    Unanswered,
}

/// Which peers decide about changes of the pinset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// Every peer does, for itself.
    EveryPeer,
    /// This one does; the others forward changes to it.
    Peer(PeerId),
    /// None at the moment: a leader is being elected.
    Electing,
}

/// Keeps the pinset the same at all peers.
#[async_trait]
pub trait Consensus: Component {
    /// Its key in the configuration, such as `crdt`.
    fn key(&self) -> &'static str;

    /// Returns once the pinset can be changed.
    ///
    /// # Errors
    /// When that will not happen.
    async fn ready(&self) -> Result<(), ConsensusError>;

    /// Sets the shared request for a CID, and its placement. When this returns, the change is durable.
    ///
    /// *Cancel safety:* if it is dropped before it returns, the change may or may not have been made.
    ///
    /// # Errors
    /// When the change could not be made durable.
    async fn log_pin(&self, pin: Pin) -> Result<(), ConsensusError>;

    /// Removes a pin from the pinset. When this returns, the change is durable. Removing a pin that does not exist is
    /// not an error.
    ///
    /// # Errors
    /// As [`log_pin`](Self::log_pin).
    async fn log_unpin(&self, cid: &Cid) -> Result<(), ConsensusError>;

    /// Applies edits in order. Those of one CID take effect together. When this returns, they are durable.
    ///
    /// The default is for a consensus that stores one pin per CID: it logs the pin that results. The pin then counts as
    /// a shared request.
    ///
    /// # Errors
    /// As [`log_pin`](Self::log_pin).
    async fn log_edits(&self, edits: Vec<Edit>) -> Result<(), ConsensusError> {
        if edits.iter().any(|edit| edit.cid().is_none()) {
            return Err(ConsensusError::Unsupported(format!("the consensus {} has no records", self.key())));
        }
        let all = edited(&*self.state(), edits).map_err(|error| ConsensusError::Busy(error.to_string()))?;
        let logged = all.iter().map(|(cid, requests)| match requests.pin() {
            Some(pin) => self.log_pin(pin),
            None => self.log_unpin(cid),
        });
        futures::future::try_join_all(logged).await.map(drop)
    }

    /// Applies those of these decisions that are not outdated, in order, and returns a verdict for each. When this
    /// returns, they are durable.
    ///
    /// The default judges them by the pinset of this peer before it logs them, so it can overwrite a change that
    /// another peer makes at that moment.
    ///
    /// # Errors
    /// As [`log_pin`](Self::log_pin).
    async fn log_decisions(&self, decisions: Vec<Decision>) -> Result<Vec<Verdict>, ConsensusError> {
        self.wait_for_sync().await?;
        judge_then_log(self, decisions).await
    }

    /// How many changes this peer has applied, if the consensus orders them. It then also refuses a decision whose CID
    /// has lost a request since, which a basis does not show if that was undone.
    fn position(&self) -> Option<u64> {
        None
    }

    /// The pinset, for reading.
    fn state(&self) -> Arc<dyn StateRead>;

    /// The changes from now on. The stream is bounded: a reader that is too slow gets a [`PinsetChange::Resync`].
    fn changes(&self) -> BoxStream<'static, PinsetChange>;

    /// The members of the cluster, this peer included.
    ///
    /// # Errors
    /// When the members are not known.
    async fn peers(&self) -> Result<BTreeSet<PeerId>, ConsensusError>;

    /// Called when new peers have connected: sends them at once what they would otherwise hear with the next
    /// announcement.
    fn greet(&self) {}

    /// Whether a peer that is not a member was removed, or has left by itself. False if it may only be switched off.
    fn has_left(&self, _peer: &PeerId) -> bool {
        false
    }

    /// Adds a member.
    ///
    /// # Errors
    /// When it was not added.
    async fn add_peer(&self, peer: PeerId) -> Result<(), ConsensusError>;

    /// Removes a member.
    ///
    /// # Errors
    /// When it was not removed.
    async fn remove_peer(&self, peer: &PeerId) -> Result<(), ConsensusError>;

    /// Removes this peer, because it stops and is configured to leave.
    ///
    /// # Errors
    /// When it is still a member.
    async fn leave(&self, me: &PeerId) -> Result<(), ConsensusError> {
        self.remove_peer(me).await
    }

    /// Makes this peer a member again if it left when it stopped, and nobody has removed it. By default it does
    /// nothing: the peer must join again.
    ///
    /// # Errors
    /// When it is not a member although it should be.
    async fn come_back(&self, _me: &PeerId) -> Result<(), ConsensusError> {
        Ok(())
    }

    /// Which peers decide about changes at the moment.
    fn leadership(&self) -> Leadership;

    /// Whether this peer trusts another: whether it takes its changes, and answers its calls. Called forevery remote
    /// call.
    fn trusts(&self, peer: &PeerId) -> bool;

    /// Trusts a peer from now on, until this peer stops. By default it does nothing: all members are trusted.
    fn trust(&self, _peer: PeerId) {}

    /// Takes the trust that the records of the cluster have. By default it does nothing: all members are trusted.
    fn set_recorded_trust(&self, _trust: cluster_types::admission::RecordedTrust) {}

    /// Makes this peer take no changes of others, or take them again. By default this does nothing: a leader knows the members.
    fn hold_changes(&self, _holds: bool) {}

    /// Whether that trust is all that this peer can know. Until then it takes no changes from followers. By default this does nothing.
    fn set_has_records(&self, _has_records: bool) {}

    /// Stops trusting a peer, until this peer stops. It has no effect if all peers are trusted.
    fn distrust(&self, _peer: &PeerId) {}

    /// Returns once everything that was acknowledged before, here or elsewhere, is in the pinset of this peer, as far
    /// as it can know.
    ///
    /// # Errors
    /// When that will not happen.
    async fn wait_for_sync(&self) -> Result<(), ConsensusError>;

    /// For how long this peer has been behind the others; zero: it has everything that it has heard of.
    fn behind(&self) -> Duration {
        Duration::ZERO
    }

    /// Waits for the changes that another member has now. The default is for a
    /// consensus whose [`wait_for_sync`](Self::wait_for_sync) covers all members.
    ///
    /// # Errors
    /// When the changes do not arrive in time.
    async fn catch_up_with(&self, _peer: PeerId) -> Result<CatchUp, ConsensusError> {
        Ok(CatchUp::Done)
    }

    /// The same for its records alone, which can be far fewer.
    ///
    /// # Errors
    /// When they do not arrive in time.
    async fn catch_up_with_records(&self, peer: PeerId) -> Result<CatchUp, ConsensusError> {
        self.catch_up_with(peer).await
    }

    /// Whether it has learned since its start which changes this peer has. Until then, it can lack them without being
    /// [behind](Self::behind). The default is for a consensus that knows that when it is [ready](Self::ready).
    fn has_heard_from(&self, _peer: &PeerId) -> bool {
        true
    }

    /// Whether this peer's initial sync with the others is still running. Until it ends, its pins may be out of date.
    fn is_catching_up(&self) -> bool {
        false
    }

    /// The identity of this peer's cluster, if the consensus has one. A member whose pings name another one counts as missing.
    fn cluster_id(&self) -> Option<u64> {
        None
    }

    /// A peer of another cluster that has just treated this one as its member.
    fn claimed_by(&self) -> Option<PeerId> {
        None
    }

    /// What to do, if the other members have continued without this peer while it could not learn of that.
    fn missed_removal(&self) -> Option<String> {
        None
    }

    /// The bytes that its datastore takes on disk. It may wait for the disk.
    fn disk_bytes(&self) -> u64 {
        0
    }

    /// The size of the history, if this kind of consensus keeps one that grows.
    fn history(&self) -> Option<cluster_types::HistoryInfo> {
        None
    }

    /// The next CIDs that peers of the reference still see allocated to their former holders. Those peers would unpin
    /// them at once. It may wait for the disk.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn held(&self, _after: Option<&Cid>) -> Result<Vec<Cid>, ConsensusError> {
        Ok(Vec::new())
    }

    /// Lets those peers see these [held](Self::held) pins as they are. Call it again for a pin that stays held.
    async fn release(&self, _pins: Vec<Pin>) {}

    /// Removes everything that it has stored. Call it only before `start` or after `shutdown`.
    ///
    /// # Errors
    /// When something could not be removed.
    async fn clean(&self) -> Result<(), ConsensusError>;

    /// Answers a message from another member, in the format of this kind of consensus (such as Raft's own messages).
    ///
    /// # Errors
    /// When the message cannot be read, or this kind of consensus has no messages.
    async fn message(&self, _message: Bytes) -> Result<Bytes, ConsensusError> {
        Err(ConsensusError::OtherConsensus(format!("the consensus here is {}, which {TAKES_NO_MESSAGES}", self.key())))
    }

    /// As [`message`](Self::message), for a peer that may be untrusted, such as a follower that fetches the pinset.
    ///
    /// # Errors
    /// When the message cannot be read, or this kind of consensus has no such messages.
    async fn public_message(&self, _message: Bytes) -> Result<Bytes, ConsensusError> {
        Err(ConsensusError::OtherConsensus(format!("the consensus here is {}, which {TAKES_NO_MESSAGES}", self.key())))
    }

    /// Returns, with the reason, if the consensus has failed permanently; the peer should stop then. By default it
    /// never returns.
    async fn broken(&self) -> String {
        std::future::pending().await
    }
}
