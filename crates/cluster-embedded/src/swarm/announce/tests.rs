//! Announces roots in a DHT that is a list in memory.

use super::survey::{Place, place};
use super::*;
use async_trait::async_trait;
use cluster_datastore::MemoryStore;
use cluster_testkit::ManualClock;
use cluster_types::PeerId;
use libp2p::kad::PeerInfo;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Default)]
struct Dht {
    servers: Vec<(Place, PeerId)>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lookups: usize,
    /// Lookups fail after so many.
    lookups_max: Option<usize>,
    /// The servers that read no records.
    deaf: BTreeSet<PeerId>,
    records: BTreeMap<Place, Vec<PeerId>>,
}

impl Dht {
    fn closest_to(&self, target: Place) -> Vec<PeerId> {
        let mut all = self.servers.clone();
        all.sort_by_key(|(place, _)| place ^ target);
        all.into_iter().take(SERVERS).map(|(_, id)| id).collect()
    }

    fn records(&self) -> usize {
        self.state.lock().records.values().map(Vec::len).sum()
    }

    /// Whether exactly the closest servers have the record of a root.
    fn has(&self, number: u32) -> bool {
        let root = Root::of(cid(number));
        let have = self.state.lock().records.get(&root.place).cloned().unwrap_or_default();
        BTreeSet::from_iter(have) == BTreeSet::from_iter(self.closest_to(root.place))
    }
}

#[async_trait]
impl Requests for Dht {
    async fn closest(&self, _: Table, key: Vec<u8>) -> Result<Vec<PeerInfo>, String> {
        let mut state = self.state.lock();
        state.lookups += 1;
        if state.lookups_max.is_some_and(|most| state.lookups > most) {
            return Err("no answer".into());
        }
        Ok(self.closest_to(place(&key)).into_iter().map(|peer_id| PeerInfo { peer_id, addrs: Vec::new() }).collect())
    }

    async fn write(&self, _: Table, server: &PeerInfo, roots: &[&Root]) -> usize {
        let mut state = self.state.lock();
        let read = if state.deaf.contains(&server.peer_id) { &[] } else { roots };
        read.iter().for_each(|root| state.records.entry(root.place).or_default().push(server.peer_id));
        read.len()
    }
}

fn cid(number: u32) -> Cid {
    let hash = cid::multihash::Multihash::wrap(0x12, &Sha256::digest(number.to_be_bytes())).expect("32 bytes");
    Cid(cid::Cid::new_v1(dag::RAW, hash))
}

struct World {
    dht: Arc<Dht>,
    store: Arc<MemoryStore>,
    pins: Pins,
    denied: Arc<Denylists>,
    clock: Arc<ManualClock>,
    tables: watch::Sender<Tables>,
}

impl World {
    fn new(servers: u32, roots: Range<u32>) -> Self {
        let id = |number: u32| PeerId::from_bytes(&cid(!number).hash().to_bytes()).expect("an ID");
        let servers = (0..servers).map(id).map(|id| (place(&id.to_bytes()), id)).collect();
        let (dht, store) = (Arc::new(Dht { servers, ..Dht::default() }), Arc::new(MemoryStore::new()));
        let pins = Pins::new(Arc::clone(&store) as _).announced();
        pins.set_all(&roots.map(|number| (cid(number), -1)).collect::<Vec<_>>()).expect("pinned");
        Self {
            dht,
            store,
            pins,
            denied: Arc::default(),
            clock: Arc::default(),
            tables: watch::Sender::new([true, false]),
        }
    }

    /// A new one, as after a restart.
    fn announcer(&self) -> Announcer {
        let (dht, store, clock) = (Arc::clone(&self.dht), Arc::clone(&self.store), Arc::clone(&self.clock));
        Announcer::new(dht, (store, self.pins.clone()), Arc::clone(&self.denied), self.tables.subscribe(), clock)
    }

    /// Begins a round, or continues one.
    async fn round(&self) -> Result<(), String> {
        let announcer = self.announcer();
        loop {
            announcer.next_round(INTERVAL).await?;
            if announcer.backlog.round().expect("read").is_some_and(|round| round.next.is_none()) {
                return Ok(());
            }
        }
    }

    fn pin(&self, number: u32) {
        assert!(self.pins.begin(&cid(number)).finish(-1).expect("pinned"));
    }

    fn waiting(&self) -> BTreeSet<Cid> {
        self.announcer().backlog.waiting(PAGE).expect("read").into_iter().map(|root| root.cid).collect()
    }
}

#[tokio::test]
async fn a_round_reaches_the_closest_servers_with_lookups_that_follow_the_size_of_the_network() {
    for (servers, roots, lookups_max) in [(3, 100, 2), (500, 5, 7), (500, 1_000, 125), (500, 10_000, 125)] {
        let world = World::new(servers, 0..roots);

        world.round().await.expect("announced");

        assert!((0..roots).step_by(1 + roots as usize / 300).all(|root| world.dht.has(root)));
        assert_eq!(world.dht.records(), roots as usize * SERVERS.min(servers as usize));
        let lookups = world.dht.state.lock().lookups;
        assert!(lookups <= lookups_max, "{lookups} lookups for {roots} roots at {servers} servers");
    }
}

#[tokio::test]
async fn an_interrupted_round_continues_where_it_was() {
    let world = World::new(500, 0..500);
    world.dht.state.lock().lookups_max = Some(30);
    world.round().await.expect_err("interrupted");
    let first = (0..500).min_by_key(|root| Root::of(cid(*root))).expect("a root");

    world.dht.state.lock().lookups_max = None;
    world.round().await.expect("announced");

    assert!((0..500).all(|root| world.dht.has(root)));
    assert_eq!(world.dht.state.lock().records[&Root::of(cid(first)).place].len(), SERVERS);
}

#[tokio::test]
async fn a_round_begins_after_the_interval_in_another_dht_and_after_an_import() {
    let world = World::new(1, 0..1);
    world.tables.send_replace([false, true]);
    world.round().await.expect("announced");
    let reasons: [fn(&World); 3] = [
        |world| world.clock.advance(INTERVAL),
        |world| world.tables.send_modify(|tables| *tables = [true, false]),
        |world| world.pins.set_all(&[(cid(0), -1)]).expect("pinned"),
    ];
    for (rounds, reason) in (2..).zip(reasons) {
        let early = tokio::time::timeout(Duration::from_millis(100), world.round()).await;
        assert!(early.is_err(), "no round is due");
        reason(&world);
        world.round().await.expect("announced");
        assert_eq!(world.dht.records(), rounds);
    }
}

#[tokio::test]
async fn roots_wait_until_half_of_their_servers_have_read_them_or_they_are_unpinned() {
    let world = World::new(4, 0..1);
    world.dht.state.lock().deaf = world.dht.servers[..3].iter().map(|(_, id)| *id).collect();
    world.round().await.expect("it ends");
    (1..3).for_each(|root| world.pin(root));
    world.pins.remove(&cid(2)).expect("unpinned");

    world.announcer().announce_waiting().await.expect_err("one of four is too few");
    assert_eq!(world.waiting(), [cid(0), cid(1)].into());

    world.dht.state.lock().deaf.pop_first();
    world.announcer().announce_waiting().await.expect("two of four are enough");
    assert_eq!(world.waiting(), [].into());
}

#[tokio::test]
async fn each_root_has_the_time_of_its_last_announcement() {
    let world = World::new(4, 0..1);
    let (announcer, begun) = (world.announcer(), world.clock.now().wall);
    let of = async |root| announcer.announcement(cid(root)).await.map(|state| (state.at, state.is_queued));
    world.round().await.expect("announced");
    world.clock.advance(Duration::from_secs(60));
    world.pin(1);
    assert_eq!(of(1).await, Ok((None, true)));

    announcer.announce_waiting().await.expect("announced");

    assert_eq!([of(0).await, of(1).await], [begun, world.clock.now().wall].map(|time| Ok((Some(time), false))));
    world.pins.remove(&cid(0)).expect("unpinned");
    assert_eq!(of(0).await, Ok((None, false)));
}

#[tokio::test]
async fn announcing_is_late_while_a_round_takes_too_long_or_nothing_succeeds() {
    let world = World::new(4, 0..1);
    let (announcer, day) = (world.announcer(), 24 * INTERVAL);
    let is_late_after = async |span| {
        world.clock.advance(span);
        announcer.is_late(day).await.expect("read")
    };
    announcer.next_round(day).await.expect("begun");
    assert_eq!([is_late_after(day).await, is_late_after(INTERVAL).await], [false, true]);
    announcer.next_round(day).await.expect("ended");
    assert!(!is_late_after(Duration::ZERO).await);

    world.pin(1);
    world.dht.state.lock().lookups_max = Some(0);
    announcer.announce_waiting().await.expect_err("no answer");
    assert_eq!([is_late_after(STUCK_AFTER / 2).await, is_late_after(STUCK_AFTER).await], [false, true]);
    world.dht.state.lock().lookups_max = None;
    announcer.announce_waiting().await.expect("announced");
    assert!(!is_late_after(Duration::ZERO).await);
}

#[test]
fn pages_contain_each_root_once_in_the_order_of_places() {
    let backlog = World::new(0, 0..100).announcer().backlog;
    let all: Vec<Root> = BTreeSet::from_iter((0..100).map(|root| Root::of(cid(root)))).into_iter().collect();

    assert_eq!(backlog.roots_from(0, 60).expect("read"), all[..60]);
    assert_eq!(backlog.roots_from(all[59].place + 1, 60).expect("read"), all[60..]);
}

#[tokio::test(start_paused = true)]
async fn pauses_double_up_to_a_limit_and_a_new_root_ends_them() {
    let (mut retry, mut pauses) = (Retry::default(), Vec::new());
    for has_news in [false; 9].into_iter().chain([true]) {
        let begun = tokio::time::Instant::now();
        let news = async {
            if !has_news {
                std::future::pending().await
            }
        };
        retry.after(Err("no answer".into()), news).await;
        pauses.push(begun.elapsed().as_secs());
    }
    assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 600, 600, 5]);
}

#[tokio::test]
async fn a_denied_root_is_neither_announced_nor_waits() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("a.deny"), format!("{}\n{}", cid(1), cid(2))).expect("written");
    let denied = Arc::new(Denylists::open(vec![folder.path().into()]).expect("read"));
    let world = World { denied, ..World::new(1, 0..2) };

    world.round().await.expect("announced");
    [2, 3].into_iter().for_each(|number| world.pin(number));

    assert_eq!((world.dht.records(), world.dht.has(0), world.waiting()), (1, true, [cid(3)].into()));
}
