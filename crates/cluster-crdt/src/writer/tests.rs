//! Tests of the writer, turn by turn.

use super::*;
use cluster_core::crdt::bridge::delta::{self, Delta, Node};
use cluster_core::crdt::keys::PREFIX_PROMISED;
use cluster_core::crdt::set::Row;
use cluster_datastore::MemoryStore;
use cluster_peer::state::replicastate::ReplicaState;
use cluster_testkit::ManualClock;
use cluster_types::store::{Batch, Table};
use cluster_types::{Edit, Owner, PeerId, Pin, Timestamp};

fn writer(store: &Arc<dyn Datastore>) -> (Writer, mpsc::Sender<Order>, mpsc::UnboundedReceiver<Want>) {
    let (queue, orders) = mpsc::channel(16);
    let (fetch, fetched) = mpsc::unbounded_channel();
    let writer = Writer::open(WriterParts {
        store: Arc::clone(store),
        clock: Arc::new(ManualClock::default()),
        orders,
        changes: broadcast::channel(16).0,
        outbound: Outbound {
            progress: Arc::default(),
            heads: Arc::default(),
            calls: mpsc::unbounded_channel().0,
            fetch,
        },
        state: Arc::new(ReplicaState::new(Arc::clone(store))),
        metrics: Arc::default(),
        settings: Settings::default(),
        entropy: Arc::new(cluster_testkit::Chance::new(u64::from_be_bytes(
            *PeerId::random().to_bytes().last_chunk().expect("long enough"),
        ))),
        shared: Arc::default(),
    });
    (writer.expect("opened"), queue, fetched)
}

/// Otherwise everything below a block that arrives while the disk is full would be missing until a restart.
#[test]
fn blocks_received_during_a_store_failure_are_requested_again() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, _queue, mut fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    let block = Node { delta: Delta { priority: 1, ..Delta::default() }, links: Vec::new() }.encode();
    let head = delta::cid_of(&block);
    writer.apply(heads(vec![head]));
    assert_eq!(fetched.try_recv().expect("asked for").cid(), head);

    memory.break_writes(Some(StoreError::Full("test".into())));
    writer.apply(Event::Blocks(vec![(head, block.into())]));
    assert!(writer.step(Event::Local(vec![put(head)])).is_err());
    memory.break_writes(None);
    writer.settle();

    assert_eq!(fetched.try_recv().expect("asked for again").cid(), head);
    assert!(writer.replica.walks().is_walking() && writer.replica.walks().heads().is_empty());
}

/// A crash can take such a change, and the follower would keep it for ever.
#[test]
fn a_follower_gets_no_change_whose_sync_has_failed() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, _queue, _fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    let answers = |writer: &mut Writer, wants_durable| {
        let mut request = Request::default();
        request.wants_durable = wants_durable;
        writer.answer(Space::Pins, request).is_ok()
    };
    memory.break_syncs(Some(StoreError::Io("test".into())));
    assert!(writer.step(Event::Local(vec![put(delta::cid_of(b"pin"))])).is_err());

    assert_eq!([true, false].map(|is_follower| answers(&mut writer, is_follower)), [false, true]);

    memory.break_syncs(None);
    writer.settle();
    assert!(answers(&mut writer, true));
}

/// The thread must not spin while the disk is full.
#[test]
fn a_failing_store_is_retried_with_backoff() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, _queue, _fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    writer.apply(heads(vec![delta::cid_of(b"a head")]));

    memory.break_syncs(Some(StoreError::Full("test".into())));
    for wait in [RETRY_MIN, RETRY_MIN * 2, RETRY_MIN * 4] {
        writer.settle();
        assert_eq!(writer.settles_at(), Some(wait));
    }
    memory.break_syncs(None);
    writer.settle();

    assert_eq!(writer.settles_at(), None);
}

#[test]
fn changes_that_wait_together_share_one_update_and_one_sync() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, queue, _fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    let (first, answered) = order(put(delta::cid_of(b"first")));
    let mut answers = vec![answered];
    for number in 1..10_u8 {
        let (order, answered) = order(put(delta::cid_of(&[number])));
        queue.try_send(order).expect("taken");
        answers.push(answered);
    }

    let syncs = memory.syncs();
    writer.turn(Some(first));

    assert!(answers.iter_mut().all(|answered| matches!(answered.try_recv(), Ok(Ok(_)))));
    assert_eq!((memory.syncs() - syncs, writer.shared.history.lock().entries), (1, 1 + 10));
}

/// Its time of day is an hour later than that of the other clock.
struct Resumed(Arc<dyn Clock>);

#[async_trait::async_trait]
impl Clock for Resumed {
    fn now(&self) -> Time {
        Time { wall: self.0.now().wall.saturating_add(Duration::from_secs(3_600)), ..self.0.now() }
    }

    async fn sleep_until(&self, at: Duration) {
        self.0.sleep_until(at).await;
    }
}

#[test]
fn a_failed_write_and_a_jump_of_the_clock_each_bring_a_new_author() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, ..) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    let author = |writer: &mut Writer| {
        writer.step(Event::Local(vec![put(delta::cid_of(b"pin"))])).ok()?;
        let (_, row) = writer.store.last(Table::CrdtPins).ok()??;
        Row::decode(&row).map(|_| row.slice(..16))
    };
    let first = author(&mut writer);
    assert_eq!(author(&mut writer), first);
    memory.break_writes(Some(StoreError::Full("test".into())));
    assert_eq!(author(&mut writer), None);
    assert!(writer.answer(Space::Pins, Request::default()).is_ok(), "others can still fetch");
    memory.break_writes(None);
    let second = author(&mut writer);
    writer.clock = Arc::new(Resumed(Arc::clone(&writer.clock)));
    assert_eq!(std::collections::BTreeSet::from([None, first, second, author(&mut writer)]).len(), 4);
}

#[test]
fn a_replica_that_lacks_rows_stops_for_good() {
    let (store, cid, mut batch) =
        (Arc::new(MemoryStore::new()) as Arc<dyn Datastore>, delta::cid_of(b"pin"), Batch::new());
    let (mut writer, ..) = writer(&store);
    writer.step(Event::Local(vec![put(cid)])).expect("pinned");
    batch.delete(Table::CrdtPins, cid.sort_key());
    store.write(batch).expect("lost");
    writer.turn(Some(Order::event(heads(Vec::new()))));
    assert!(writer.shared.halted.borrow().is_some() && writer.step(Event::Local(vec![put(cid)])).is_err());
    assert_eq!(Halt::check(&*store), Err(Halt::Damaged.into()));
}

fn put(cid: Cid) -> Edit {
    Edit::Request(Owner::SHARED, Pin::new(cid, Default::default()))
}

fn heads(heads: Vec<Cid>) -> Event {
    Event::Heads(PeerId::random(), heads)
}

fn order(change: Edit) -> (Order, oneshot::Receiver<Result<Vec<Verdict>, ConsensusError>>) {
    let (answer, answered) = oneshot::channel();
    (Order::Decide(vec![Decision::unconditional(vec![change])], answer), answered)
}

/// A store in which an earlier build has acknowledged two pins, and then the unpin of the first.
fn with_open_batch(first: Cid, second: Cid) -> Arc<MemoryStore> {
    let memory = Arc::new(MemoryStore::new());
    let pinned = |cid| (cid, [vec![1], Pin::new(cid, Default::default()).to_proto()].concat());
    let mut batch = Batch::new();
    for (number, (cid, row)) in (0_u64..).zip([pinned(first), pinned(second), (first, vec![0])]) {
        batch.put(Table::CrdtMeta, [PREFIX_PROMISED, &number.to_be_bytes(), &cid.to_bytes()].concat(), row);
    }
    memory.write(batch).and_then(|()| memory.sync()).expect("written");
    memory
}

fn pinned(writer: &Writer) -> Vec<Cid> {
    writer.state.page(None, 9).expect("read").into_iter().map(|pin| pin.cid).collect()
}

#[test]
fn the_open_batch_of_an_earlier_build_is_merged_once_at_the_start() {
    let [first, second] = [b"1", b"2"].map(|data| delta::cid_of(data));
    let store: Arc<dyn Datastore> = with_open_batch(first, second);

    let (mut started, ..) = writer(&store);
    assert_eq!(pinned(&started), [second]);

    started.turn(Some(order(Edit::Unpin(second)).0));
    assert_eq!(pinned(&writer(&store).0), []);
}

fn made_at(secs: i64) -> Pin {
    Pin { timestamp: Timestamp::from_unix(secs, 0), ..Pin::new(delta::cid_of(b"1"), Default::default()) }
}

fn after_open_batch(stored: Pin, batched: &Pin) -> Pin {
    let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    writer(&store).0.turn(Some(order(Edit::Request(Owner::SHARED, stored)).0));
    let mut batch = Batch::new();
    let key = [PREFIX_PROMISED, &[0; 8], &batched.cid.to_bytes()].concat();
    batch.put(Table::CrdtMeta, key, [vec![1], batched.to_proto()].concat());
    store.write(batch).expect("written");
    writer(&store).0.state.get(&batched.cid).expect("read").expect("pinned")
}

#[test]
fn a_request_in_an_open_batch_shortens_only_the_life_of_an_earlier_one() {
    let mut batched = made_at(20);
    batched.options.expire_at = Timestamp::from_unix(100, 0);
    let expires = |stored_at| !after_open_batch(made_at(stored_at), &batched).options.expire_at.is_zero();

    assert_eq!([10, 30].map(expires), [true, false]);
}

#[test]
fn a_request_in_an_open_batch_gives_a_later_one_the_peers_for_its_copies() {
    let [holder, second, third] = [(); 3].map(|()| cluster_types::PeerId::random());
    let with = |secs, copies, allocations| {
        let mut pin = Pin { allocations, ..made_at(secs) };
        pin.options.replication_factor_min = copies;
        pin.options.replication_factor_max = copies;
        pin
    };
    let peers = |batched| after_open_batch(with(30, 1, vec![holder]), &batched).allocations;

    assert_eq!(peers(with(20, 2, vec![second, third])), [holder, second]);
    assert_eq!(peers(with(20, -1, Vec::new())), []);
}

#[test]
fn an_open_batch_outlives_a_full_disk_and_comes_before_later_changes() {
    let [first, second] = [b"1", b"2"].map(|data| delta::cid_of(data));
    let memory = with_open_batch(first, second);
    memory.break_writes(Some(StoreError::Full("test".into())));
    let (mut writer, ..) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    let (refused, mut answered) = order(Edit::Unpin(second));
    writer.turn(Some(refused));
    assert!(matches!(answered.try_recv(), Ok(Err(_))));
    memory.break_writes(None);

    writer.turn(Some(order(put(first)).0));

    assert_eq!(pinned(&writer).len(), 2);
}

#[test]
fn a_dirty_store_is_checked_at_startup_and_marked_clean_when_complete() {
    let whole: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let block = Node { delta: Delta { priority: 1, ..Delta::default() }, links: Vec::new() }.encode();
    let head = delta::cid_of(&block);
    let (mut first, _queue, _fetched) = writer(&whole);
    first.apply(heads(vec![head]));
    first.apply(Event::Blocks(vec![(head, block.into())]));
    graph::mark(&*whole, true).expect("marked");

    let (mut again, _queue, mut fetched) = writer(&whole);
    again.repair_if_dirty();

    assert!(!graph::is_dirty(&*whole).expect("read"), "nothing is missing");
    assert!(fetched.try_recv().is_err(), "and nothing is asked for");

    // A row of the index is lost: the block of the head is missing.
    let mut batch = Batch::new();
    batch.delete(Table::CrdtIndex, head.hash().to_bytes());
    whole.write(batch).expect("lost");
    graph::mark(&*whole, true).expect("marked");
    let (mut damaged, _queue, mut fetched) = writer(&whole);
    damaged.repair_if_dirty();

    assert!(graph::is_dirty(&*whole).expect("read"), "it stays marked while a block is missing");
    let asked = fetched.try_recv().expect("asked for");
    assert_eq!(asked.cid(), head);
}
