//! A name that clients follow and stop while it changes, and what `docs/guides/names.md` promises about it.

use super::Kind;
use super::oracle::Rules;
use super::peer::Peer;
use super::uploads::{self, SHARD_SIZES, Uploads};
use cluster_component::component::Pins as _;
use cluster_component::errors::ClusterError;
use cluster_component::ports::Clock as _;
use cluster_peer::cluster::MainCluster;
use cluster_testkit::{Chance, Scheduler};
use cluster_types::follow::Followed;
use cluster_types::pin_change::PinChange;
use cluster_types::trash::TrashQuery;
use cluster_types::{Cid, Owner, Pin, PinOptions, PinType, Purpose, Requests};
use futures::TryStreamExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const PATH: &str = "/ipns/example.test";

/// The name resolves to one of a few CIDs, so it also returns to earlier ones.
const VERSIONS: u8 = 4;

/// A life that is not for good, and does not end within a run.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The number of the file that is the first version. Other clients have those below.
const FIRST_FILE: u8 = 250;

#[derive(Default)]
pub(super) struct Name {
    uploads: Uploads,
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
    /// Restores this version from the trash. That can follow the name again.
    Restore(u8),
    /// The same from an export.
    Import(u8),
    /// Uploads the content of this version in shards.
    Shard(u8),
}

#[derive(Debug, Clone, Copy)]
struct Call {
    peer: usize,
    action: Action,
    /// How many calls had begun when it was acknowledged.
    done_before: Option<usize>,
    /// The start whose pin name a restored version has.
    restored: Option<usize>,
    /// Whether it has made a request that does not end with the name.
    is_lasting: bool,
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
    fn can_follow_again(&self) -> bool {
        self.restored.is_some() && !self.is_lasting
    }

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
    pub(super) fn new(uploads: Uploads) -> Self {
        Self { uploads, ..Self::default() }
    }

    pub(super) fn point(&mut self, peers: &[Peer], chance: &Chance) {
        self.point_to(chance.below(VERSIONS.into()) as u8, peers);
    }

    pub(super) fn was_called(&self) -> bool {
        !self.calls.lock().is_empty()
    }

    /// Gives the name content that it has never had, so that its version shows the options of the name.
    pub(super) fn point_to_last(&mut self, rules: Rules, peers: &[Peer], pins: &BTreeMap<Cid, Pin>) {
        // A call that still runs can have resolved the name before it got its present content.
        self.previous = (self.is_followed(rules) && !is_sharded(pins, self.target)).then_some(self.target);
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
        let action = match chance.below(if position == 0 { 3 } else { 14 }) {
            0 | 1 => Action::FollowForGood,
            2 => Action::FollowForYear,
            3 | 4 => Action::Stop,
            5..8 => Action::Shorten(version),
            8 => Action::Remove(version),
            9..12 => Action::Restore(version),
            12 => Action::Import(version),
            _ => Action::Shard(version),
        };
        calls.lock().push(Call { peer: at, action, done_before: None, restored: None, is_lasting: false });
        let uploads = self.uploads.clone();
        let adder = peers[at].adder();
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
            let for_a_year = PinOptions { expire_at: in_a_year, ..PinOptions::default() };
            let in_shards = PinOptions { shard_size: SHARD_SIZES[0], ..PinOptions::default() };
            let note = |start| calls.lock()[position].restored = Some(start);
            let is_lasting = match action {
                Action::FollowForGood => follow(2, PinOptions::default()).await.map(|_| false),
                Action::FollowForYear => follow(1, for_a_year).await.map(|_| false),
                Action::Stop => cluster.unpin_path(PATH).await.map(|_| false),
                Action::Shorten(version) => cluster.pin_set(cid(version), change).await.map(|_| false),
                Action::Remove(version) => cluster.unpin(&cid(version)).await.map(|_| false),
                Action::Restore(version) => restore(&cluster, version, false, note).await,
                Action::Import(version) => restore(&cluster, version, true, note).await,
                Action::Shard(version) => {
                    uploads.add(adder, FIRST_FILE + version, in_shards, true).await.map(|()| true)
                }
            };
            log.note(|| format!("peer {at}, call {position} for the name: {is_lasting:?}"));
            let mut calls = calls.lock();
            calls[position].done_before = is_lasting.is_ok().then_some(calls.len());
            calls[position].is_lasting = is_lasting == Ok(true);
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
        // A lookup that finds sharded content changes nothing.
        let is_followed = self.is_followed(rules) && !is_sharded(pins, self.target);
        let revives = |call: &Call| follows(call.action) || renews(call.action) || call.can_follow_again();
        let is_stopped = self.is_decided(rules, |call| call.action == Stop, revives);
        let is_lost = |item: u8| self.is_kept(rules, item) && !pins.contains_key(&cid(item));
        let has_lost = (0..VERSIONS).any(is_lost);
        let is_for_good =
            self.is_decided(rules, |it| it.action == FollowForGood, |it| matches!(it.action, Stop | FollowForYear));
        let calls = self.calls.lock();
        let was_called = |action| calls.iter().any(|call| call.action == action);
        let is_lasting = |pin: &Pin| pin.options.expire_at.is_zero() || was_called(Shorten(self.target));
        let has_previous = self.previous.is_none_or(|previous| versions.contains(&previous));
        let number = |item: &u8| version(*item).and_then(|pin| Followed::of(&pin.options, PATH)).map(|it| it.version);
        let is_latest = versions.iter().all(|other| number(other) <= number(&self.target));
        // For a day, only the versions of its own peer replace a version.
        let whole = versions.iter().filter(|item| !is_sharded(pins, **item));
        let makers = Vec::from_iter(whole.filter_map(|item| Followed::of(&version(*item)?.options, PATH)));
        let most = makers.iter().map(|it| makers.iter().filter(|other| other.by == it.by).count()).max().unwrap_or(0);
        let fault = match version(self.target) {
            _ if has_lost => "has taken a restored version or an upload with it",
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
        let follows = |call: &Call| call.action.keep().is_some();
        self.is_decided(rules, follows, |call| matches!(call.action, Action::Stop | Action::Remove(_)))
    }

    /// Whether content must be pinned, whatever happens to the name. Until a peer knows that it is followed, its path stands for the content.
    fn is_kept(&self, rules: Rules, item: u8) -> bool {
        let actions = [Action::Restore, Action::Shard].map(|action| action(item));
        let calls = self.calls.lock().clone();
        let starts = || calls.iter().filter(|call| call.action.keep().is_some());
        let mut stops = calls.iter().enumerate().filter(|(_, call)| call.action == Action::Stop);
        let is_plain = stops.any(|(position, stop)| !starts().any(|start| stop.overrides(position, start, rules)));
        let removes = |call: &Call| call.action == Action::Remove(item) || call.action == Action::Stop && is_plain;
        self.is_decided(rules, |call| call.is_lasting && actions.contains(&call.action), removes)
    }

    /// Whether an acknowledged call that is `chosen` overrides all that are `contrary` to it.
    fn is_decided(&self, rules: Rules, chosen: impl Fn(&Call) -> bool, contrary: impl Fn(&Call) -> bool) -> bool {
        let calls = self.calls.lock();
        let mut candidates = calls.iter().enumerate().filter(|(_, call)| chosen(call));
        candidates.any(|(position, call)| {
            let mut others = calls.iter().filter(|other| contrary(other));
            call.is_durable(rules) && others.all(|other| call.overrides(position, other, rules))
        })
    }
}

fn cid(version: u8) -> Cid {
    static ROOTS: LazyLock<Vec<Cid>> =
        LazyLock::new(|| (FIRST_FILE..=FIRST_FILE + VERSIONS).map(uploads::root).collect());
    ROOTS[usize::from(version)]
}

fn is_sharded(pins: &BTreeMap<Cid, Pin>, version: u8) -> bool {
    pins.get(&cid(version)).is_some_and(|pin| pin.kind == PinType::Meta)
}

/// Brings a removed version back, and returns whether it has become an ordinary pin. `note` first gets its pin name.
async fn restore(
    cluster: &MainCluster,
    version: u8,
    imports: bool,
    note: impl Fn(usize),
) -> Result<bool, ClusterError> {
    let mut query = TrashQuery::default();
    query.cid = Some(cid(version));
    query.owner = Some(Owner::followed(PATH));
    let removed = cluster.trash(query.clone()).try_concat().await?.pop().ok_or(ClusterError::NotPinned)?;
    note(removed.pin.options.name.parse().expect("the number of a call"));
    if imports {
        let line = Requests { by_owner: [(removed.owner, removed.pin)].into(), allocations: Vec::new() };
        // Its answer does not say what the version has become.
        return cluster.import(line, Purpose::Missing).await.map(|()| false);
    }
    let restored = cluster.restore_among(query, removed, false).await?;
    if restored.error.is_empty() {
        Ok(restored.owner.is_restored())
    } else {
        Err(ClusterError::Invalid(restored.error))
    }
}

/// Whether a new version has the pin name of a start that no other has overridden, and at least its terms. Starts that are
/// ordered do not combine, so it then keeps exactly as many versions, unless a restored one has kept more.
fn has_last_options(calls: &[Call], rules: Rules, version: &Pin) -> bool {
    let number: usize = version.options.name.parse().expect("the number of a call");
    let start = &calls[number];
    let starts = || calls.iter().enumerate().filter(|(_, call)| call.action.keep().is_some());
    let is_last =
        |own| !starts().any(|(position, call)| call.is_durable(rules) && call.overrides(position, own, rules));
    // A restore that follows the name again is a start too. With crdt, its version can have missed a later pin name.
    let repeats = |call: &Call| call.can_follow_again() && call.restored == Some(number);
    if rules.kind == Kind::Crdt && calls.iter().any(|call| repeats(call) && is_last(call)) {
        return true;
    }
    let keep = Followed::of(&version.options, PATH).map(|entry| entry.keep);
    let has_keep = if rules.kind == Kind::Raft && !calls.iter().any(Call::can_follow_again) {
        keep == start.action.keep()
    } else {
        keep >= start.action.keep()
    };
    is_last(start) && has_keep && (start.action != Action::FollowForGood || version.options.expire_at.is_zero())
}
