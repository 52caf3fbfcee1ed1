//! What a peer needs from the other members before it is ready, and before it gives up content. One that has just started
//! has heard nothing, which does not mean that there is nothing to hear. So it asks the peers that it knows.

use super::{MainCluster, Parts};
use crate::{first_pinset, former};
use cluster_component::backoff::Backoff;
use cluster_component::component::{CatchUp, Leadership};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, PinTracker as TrackerRpc, RpcError, Target};
use cluster_component::tasks::blocking;
use cluster_core::pinset::arrival::{Arrival, Witness};
use cluster_types::problem::{Problem, ProblemKind};
use cluster_types::{Multiaddr, PeerId, PinsetDigest, TrackerStatus};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use multiaddr::Protocol;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The most members that are awaited.
const AWAITED_MAX: usize = 64;

/// The most peers that are asked. A public cluster has thousands.
pub(super) const ASKED_MAX: usize = 16;

/// A peer that does not answer in this time counts as down.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How often this peer looks whether what it has heard of is here.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How long a call waits for the pinset. A peer that has just started needs a moment for the changes that it has missed.
const RECEIVED_WITHIN: Duration = Duration::from_secs(10);

/// The pauses between two questions to the members.
const PAUSES: Backoff = Backoff::new(LOOK_EVERY, Duration::from_secs(3));

/// The reference announces its pins at least so often.
pub(super) const ANNOUNCED_WITHIN: Duration = Duration::from_secs(130);

/// How many pins of a peer of the reference are looked up here. If it has more, only its announcement counts.
const SAMPLE: usize = 1_000;

/// Why a peer neither collects garbage nor ends a drain.
pub(super) const LACKS_PINSET: &str = "the pinset is still being received: wait until the peer is ready. If it began without pins, \
                                       start a member that has them, or remove those that are gone for good";

impl MainCluster {
    /// Names members that this peer asks before it is ready, in addition to those that it remembers. Call this before the
    /// start.
    pub fn set_contacts(&self, addresses: Vec<Multiaddr>) {
        *self.contacts.lock() = addresses;
    }

    /// Whether other members can have pins that this peer has not received since its start.
    pub(super) fn lacks_pinset(&self) -> bool {
        self.arrival.borrow().is_open() || self.parts.consensus.is_catching_up()
    }

    /// Whether such pins are known to be on their way, or the members have not answered yet.
    pub(super) fn is_receiving_pinset(&self) -> bool {
        self.awaits_pinset() || self.parts.consensus.is_catching_up()
    }

    /// The same, only for what it has missed before its start.
    pub(super) fn awaits_pinset(&self) -> bool {
        *self.arrival.borrow() == Arrival::Awaited
    }

    /// Waits for the end of one of these states.
    pub(super) async fn wait_while(&self, lacks: fn(&Self) -> bool) -> Result<(), ClusterError> {
        let clock = &*self.parts.clock;
        let received = async {
            while lacks(self) {
                sleep(clock, LOOK_EVERY).await;
            }
        };
        in_time(clock, RECEIVED_WITHIN, received).await.ok_or(ClusterError::NotReady(LACKS_PINSET))
    }

    /// Whether this peer began without pins, and has no proof yet that it has those of its cluster.
    pub(super) fn awaits_first_pinset(&self) -> bool {
        self.awaited.lock().is_some()
    }

    /// Fails if the pins here can be any small part of the pinset, so that nothing can be said about all of it.
    pub(super) fn check_first_pinset(&self) -> Result<(), ClusterError> {
        if self.awaits_first_pinset() && self.lacks_pinset() {
            Err(ClusterError::NotReady(LACKS_PINSET))
        } else {
            Ok(())
        }
    }

    /// Fails while this peer has no pins, and reaches none of the members that can have some.
    pub(super) fn check_has_any_pinset(&self) -> Result<(), ClusterError> {
        let connected = self.parts.network.connected();
        let is_cut_off = self.awaited.lock().as_ref().is_some_and(|awaited| awaited.is_disjoint(&connected));
        if is_cut_off && self.state.is_empty()? { self.check_first_pinset() } else { Ok(()) }
    }

    /// The members that can have the first pinset, and are down.
    pub(super) fn awaited_and_away(&self) -> BTreeSet<PeerId> {
        let mut awaited = self.awaited.lock().clone().unwrap_or_default();
        let connected = self.parts.network.connected();
        awaited.retain(|peer| !connected.contains(peer) && !self.parts.consensus.has_left(peer));
        awaited
    }

    /// Names these, if only they can have the pinset.
    pub(super) fn pinset_problem(&self) -> Option<Problem> {
        if !self.awaits_first_pinset() || *self.arrival.borrow() != Arrival::Unproven {
            return None;
        }
        let listed = |peers: &BTreeSet<PeerId>| Vec::from_iter(peers.iter().map(PeerId::to_string)).join(", ");
        let running = &self.unrecorded_members().unwrap_or_default() & &self.parts.network.connected();
        let advice = match running.is_empty() {
            true => format!(
                "start the members that are down, or remove them with `ipfs-cluster-ctl peers rm` ({})",
                listed(&self.awaited_and_away())
            ),
            false => format!(
                "its records lack members that run ({}). Invite them again; with raft, clean this peer up, and join one of them",
                listed(&running)
            ),
        };
        let text = format!(
            "this peer began without pins or from an import, and no member that has the pinset has sent it: {advice}"
        );
        Some(Problem::new(ProblemKind::PinsetBehind, text))
    }

    /// The members that this peer has trusted by its records, and of which those here say nothing. So these records are not the latest.
    fn unrecorded_members(&self) -> Result<BTreeSet<PeerId>, ClusterError> {
        let trust = self.recorded_trust()?;
        let is_recorded = |peer: &PeerId| trust.given.contains(peer) || trust.ended.contains(peer);
        let mut noted = self.parts.network.notes().members;
        noted.retain(|peer| !self.config.follower_mode && !is_recorded(peer) && !self.parts.consensus.has_left(peer));
        Ok(noted)
    }

    /// Call this before clients can change the pinset. With a leader, the consensus is ready only when it has the pinset, but that can
    /// be the pinset of a new cluster.
    pub(super) fn begin_to_await_pinset(&self) -> Result<(), ClusterError> {
        let row = first_pinset::awaited(&*self.parts.store)?;
        let is_empty = row.is_some() || self.state.is_empty()?;
        if is_empty {
            let known = self.named_contacts().into_iter().chain(self.parts.network.remembered());
            self.unasked.lock().extend(known.filter(|peer| self.parts.consensus.trusts(peer)).take(ASKED_MAX));
        }
        let has_leader = self.parts.consensus.leadership() != Leadership::EveryPeer;
        if !has_leader {
            self.arrival.send_replace(Arrival::Awaited);
        }
        let unrecorded = self.unrecorded_members()?;
        if has_leader && (row.is_some() || !unrecorded.is_empty()) {
            self.arrival.send_replace(Arrival::Unproven);
            *self.awaited.lock() = Some(unrecorded);
        } else if !has_leader && is_empty {
            *self.awaited.lock() = Some(row.unwrap_or_default());
            self.await_also(self.known_members().into_iter().filter(|peer| self.has_address(peer)));
            self.await_also(unrecorded);
        } else {
            return Ok(());
        }
        self.store_awaited()
    }

    /// Returns whether this peer waits for its first pinset, and any of these members is new to it.
    fn await_also(&self, peers: impl IntoIterator<Item = PeerId>) -> bool {
        let mut awaited = self.awaited.lock();
        let Some(awaited) = awaited.as_mut() else { return false };
        let before = awaited.len();
        for peer in peers.into_iter().filter(|peer| *peer != self.parts.rpc.me()) {
            if awaited.len() < AWAITED_MAX {
                awaited.insert(peer);
            }
        }
        awaited.len() > before
    }

    /// A program that only connects, such as `find`, has none, and never returns with the same ID.
    fn has_address(&self, peer: &PeerId) -> bool {
        !self.parts.network.addresses_of(peer).is_empty() || self.named_contacts().contains(peer)
    }

    fn named_contacts(&self) -> Vec<PeerId> {
        peers_in(&self.contacts.lock()).collect()
    }

    fn store_awaited(&self) -> Result<(), ClusterError> {
        let row = self.awaited.lock().clone();
        Ok(blocking(|| first_pinset::set_awaited(&*self.parts.store, row.as_ref()))?)
    }

    /// Returns when this peer can place pins at the members that run, and no pinset is known to be on its way.
    pub(super) async fn meet_members(&self) {
        self.connect_contacts().await;
        let running = self.running_members().await;
        let since = self.parts.clock.now().mono;
        while self.are_metrics_of_any_coming(since, &running).await {
            sleep(&*self.parts.clock, LOOK_EVERY).await;
        }
        let _it_has_the_sender =
            self.arrival.subscribe().wait_for(|arrival| *arrival != Arrival::Awaited).await.map(drop);
        if !self.config.follower_mode {
            join_all(running.iter().map(|peer| self.adopt_members_of(*peer))).await;
        }
    }

    /// Asks the members until this peer has the pinset.
    pub(super) async fn await_pinset(self: Arc<Self>) {
        let clock = &*self.parts.clock;
        let announced_by = clock.now().mono + ANNOUNCED_WITHIN;
        let mut pauses = PAUSES;
        let mut has_logged = false;
        while *self.arrival.borrow() != Arrival::Complete {
            let Some(arrival) = self.ask_for_pinset(announced_by).await else { continue };
            if arrival == Arrival::Complete {
                // What it has heard of must be here.
                let asked_at = clock.now().mono;
                while self.parts.consensus.behind() > clock.now().mono.saturating_sub(asked_at) {
                    self.arrival.send_replace(Arrival::Awaited);
                    sleep(clock, LOOK_EVERY).await;
                }
                let _its_worker_reports_it = self.load_settings();
                self.parts.consensus.set_has_records(true);
                let was_awaited = self.awaited.lock().take().is_some();
                let _next_start_asks_again = was_awaited.then(|| self.store_awaited());
                if was_awaited && let Ok(trust) = self.recorded_trust() {
                    // The others are from before a cleanup.
                    blocking(|| {
                        self.parts.network.change_notes(&|notes| notes.members = &notes.members & &trust.given)
                    });
                }
            }
            if arrival == Arrival::Awaited && !std::mem::replace(&mut has_logged, true) {
                tracing::info!(
                    "waiting for the pinset of the other members (Go peers announce it once a minute; if it does not come, \
                     compare consensus.crdt.cluster_name)"
                );
            }
            self.arrival.send_replace(arrival);
            sleep(clock, pauses.next_pause()).await;
        }
    }

    /// `None`: a member has named others that it waits for, and they must be asked too.
    async fn ask_for_pinset(&self, announced_by: Duration) -> Option<Arrival> {
        if self.parts.consensus.leadership() != Leadership::EveryPeer {
            return Some(self.look_for_former_members().await.unwrap_or(Arrival::Unproven));
        }
        // Before the members are listed: a pin that one of them sends meanwhile is not that of a founder.
        let has_pins = self.state.is_empty() == Ok(false);
        self.connect_contacts().await;
        let members = self.sources_of_pinset().await;
        let with_address = Vec::from_iter(members.iter().copied().filter(|peer| self.has_address(peer)));
        let (witnesses, named): (Vec<_>, Vec<_>) =
            join_all(members.iter().map(|peer| self.witness(*peer))).await.into_iter().unzip();
        let is_early = self.parts.clock.now().mono < announced_by;
        if self.awaited.lock().is_none() {
            return Some(Arrival::after_restart(&witnesses, is_early));
        }
        let answers = Vec::from_iter(members.into_iter().zip(witnesses.iter().copied()));
        let answering = answers.iter().filter(|(_, said)| *said != Witness::Down).map(|(peer, _)| *peer);
        if self.await_also(answering.chain(with_address).chain(named.into_iter().flatten())) {
            let _this_run_remembers = self.store_awaited();
            return None;
        }
        Some(match Arrival::of(&witnesses, has_pins, is_early) {
            Arrival::Complete if self.are_witnesses_behind(&answers).await => Arrival::Unproven,
            arrival => arrival,
        })
    }

    /// They are if they have missed the invitation of a member that can have more.
    async fn are_witnesses_behind(&self, answers: &[(PeerId, Witness)]) -> bool {
        let lacks_any = || {
            let unrecorded = self.unrecorded_members();
            let can_have_more = |said: &Witness| !matches!(said, Witness::New | Witness::Level);
            answers
                .iter()
                .any(|(peer, said)| can_have_more(said) && unrecorded.as_ref().is_ok_and(|all| all.contains(peer)))
        };
        if !lacks_any() {
            return false;
        }
        let level = answers.iter().filter(|(_, said)| *said == Witness::Level);
        let receiving = join_all(level.map(|(peer, _)| self.parts.consensus.catch_up_with_records(*peer)));
        in_time(&*self.parts.clock, ANSWER_MAX, receiving).await;
        lacks_any()
    }

    /// With a leader, the wait ends when each awaited member is in the records or in the cluster, or was removed.
    async fn look_for_former_members(&self) -> Result<Arrival, ClusterError> {
        let mut awaited = BTreeSet::new();
        for peer in &self.unrecorded_members()? - &self.parts.consensus.peers().await? {
            awaited.extend((!self.was_removed(peer).await?).then_some(peer));
        }
        let arrival = if awaited.is_empty() { Arrival::Complete } else { Arrival::Unproven };
        *self.awaited.lock() = Some(awaited);
        Ok(arrival)
    }

    /// Followers can have the changes of a peer whose invitation has ended. A member that has begun without pins does not know of
    /// invitations, so it turns to followers only if it has lost a pinset, and knows no other member.
    async fn sources_of_pinset(&self) -> Vec<PeerId> {
        let consensus = &self.parts.consensus;
        let all = self.known_members();
        let is_follower = |peer: &PeerId| !self.config.follower_mode && self.roster.is_follower(peer);
        let (followers, members): (Vec<_>, Vec<_>) = all.iter().copied().partition(is_follower);
        if self.awaited.lock().is_none() {
            // Another member can know of an invitation that this one has missed.
            let has_records = members.is_empty() && self.load_settings().is_ok();
            consensus.set_has_records(has_records);
            return if has_records && self.recorded_trust().is_ok_and(|it| it.given.is_empty()) {
                all
            } else {
                members
            };
        }
        let is_alone = !followers.is_empty() && members.is_empty() && self.roster.met().is_empty();
        let has_lost_pinset = async || {
            blocking(|| former::since(&*self.parts.store)).is_ok_and(|since| since.is_some())
                || self.parts.connector.check_has_pins().await.is_err()
        };
        let is_last_resort = is_alone && has_lost_pinset().await;
        consensus.set_has_records(is_last_resort);
        if is_last_resort {
            // Their last announcements were ignored.
            let _their_answers_show_it = join_all(followers.iter().map(|peer| consensus.catch_up_with(*peer))).await;
        }
        // A new peer that reaches only followers with pins waits for a member.
        if is_alone { followers } else { members }
    }

    async fn connect_contacts(&self) {
        let contacts = self.contacts.lock().clone();
        let connect = |address| in_time(&*self.parts.clock, ANSWER_MAX, self.parts.network.connect(address));
        join_all(contacts.iter().take(ASKED_MAX).map(connect)).await;
    }

    /// Dials a member if the operator has named its address.
    pub(super) async fn connect_contact(&self, member: PeerId) {
        let mut addresses = self.contacts.lock().clone();
        addresses.retain(|address| address.iter().last() == Some(Protocol::P2p(member)));
        join_all(addresses.iter().map(|address| self.parts.network.connect(address))).await;
    }

    /// Some of the trusted and the awaited peers, those with a connection first, and followers last.
    pub(super) fn known_members(&self) -> Vec<PeerId> {
        let Parts { network, consensus, rpc, .. } = &self.parts;
        let mut seen = BTreeSet::from([rpc.me()]);
        let trusted = network
            .connected()
            .into_iter()
            .chain(network.remembered())
            .chain(self.named_contacts())
            .filter(|peer| consensus.trusts(peer));
        let all = trusted.chain(self.awaited.lock().clone().into_iter().flatten());
        let mut all = Vec::from_iter(all.filter(|peer| !consensus.has_left(peer) && seen.insert(*peer)));
        all.sort_by_cached_key(|peer| self.roster.is_follower(peer));
        all.truncate(ASKED_MAX);
        all
    }

    pub(super) async fn running_members(&self) -> Vec<PeerId> {
        let ask = async |peer| self.is_running(peer).await.then_some(peer);
        join_all(self.known_members().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// For a follower, which cannot wait for all members. One that is cut off misses a pin that returns from the trash.
    pub(super) async fn has_changes_of_a_member(&self) -> bool {
        let consensus = &self.parts.consensus;
        for member in self.running_members().await.into_iter().filter(|peer| self.roster.is_voter(peer)) {
            let has_changes = match in_time(&*self.parts.clock, ANSWER_MAX, consensus.catch_up_with(member)).await {
                Some(Ok(CatchUp::Done)) => true,
                // The reference only announces them.
                Some(Ok(CatchUp::Unsupported)) => consensus.has_heard_from(&member),
                _ => false,
            };
            if has_changes && !self.lacks_pinset() {
                return true;
            }
        }
        false
    }

    async fn is_running(&self, peer: PeerId) -> bool {
        in_time(&*self.parts.clock, ANSWER_MAX, self.census.answers(&peer)).await == Some(true)
    }

    /// Also returns the members that it waits for.
    async fn witness(&self, peer: PeerId) -> (Witness, Vec<PeerId>) {
        let clock = &*self.parts.clock;
        let rpc = self.parts.rpc.patient();
        let asked = rpc.call::<ClusterRpc::AwaitedMembers>(Target::Peer(peer), ());
        let awaited = match in_time(clock, ANSWER_MAX, asked).await {
            Some(Ok(awaited)) => Some(awaited),
            Some(Err(error)) if error.is_unknown_call() => None,
            Some(Err(_)) | None => return (Witness::Down, Vec::new()),
        };
        let answer = in_time(clock, ANSWER_MAX, rpc.call::<ClusterRpc::PinsetReport>(Target::Peer(peer), ())).await;
        let has_heard = self.parts.consensus.has_heard_from(&peer);
        let witness = match answer {
            Some(Ok(report)) => {
                let is_empty = report.digest == PinsetDigest::default();
                let is_new = is_empty || awaited.as_ref().is_some_and(|awaited| !awaited.is_empty());
                match is_empty || has_heard || self.state.digest() == Ok(report.digest) {
                    false => Witness::Ahead,
                    true if is_new => Witness::New,
                    true => Witness::Level,
                }
            }
            // The reference does not announce a part of the history that it is still reading.
            Some(Err(error)) if error.is_unknown_call() && has_heard => {
                self.witness_by_sample(peer).await.filter(|it| *it == Witness::Ahead).unwrap_or(Witness::Level)
            }
            Some(Err(error)) if error.is_unknown_call() => {
                self.witness_by_sample(peer).await.unwrap_or(Witness::Unknown)
            }
            Some(Err(_)) | None => Witness::Down,
        };
        // A follower cannot remove the members that are gone, so it would wait for good.
        let is_unvouched = witness == Witness::Level && awaited.is_none() && !self.config.follower_mode;
        (if is_unvouched { Witness::Unvouched } else { witness }, awaited.unwrap_or_default())
    }

    /// The reference does not announce what another peer has just announced. It shows its pins only by their statuses, and
    /// only to peers that it trusts.
    pub(super) async fn witness_by_sample(&self, peer: PeerId) -> Option<Witness> {
        let pages = self.parts.rpc.stream::<TrackerRpc::StatusAll>(Target::Peer(peer), TrackerStatus::UNDEFINED);
        let cids = pages.map_ok(|page| stream::iter(page).map(|info| Ok::<_, RpcError>(info.cid))).try_flatten();
        let sample: Vec<_> = in_time(&*self.parts.clock, ANSWER_MAX, cids.take(SAMPLE).try_collect()).await?.ok()?;
        Some(match blocking(|| sample.iter().all(|cid| self.state.contains(cid) == Ok(true))) {
            _ if sample.is_empty() => Witness::New,
            true if sample.len() == SAMPLE => Witness::Unknown,
            true => Witness::Level,
            false => Witness::Ahead,
        })
    }
}

/// The IDs with which these addresses end.
pub(super) fn peers_in(addresses: &[Multiaddr]) -> impl Iterator<Item = PeerId> {
    addresses.iter().filter_map(|address| match address.iter().last()? {
        Protocol::P2p(peer) => Some(peer),
        _ => None,
    })
}
