//! A fake consensus of a single peer. It writes to any state, and publishes the changes.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_component::component::{Component, Consensus, Leadership, PinsetChange, State, StateRead};
use cluster_component::errors::{ConsensusError, StartError, StateError};
use cluster_component::tasks::TaskScope;
use cluster_types::{Cid, Edit, Owner, PeerId, Pin};
use futures::stream::BoxStream;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::broadcast;

/// How many changes a subscriber can be behind. A slower one gets a `Resync`.
const BEHIND_MAX: usize = 1_024;

/// The fake consensus. It runs as soon as it is created.
pub struct FakeConsensus<S> {
    me: PeerId,
    state: Arc<S>,
    changes: broadcast::Sender<PinsetChange>,
    distrusted: RwLock<BTreeSet<PeerId>>,
    ended: AtomicBool,
}

impl<S> fmt::Debug for FakeConsensus<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeConsensus").field("me", &self.me).finish_non_exhaustive()
    }
}

impl<S: State> FakeConsensus<S> {
    /// Creates the consensus of a single peer with this pinset.
    #[must_use]
    pub fn new(me: PeerId, state: Arc<S>) -> Self {
        let (changes, _) = broadcast::channel(BEHIND_MAX);
        Self { me, state, changes, distrusted: RwLock::default(), ended: AtomicBool::new(false) }
    }

    /// Makes a change at once.
    ///
    /// # Errors
    /// When it was shut down or the state cannot be written.
    pub fn change(&self, change: PinsetChange) -> Result<(), ConsensusError> {
        self.running()?;
        let failed = |error: StateError| ConsensusError::Busy(error.to_string());
        self.state.apply(std::slice::from_ref(&change), Bytes::new()).map_err(failed)?;
        let _nobody_listens = self.changes.send(change);
        Ok(())
    }

    /// Makes a change that subscribers are not told of.
    ///
    /// # Errors
    /// When the state cannot be written.
    pub fn change_silently(&self, change: PinsetChange) -> Result<(), StateError> {
        self.state.apply(&[change], Bytes::new()).map(drop)
    }

    /// Sends a `Resync` to all subscribers, as if they had been too slow.
    pub fn request_resync(&self) {
        let _nobody_listens = self.changes.send(PinsetChange::Resync);
    }

    fn running(&self) -> Result<(), ConsensusError> {
        if self.ended.load(Ordering::SeqCst) { Err(ConsensusError::NotRunning) } else { Ok(()) }
    }
}

#[async_trait]
impl<S: State> Component for FakeConsensus<S> {
    async fn start(self: Arc<Self>, _tasks: &TaskScope) -> Result<(), StartError> {
        Ok(())
    }

    async fn shutdown(&self) {
        self.ended.store(true, Ordering::SeqCst);
    }
}

#[async_trait]
impl<S: State> Consensus for FakeConsensus<S> {
    fn key(&self) -> &'static str {
        "fake"
    }

    async fn ready(&self) -> Result<(), ConsensusError> {
        self.running()
    }

    async fn log_pin(&self, pin: Pin) -> Result<(), ConsensusError> {
        self.log_edits(vec![Edit::Request(Owner::SHARED, pin)]).await
    }

    async fn log_unpin(&self, cid: &Cid) -> Result<(), ConsensusError> {
        self.change(PinsetChange::Unpinned(*cid))
    }

    async fn log_edits(&self, edits: Vec<Edit>) -> Result<(), ConsensusError> {
        self.running()?;
        edits.iter().try_for_each(Edit::check).map_err(ConsensusError::Unsupported)?;
        for change in self.state.edit(edits, Bytes::new()).map_err(|error| ConsensusError::Busy(error.to_string()))? {
            let _nobody_listens = self.changes.send(change);
        }
        Ok(())
    }

    fn state(&self) -> Arc<dyn StateRead> {
        Arc::clone(&self.state) as Arc<dyn StateRead>
    }

    fn changes(&self) -> BoxStream<'static, PinsetChange> {
        PinsetChange::follow(&self.changes)
    }

    async fn peers(&self) -> Result<BTreeSet<PeerId>, ConsensusError> {
        Ok(BTreeSet::from([self.me]))
    }

    async fn add_peer(&self, _: PeerId) -> Result<(), ConsensusError> {
        Err(ConsensusError::Unsupported("this peer is alone".into()))
    }

    async fn remove_peer(&self, _: &PeerId) -> Result<(), ConsensusError> {
        Err(ConsensusError::Unsupported("this peer is alone".into()))
    }

    fn leadership(&self) -> Leadership {
        Leadership::Peer(self.me)
    }

    fn trusts(&self, peer: &PeerId) -> bool {
        !self.distrusted.read().contains(peer)
    }

    fn trust(&self, peer: PeerId) {
        self.distrusted.write().remove(&peer);
    }

    fn distrust(&self, peer: &PeerId) {
        self.distrusted.write().insert(*peer);
    }

    async fn wait_for_sync(&self) -> Result<(), ConsensusError> {
        Ok(())
    }

    /// Returns the message itself.
    async fn message(&self, message: Bytes) -> Result<Bytes, ConsensusError> {
        self.running()?;
        Ok(message)
    }

    async fn clean(&self) -> Result<(), ConsensusError> {
        if self.running().is_ok() {
            return Err(ConsensusError::Unsupported("consensus component is not shutdown".into()));
        }
        let failed = |error: StateError| ConsensusError::Busy(error.to_string());
        self.state.replace(&mut std::iter::empty(), None).map_err(failed)
    }
}
