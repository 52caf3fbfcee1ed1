//! Publishes the announcements of one topic. When the network is slow, only the newest one is published, since it
//! includes the others.

use bytes::Bytes;
use cluster_component::ports::{Clock, PubSub, Topic, in_time, sleep};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// If there is no news for this long, the last one is announced once more. A peer that was too slow may have
/// missed the end of a burst, and would otherwise learn of it from one of the next regular announcements, minutes
/// later.
const ONCE_MORE: Duration = Duration::from_secs(5);

/// The least time between two announcements. A busy peer has news hundreds of times a second, and signing and
/// spreading an announcement of each costs every peer more than it gains.
const APART: Duration = Duration::from_millis(5);

/// The wait before an announcement that the network refused is retried.
const AGAIN: Duration = Duration::from_secs(1);

/// What is to be announced.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    waiting: Mutex<Option<Bytes>>,
    came: Notify,
    /// Whether there was news a moment ago, which others may still be fetching.
    fresh: AtomicBool,
}

impl Announcements {
    /// Replaces the announcement that waits.
    pub(crate) fn set(&self, message: Bytes, is_news: bool) {
        *self.waiting.lock() = Some(message);
        self.fresh.fetch_or(is_news, Ordering::Relaxed);
        self.came.notify_one();
    }

    /// Whether there was news within the last seconds.
    pub(crate) fn are_fresh(&self) -> bool {
        self.fresh.load(Ordering::Relaxed)
    }

    async fn next(&self) -> Bytes {
        loop {
            if let Some(message) = self.waiting.lock().take() {
                return message;
            }
            self.came.notified().await;
        }
    }

    /// Publishes announcements as they are set.
    pub(crate) async fn keep_publishing(self: Arc<Self>, pubsub: Arc<dyn PubSub>, topic: Topic, clock: Arc<dyn Clock>) {
        let mut last = Bytes::new();
        loop {
            match in_time(&*clock, self.are_fresh().then_some(ONCE_MORE), self.next()).await {
                Some(new) => last = new,
                None => self.fresh.store(false, Ordering::Relaxed),
            }
            let published = pubsub.publish(&topic, last.clone()).await;
            if let Err(error) = &published {
                tracing::debug!(%error, "cannot announce changes of the pinset; retrying");
                self.waiting.lock().get_or_insert_with(|| last.clone());
            }
            sleep(&*clock, if published.is_ok() { APART } else { AGAIN }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use cluster_component::errors::NetError;
    use cluster_component::ports::{Accepts, Message};
    use cluster_testkit::ManualClock;
    use futures::FutureExt;
    use futures::stream::BoxStream;
    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
    use tokio::sync::oneshot;

    type Said = (Bytes, oneshot::Sender<Result<(), NetError>>);

    /// A network that accepts a message when the test says so.
    struct Slow(UnboundedSender<Said>);

    #[async_trait]
    impl PubSub for Slow {
        async fn publish(&self, _: &Topic, data: Bytes) -> Result<(), NetError> {
            let (taken, done) = oneshot::channel();
            self.0.send((data, taken)).expect("noted");
            done.await.expect("answered")
        }

        fn subscribe(&self, _: &Topic, _: Accepts) -> BoxStream<'static, Message> {
            unreachable!("these tests do not subscribe")
        }
    }

    fn news(number: u32) -> Bytes {
        number.to_string().into()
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

        /// Returns the next announcement, and answers it with this result.
        async fn next(&mut self, taken: Result<(), NetError>) -> Bytes {
            let (message, answer) = self.said.recv().await.expect("said");
            answer.send(taken).expect("waited for");
            message
        }

        /// Lets the task run until it waits, and then moves the clock on.
        async fn pass(&self, span: Duration) {
            cluster_testkit::until_idle().await;
            self.clock.advance(span);
        }
    }

    /// A slow network must not lose the end of a burst, or other peers lack pins until the next regular announcement.
    #[tokio::test]
    async fn the_latest_news_is_announced_however_slow_the_network_is() {
        let mut world = World::new();
        world.announcements.set(news(0), true);
        let (first, taken) = world.said.recv().await.expect("said");
        assert_eq!(first, news(0));

        for number in 1..=10_000 {
            world.announcements.set(news(number), true);
        }
        taken.send(Ok(())).expect("waited for");
        world.pass(Duration::ZERO).await;
        assert!(world.said.recv().now_or_never().is_none(), "announcements keep their distance");
        world.pass(APART).await;
        assert_eq!(world.next(Ok(())).await, news(10_000));
    }

    #[tokio::test]
    async fn the_latest_news_is_announced_twice_and_failed_announcements_are_retried() {
        let mut world = World::new();
        world.announcements.set(news(1), true);
        assert_eq!(world.next(Err(NetError::Closed("full".into()))).await, news(1));
        world.pass(Duration::ZERO).await;
        world.announcements.set(news(3), true);
        world.pass(AGAIN).await;
        assert_eq!(world.next(Ok(())).await, news(3));

        world.pass(APART).await;
        world.pass(ONCE_MORE).await;
        assert_eq!(world.next(Ok(())).await, news(3));
        world.pass(ONCE_MORE).await;
        world.pass(ONCE_MORE).await;
        assert!(world.said.recv().now_or_never().is_none(), "twice is enough");
        assert!(!world.announcements.are_fresh(), "everybody has had time to fetch them");
    }
}
