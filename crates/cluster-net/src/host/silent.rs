//! Remembers the peers that have just let a call wait in vain, and notices when they answer again.
//!
//! Only the opening of a stream counts. That takes one round trip whatever the call is, so a peer that works long on an
//! answer is not silent.

use super::Host;
use cluster_component::errors::NetError;
use cluster_types::PeerId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// An attempt that fails sooner has delayed nobody. The least patient callers give up after two seconds.
const LATE_AFTER: Duration = Duration::from_millis(1_500);

/// A silent peer that nobody has asked about for this long is forgotten, and no longer probed.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);

/// The most silent peers. Each costs a dial every few seconds. Callers wait for further ones.
const SILENT_MAX: usize = 128;

/// No peer supports this protocol. Each version refuses it at once and logs nothing, and that is an answer.
const PROBE: &str = "/ipfs-cluster/probe";

/// The least time between two probes of a peer. They fail at once when its process has ended.
const PROBES_APART: Duration = Duration::from_secs(3);

/// The silent peers.
#[derive(Default)]
pub(super) struct SilentPeers {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    /// The running attempts, unless their peer was heard since they began.
    unanswered: BTreeSet<(PeerId, u64)>,
    attempts: u64,
    /// When each silent peer was last asked about.
    silent: BTreeMap<PeerId, Instant>,
}

/// An attempt to open a stream. It ends when it is dropped, so the timeout of a caller counts too.
pub(super) struct Attempt<'a> {
    peers: &'a SilentPeers,
    key: (PeerId, u64),
    begun: Instant,
}

impl SilentPeers {
    pub(super) fn attempt(&self, peer: PeerId) -> Attempt<'_> {
        let mut state = self.state.lock();
        state.attempts += 1;
        let key = (peer, state.attempts);
        state.unanswered.insert(key);
        Attempt { peers: self, key, begun: Instant::now() }
    }

    /// Notes a sign of life.
    pub(super) fn heard(&self, peer: PeerId) {
        let mut state = self.state.lock();
        state.unanswered.extract_if((peer, 0)..=(peer, u64::MAX), |_| true).for_each(drop);
        state.silent.remove(&peer);
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.state.lock().silent.get_mut(peer).map(|asked| *asked = Instant::now()).is_some()
    }

    /// Keeps a probe under way to each silent peer, so that its first answer is noticed. Runs until it is dropped.
    pub(super) async fn keep_probing(&self, host: &Host) {
        let (mut probes, mut probed) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let unprobed = self.wanted().into_iter().filter(|peer| probed.insert(*peer));
            probes.extend(unprobed.map(|peer| self.probe(host, peer)));
            // Answers come first, because callers fail until they are noted.
            tokio::select! {
                biased;
                Some(peer) = probes.next() => drop(probed.remove(&peer)),
                () = self.added.notified() => {}
            }
        }
    }

    fn wanted(&self) -> Vec<PeerId> {
        let mut state = self.state.lock();
        state.silent.retain(|_, asked| asked.elapsed() < FORGOTTEN_AFTER);
        state.silent.keys().copied().collect()
    }

    async fn probe(&self, host: &Host, peer: PeerId) -> PeerId {
        let (begun, outcome) = (Instant::now(), host.open_stream(peer, PROBE).await);
        if matches!(outcome, Ok(_) | Err(NetError::Unsupported { .. })) {
            self.heard(peer);
        } else {
            tokio::time::sleep_until(begun + PROBES_APART).await;
        }
        peer
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut state = self.peers.state.lock();
        if state.unanswered.remove(&self.key) && self.begun.elapsed() >= LATE_AFTER && state.silent.len() < SILENT_MAX {
            state.silent.insert(self.key.0, Instant::now());
            self.peers.added.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn late(mut attempt: Attempt<'_>) -> Attempt<'_> {
        attempt.begun -= LATE_AFTER;
        attempt
    }

    #[test]
    fn a_peer_is_silent_from_a_late_failure_until_it_is_heard() {
        let (peers, peer) = (SilentPeers::default(), PeerId::random());
        drop(peers.attempt(peer));
        assert!(!peers.contains(&peer));
        drop(late(peers.attempt(peer)));
        assert!(peers.contains(&peer));
        peers.heard(peer);
        assert!(!peers.contains(&peer));
    }

    /// For example, the attempt uses the old connection of a peer that has restarted.
    #[test]
    fn a_failure_does_not_count_if_its_peer_was_heard_meanwhile() {
        let (peers, ids) = (SilentPeers::default(), [PeerId::random(), PeerId::random()]);
        let attempts = ids.map(|peer| late(peers.attempt(peer)));
        peers.heard(ids[0]);
        drop(attempts);
        assert_eq!(peers.wanted(), [ids[1]]);
    }
}
