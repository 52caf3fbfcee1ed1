//! Delivers events in order and at least once. Each receiver is a reader of the feed with a stored cursor, so a slow
//! one delays nothing else.

use crate::config::{Checked, WebhooksConfig};
use crate::receiver::Receiver;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::burst::Burst;
use cluster_component::component::Component;
use cluster_component::config::Live;
use cluster_component::errors::{ClusterError, StartError};
use cluster_component::metrics::Metrics;
use cluster_component::ports::{Clock, Entropy, sleep};
use cluster_component::rpc::{Cluster, Rpc, RpcErrorKind, Target};
use cluster_component::tasks::TaskScope;
use cluster_component::worker::{WorkerRecord, Workers};
use cluster_types::event::{Cursor, EventKind, FeedRequest, UserEvent};
use cluster_types::store::{Batch, Datastore, Table};
use futures::TryStreamExt;
use futures::future::join_all;
use ring::digest::{SHA256, digest};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The pause after the first failed attempt, which doubles up to the longest one. Up to a quarter is added at random.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// The pause after the feed or the datastore has failed.
const REOPENED_AFTER: Duration = Duration::from_secs(10);

/// What [`Webhooks`] needs.
#[derive(Clone)]
#[allow(missing_debug_implementations)] // A clock has no `Debug`.
pub struct Parts {
    /// Reads the feed.
    pub rpc: Rpc,
    /// Keeps the cursors.
    pub store: Arc<dyn Datastore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Counts deliveries.
    pub metrics: Arc<Metrics>,
    /// Varies the pauses, so that the peers of a cluster do not retry together.
    pub entropy: Arc<dyn Entropy>,
}

/// The component that sends webhooks.
#[allow(missing_debug_implementations)] // It holds secrets.
pub struct Webhooks {
    config: Live<WebhooksConfig>,
    parts: Parts,
}

struct Delivery {
    parts: Parts,
    receiver: Receiver,
    kinds: Vec<EventKind>,
    retry_for: Duration,
    /// The key of the cursor in the table `Peer`: `webhook`, and the hash of the URL.
    row: Vec<u8>,
    warnings: Burst,
    record: WorkerRecord,
}

impl Webhooks {
    /// Creates the component. It sends nothing until it is started.
    #[must_use]
    pub fn new(config: impl Into<Live<WebhooksConfig>>, parts: Parts) -> Self {
        Self { config: config.into(), parts }
    }

    async fn deliveries(&self, config: &WebhooksConfig, workers: &Workers) -> Vec<Delivery> {
        let mut all = Vec::new();
        // The start has checked the peer's own section, and invalid settings are not applied.
        for Checked { url, keys, kinds } in config.checked().unwrap_or_default() {
            let delivery = Delivery {
                row: [b"webhook", digest(&SHA256, url.to_string().as_bytes()).as_ref()].concat(),
                receiver: Receiver::new(url, &keys, config.timeout.get()),
                parts: self.parts.clone(),
                retry_for: config.retry_for.get(),
                kinds,
                warnings: Burst::default(),
                record: workers.add(&worker_name(all.len()), &self.parts.clock),
            };
            // Before the APIs start, so that a new webhook misses none of their changes. `run` retries and logs errors.
            let _retried = delivery.cursor().await;
            all.push(delivery);
        }
        all
    }
}

fn worker_name(position: usize) -> String {
    format!("webhook-{}", position + 1)
}

#[async_trait]
impl Component for Webhooks {
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError> {
        let mut config = self.config.get();
        config.checked().map_err(|error| StartError { component: "webhooks", reason: error.message })?;
        let workers = tasks.workers().clone();
        let mut deliveries = self.deliveries(&config, &workers).await;
        tasks.spawn_until_stopped("webhooks", async move {
            loop {
                let count = deliveries.len();
                // Order: a receiver that was removed gets nothing more. The others continue at their cursors.
                tokio::select! {
                    biased;
                    () = self.config.differs_from(&config) => {}
                    _ = join_all(deliveries.into_iter().map(Delivery::run)), if count > 0 => {}
                }
                (0..count).for_each(|position| workers.remove(&worker_name(position)));
                config = self.config.get();
                deliveries = self.deliveries(&config, &workers).await;
            }
        });
        Ok(())
    }

    async fn shutdown(&self) {}
}

impl Delivery {
    async fn run(self) {
        loop {
            let ended = match self.follow().await {
                Err(ClusterError::Rpc(error)) if error.kind == RpcErrorKind::NotFound => self.skip_removed().await,
                ended => ended,
            };
            if let Err(error) = ended {
                self.warn(format_args!("cannot read the change feed, retrying: {error}"));
                self.record.failed(&error);
                sleep(&*self.parts.clock, REOPENED_AFTER).await;
            }
        }
    }

    async fn follow(&self) -> Result<(), ClusterError> {
        let mut cursor = self.cursor().await?;
        let request = FeedRequest { cursor: Some(cursor), kinds: self.kinds.clone(), ..FeedRequest::default() };
        let mut pages = self.parts.rpc.stream::<Cluster::Changes>(Target::Local, request);
        while let Some(page) = pages.try_next().await? {
            for event in page {
                if event.kind != EventKind::Heartbeat {
                    self.deliver(&event).await;
                }
                if event.cursor != cursor {
                    cursor = self.store(event.cursor)?;
                }
            }
        }
        Err(ClusterError::Shutdown)
    }

    /// Returns when the event is accepted, or too old for another attempt. It never returns if the receiver is gone: the
    /// cursor stays before the event, for the next start.
    async fn deliver(&self, event: &UserEvent) {
        let Parts { clock, metrics, entropy, .. } = &self.parts;
        let mut backoff = BACKOFF;
        while let Err(failure) = self.receiver.post(event, &**clock).await {
            metrics.webhook_errors.inc();
            self.record.failed(&failure.reason);
            if failure.is_gone {
                let advice = "remove it from notifications.webhooks, or restart the peer to continue";
                tracing::error!("webhook at {}: stopped, because it answered 410 Gone: {advice}", self.receiver.host());
                self.record.stopped();
                return std::future::pending().await;
            }
            let left = event.timestamp.saturating_add(self.retry_for).saturating_since(clock.now().wall);
            if left.is_zero() {
                self.warn(format_args!(
                    "skipping event {}, which is older than retry_for: {}",
                    event.id, failure.reason
                ));
                return metrics.webhooks_skipped.inc();
            }
            backoff.raise_to(failure.retry_after);
            let pause = backoff.next_pause();
            self.warn(format_args!("cannot deliver event {}, retrying in {pause:?}: {}", event.id, failure.reason));
            sleep(&**clock, (pause + pause / 4_000 * (entropy.next_u64() % 1_000) as u32).min(left)).await;
        }
        metrics.webhooks_delivered.inc();
        self.record.succeeded();
    }

    /// Continues with the oldest event that the feed still has.
    async fn skip_removed(&self) -> Result<(), ClusterError> {
        let before = self.cursor().await?;
        let skipped = self.store(self.cursor_before(u64::MAX).await?)?.events.saturating_sub(before.events);
        self.parts.metrics.webhooks_skipped.inc_by(skipped);
        self.warn(format_args!("skipping {skipped} events that the feed has removed: raise cluster.feed_events"));
        Ok(())
    }

    /// The stored cursor. A new receiver begins at the end of the feed.
    async fn cursor(&self) -> Result<Cursor, ClusterError> {
        match self.parts.store.get(Table::Peer, &self.row)?.and_then(|row| str::from_utf8(&row).ok()?.parse().ok()) {
            Some(cursor) => Ok(cursor),
            None => self.store(self.cursor_before(0).await?),
        }
    }

    async fn cursor_before(&self, last: u64) -> Result<Cursor, ClusterError> {
        let request = FeedRequest { last, kinds: vec![EventKind::Heartbeat], ..FeedRequest::default() };
        let first = self.parts.rpc.stream::<Cluster::Changes>(Target::Local, request).try_next().await?;
        first.iter().flatten().next().map(|heartbeat| heartbeat.cursor).ok_or(ClusterError::Shutdown)
    }

    /// This needs no sync: if the write is lost, some events are sent again.
    fn store(&self, cursor: Cursor) -> Result<Cursor, ClusterError> {
        let mut batch = Batch::new();
        batch.put(Table::Peer, self.row.clone(), cursor.to_string());
        self.parts.store.write(batch)?;
        Ok(cursor)
    }

    fn warn(&self, message: fmt::Arguments<'_>) {
        let write = |line: fmt::Arguments<'_>| tracing::warn!("{line}");
        self.warnings.log(
            self.parts.clock.now(),
            write,
            format_args!("webhook at {}: {message}", self.receiver.host()),
        );
    }
}
