//! Checks, for a peer that leaves, that the other members also hold its pins that every member should hold.

use super::Drainer;
use crate::census::stores::{Unsure, describe_unsure};
use crate::census::{Question, all_of};
use cluster_component::PageStream;
use cluster_component::component::{IpfsConnector, PinsetChange, StateRead};
use cluster_component::errors::{ClusterError, ConnectorError, StateError};
use cluster_component::tasks::blocking;
use cluster_types::copies::{self, CopyState, Counting, PeerCopy};
use cluster_types::drain::count_waiting;
use cluster_types::{Cid, PeerId, Pin, Placement, Waiting};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many CIDs are asked about at once. While so many are not confirmed, no further pins are read.
const UNCONFIRMED_MAX: usize = 1_000;

/// How many of these groups are checked in one step, so that progress is reported while a large pinset is checked.
const GROUPS_AT_ONCE: usize = 20;

const TOO_FEW: &str =
    "one of their requests asks for more copies than there are other peers: add a peer, or lower that minimum";

/// Reads the pins that every member should hold, and remembers those that are not confirmed yet.
pub(crate) struct CommonPins {
    leaving: PeerId,
    state: Arc<dyn StateRead>,
    changes: BoxStream<'static, PinsetChange>,
    /// The pins that were not read yet. `None` after the last one.
    pages: Option<PageStream<Pin, StateError>>,
    unconfirmed: BTreeSet<Cid>,
    question: Question,
    /// The members that had a warning before this question was first asked.
    warned: BTreeSet<PeerId>,
}

/// What is left.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// Pins that are not confirmed, and one for those that were not read yet.
    pub(crate) pins: u64,
    pub(crate) waiting: Vec<Waiting>,
}

fn everywhere(state: &Arc<dyn StateRead>) -> PageStream<Pin, StateError> {
    Arc::clone(state).placed(Arc::new(Placement::is_everywhere))
}

/// These pins do not change when a peer drains, so earlier checks must be excluded by the time.
fn new_question(drainer: Drainer<'_>) -> Question {
    Question::Confirm(drainer.parts.clock.now().wall.unix_nanos().cast_unsigned())
}

impl CommonPins {
    pub(crate) fn new(drainer: Drainer<'_>, leaving: PeerId) -> Self {
        let state = drainer.parts.consensus.state();
        let (changes, pages) = (drainer.parts.consensus.changes(), Some(everywhere(&state)));
        let question = new_question(drainer);
        Self { leaving, state, changes, pages, unconfirmed: BTreeSet::new(), question, warned: BTreeSet::new() }
    }

    /// Asks the others about the next pins, and again about those that were not confirmed. Peers that are
    /// being `replaced` do not count. `is_rest_done`: the peer waits for nothing else.
    pub(crate) async fn check(
        &mut self,
        drainer: Drainer<'_>,
        replaced: &BTreeSet<PeerId>,
        is_rest_done: bool,
    ) -> Result<Shared, ClusterError> {
        self.follow_changes();
        let mut shared = Shared::default();
        for _ in 0..GROUPS_AT_ONCE {
            self.read_on().await?;
            shared.waiting = self.ask(drainer, replaced).await?;
            if self.pages.is_none() || self.unconfirmed.len() >= UNCONFIRMED_MAX {
                break;
            }
        }
        if is_rest_done && self.pages.is_none() && self.unconfirmed.is_empty() {
            if let Some(waiting) = self.check_members(drainer).await? {
                return Ok(Shared { pins: 1, waiting: vec![waiting] });
            }
            shared.waiting = self.look_again(drainer, replaced).await?;
        }
        shared.pins = self.unconfirmed.len() as u64 + u64::from(self.pages.is_some());
        Ok(shared)
    }

    /// A member can have failed since its confirmations, also those of moved pins. So this waits while one is unproven, even one
    /// that drains. When one begins to warn, the pins of all members are confirmed again.
    async fn check_members(&mut self, drainer: Drainer<'_>) -> Result<Option<Waiting>, ClusterError> {
        let Unsure { mut unproven, warning } =
            drainer.census.unsure(drainer.roster.relied_on_except(self.leaving).await?).await;
        let mut awaited = unproven.pop_first();
        if awaited.is_none() {
            awaited = warning.difference(&self.warned).next().copied();
            self.warned = warning;
            if awaited.is_some() {
                (self.pages, self.question) = (Some(everywhere(&self.state)), new_question(drainer));
            }
        }
        Ok(awaited.map(|peer| Waiting::without_pins(describe_unsure(&drainer.roster.title(&peer)))))
    }

    /// A confirmation can be days old. So this asks for the status of all pins, and for new confirmations of those that a
    /// member lacks by now. Returns what these wait for.
    async fn look_again(
        &mut self,
        drainer: Drainer<'_>,
        replaced: &BTreeSet<PeerId>,
    ) -> Result<Vec<Waiting>, ClusterError> {
        let others = Self::others(self.leaving, drainer, replaced).await?;
        let mut pages = everywhere(&self.state);
        while let Some(page) = pages.next().await {
            let cids = Vec::from_iter(page?.into_iter().map(|pin| pin.cid));
            let tally = drainer.census.take(Question::Status, all_of(&others, &cids)).await;
            let is_lacking = |cid: &&Cid| {
                others.is_empty() || tally.of(cid).iter().any(|copy| !copy.state.counts(Counting::Readable))
            };
            self.unconfirmed.extend(cids.iter().filter(is_lacking));
            let waiting = self.ask(drainer, replaced).await?;
            if !self.unconfirmed.is_empty() {
                self.pages = Some(pages);
                return Ok(waiting);
            }
        }
        Ok(Vec::new())
    }

    /// The members that stay and are present. Followers and untrusted peers can give up these pins at any time.
    async fn others(
        leaving: PeerId,
        drainer: Drainer<'_>,
        replaced: &BTreeSet<PeerId>,
    ) -> Result<Vec<PeerId>, ClusterError> {
        let draining = drainer.roster.draining();
        let mut others = Vec::from_iter(drainer.roster.present().await?);
        others.retain(|peer| *peer != leaving && !draining.contains(peer) && !replaced.contains(peer));
        others.retain(|peer| drainer.roster.is_voter(peer));
        Ok(others)
    }

    /// Pins that were added since are checked, too.
    fn follow_changes(&mut self) {
        while let Some(Some(change)) = self.changes.next().now_or_never() {
            match change {
                PinsetChange::Pinned(pin) if Placement::of(&pin).is_some_and(|placement| placement.is_everywhere()) => {
                    self.unconfirmed.insert(pin.cid);
                }
                PinsetChange::Pinned(_) => {}
                PinsetChange::Unpinned(cid) => drop(self.unconfirmed.remove(&cid)),
                PinsetChange::Resync => self.pages = Some(everywhere(&self.state)),
            }
        }
    }

    async fn read_on(&mut self) -> Result<(), StateError> {
        while self.unconfirmed.len() < UNCONFIRMED_MAX
            && let Some(pages) = &mut self.pages
        {
            match pages.next().await {
                Some(page) => self.unconfirmed.extend(page?.into_iter().map(|pin| pin.cid)),
                None => self.pages = None,
            }
        }
        Ok(())
    }

    /// Removes the pins that the leaving peer does not hold, or that all others hold. Returns what the rest waits for.
    async fn ask(&mut self, drainer: Drainer<'_>, replaced: &BTreeSet<PeerId>) -> Result<Vec<Waiting>, ClusterError> {
        let mut waiting = Vec::new();
        if self.unconfirmed.is_empty() {
            return Ok(waiting);
        }
        let cids: Vec<Cid> = self.unconfirmed.iter().copied().collect();
        let own = drainer.census.take(Question::Status, all_of([&self.leaving], &cids)).await;
        let connector = (self.leaving == drainer.parts.rpc.me()).then_some(&*drainer.parts.connector);
        let others = Self::others(self.leaving, drainer, replaced).await?;
        let mut held = Vec::new();
        for (cid, own) in cids.iter().filter_map(|cid| Some((*cid, own.of(cid).first()?))) {
            match may_hold(connector, &cid, own).await {
                Ok(true) => held.push(cid),
                Ok(false) => drop(self.unconfirmed.remove(&cid)),
                Err(error) => {
                    let reason = format!("cannot get their status from the peer's IPFS daemon: {error}");
                    count_waiting(&mut waiting, &reason, cid);
                }
            }
        }
        if others.is_empty() {
            for cid in &held {
                count_waiting(
                    &mut waiting,
                    "there is no other peer that could take them: add a trusted one, or start one that is down",
                    *cid,
                );
            }
            return Ok(waiting);
        }
        let tally = drainer.census.take(self.question, all_of(&others, &held)).await;
        for cid in held {
            let missing = tally.of(&cid).iter().find(|copy| !copy.state.counts(Counting::Confirmed));
            let reason = missing
                .map(|copy| format!("{} ({}) {}", drainer.roster.name_of(&copy.peer), copy.peer, obstacle(copy)));
            let is_short = || {
                Ok::<_, StateError>(
                    copies::count(tally.of(&cid), Counting::Confirmed) < self.state.requests(&cid)?.copies_needed(),
                )
            };
            let reason = if reason.is_none() && blocking(is_short)? { Some(TOO_FEW.into()) } else { reason };
            match reason {
                Some(reason) => count_waiting(&mut waiting, &reason, cid),
                None => drop(self.unconfirmed.remove(&cid)),
            }
        }
        Ok(waiting)
    }
}

/// Why a peer has not confirmed its copies.
fn obstacle(copy: &PeerCopy) -> String {
    match copy.state {
        CopyState::Checking => "is checking its copies of them".into(),
        CopyState::Outdated => "has other versions of them: see `ipfs-cluster-ctl health`".into(),
        CopyState::Silent => "does not answer".into(),
        CopyState::Refuses => "refuses to report its pins: configure it to trust this peer".into(),
        _ if copy.is_shared => "uses the same IPFS daemon, and has not pinned them yet".into(),
        _ if copy.said.error.is_empty() => "is fetching them".into(),
        _ => format!("could not pin them: {}", copy.said.error),
    }
}

/// Whether the leaving peer can have blocks of a pin that the others need. An error of its daemon says nothing. The
/// `connector` is given if that is this peer.
async fn may_hold(connector: Option<&dyn IpfsConnector>, cid: &Cid, own: &PeerCopy) -> Result<bool, String> {
    match own.state {
        // A client may have stored the blocks only here.
        CopyState::Whole | CopyState::Fetching | CopyState::Retrying(_) | CopyState::Damaged(_) => Ok(true),
        CopyState::Kept | CopyState::KeptDamaged | CopyState::Outdated | CopyState::Volunteered => Ok(true),
        CopyState::Silent | CopyState::Refuses => Ok(true),
        CopyState::Unknown(_) => {
            Err(format!("{} (start the daemon; if it is lost, stop its peer, and remove that)", own.said.error))
        }
        // Content that nobody has must not block the drain, but a pin also fails if the daemon is down or full.
        CopyState::Failed(_) | CopyState::Dropped => {
            // The daemon of another peer cannot be asked.
            let Some(connector) = connector else { return Ok(true) };
            match connector.has_block(cid).await {
                Err(error) if error.is_blocked() => {
                    Err(format!("{error} (unpin it, or remove it from the daemon's denylist)"))
                }
                // The root is damaged.
                Err(ConnectorError::Refused(_)) => Ok(true),
                has => has.map_err(|error| error.to_string()),
            }
        }
        _ => Ok(false),
    }
}
