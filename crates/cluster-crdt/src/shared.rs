//! What the writer says to the rest of the component, and the task that gives the space of deleted rows back.

use cluster_component::ports::{Clock, sleep};
use cluster_component::tasks::TaskScope;
use cluster_core::crdt::Settings;
use cluster_core::crdt::bridge::roster::Report;
use cluster_types::store::{Datastore, Table};
use cluster_types::{HistoryInfo, PeerId};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Freeing space rewrites a table, and a busy peer trims its log every few seconds.
const RECLAIMS_APART: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The peers that have announced their changes since the start.
    pub(crate) heard: Mutex<BTreeSet<PeerId>>,
    /// For the operator.
    pub(crate) history: Mutex<HistoryInfo>,
    /// Why the replica has stopped for good.
    pub(crate) halted: watch::Sender<Option<String>>,
    /// Whether the changes of other peers must wait, because it is not known yet who is still trusted.
    pub(crate) holds_changes: watch::Sender<bool>,
    emptied: Mutex<BTreeSet<Table>>,
    has_emptied: Notify,
}

impl Shared {
    /// Check the trust of their sender after this.
    pub(crate) async fn wait_to_take_changes(&self) {
        let _it_has_the_sender = self.holds_changes.subscribe().wait_for(|holds| !holds).await.map(drop);
    }

    pub(crate) fn set_history(&self, history: HistoryInfo) {
        let first = history.waits_for.first().map(|wait| wait.peer);
        match (std::mem::replace(&mut *self.history.lock(), history).waits_for.is_empty(), first) {
            (true, Some(peer)) => tracing::info!(%peer, "keeping the bridge for Go IPFS Cluster and earlier versions"),
            (false, None) => tracing::info!("no peer needs the bridge any more; its DAG will be removed"),
            _ => {}
        }
    }

    pub(crate) fn report(&self, settings: &Settings, trusts: impl Fn(&PeerId) -> bool) -> Report {
        Report::of(settings, &self.history.lock().waits_for, trusts)
    }

    pub(crate) fn reclaim(&self, tables: &[Table]) {
        self.emptied.lock().extend(tables);
        self.has_emptied.notify_one();
    }

    pub(crate) async fn keep_reclaiming(
        self: Arc<Self>,
        store: Arc<dyn Datastore>,
        clock: Arc<dyn Clock>,
        tasks: TaskScope,
    ) {
        loop {
            self.has_emptied.notified().await;
            let (tables, store) = (std::mem::take(&mut *self.emptied.lock()), Arc::clone(&store));
            let reclaim = move || tables.into_iter().try_for_each(|table| store.reclaim(table));
            if let Some(Err(error)) = tasks.run_blocking(reclaim).await {
                tracing::warn!(%error, "cannot free the space of the old history now");
            }
            sleep(&*clock, RECLAIMS_APART).await;
        }
    }
}
