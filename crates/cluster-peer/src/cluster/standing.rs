//! What a peer that has started needs before it admits clients: the users and the settings that it has missed, and the trust of
//! the members.
//!
//! Trust need not be mutual, and a member can have missed an invitation. So only the refusal of a *sponsor* counts: a member through
//! which this peer joins, one that has users which this peer has never got, one that knows of its removal, or one of a majority that refuses.
//! Members that can have lost their records are not counted. For an invited peer, two are enough. The members are asked again whenever none of those that have accepted this peer is connected.
//!
//! While a member is away, it can have invited peers that this one does not trust. Their word counts if they prove that they have the
//! records. Otherwise it counts only for a peer that has reached no member since its start, and has users, or has nothing but their
//! addresses: its trust was in the records that it has lost.

use super::readiness::{ASKED_MAX, peers_in};
use super::{MainCluster, Parts};
use cluster_component::component::{CatchUp, Leadership};
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Accounts, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_types::account::HAS_USERS;
use cluster_types::admission::{RecordedTrust, Standing};
use cluster_types::store::{StoredValue, Table};
use cluster_types::{Multiaddr, PeerId};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// What a peer says that its sponsors do not trust.
pub(crate) const UNTRUSTED: &str = "the members do not trust this peer, so it accepts no changes and gets no users: run `ipfs-cluster-ctl \
                                    peers invite` at a member and its command here, or add this peer to their \
                                    consensus.crdt.trusted_peers";

const LOST_TRUST: &str = "this peer has lost the records by which it trusts the members, so it serves nobody: start it with `up --join` \
                          and the address of a member";

/// The sponsors that do not trust this peer. A restart without `--join` must not forget them.
const REFUSING: StoredValue<Vec<String>> = StoredValue::new(Table::Peer, b"untrusted-by");

/// A member that does not answer in this time counts as down.
pub(super) const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// How long a peer that has started waits for a leader.
const LED_WITHIN: Duration = Duration::from_secs(5);

/// The pause before a member is asked again that is down, or does not trust this peer.
const ASKED_EVERY: Duration = Duration::from_secs(5);

/// How often a peer that has its records looks whether a member still accepts it.
const WATCHED_EVERY: Duration = Duration::from_secs(1);

/// What the members have answered since the start.
#[derive(Default)]
pub(super) struct Inquiry {
    /// `None` before the first round.
    sponsors: Option<BTreeSet<PeerId>>,
    /// When each connected member is asked again.
    due_at: BTreeMap<PeerId, Duration>,
    /// The members whose records are here.
    received: BTreeSet<PeerId>,
    refusing: BTreeSet<PeerId>,
    /// The connected peers that this one does not trust, and what each has answered.
    strangers: BTreeMap<PeerId, Stranger>,
    /// The peers that it has known before its start, if it has begun without pins and records.
    former: BTreeSet<PeerId>,
    standing: Standing,
    /// Whether a trusted member has said that this peer was removed. That is final; the word of a stranger is not.
    is_expelled: bool,
    /// A round counts for all callers that have waited for it.
    answered_at: Duration,
}

enum Stranger {
    Outsider,
    /// It can be a member whose invitation this peer has missed. The standing is the default while it is silent.
    Candidate {
        said: Standing,
        due_at: Duration,
    },
}

enum Reply {
    Received,
    Receiving {
        has_users: bool,
    },
    Refused(Standing),
    /// It has no records: it runs the reference, or is a follower.
    Unable,
    Silent,
}

impl MainCluster {
    /// Waits for the members only while this peer can lack records from before its start.
    pub(super) async fn check_standing(&self, addresses: &[Multiaddr]) -> Standing {
        let settled = *self.settled_standing.lock();
        let mut standing = match settled {
            Some(standing) => standing,
            None => self.inquire(addresses).await,
        };
        if self.removal_conflict().is_some() {
            (standing.is_invited, standing.lacks_records) = (true, true);
        }
        if self.parts.consensus.missed_removal().is_some() {
            (standing.is_untrusted, standing.is_expelled) = (true, true);
        }
        standing
    }

    /// Keeps a settled standing up to date, for as long as it is polled.
    pub(super) async fn watch_standing(self: Arc<Self>) {
        while self.parts.consensus.leadership() == Leadership::EveryPeer || !self.unasked.lock().is_empty() {
            sleep(&*self.parts.clock, WATCHED_EVERY).await;
            if self.settled_standing.lock().is_some() {
                self.inquire(&[]).await;
            }
        }
    }

    async fn inquire(&self, addresses: &[Multiaddr]) -> Standing {
        let asked_at = self.parts.clock.now().mono;
        let mut inquiry = self.inquiry.lock().await;
        if inquiry.answered_at <= asked_at {
            match self.parts.consensus.leadership() {
                _ if self.config.follower_mode => self.ask_for_users(&mut inquiry).await,
                Leadership::EveryPeer => self.ask_members(&mut inquiry, addresses).await,
                _ if inquiry.is_starting() => self.ask_leader(&mut inquiry).await,
                _ => {}
            }
            inquiry.standing.has_users |= self.does_any_lack_users().await;
            inquiry.answered_at = self.parts.clock.now().mono;
        }
        *self.settled_standing.lock() = (!inquiry.is_starting()).then_some(inquiry.standing);
        inquiry.standing
    }

    /// Whether a member is connected that has taken this peer for one. It passes its changes on.
    fn is_accepted(&self, inquiry: &Inquiry) -> bool {
        !inquiry.received.is_disjoint(&self.parts.network.connected())
    }

    /// A follower gets no users, but its APIs must close like those of the members, which can obey its orders.
    async fn ask_for_users(&self, inquiry: &mut Inquiry) {
        let Parts { network, clock, rpc, .. } = &self.parts;
        let connected = network.connected();
        inquiry.due_at.retain(|peer, due| connected.contains(peer) && *due > clock.now().mono);
        let mut asked = self.known_members();
        asked.retain(|peer| connected.contains(peer));
        if asked.is_empty() {
            // It does not learn of their successors.
            asked.extend(connected.iter().filter(|peer| !self.roster.is_follower(peer)).take(ASKED_MAX));
        }
        asked.retain(|peer| !inquiry.standing.has_users && !inquiry.due_at.contains_key(peer));
        let ask = |peer: &PeerId| {
            in_time(&**clock, ANSWERED_WITHIN, rpc.call::<Accounts::StandingOf>(Target::Peer(*peer), rpc.me()))
        };
        let answers = join_all(asked.iter().map(ask)).await;
        inquiry.standing.has_users |= answers.into_iter().flatten().flatten().any(|said| said.has_users);
        inquiry.due_at.extend(asked.into_iter().map(|peer| (peer, clock.now().mono + ASKED_EVERY)));
    }

    /// Without a leader nothing can be revoked, and the operator must get in.
    async fn ask_leader(&self, inquiry: &mut Inquiry) {
        let consensus = &self.parts.consensus;
        let has_leader = || consensus.leadership() != Leadership::Electing;
        let running = if inquiry.sponsors.is_none() { self.running_members().await } else { Vec::new() };
        let replies = join_all(running.iter().map(|peer| self.ask_for_records(*peer))).await;
        inquiry.standing.is_untrusted |=
            replies.iter().any(|reply| matches!(reply, Reply::Refused(said) if said.is_expelled));
        let is_worth_waiting = has_leader() || !running.is_empty();
        if is_worth_waiting && in_time(&*self.parts.clock, LED_WITHIN, consensus.wait_for_sync()).await == Some(Ok(()))
        {
            inquiry.received.insert(self.parts.rpc.me());
            let _its_worker_reports_it = self.load_settings();
            // The peer that has said so can be in another cluster.
            inquiry.standing.is_untrusted &= self.refuse_if_expelled(&self.parts.rpc.me()).is_err();
        }
        // With a leader, only a removal ends the trust.
        inquiry.standing.is_expelled = inquiry.standing.is_untrusted;
        inquiry.standing.lacks_records = inquiry.received.is_empty() && has_leader();
        inquiry.sponsors = Some(BTreeSet::new());
    }

    async fn ask_members(&self, inquiry: &mut Inquiry, addresses: &[Multiaddr]) {
        let now = || self.parts.clock.now().mono;
        let is_starting = inquiry.is_starting();
        let was_lacking = inquiry.standing.lacks_records;
        let mut sponsors = match inquiry.sponsors.clone() {
            Some(sponsors) => sponsors,
            None => self.find_sponsors(inquiry, addresses).await,
        };
        // It also awaits peers whose trust it has lost. Their records cannot be taken.
        let members = self.trusted(self.known_members().into_iter().collect());
        let mut asked = BTreeSet::from_iter(members.into_iter().chain(sponsors.iter().copied()));
        // Only the first round dials. After that, the host does.
        if inquiry.sponsors.is_some() {
            let connected = self.parts.network.connected();
            inquiry.due_at.retain(|peer, _| connected.contains(peer));
            asked.retain(|peer| connected.contains(peer) && inquiry.due_at.get(peer).is_none_or(|due| *due <= now()));
        }
        if !is_starting && !inquiry.standing.is_untrusted && self.is_accepted(inquiry) {
            asked.clear();
        }
        let ask = async |peer: &PeerId| match self.ask_for_records(*peer).await {
            Reply::Refused(said) if said.is_expelled && !self.can_expel(peer).await => Reply::Silent,
            reply => reply,
        };
        let replies = join_all(asked.iter().map(ask)).await;
        inquiry.standing.lacks_records =
            is_starting && replies.iter().any(|reply| matches!(reply, Reply::Receiving { .. }));
        let mut trust = self.recorded_trust().unwrap_or_default();
        trust.ended.extend(self.removed_without_record());
        inquiry.standing.is_invited = trust.given.contains(&self.parts.rpc.me());
        let refusals =
            replies.iter().filter(|reply| matches!(reply, Reply::Refused(said) if !said.lacks_records)).count();
        let do_enough_refuse =
            refusals * 2 > self.known_members().len() + 1 || refusals > 1 && inquiry.standing.is_invited;
        let before = inquiry.refusing.clone();
        let has_users = blocking(|| self.state.record(HAS_USERS)).is_ok_and(|record| record.is_some());
        let does_any_trust = self.is_accepted(inquiry) || replies.iter().any(|reply| matches!(reply, Reply::Received));
        for (peer, reply) in asked.into_iter().zip(replies) {
            if let Reply::Refused(said) = &reply
                && (said.is_expelled || said.has_users && !has_users || do_enough_refuse && !does_any_trust)
            {
                inquiry.is_expelled |= said.is_expelled;
                sponsors.insert(peer);
            }
            inquiry.note(peer, &reply, sponsors.contains(&peer), now());
        }
        let believes_all = has_users && inquiry.received.is_empty();
        if !inquiry.received.is_empty() || !trust.given.is_empty() {
            inquiry.former.clear();
        }
        let later = self.ask_later_members(inquiry, &trust, believes_all).await;
        if let Some(said) = later.iter().find(|said| !inquiry.former.is_empty() && !said.is_untrusted) {
            if !was_lacking {
                tracing::warn!("{LOST_TRUST}");
            }
            inquiry.standing.is_invited = true;
            inquiry.standing.has_users |= said.has_users;
        }
        // Their records cannot be taken, but those here are outdated.
        inquiry.standing.lacks_records |= !does_any_trust && later.iter().any(|said| !said.is_untrusted);
        inquiry.standing.is_expelled = inquiry.is_expelled || later.iter().any(|said| said.is_expelled);
        // One member that trusts this peer passes its changes on.
        let is_trusted = !inquiry.is_expelled
            && does_any_trust
            && inquiry.received.iter().any(|peer| has_users || sponsors.contains(peer));
        inquiry.refusing.retain(|peer| !is_trusted && !self.parts.consensus.has_left(peer));
        inquiry.sponsors = Some(sponsors);
        if inquiry.refusing != before {
            let row = Vec::from_iter(inquiry.refusing.iter().map(PeerId::to_string));
            let store = &*self.parts.store;
            let _this_run_remembers = blocking(|| REFUSING.set(store, Some(&row)).and_then(|()| store.sync()));
        }
        let is_untrusted = inquiry.standing.is_expelled || !inquiry.refusing.is_empty();
        if is_untrusted && !inquiry.standing.is_untrusted {
            tracing::warn!("{UNTRUSTED}");
        }
        inquiry.standing.is_untrusted = is_untrusted;
        self.pin_log.set_untrusted(is_untrusted);
    }

    /// A member that has lost its records, or a follower, can be the only one that a new peer reaches. A peer that joins this one is
    /// not asked, because its folder can be from another cluster.
    async fn does_any_lack_users(&self) -> bool {
        let Parts { clock, network, rpc, .. } = &self.parts;
        let mut asked = self.unasked.lock().clone();
        if !asked.is_empty() {
            asked = &asked & &network.connected();
        }
        let ask = async |peer: PeerId| {
            let asking = rpc.call::<Accounts::LacksUsers>(Target::Peer(peer), ());
            let answer = in_time(&**clock, ANSWERED_WITHIN, asking).await;
            if answer.as_ref().is_some_and(|answer| answer.as_ref().err().is_none_or(RpcError::is_unknown_call)) {
                self.unasked.lock().remove(&peer);
            }
            answer == Some(Ok(true))
        };
        join_all(asked.into_iter().map(ask)).await.contains(&true)
    }

    /// What the connected peers say whose invitations this one can have missed.
    async fn ask_later_members(
        &self,
        inquiry: &mut Inquiry,
        trust: &RecordedTrust,
        believes_all: bool,
    ) -> Vec<Standing> {
        let Parts { network, consensus, clock, rpc, .. } = &self.parts;
        let mut connected = BTreeSet::new();
        if believes_all || inquiry.standing.is_invited {
            connected = network.connected();
            // Only a member that is away can have invited one unnoticed.
            let members = self.roster.voters().await.unwrap_or_default();
            if members.iter().all(|member| *member == rpc.me() || connected.contains(member)) {
                connected.clear();
            }
        }
        // Only the first round dials.
        let is_reached = |peer: &&PeerId| inquiry.sponsors.is_none() || network.connected().contains(peer);
        connected.extend(inquiry.former.iter().filter(is_reached));
        let is_stranger =
            |peer: &PeerId| connected.contains(peer) && !consensus.trusts(peer) && !trust.ended.contains(peer);
        let is_due = |it: &Stranger| matches!(it, Stranger::Candidate { due_at, .. } if *due_at <= clock.now().mono);
        inquiry.strangers.retain(|peer, it| is_stranger(peer) && !is_due(it));
        let ask = async |peer| {
            let asking = rpc.call::<Accounts::StandingOf>(Target::Peer(peer), rpc.me());
            let said = match in_time(&**clock, ANSWERED_WITHIN, asking).await {
                Some(Ok(said)) if said.is_invited => said,
                Some(Ok(_)) => return (peer, Stranger::Outsider),
                Some(Err(error)) if error.kind != RpcErrorKind::Unreachable => return (peer, Stranger::Outsider),
                Some(Err(_)) | None => Standing::default(),
            };
            (peer, Stranger::Candidate { said, due_at: clock.now().mono + ASKED_EVERY })
        };
        let new = connected.iter().filter(|peer| is_stranger(peer) && !inquiry.strangers.contains_key(peer));
        let new = Vec::from_iter(new.copied().take(ASKED_MAX));
        inquiry.strangers.extend(join_all(new.into_iter().map(ask)).await);
        let believed = |(peer, stranger): (&PeerId, &Stranger)| {
            let Stranger::Candidate { said, .. } = stranger else { return None };
            let is_believed = believes_all && said.has_users
                || said.is_invited && inquiry.former.contains(peer)
                || self.proof_for(rpc.me(), *peer) == Some(said.proof);
            is_believed.then_some(*said)
        };
        inquiry.strangers.iter().filter_map(believed).collect()
    }

    async fn find_sponsors(&self, inquiry: &mut Inquiry, addresses: &[Multiaddr]) -> BTreeSet<PeerId> {
        if blocking(|| self.state.is_empty()) == Ok(true) {
            inquiry.former = self.parts.network.remembered().into_iter().take(ASKED_MAX).collect();
        }
        let connecting = join_all(addresses.iter().map(|address| self.parts.network.connect(address)));
        in_time(&*self.parts.clock, ANSWERED_WITHIN, connecting).await;
        let stored = blocking(|| REFUSING.get(&*self.parts.store)).unwrap_or_default();
        inquiry.refusing = stored.iter().flatten().filter_map(|id| id.parse().ok()).collect();
        peers_in(addresses).chain(inquiry.refusing.iter().copied()).collect()
    }

    async fn ask_for_records(&self, peer: PeerId) -> Reply {
        let rpc = self.parts.rpc.patient();
        let asking = rpc.call::<Accounts::StandingOf>(Target::Peer(peer), rpc.me());
        let has_users = match in_time(&*self.parts.clock, ANSWERED_WITHIN, asking).await {
            Some(Ok(standing)) if standing.is_untrusted => return Reply::Refused(standing),
            Some(Ok(standing)) => standing.has_users,
            // An earlier build has records too.
            Some(Err(error)) if error.is_unknown_call() => false,
            Some(Err(error)) if error.kind != RpcErrorKind::Unreachable => return Reply::Unable,
            Some(Err(_)) | None => return Reply::Silent,
        };
        match in_time(&*self.parts.clock, ANSWERED_WITHIN, self.parts.consensus.catch_up_with_records(peer)).await {
            Some(Ok(CatchUp::Done)) => {
                self.load_settings().map_or(Reply::Receiving { has_users }, |()| Reply::Received)
            }
            Some(Ok(CatchUp::Unsupported)) => Reply::Unable,
            Some(Ok(CatchUp::Unanswered)) => Reply::Silent,
            Some(Err(_)) | None => Reply::Receiving { has_users },
        }
    }
}

impl Inquiry {
    /// Whether this peer can still lack records from before its start.
    fn is_starting(&self) -> bool {
        self.received.is_empty()
            || self.standing.lacks_records
            || self.sponsors.iter().flatten().any(|peer| !self.received.contains(peer))
    }

    fn note(&mut self, peer: PeerId, reply: &Reply, is_sponsor: bool, now: Duration) {
        let due = match reply {
            Reply::Received | Reply::Unable => Duration::MAX,
            Reply::Refused(_) | Reply::Silent => now + ASKED_EVERY,
            Reply::Receiving { .. } => now,
        };
        self.due_at.insert(peer, due);
        match reply {
            Reply::Received => drop(self.received.insert(peer)),
            Reply::Receiving { has_users } => self.standing.has_users |= has_users,
            Reply::Refused(Standing { has_users, .. }) if is_sponsor => {
                self.refusing.insert(peer);
                self.standing.has_users |= has_users;
            }
            _ => {}
        }
    }
}
