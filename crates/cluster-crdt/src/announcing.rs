//! Announces heads to the other peers. When the network is slow, only the newest heads are announced, since the others
//! are below them.

use bytes::Bytes;
use cluster_component::ports::{Clock, PubSub, Topic, in_time, sleep};
use cluster_core::crdt::delta::encode_heads;
use cluster_types::Cid;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// If there are no new heads for this long, the last ones are announced once more. A peer that was too slow may have
/// missed the end of a burst, and would otherwise learn of it from one of the next regular announcements, minutes
/// later.
const ONCE_MORE: Duration = Duration::from_secs(5);

/// The least time between two announcements. A busy peer makes new heads hundreds of times a second, and signing and
/// spreading an announcement of each costs every peer more than it gains.
const APART: Duration = Duration::from_millis(5);

/// The wait before heads that the network refused are announced again.
const AGAIN: Duration = Duration::from_secs(1);

/// The heads that are to be announced.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    waiting: Mutex<Vec<Cid>>,
    came: Notify,
    /// Whether there were new heads a moment ago, which others may still be fetching.
    fresh: AtomicBool,
}

impl Announcements {
    /// Adds heads. Of those that wait already, only the ones that are still heads are kept.
    pub(crate) fn add(&self, heads: Vec<Cid>, is_head: impl Fn(&Cid) -> bool) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|head| is_head(head) && !heads.contains(head));
        waiting.extend(heads);
        self.fresh.store(true, Ordering::Relaxed);
        self.came.notify_one();
    }

    /// Whether there were new heads within the last seconds.
    pub(crate) fn are_fresh(&self) -> bool {
        self.fresh.load(Ordering::Relaxed)
    }

    async fn next(&self) -> Vec<Cid> {
        loop {
            let heads = std::mem::take(&mut *self.waiting.lock());
            if !heads.is_empty() {
                return heads;
            }
            self.came.notified().await;
        }
    }

    /// Announces heads as they are added.
    pub(crate) async fn keep_publishing(self: Arc<Self>, pubsub: Arc<dyn PubSub>, topic: Topic, clock: Arc<dyn Clock>) {
        let mut last = Vec::new();
        loop {
            let span = (!last.is_empty()).then_some(ONCE_MORE);
            let new = in_time(&*clock, span, self.next()).await;
            let (heads, is_new) = new.map_or_else(|| (std::mem::take(&mut last), false), |new| (new, true));
            match pubsub.publish(&topic, Bytes::from(encode_heads(&heads))).await {
                Ok(()) if is_new => {
                    last = heads;
                    sleep(&*clock, APART).await;
                }
                Ok(()) => self.fresh.store(false, Ordering::Relaxed),
                Err(error) => {
                    tracing::debug!(%error, "cannot announce heads; retrying");
                    self.add(heads, |_| true);
                    sleep(&*clock, AGAIN).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use cluster_component::errors::NetError;
    use cluster_component::ports::{Accepts, Message};
    use cluster_core::crdt::delta::{cid_of, decode_heads};
    use cluster_testkit::ManualClock;
    use futures::FutureExt;
    use futures::stream::BoxStream;
    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
    use tokio::sync::oneshot;

    type Said = (Vec<Cid>, oneshot::Sender<Result<(), NetError>>);

    /// A network that accepts a message when the test says so.
    struct Slow(UnboundedSender<Said>);

    #[async_trait]
    impl PubSub for Slow {
        async fn publish(&self, _: &Topic, data: Bytes) -> Result<(), NetError> {
            let (taken, done) = oneshot::channel();
            self.0.send((decode_heads(&data).expect("heads"), taken)).expect("noted");
            done.await.expect("answered")
        }

        fn subscribe(&self, _: &Topic, _: Accepts) -> BoxStream<'static, Message> {
            unreachable!("these tests do not subscribe")
        }
    }

    fn head(number: u32) -> Cid {
        cid_of(&number.to_be_bytes())
    }

    struct World {
        announcements: Arc<Announcements>,
        clock: Arc<ManualClock>,
        said: UnboundedReceiver<Said>,
        _task: tokio::task::JoinHandle<()>,
    }

    impl World {
        fn new() -> Self {
            let (announcements, clock) = (Arc::new(Announcements::default()), Arc::new(ManualClock::default()));
            let (note, said) = unbounded_channel();
            let clocked = Arc::clone(&clock) as Arc<dyn Clock>;
            let publishing =
                Arc::clone(&announcements).keep_publishing(Arc::new(Slow(note)), Topic("t".into()), clocked);
            Self { announcements, clock, said, _task: tokio::spawn(publishing) }
        }

        /// Returns the next heads that are announced, and answers the announcement with this result.
        async fn next(&mut self, taken: Result<(), NetError>) -> Vec<Cid> {
            let (heads, answer) = self.said.recv().await.expect("said");
            answer.send(taken).expect("waited for");
            heads
        }

        /// Lets the task run until it waits, and then moves the clock on.
        async fn pass(&self, span: Duration) {
            cluster_testkit::until_idle().await;
            self.clock.advance(span);
        }
    }

    /// A slow network must not lose the end of a burst, or other peers lack pins until the next regular announcement.
    #[tokio::test]
    async fn the_newest_head_is_announced_however_slow_the_network_is() {
        let mut world = World::new();
        world.announcements.add(vec![head(0)], |_| true);
        let (first, taken) = world.said.recv().await.expect("said");
        assert_eq!(first, [head(0)]);

        for number in 1..=10_000 {
            world.announcements.add(vec![head(number)], |_| false);
        }
        taken.send(Ok(())).expect("waited for");
        world.pass(Duration::ZERO).await;
        assert!(world.said.recv().now_or_never().is_none(), "announcements keep their distance");
        world.pass(APART).await;
        assert_eq!(world.next(Ok(())).await, [head(10_000)]);
    }

    #[tokio::test]
    async fn the_last_heads_are_announced_twice_and_failed_announcements_are_retried() {
        let mut world = World::new();
        world.announcements.add(vec![head(1), head(2)], |_| true);
        assert_eq!(world.next(Err(NetError::Closed("full".into()))).await, [head(1), head(2)]);
        world.pass(Duration::ZERO).await;
        world.announcements.add(vec![head(3)], |other| *other == head(2));
        world.pass(AGAIN).await;
        assert_eq!(world.next(Ok(())).await, [head(2), head(3)]);

        world.pass(APART).await;
        world.pass(ONCE_MORE).await;
        assert_eq!(world.next(Ok(())).await, [head(2), head(3)]);
        world.pass(ONCE_MORE).await;
        world.pass(ONCE_MORE).await;
        assert!(world.said.recv().now_or_never().is_none(), "twice is enough");
        assert!(!world.announcements.are_fresh(), "everybody has had time to fetch them");
    }
}
