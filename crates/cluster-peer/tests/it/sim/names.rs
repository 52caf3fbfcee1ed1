//! A name that clients follow and stop while it changes, and what `docs/guides/names.md` promises about it.

use super::Kind;
use super::cluster::cid;
use super::oracle::Rules;
use super::peer::Peer;
use cluster_component::component::Pins as _;
use cluster_component::ports::Clock as _;
use cluster_testkit::{Chance, Scheduler};
use cluster_types::follow::Followed;
use cluster_types::pin_change::PinChange;
use cluster_types::{Cid, Pin, PinOptions};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const PATH: &str = "/ipns/example.test";

/// The name resolves to one of a few CIDs, so it also returns to earlier ones.
const VERSIONS: u8 = 4;

/// A life that is not for good, and does not end within a run.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);

#[derive(Default)]
pub(super) struct Name {
    target: u8,
    /// The version that it had before it got its last content.
    previous: Option<u8>,
    calls: Arc<Mutex<Vec<Call>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// Follows the name for good, and keeps two versions.
    FollowForGood,
    /// Follows it for a year, and keeps one.
    FollowForYear,
    Stop,
    /// Lets this version expire in a year.
    Shorten(u8),
    /// Unpins this version. If it is the last one, that stops the name.
    Remove(u8),
}

#[derive(Debug, Clone, Copy)]
struct Call {
    peer: usize,
    action: Action,
    /// How many calls had begun when it was acknowledged.
    done_before: Option<usize>,
}

impl Action {
    /// How many versions are kept, if it is a start.
    fn keep(self) -> Option<u32> {
        match self {
            Self::FollowForGood => Some(2),
            Self::FollowForYear => Some(1),
            _ => None,
        }
    }
}

impl Call {
    fn is_durable(&self, rules: Rules) -> bool {
        self.done_before.is_some() && rules.lost != Some(self.peer)
    }

    /// With crdt, a call need not affect what a client of another peer has asked, but following wins against a stop.
    fn overrides(&self, position: usize, other: &Self, rules: Rules) -> bool {
        let wins = matches!(other.action, Action::Stop | Action::Remove(_));
        let has_seen = wins || rules.kind == Kind::Raft || self.peer == other.peer;
        has_seen && other.done_before.is_some_and(|next| next <= position)
    }
}

impl Name {
    pub(super) fn point(&mut self, peers: &[Peer], chance: &Chance) {
        self.point_to(chance.below(VERSIONS.into()) as u8, peers);
    }

    pub(super) fn was_called(&self) -> bool {
        !self.calls.lock().is_empty()
    }

    /// Gives the name content that it has never had, so that its version shows the options of the name.
    pub(super) fn point_to_last(&mut self, rules: Rules, peers: &[Peer]) {
        // A call that still runs can have resolved the name before it got its present content.
        self.previous = self.is_followed(rules).then_some(self.target);
        self.point_to(VERSIONS, peers);
    }

    fn point_to(&mut self, target: u8, peers: &[Peer]) {
        self.target = target;
        for peer in peers {
            peer.daemon.world().paths.insert(PATH.into(), cid(target));
        }
    }

    /// Up to four clients call at once, at this peer or at others. The name can change between their lookups.
    pub(super) fn call_at_once(&mut self, scheduler: &Scheduler, peers: &[Peer], trusted: usize, chance: &Chance) {
        let mut at = chance.place(trusted);
        for _ in 0..=chance.below(4) {
            self.call(scheduler, peers, at, chance);
            scheduler.run_for(Duration::from_millis(chance.below(8)));
            match chance.below(3) {
                0 => self.point(peers, chance),
                1 => at = chance.place(trusted),
                _ => {}
            }
        }
    }

    /// A client follows the name, stops that, or changes one of its versions. The pin name is the number of its call.
    fn call(&self, scheduler: &Scheduler, peers: &[Peer], at: usize, chance: &Chance) {
        let Some(cluster) = peers[at].cluster() else { return };
        let calls = Arc::clone(&self.calls);
        let position = calls.lock().len();
        let version = if chance.one_in(2) { self.target } else { chance.below(VERSIONS.into()) as u8 };
        let action = match chance.below(if position == 0 { 3 } else { 9 }) {
            0 | 1 => Action::FollowForGood,
            2 => Action::FollowForYear,
            3 | 4 => Action::Stop,
            5..8 => Action::Shorten(version),
            _ => Action::Remove(version),
        };
        calls.lock().push(Call { peer: at, action, done_before: None });
        let in_a_year = peers[at].clock.now().wall.saturating_add(YEAR);
        let log = scheduler.clone();
        peers[at].serve(scheduler, async move {
            log.note(|| format!("peer {at}, call {position} for the name: {action:?}"));
            let follow = |keep, options| {
                let mut options = PinOptions { name: position.to_string(), ..options };
                Followed { keep, ..Followed::default() }.set(&mut options, PATH);
                cluster.pin_path(PATH, options)
            };
            let mut change = PinChange::default();
            change.expire_at = Some(in_a_year);
            let result = match action {
                Action::FollowForGood => follow(2, PinOptions::default()).await,
                Action::FollowForYear => follow(1, PinOptions { expire_at: in_a_year, ..PinOptions::default() }).await,
                Action::Stop => cluster.unpin_path(PATH).await,
                Action::Shorten(version) => cluster.pin_set(cid(version), change).await,
                Action::Remove(version) => cluster.unpin(&cid(version)).await,
            };
            log.note(|| format!("peer {at}, call {position} for the name: {:?}", result.as_ref().map(|pin| pin.cid)));
            let mut calls = calls.lock();
            calls[position].done_before = result.is_ok().then_some(calls.len());
        });
    }

    /// Checks the versions in a cluster that has had time to look the name up.
    pub(super) fn check(&self, rules: Rules, pins: &BTreeMap<Cid, Pin>) -> Result<(), String> {
        use Action::{FollowForGood, FollowForYear, Shorten, Stop};
        let version = |item: u8| pins.get(&cid(item)).filter(|pin| Followed::of(&pin.options, PATH).is_some());
        let versions: Vec<u8> = (0..=VERSIONS).filter(|item| version(*item).is_some()).collect();
        let follows = |action| matches!(action, FollowForGood | FollowForYear);
        // With crdt, a change of a version wins against its concurrent removal.
        let renews = |action| matches!(action, Shorten(_)) && rules.kind == Kind::Crdt;
        let is_followed = self.is_followed(rules);
        let is_stopped = self.is_decided(rules, |action| action == Stop, |action| follows(action) || renews(action));
        let is_for_good = self.is_decided(rules, |it| it == FollowForGood, |it| matches!(it, Stop | FollowForYear));
        let calls = self.calls.lock();
        let was_called = |action| calls.iter().any(|call| call.action == action);
        let is_lasting = |pin: &Pin| pin.options.expire_at.is_zero() || was_called(Shorten(self.target));
        let has_previous = self.previous.is_none_or(|previous| versions.contains(&previous));
        let number = |item: &u8| version(*item).and_then(|pin| Followed::of(&pin.options, PATH)).map(|it| it.version);
        let is_latest = versions.iter().all(|other| number(other) <= number(&self.target));
        // For a day, only the versions of its own peer replace a version.
        let makers = Vec::from_iter(versions.iter().filter_map(|item| Followed::of(&version(*item)?.options, PATH)));
        let most = makers.iter().map(|it| makers.iter().filter(|other| other.by == it.by).count()).max().unwrap_or(0);
        let fault = match version(self.target) {
            None if is_followed => "lacks its current version",
            Some(_) if is_followed && !is_latest => "has not returned to an earlier version",
            _ if is_stopped && !versions.is_empty() => "was stopped",
            _ if is_followed && most > 1 + usize::from(was_called(FollowForGood)) => "keeps too much",
            Some(current) if is_for_good && !is_lasting(current) => "expires",
            Some(_) if is_followed && is_for_good && !has_previous => "keeps too little",
            Some(current) if self.target == VERSIONS && !has_last_options(&calls, rules, current) => {
                "lacks the options of its last start"
            }
            _ => return Ok(()),
        };
        let entry =
            |item| version(item).map(|it| (item, &it.options.name, it.timestamp, Followed::of(&it.options, PATH)));
        let versions = Vec::from_iter(versions.into_iter().filter_map(entry));
        Err(format!("the name {fault}: it has the versions {versions:?} after {calls:?}"))
    }

    fn is_followed(&self, rules: Rules) -> bool {
        let follows = |action| matches!(action, Action::FollowForGood | Action::FollowForYear);
        self.is_decided(rules, follows, |action| matches!(action, Action::Stop | Action::Remove(_)))
    }

    /// Whether an acknowledged call that is `chosen` overrides all that are `contrary` to it.
    fn is_decided(&self, rules: Rules, chosen: impl Fn(Action) -> bool, contrary: impl Fn(Action) -> bool) -> bool {
        let calls = self.calls.lock();
        let mut candidates = calls.iter().enumerate().filter(|(_, call)| chosen(call.action));
        candidates.any(|(position, call)| {
            let mut others = calls.iter().filter(|other| contrary(other.action));
            call.is_durable(rules) && others.all(|other| call.overrides(position, other, rules))
        })
    }
}

/// Whether a new version has the pin name of a start that no other has overridden, and at least its terms. Starts that are
/// ordered do not combine, so it then keeps exactly as many versions.
fn has_last_options(calls: &[Call], rules: Rules, version: &Pin) -> bool {
    let start = &calls[version.options.name.parse::<usize>().expect("the number of a call")];
    let starts = || calls.iter().enumerate().filter(|(_, call)| call.action.keep().is_some());
    let is_last = !starts().any(|(position, call)| call.is_durable(rules) && call.overrides(position, start, rules));
    let keep = Followed::of(&version.options, PATH).map(|entry| entry.keep);
    let has_keep = if rules.kind == Kind::Raft { keep == start.action.keep() } else { keep >= start.action.keep() };
    is_last && has_keep && (start.action != Action::FollowForGood || version.options.expire_at.is_zero())
}
