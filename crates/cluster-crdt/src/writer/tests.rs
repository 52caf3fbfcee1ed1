//! Tests of the writer, turn by turn.

use super::*;
use cluster_core::crdt::replica::{Decision, Lead};
use cluster_core::crdt::{Delta, Node, delta};
use cluster_datastore::MemoryStore;
use cluster_testkit::ManualClock;
use cluster_types::Cid;
use cluster_types::store::{DatastoreReadExt, Table};

fn writer(store: &Arc<dyn Datastore>) -> (Writer, mpsc::Sender<Order>, mpsc::UnboundedReceiver<Want>) {
    let (queue, orders) = mpsc::channel(16);
    let (fetch, fetched) = mpsc::unbounded_channel();
    let writer = Writer::open(WriterParts {
        store: Arc::clone(store),
        clock: Arc::new(ManualClock::default()),
        orders,
        changes: broadcast::channel(16).0,
        outbound: Outbound { announce: Arc::default(), fetch },
        grouping: None,
        metrics: Arc::default(),
        compacting: Compacting::load(
            &**store,
            PeerId::random(),
            crate::CrdtConfig::default().compaction(Duration::ZERO),
            Arc::default(),
        )
        .expect("loaded"),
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
    writer.apply(Event::Heads(vec![head]));
    assert_eq!(fetched.try_recv().expect("asked for").cid(), head);

    memory.break_writes(Some(StoreError::Full("test".into())));
    writer.apply(Event::Blocks(vec![(head, block.into())]));
    assert!(writer.step(Event::Local(vec![LocalChange::Put(head, Vec::new())])).is_err());
    memory.break_writes(None);
    writer.settle();

    assert_eq!(fetched.try_recv().expect("asked for again").cid(), head);
    assert!(writer.replica.wants(&head) && writer.replica.heads().is_empty());
}

/// The thread must not spin while the disk is full.
#[test]
fn a_failing_store_is_retried_with_backoff() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, _queue, _fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    writer.apply(Event::Heads(vec![delta::cid_of(b"a head")]));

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
fn changes_that_wait_together_share_one_block_and_one_sync() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, queue, _fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    let (first, answered) = order(LocalChange::Put(delta::cid_of(b"first"), Vec::new()));
    let mut answers = vec![answered];
    for number in 1..10_u8 {
        let (order, answered) = order(LocalChange::Put(delta::cid_of(&[number]), Vec::new()));
        queue.try_send(order).expect("taken");
        answers.push(answered);
    }

    let syncs = memory.syncs();
    writer.turn(Some(first));

    assert!(answers.iter_mut().all(|answered| matches!(answered.try_recv(), Ok(Ok(())))));
    let blocks = memory.page(Table::CrdtBlocks, std::ops::Bound::Unbounded, 99).expect("read");
    assert_eq!((memory.syncs() - syncs, blocks.len()), (1, 1));
}

/// An hour passes after its first reading.
#[derive(Default)]
struct Suspended(ManualClock);

#[async_trait::async_trait]
impl Clock for Suspended {
    fn now(&self) -> cluster_types::Time {
        let now = self.0.now();
        self.0.advance(Duration::from_secs(3_600) - now.mono);
        now
    }

    async fn sleep_until(&self, at: Duration) {
        self.0.sleep_until(at).await;
    }
}

#[test]
fn the_node_of_a_compaction_waits_for_the_next_sync() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, _queue, _fetched) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    writer.apply(Event::Decided(Decision { lead: Lead::Opening, ..Decision::default() }));

    assert!(!writer.step(Event::Compact).expect("opened").iter().any(|effect| matches!(effect, Effect::Announce(_))));
    assert_eq!((memory.unsynced(), writer.unsynced_heads.len()), (1, 1));
    writer.settle();
    assert_eq!((memory.unsynced(), writer.unsynced_heads.len()), (0, 0));
}

#[test]
fn compaction_goes_on_soon_after_a_page_during_which_the_machine_was_suspended() {
    let (mut writer, _queue, _fetched) = writer(&(Arc::new(MemoryStore::new()) as Arc<dyn Datastore>));
    writer.compacting.note_round(Peers::default());
    writer.turn(Some(order(LocalChange::Put(delta::cid_of(b"pin"), Vec::new())).0));
    let opening = Event::Decided(Decision { is_free: true, lead: Lead::Opening, ..Decision::default() });
    writer.apply(opening.clone());
    writer.clock = Arc::new(Suspended::default());

    writer.compact();

    writer.apply(opening);
    assert_eq!(writer.compacts_at(), Some(Duration::from_secs(3_600) + compacting::REST_MAX));
}

const LONG: Grouping = Grouping { size: 3, age: Duration::from_secs(3_600) };

fn order(change: LocalChange) -> (Order, oneshot::Receiver<Result<(), ConsensusError>>) {
    let (answer, answered) = oneshot::channel();
    (Order::Change(change, answer), answered)
}

/// Changes of other peers are merged at once. Otherwise peers that send one block at a time could deliver only one
/// block per group.
#[test]
fn an_open_group_delays_only_its_own_changes() {
    let store: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let (mut writer, queue, mut fetched) = writer(&store);
    writer.grouping = Some(LONG);
    let head = delta::cid_of(b"a head");

    queue.try_send(Order::Event(Event::Heads(vec![head]))).expect("taken");
    writer.turn(Some(order(LocalChange::Put(head, Vec::new())).0));

    assert_eq!(fetched.try_recv().expect("asked for").cid(), head);
    assert!(writer.replica.heads().is_empty(), "the group is open");
}

/// Otherwise a client that pins sequentially could add only one pin per group.
#[test]
fn changes_are_acknowledged_while_their_group_is_open_and_survive_a_crash() {
    let memory = Arc::new(MemoryStore::new());
    let (mut first, ..) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    first.grouping = Some(LONG);
    let (one, two) = (delta::cid_of(b"one"), delta::cid_of(b"two"));
    for change in [LocalChange::Put(one, vec![1]), LocalChange::Put(two, vec![2])] {
        let (order, mut answered) = order(change);
        first.turn(Some(order));
        assert!(matches!(answered.try_recv(), Ok(Ok(()))));
    }
    assert!(first.replica.heads().is_empty(), "the group is open");
    let store: Arc<dyn Datastore> = Arc::new(memory.crash());

    let (mut again, ..) = writer(&store);
    again.grouping = Some(LONG);
    let (last, _) = order(LocalChange::Remove(one));
    again.turn(Some(last));

    assert_eq!(again.replica.heads().len(), 1, "it was the third");
    let left = store.page(Table::CrdtElements, std::ops::Bound::Unbounded, 9).expect("read");
    assert_eq!(left.into_iter().map(|(key, _)| key.to_vec()).collect::<Vec<_>>(), [two.sort_key()]);
    assert!(Promised::load(&*store).expect("read").1.is_empty(), "nothing is left to be done");
}

#[test]
fn acknowledged_changes_survive_a_store_failure_when_the_group_closes() {
    let memory = Arc::new(MemoryStore::new());
    let (mut writer, ..) = writer(&(Arc::clone(&memory) as Arc<dyn Datastore>));
    writer.grouping = Some(LONG);
    writer.turn(Some(order(LocalChange::Put(delta::cid_of(b"one"), vec![1])).0));

    memory.break_writes(Some(StoreError::Full("test".into())));
    let (closer, mut closed) = oneshot::channel();
    writer.turn(Some(Order::Close(closer)));
    assert!(matches!(closed.try_recv(), Ok(Err(_))));
    let (refused, mut answered) = order(LocalChange::Put(delta::cid_of(b"two"), vec![2]));
    writer.turn(Some(refused));
    assert!(matches!(answered.try_recv(), Ok(Err(_))));
    memory.break_writes(None);

    let (closer, mut closed) = oneshot::channel();
    writer.turn(Some(Order::Close(closer)));
    assert!(matches!(closed.try_recv(), Ok(Ok(()))));
    let left = writer.store.page(Table::CrdtElements, std::ops::Bound::Unbounded, 9).expect("read");
    assert_eq!(left.len(), 1, "the one that was acknowledged");
}

#[test]
fn a_dirty_store_is_checked_at_startup_and_marked_clean_when_complete() {
    let whole: Arc<dyn Datastore> = Arc::new(MemoryStore::new());
    let cid: Cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".parse().expect("a CID");
    let (mut first, _queue, _fetched) = writer(&whole);
    first.step(Event::Local(vec![LocalChange::Put(cid, Vec::new())])).expect("pinned");
    graph::mark(&*whole, true).expect("marked");

    let (mut again, _queue, mut fetched) = writer(&whole);
    again.repair_if_dirty();

    assert!(!graph::is_dirty(&*whole).expect("read"), "nothing is missing");
    assert!(fetched.try_recv().is_err(), "and nothing is asked for");

    // A row of the index is lost: the block of the head is missing.
    let head = *again.replica.heads().keys().next().expect("a head");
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
