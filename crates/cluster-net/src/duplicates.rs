//! Notices another running peer with the same identity, for example after a machine was copied.
//!
//! Two such peers cannot connect to each other, and pubsub does not deliver messages to their author, so they do not
//! hear of each other. Therefore each peer regularly shows a signed sign of life to a few neighbors, and gets those
//! that other peers with the same peer ID have shown. When this peer learns an address at which its own ID is used, it
//! connects there with another key, and does the same.

use crate::host::Host;
use cluster_component::errors::NetError;
use cluster_component::ports::{Duplex, Network};
use cluster_transport::{Caller, CallerOptions};
use cluster_types::{Multiaddr, PeerId};
use futures::future::join_all;
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p_identity::Keypair;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::time::{sleep, timeout};

/// The name of the protocol. Each side sends [`Signs`], the one that opened the stream first.
pub(crate) const PROTOCOL: &str = "/ipfs-cluster/alive/1.0.0";

/// How many neighbors are asked each time. They are those whose IDs follow ours, so peers with the same ID ask the same
/// ones.
const ASKED: usize = 3;

/// How long an exchange can take.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// After this many rounds without a new sign of life, the other peer counts as stopped.
const SILENT_ROUNDS: u32 = 6;

/// For so many rounds, the sign of life of a peer is shown to others with the same ID. Older ones may be from an
/// earlier run of that peer, on a machine whose clock was set back meanwhile.
const SHOWN_ROUNDS: u32 = 4;

/// The largest message, in bytes, and how many signs of life of one peer ID it can contain. Usually there is one.
const MESSAGE_MAX: u64 = 16 << 10;
const SAME_ID_MAX: usize = 4;

/// How many signs of life of all peers are kept for others. The oldest one is dropped first.
const KEPT_MAX: usize = 1_024;

/// How many addresses at which our ID is used are asked, and how many of our own ones are remembered.
const PLACES_MAX: usize = 8;
const OWN_MAX: usize = 64;

/// The beginning of what is signed, so that the signature cannot be used for anything else.
const PURPOSE: &[u8] = b"ipfs-cluster sign of life:";

/// Says that a peer was running at some time.
#[derive(Clone, PartialEq, prost::Message)]
struct Sign {
    /// When the peer was started, in nanoseconds since 1970. This tells peers with the same ID apart.
    #[prost(fixed64, tag = "1")]
    started: u64,
    /// The time of this sign, in nanoseconds since 1970.
    #[prost(fixed64, tag = "2")]
    time: u64,
    /// Where the peer listens, for log messages.
    #[prost(string, tag = "3")]
    addresses: String,
    #[prost(bytes = "vec", tag = "4")]
    signature: Vec<u8>,
}

impl Sign {
    fn signed_part(&self) -> Vec<u8> {
        let unsigned = Self { signature: Vec::new(), ..self.clone() };
        [PURPOSE, &unsigned.encode_to_vec()].concat()
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Signs {
    #[prost(message, repeated, tag = "1")]
    signs: Vec<Sign>,
}

/// What is known about other peers with the same identity.
pub(crate) struct Duplicates {
    key: Keypair,
    secret: Option<[u8; 32]>,
    /// When this peer was started, in nanoseconds since 1970.
    started: u64,
    /// The time between two rounds.
    every: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest signs of life that peers have shown, and when. The newest is the last.
    kept: VecDeque<(PeerId, Sign, Instant)>,
    /// The time of the latest sign of each other peer with our identity, by the start of that peer.
    others: BTreeMap<u64, u64>,
    /// When such a peer last gave a new sign.
    heard: Option<Instant>,
    /// Addresses at which our peer ID is used, perhaps by this peer.
    places: BTreeSet<Multiaddr>,
    /// Such addresses that lead to this peer.
    own: BTreeSet<Multiaddr>,
    /// Neighbors that do not support the protocol.
    mute: BTreeSet<PeerId>,
}

fn now() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX)
}

impl Duplicates {
    pub(crate) fn new(key: Keypair, secret: Option<[u8; 32]>, every: Duration) -> Self {
        Self { key, secret, started: now(), every, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Whether another peer with the same identity is running.
    pub(crate) fn is_there(&self) -> bool {
        self.state().heard.is_some_and(|heard| heard.elapsed() < self.every * SILENT_ROUNDS)
    }

    /// Notes an address at which our own peer ID is used.
    pub(crate) fn note_place(&self, address: &Multiaddr) {
        let (address, _) = crate::addresses::split(address);
        let mut state = self.state();
        if !state.own.contains(&address) && state.places.len() < PLACES_MAX {
            state.places.insert(address);
        }
    }

    /// Asks neighbors and known addresses in each round, until it is dropped.
    pub(crate) async fn watch(&self, host: &Host) {
        let mut was_there = false;
        loop {
            sleep(self.every).await;
            let neighbors = self.neighbors(&host.me(), &host.connected());
            join_all(neighbors.into_iter().map(|peer| self.ask_neighbor(host, peer))).await;
            let places: Vec<Multiaddr> = self.state().places.iter().cloned().collect();
            join_all(places.into_iter().map(|place| self.ask_place(host, place))).await;
            let is_there = self.is_there();
            if was_there && !is_there {
                tracing::info!("the other peer with the same identity has stopped");
            }
            was_there = is_there;
        }
    }

    fn neighbors(&self, me: &PeerId, connected: &BTreeSet<PeerId>) -> Vec<PeerId> {
        let mut state = self.state();
        state.mute.retain(|peer| connected.contains(peer));
        let in_order = connected.range((Excluded(*me), Unbounded)).chain(connected.range(..*me));
        in_order.filter(|peer| !state.mute.contains(peer)).take(ASKED).copied().collect()
    }

    async fn ask_neighbor(&self, host: &Host, peer: PeerId) {
        let asked = async {
            match host.open_stream(peer, PROTOCOL).await {
                Ok(stream) => drop(self.ask(host, stream).await),
                Err(NetError::Unsupported { .. }) => drop(self.state().mute.insert(peer)),
                Err(_) => {} // Another neighbor is asked too, and this one again in the next round.
            }
        };
        let _late = timeout(ANSWER_MAX, asked).await;
    }

    async fn ask_place(&self, host: &Host, place: Multiaddr) {
        let asked = async {
            let caller = Caller::start(&CallerOptions { secret: self.secret }).ok()?;
            let stream = caller.open(host.me(), vec![place.clone()], PROTOCOL).await.ok()?;
            self.ask(host, stream).await.ok()
        };
        let answered = timeout(ANSWER_MAX, asked).await.ok().flatten();
        let is_own = answered.as_ref().is_some_and(|signs| signs.iter().any(|sign| sign.started == self.started));
        let mut state = self.state();
        if is_own {
            if state.own.len() >= OWN_MAX {
                state.own.clear();
            }
            state.own.insert(place.clone());
        }
        if is_own || answered.is_none() {
            state.places.remove(&place);
        }
    }

    /// Shows our sign of life, and returns those of the answer.
    async fn ask(&self, host: &Host, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<Vec<Sign>> {
        send(&mut stream, vec![self.sign(host.addresses())?]).await?;
        let signs = receive(&mut stream).await?;
        signs.iter().for_each(|sign| self.hear(sign));
        Ok(signs)
    }

    /// Answers a peer that shows its sign of life.
    pub(crate) async fn serve(&self, peer: PeerId, mut stream: Duplex, addresses: Vec<Multiaddr>) {
        let served = async {
            let shown = receive(&mut stream).await?;
            let mut answer = vec![self.sign(addresses)?];
            for sign in shown.into_iter().take(1) {
                self.hear(&sign);
                answer.extend(self.keep(peer, sign));
            }
            send(&mut stream, answer).await
        };
        if let Ok(Err(error)) = timeout(ANSWER_MAX, served).await {
            tracing::debug!(%peer, %error, "cannot answer a duplicate identity check");
        }
    }

    fn sign(&self, addresses: Vec<Multiaddr>) -> io::Result<Sign> {
        let addresses: Vec<String> = addresses.iter().take(SAME_ID_MAX).map(ToString::to_string).collect();
        let mut sign =
            Sign { started: self.started, time: now(), addresses: addresses.join(" "), signature: Vec::new() };
        sign.signature = self.key.sign(&sign.signed_part()).map_err(io::Error::other)?;
        Ok(sign)
    }

    /// Keeps the sign of life of a peer, and returns those of others with the same ID.
    fn keep(&self, peer: PeerId, sign: Sign) -> Vec<Sign> {
        let mut state = self.state();
        let recent = self.every * SHOWN_ROUNDS;
        state.kept.retain(|(of, known, at)| at.elapsed() < recent && (*of != peer || known.started != sign.started));
        let same_id = state.kept.iter().filter(|(of, ..)| *of == peer).map(|(_, sign, _)| sign.clone());
        let others: Vec<Sign> = same_id.take(SAME_ID_MAX).collect();
        if others.len() == SAME_ID_MAX {
            state.kept.retain(|(of, known, _)| *of != peer || known.started != others[0].started);
        }
        if state.kept.len() >= KEPT_MAX {
            state.kept.pop_front();
        }
        state.kept.push_back((peer, sign, Instant::now()));
        others
    }

    /// Notes a sign of life if it is from another peer with our identity. That peer must have given two signs since
    /// this one was started: a single one may be from an earlier run of this peer, if the clock was changed.
    fn hear(&self, sign: &Sign) {
        let is_new = sign.started != self.started && sign.time > self.started;
        if !is_new || !self.key.public().verify(&sign.signed_part(), &sign.signature) {
            return;
        }
        let was_there = self.is_there();
        let mut state = self.state();
        let before = state.others.insert(sign.started, sign.time);
        if state.others.len() > SAME_ID_MAX {
            state.others.pop_first();
        }
        if before.is_none_or(|before| before >= sign.time) {
            return;
        }
        state.heard = Some(Instant::now());
        if !was_there {
            tracing::error!(
                "another running peer has the same identity ({}), and listens on {}. Neither accepts changes now, because \
                 they could be lost. Stop one of the two, and give it an identity of its own: remove its identity.json, run \
                 ipfs-cluster-service init, and answer n to keep the configuration",
                self.key.public().to_peer_id(),
                sign.addresses
            );
        }
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), signs: Vec<Sign>) -> io::Result<()> {
    stream.write_all(&Signs { signs }.encode_to_vec()).await?;
    stream.close().await
}

async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<Sign>> {
    let mut bytes = Vec::new();
    stream.take(MESSAGE_MAX).read_to_end(&mut bytes).await?;
    Ok(Signs::decode(&bytes[..]).map_err(io::Error::other)?.signs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(key: &Keypair) -> Duplicates {
        Duplicates::new(key.clone(), None, Duration::from_secs(5))
    }

    fn sign(of: &Duplicates) -> Sign {
        of.sign(Vec::new()).expect("signed")
    }

    #[test]
    fn only_a_running_peer_with_the_same_key_is_a_duplicate() {
        let (key, other) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
        let earlier = running(&key);
        let last_sign = sign(&earlier);
        let (peer, stranger) = (running(&key), running(&other));

        for sign in [&last_sign, &last_sign, &sign(&peer), &sign(&peer), &sign(&stranger), &sign(&stranger)] {
            peer.hear(sign);
        }
        assert!(!peer.is_there());

        peer.hear(&sign(&earlier));
        assert!(!peer.is_there(), "the clock may have been changed");
        peer.hear(&sign(&earlier));
        assert!(peer.is_there());
    }

    #[test]
    fn a_neighbor_passes_signs_of_life_on_to_peers_with_the_same_id_only() {
        let (key, neighbor) = (Keypair::generate_ed25519(), running(&Keypair::generate_ed25519()));
        let (one, two, me) = (running(&key), running(&key), key.public().to_peer_id());
        let first = sign(&one);

        assert_eq!(neighbor.keep(me, first.clone()), []);
        assert_eq!(neighbor.keep(PeerId::random(), sign(&neighbor)), []);
        assert_eq!(neighbor.keep(me, sign(&two)), [first]);
        for _ in 0..2 * KEPT_MAX {
            neighbor.keep(me, sign(&running(&key)));
            neighbor.keep(PeerId::random(), sign(&two));
        }
        assert!(neighbor.state().kept.len() <= KEPT_MAX);
    }

    #[test]
    fn a_neighbor_does_not_show_the_signs_of_an_earlier_run() {
        let key = Keypair::generate_ed25519();
        let neighbor = Duplicates::new(Keypair::generate_ed25519(), None, Duration::ZERO);
        let me = key.public().to_peer_id();
        neighbor.keep(me, sign(&running(&key)));
        assert_eq!(neighbor.keep(me, sign(&running(&key))), []);
    }
}
