//! The tasks around the compaction of the history: they exchange reports with the other peers, and give space back to
//! the disk. The writer does the work itself (`writer/compacting.rs`).

use crate::writer::{Order, Orders};
use bytes::Bytes;
use cluster_component::ports::{Clock, PubSub, Topic, sleep};
use cluster_component::tasks::TaskScope;
use cluster_core::crdt::agreement::{Peers, REPORTS, Report};
use cluster_types::HistoryInfo;
use cluster_types::store::{Datastore, Table};
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The tables from which a compaction removes most rows.
const EMPTIED: [Table; 4] = [Table::CrdtBlocks, Table::CrdtIndex, Table::CrdtNodes, Table::CrdtTombs];

/// What the writer says about compaction.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// For the other peers. Each value that is sent is published.
    pub(crate) report: watch::Sender<Report>,
    /// For the operator.
    pub(crate) info: Mutex<HistoryInfo>,
    /// Notified when a compaction has ended.
    pub(crate) compacted: Notify,
}

/// What the tasks need.
pub(crate) struct Tasks {
    pub(crate) shared: Arc<Shared>,
    pub(crate) store: Arc<dyn Datastore>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) pubsub: Arc<dyn PubSub>,
    pub(crate) topic: Topic,
    pub(crate) orders: Orders,
    /// How long a report is valid.
    pub(crate) patience: Duration,
}

impl Tasks {
    /// `peers` returns what is known about the other peers at that moment.
    pub(crate) fn start(self, peers: impl Fn() -> Peers + Send + 'static, tasks: &TaskScope) {
        let Self { shared, store, clock, pubsub, topic, orders, patience } = self;
        // Untrusted peers report too, which shows that they compact. If the queue is full, the next report or round
        // will do.
        let (mut messages, inbound) = (pubsub.subscribe(&topic, Arc::new(|_| true)), orders.clone());
        tasks.spawn_until_stopped("crdt-reports", async move {
            while let Some(message) = messages.next().await {
                if let Ok(report) = Report::decode(&message.data) {
                    let _later = inbound.try_send(Order::Report(message.from, Box::new(report)));
                }
            }
        });
        tasks.spawn_until_stopped("crdt-rounds", async move {
            loop {
                let _later = orders.try_send(Order::Round(Box::new(peers())));
                sleep(&*clock, patience / REPORTS).await;
            }
        });
        let mut reports = shared.report.subscribe();
        tasks.spawn_until_stopped("crdt-report", async move {
            while reports.changed().await.is_ok() {
                let message = Bytes::from(reports.borrow_and_update().encode());
                if let Err(error) = pubsub.publish(&topic, message).await {
                    tracing::debug!(%error, "cannot publish the report on the history; retrying later");
                }
            }
        });
        tasks.spawn_until_stopped("crdt-reclaim", reclaim(shared, store, tasks.clone()));
    }
}

async fn reclaim(shared: Arc<Shared>, store: Arc<dyn Datastore>, tasks: TaskScope) {
    loop {
        shared.compacted.notified().await;
        for table in EMPTIED {
            let store = Arc::clone(&store);
            if let Some(Err(error)) = tasks.run_blocking(move || store.reclaim(table)).await {
                tracing::warn!(%error, "cannot free the space of the old history; the next compaction will retry");
                break;
            }
        }
    }
}
