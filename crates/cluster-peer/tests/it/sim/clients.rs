//! Clients that change a few CIDs at the same time, at any peers. Their calls and answers are recorded for the oracle.

use super::oracle::{
    self, Action, Answer, Call, Copies, History, Life, Options, Request, Rules, SHARED, UPLOADER, USER,
};
use super::peer::Peer;
use super::uploads::{self, SHARD_SIZES, Uploads};
use cluster_component::component::{Accounts as _, Adder, Pins, Replacement, Successor};
use cluster_component::errors::ClusterError;
use cluster_component::patience;
use cluster_component::ports::{Clock, sleep};
use cluster_peer::cluster::MainCluster;
use cluster_testkit::{Chance, Scheduler};
use cluster_types::pin_change::PinChange;
use cluster_types::trash::{Removed, TrashQuery};
use cluster_types::{Cid, Owner, Pin, PinOptions, Purpose, Requests, Timestamp};
use futures::TryStreamExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How many CIDs are in use at a time.
const CIDS_AT_ONCE: usize = 2;

/// After this many calls, another CID takes the place of one. The oracle's work grows exponentially with it.
const CALLS_OF_A_CID: u8 = 6;

/// One of this many clients gives up as soon as another call begins or ends.
const IMPATIENT_EVERY: u64 = 7;

/// Long lives end after this time, in the year 2100.
const LONG_FROM: i64 = 4_102_444_800;

/// The name of the tenant.
pub(super) const TENANT: &str = "ben";

/// More than a list of the trash can take.
const LISTED_WITHIN: Duration = Duration::from_secs(60);

/// A call that is about to be made.
struct Order {
    item: u8,
    action: Action,
    /// 0: an upload is not sharded.
    shard_size: u64,
    /// What is restored.
    removed: Option<Removed>,
    /// The CID to which a request is moved or copied.
    to: Option<u8>,
}

impl Order {
    fn of(item: u8, action: Action) -> Self {
        Self { item, action, shard_size: 0, removed: None, to: None }
    }
}

/// The CID of a call, and its position among those for that CID.
type Entry = (u8, usize);

pub(super) struct Clients {
    scheduler: Scheduler,
    record: Arc<Mutex<Record>>,
    /// The numbers of the CIDs in use, each with the number of its calls.
    in_use: [(u8, u8); CIDS_AT_ONCE],
    /// The source and the target of each update. No CID has two, so that the oracle judges pairs.
    updates: Vec<[u8; 2]>,
    pub(super) uploads: Uploads,
    /// Whether all content is sharded.
    shards: bool,
}

#[derive(Default)]
struct Record {
    calls: BTreeMap<u8, Vec<Call>>,
    moments: u64,
}

impl Record {
    fn moment(&mut self) -> u64 {
        self.moments += 1;
        self.moments
    }

    /// A move or an update is a call for each of its two CIDs.
    fn begin(&mut self, peer: usize, order: &Order) -> Vec<Entry> {
        let begun = self.moment();
        let mut actions = vec![(order.item, order.action)];
        match (order.action, order.to) {
            (Action::MoveAway(owner, _), Some(to)) => actions.push((to, Action::MoveHere(owner, None))),
            (Action::CopyAway(owner), Some(to)) => actions.push((to, Action::CopyHere(owner, None))),
            _ => {}
        }
        let enter = |(item, action)| {
            let calls = self.calls.entry(item).or_default();
            calls.push(Call { peer, action, begun, answer: None, is_impatient: begun.is_multiple_of(IMPATIENT_EVERY) });
            (item, calls.len() - 1)
        };
        actions.into_iter().map(enter).collect()
    }

    fn call(&mut self, (item, position): Entry) -> &mut Call {
        &mut self.calls.entry(item).or_default()[position]
    }

    /// Notes the request from which a peer has decided a move. Only its last decision can take effect.
    fn note_moved(&mut self, entries: &[Entry], request: Request) {
        for entry in entries {
            if let Action::MoveAway(_, moved) | Action::MoveHere(_, moved) = &mut self.call(*entry).action {
                *moved = Some(request);
            }
        }
    }

    fn end(&mut self, entries: &[Entry], answer: Answer) {
        let moment = self.moment();
        for entry in entries {
            let call = self.call(*entry);
            let is_refused =
                answer == Answer::NotPinned && matches!(call.action, Action::MoveHere(..) | Action::CopyHere(..));
            call.answer = Some((moment, if is_refused { Answer::Refused } else { answer }));
        }
    }
}

impl Clients {
    pub(super) fn new(scheduler: &Scheduler, uploads: Uploads, shards: bool) -> Self {
        Self {
            scheduler: scheduler.clone(),
            record: Arc::default(),
            in_use: [(0, 0), (1, 0)],
            updates: Vec::new(),
            uploads,
            shards,
        }
    }

    /// Makes up to three calls for one CID within a moment, often at one peer. A client can renew a request in the
    /// moment in which it expires.
    pub(super) fn call_at_once(&mut self, peers: &[Peer], chance: &Chance) {
        let first_slot = chance.place(CIDS_AT_ONCE);
        let first = chance.place(peers.len());
        for _ in 0..=chance.below(3) {
            let at = if chance.one_in(2) { first } else { chance.place(peers.len()) };
            // Different roots have a shard in common.
            let slot = if self.shards || chance.one_in(6) { chance.place(CIDS_AT_ONCE) } else { first_slot };
            let peer = &peers[at];
            let now = peer.clock.now().wall;
            let (item, label) = self.take(slot);
            let action = random_action(peer, label, self.shards, chance);
            let shard_size = if self.shards { SHARD_SIZES[usize::from(chance.one_in(5))] } else { 0 };
            let delay = Duration::from_millis(chance.below(2) * chance.below(20));
            let has_target = matches!(action, Action::MoveAway(..) | Action::CopyAway(_));
            let to = has_target.then(|| self.take((slot + 1) % CIDS_AT_ONCE).0);
            if let (Action::CopyAway(_), Some(to)) = (action, to) {
                if self.updates.iter().flatten().any(|used| [item, to].contains(used)) {
                    continue;
                }
                self.updates.push([item, to]);
            }
            self.call(peer, at, Order { shard_size, to, ..Order::of(item, action) }, delay);
            if let Some(end) = short_end(action).filter(|_| self.in_use[slot].1 < CALLS_OF_A_CID && chance.below(4) > 0)
            {
                let (_, label) = self.take(slot);
                let options = Options { life: Some(Life::Forever), labels: label, ..Options::default() };
                let renewal =
                    [Action::Set, Action::Pin, Action::UserPin][if self.shards { 0 } else { chance.place(3) }](options);
                let delay = Timestamp::from_unix(end, 0).saturating_since(now) + Duration::from_millis(chance.below(3));
                self.call(peer, at, Order { shard_size, ..Order::of(item, renewal) }, delay);
            }
        }
    }

    /// Restores a request from the trash of a peer, if it has one that does not expire soon.
    pub(super) fn restore(&mut self, peer: &Peer, at: usize, chance: &Chance) {
        let Some(cluster) = peer.cluster() else { return };
        let (item, _) = self.take(chance.place(CIDS_AT_ONCE));
        let mut query = TrashQuery::default();
        query.cid = Some(uploads::root(item));
        let found = self.scheduler.complete(LISTED_WITHIN, cluster.trash(query).try_concat());
        let Some(removed) = found.and_then(|found| found.ok()?.pop()) else { return };
        let request = request_of(&removed.pin.options);
        let owner = owners().iter().position(|owner| *owner == removed.owner).expect("a client");
        if !matches!(request.life, Life::Short(_)) {
            let order = Order { removed: Some(removed), ..Order::of(item, Action::Restore(owner, request)) };
            self.call(peer, at, order, Duration::ZERO);
        }
    }

    /// How often a call has begun or was answered.
    pub(super) fn moments(&self) -> u64 {
        self.record.lock().moments
    }

    pub(super) fn uses(&self, cid: &Cid) -> bool {
        self.record.lock().calls.keys().any(|item| uploads::root(*item) == *cid)
    }

    /// The numbers of all CIDs for which there were calls.
    pub(super) fn items(&self) -> Vec<u8> {
        self.record.lock().calls.keys().copied().collect()
    }

    /// Whether a root was restored. It is pinned before its parts then.
    pub(super) fn has_restored(&self) -> bool {
        self.record.lock().calls.values().flatten().any(|call| matches!(call.action, Action::Restore(..)))
    }

    /// Checks that the embedded nodes have the bytes of all uploads that are still pinned.
    pub(super) fn check_content(&self, peers: &[Peer]) -> Result<(), String> {
        for (item, calls) in self.record.lock().calls.iter().filter(|(_, calls)| oracle::owes_content(calls)) {
            if !uploads::is_stored(*item, peers) {
                return Err(format!("the content of CID {item} is lost after {calls:#?}"));
            }
        }
        Ok(())
    }

    /// Checks that the calls explain the requests at a peer.
    pub(super) fn check(&self, rules: Rules, peer: &Peer) -> Result<(), String> {
        let state = peer.consensus().state();
        let record = self.record.lock();
        let history = |item: u8| History {
            calls: record.calls.get(&item).cloned().unwrap_or_default(),
            requests: in_model(&state.requests(&uploads::root(item)).expect("the disk works")),
        };
        let describe = |item: u8| {
            let History { calls, requests } = history(item);
            let calls: Vec<String> = calls.iter().map(|call| format!("\n  {call:?}")).collect();
            format!("CID {item} with {requests:?}:{}", calls.concat())
        };
        for item in record.calls.keys().filter(|item| !self.updates.iter().flatten().any(|used| used == *item)) {
            let History { calls, requests } = history(*item);
            if !oracle::explains(rules, &calls, &requests) {
                return Err(format!("no order of the calls leaves {}", describe(*item)));
            }
        }
        match self.updates.iter().find(|[from, to]| !oracle::explains_update(rules, &history(*from), &history(*to))) {
            Some([from, to]) => Err(format!("no order of the calls leaves {}\nand {}", describe(*from), describe(*to))),
            None => Ok(()),
        }
    }

    /// Returns the CID for the next call, and a key of the metadata that no other call for it has.
    fn take(&mut self, slot: usize) -> (u8, u8) {
        let (item, calls) = &mut self.in_use[slot];
        if *calls == CALLS_OF_A_CID {
            *item += CIDS_AT_ONCE as u8;
            *calls = 0;
        }
        *calls += 1;
        (*item, 1 << *calls)
    }

    /// The call ends without an answer if its peer does.
    fn call(&self, peer: &Peer, at: usize, order: Order, delay: Duration) {
        let Some(cluster) = peer.cluster() else { return };
        let Order { item, action, .. } = order;
        let uploads = self.uploads.clone();
        // Without content, more calls overlap.
        let adder = (self.shards || peer.node.is_some()).then(|| peer.adder());
        let clock = Arc::clone(&peer.clock);
        let record = Arc::clone(&self.record);
        let scheduler = self.scheduler.clone();
        peer.serve(
            &self.scheduler,
            patience::carry(async move {
                sleep(&*clock, delay).await;
                let entries = record.lock().begin(at, &order);
                scheduler.note(|| format!("peer {at}, CID {item}: {action:?}"));
                let call = *record.lock().call(entries[0]);
                let watched = Arc::clone(&record);
                patience::begin_call(Some(Arc::new(move || call.is_impatient && watched.lock().moments > call.begun)));
                let note_moved = {
                    let record = Arc::clone(&record);
                    let entries = entries.clone();
                    move |request| record.lock().note_moved(&entries, request)
                };
                let result = carry_out(cluster, adder, &uploads, order, note_moved).await;
                scheduler.note(|| format!("peer {at}, CID {item}, call {}: {result:?}", entries[0].1));
                let answer = match result {
                    Ok(answer) => answer,
                    Err(ClusterError::NotPinned) => Answer::NotPinned,
                    Err(ClusterError::Invalid(_) | ClusterError::Allocation(_)) => Answer::Refused,
                    Err(_) => return,
                };
                record.lock().end(&entries, answer);
            }),
        );
    }
}

fn random_action(peer: &Peer, label: u8, shards: bool, chance: &Chance) -> Action {
    let life = match chance.below(6) {
        0 => Some(Life::Short(peer.clock.now().wall.unix_secs() + 2 + chance.below(10) as i64)),
        1 | 2 => Some(Life::Long(LONG_FROM + chance.below(1_000) as i64)),
        3 => Some(Life::Forever),
        _ => None,
    };
    let copies = [Copies::Between(1, 1), Copies::Between(2, 3)].get(chance.place(8)).copied();
    let options = Options { life, copies, labels: label };
    match chance.below(if shards { 20 } else { 31 }) {
        0..11 if shards => Action::Upload(SHARED, options),
        2..8 if peer.node.is_some() => Action::Upload(SHARED, options),
        0..4 => Action::Pin(options),
        4..8 => Action::Upload([SHARED, UPLOADER][chance.place(2)], options),
        8..10 => Action::UserPin(options),
        10 => Action::UserUnpin,
        11..16 => Action::Set(options),
        20..22 => Action::Relabel([SHARED, USER][chance.place(2)], label),
        27.. => Action::CopyAway([SHARED, SHARED, USER][chance.place(3)]),
        25.. => Action::Extend(options),
        22.. => Action::MoveAway([SHARED, SHARED, USER][chance.place(3)], None),
        // A raft peer answers reads from what it has applied, which can be little after a restart.
        16 if peer.setup.raft.is_none() => Action::Read,
        _ => Action::Unpin,
    }
}

/// When the request of a call expires, if that is soon.
fn short_end(action: Action) -> Option<i64> {
    let (Action::Pin(options) | Action::Upload(_, options) | Action::UserPin(options) | Action::Set(options)) = action
    else {
        return None;
    };
    if let Some(Life::Short(end)) = options.life { Some(end) } else { None }
}

fn owners() -> [Owner; 3] {
    [Owner::SHARED, Owner::uploader("ann"), Owner::user(TENANT)]
}

async fn carry_out(
    cluster: Arc<MainCluster>,
    adder: Option<Arc<dyn Adder>>,
    uploads: &Uploads,
    order: Order,
    note_moved: impl Fn(Request) + Send + Sync + 'static,
) -> Result<Answer, ClusterError> {
    let cid = uploads::root(order.item);
    let tenant = Arc::clone(&cluster).tenant(Owner::user(TENANT));
    match order.action {
        Action::Pin(options) => drop(cluster.pin(pin_with(cid, options)).await?),
        Action::Extend(options) => drop(cluster.request(Owner::SHARED, pin_with(cid, options), Purpose::Extend).await?),
        Action::Upload(owner, options) => match adder {
            Some(adder) => {
                let options = PinOptions { shard_size: order.shard_size, ..pin_with(cid, options).options };
                uploads.add(adder, order.item, options, true).await?;
            }
            None => drop(cluster.request(owners()[owner].clone(), pin_with(cid, options), Purpose::Upload).await?),
        },
        Action::Restore(..) => {
            // The error does not say whether anything was changed.
            if !cluster.restore(order.removed.expect("an entry"), false).await?.error.is_empty() {
                return Err(ClusterError::NotReady("the restore has failed"));
            }
        }
        Action::UserPin(options) => drop(tenant.pin(pin_with(cid, options)).await?),
        Action::UserUnpin => drop(tenant.unpin(&cid).await?),
        Action::Relabel(owner, _) | Action::MoveAway(owner, _) => {
            let scope: Arc<dyn Pins> = if owner == USER { tenant } else { cluster };
            scope.replace(replacement(&order, owners()[owner].clone(), note_moved)).await?;
        }
        Action::CopyAway(owner) => update(if owner == USER { tenant } else { cluster }, &order).await?,
        Action::MoveHere(..) | Action::CopyHere(..) => unreachable!("it is only recorded"),
        Action::Set(options) => drop(cluster.pin_set(cid, change_of(options)).await?),
        Action::Unpin => drop(cluster.unpin(&cid).await?),
        Action::Read => return Ok(Answer::Read(in_model(&cluster.requests(cid).await?))),
    }
    Ok(Answer::Done)
}

/// As the REST API updates a pin that is given by its CID, or for every other target, by its name.
async fn update(scope: Arc<dyn Pins>, order: &Order) -> Result<(), ClusterError> {
    let to = order.to.expect("an update has a target");
    let [old, new] = [order.item, to].map(uploads::root);
    let pin = Pin::new(new, PinOptions { pin_update: Some(old), ..PinOptions::default() });
    if (usize::from(to) / CIDS_AT_ONCE).is_multiple_of(2) {
        return scope.pin(pin).await.map(drop);
    }
    let choose =
        move |_: &Requests, _: &Requests| Ok(Successor { owner: Owner::SHARED, pin: pin.clone(), ends: Vec::new() });
    scope.replace(Replacement { old, new, choose: Arc::new(choose) }).await.map(drop)
}

/// As the Pinning Service API replaces a request.
fn replacement(order: &Order, owner: Owner, note_moved: impl Fn(Request) + Send + Sync + 'static) -> Replacement {
    let old = uploads::root(order.item);
    let new = order.to.map_or(old, uploads::root);
    let action = order.action;
    let choose = move |of_old: &Requests, _: &Requests| {
        let mut pin = Pin { cid: new, ..of_old.of(&owner).ok_or(ClusterError::NotPinned)? };
        note_moved(request_of(&pin.options));
        pin.options.pin_update = None;
        if let Action::Relabel(_, labels) = action {
            pin.options.metadata = pin_with(new, Options { labels, ..Options::default() }).options.metadata;
        }
        Ok(Successor { owner: owner.clone(), pin, ends: vec![owner.clone()] })
    };
    Replacement { old, new, choose: Arc::new(choose) }
}

fn change_of(options: Options) -> PinChange {
    let mut change = PinChange::default();
    change.expire_at = options.life.map(|life| match life {
        Life::Short(end) | Life::Long(end) => Timestamp::from_unix(end, 0),
        Life::Forever => Timestamp::ZERO,
    });
    if let Some(Copies::Between(min, max)) = options.copies {
        change.replication_min = Some(min);
        change.replication_max = Some(max);
    }
    change.metadata.insert(options.labels.to_string(), Some("yes".into()));
    change
}

fn pin_with(cid: Cid, options: Options) -> Pin {
    let change = change_of(options);
    let options = PinOptions {
        expire_at: change.expire_at.unwrap_or(Timestamp::ZERO),
        replication_factor_min: change.replication_min.unwrap_or(0),
        replication_factor_max: change.replication_max.unwrap_or(0),
        metadata: Some(change.metadata.into_keys().map(|key| (key, "yes".into())).collect()),
        ..PinOptions::default()
    };
    Pin::new(cid, options)
}

pub(super) fn copies_of(min: i32, max: i32) -> Copies {
    if min == -1 { Copies::Everywhere } else { Copies::Between(min, max) }
}

fn request_of(options: &PinOptions) -> Request {
    Request {
        life: match options.expire_at.unix_secs() {
            _ if options.expire_at.is_zero() => Life::Forever,
            end @ LONG_FROM.. => Life::Long(end),
            end => Life::Short(end),
        },
        copies: copies_of(options.replication_factor_min, options.replication_factor_max),
        labels: options
            .metadata
            .iter()
            .flatten()
            .filter(|(key, _)| *key != cluster_types::minimum::KEY)
            .map(|(key, _)| key.parse::<u8>().expect("a label"))
            .sum(),
    }
}

pub(super) fn in_model(requests: &Requests) -> oracle::Requests {
    owners().map(|owner| requests.by_owner.get(&owner).map(|pin| request_of(&pin.options)))
}
