//! Finds out which peers need the bridge: exchanges reports, and asks members that have sent none.

use crate::calling::Caller;
use crate::shared::Shared;
use crate::writer::{Order, Orders};
use bytes::Bytes;
use cluster_component::ports::{PubSub, Topic, in_time};
use cluster_component::tasks::TaskScope;
use cluster_core::crdt::bridge::roster::{Peers, REPORTS, Report};
use cluster_core::crdt::set::Space;
use cluster_core::crdt::set::message::{Message, Request};
use cluster_core::crdt::{Event, Settings};
use cluster_types::PeerId;
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// The most members that are asked at a time. The others report, or count as earlier versions after a while.
const ASKED_MAX: usize = 16;

/// What the tasks need.
pub(crate) struct Reports {
    pub(crate) settings: Settings,
    pub(crate) caller: Caller,
    pub(crate) pubsub: Arc<dyn PubSub>,
    pub(crate) topic: Topic,
    pub(crate) orders: Orders,
    pub(crate) shared: Arc<Shared>,
    /// Changes when there are new peers.
    pub(crate) greeted: watch::Receiver<()>,
}

impl Reports {
    /// `peers` returns what is known about the other peers at that moment.
    pub(crate) fn start(self, peers: impl Fn() -> Peers + Send + 'static, tasks: &TaskScope) {
        let Self { settings, caller, pubsub, topic, orders, shared, mut greeted } = self;
        // The members that have reported or were asked since they appeared.
        let known = Arc::new(Mutex::new(BTreeSet::new()));
        // Untrusted peers report too. If the queue is full, the next report or round will do.
        let (mut messages, inbound, reported) =
            (pubsub.subscribe(&topic, Arc::new(|_| true)), orders.clone(), Arc::clone(&known));
        tasks.spawn_until_stopped("crdt-reports", async move {
            while let Some(message) = messages.next().await {
                if let Ok(report) = Report::decode(message.data) {
                    reported.lock().insert(message.from);
                    let _later = inbound.try_send(Order::event(Event::Report(message.from, report)));
                }
            }
        });
        let ((ask, unknown), clock) = (mpsc::channel(ASKED_MAX), Arc::clone(&caller.clock));
        tasks.spawn_until_stopped("crdt-versions", ask_for_versions(caller, unknown, orders.clone()));
        tasks.spawn_until_stopped("crdt-rounds", async move {
            loop {
                let peers = peers();
                let report = Bytes::from(shared.report(&settings, |peer| peers.trusts(peer)).encode_to_vec());
                let before = std::mem::take(&mut *known.lock());
                // A follower needs the bridge only for peers that announce heads.
                let others = peers.present.iter().filter(|peer| **peer != settings.me && !settings.is_follower);
                known.lock().extend(others.filter(|peer| before.contains(*peer) || ask.try_send(**peer).is_ok()));
                let _later = orders.try_send(Order::event(Event::Round(peers)));
                if let Err(error) = pubsub.publish(&topic, report).await {
                    tracing::debug!(%error, "cannot publish the report on this peer's version; retrying later");
                }
                let _either_way = in_time(&*clock, settings.patience / REPORTS, greeted.changed()).await;
            }
        });
    }
}

/// Finds the peers that do not know the calls of this version.
async fn ask_for_versions(caller: Caller, mut peers: mpsc::Receiver<PeerId>, orders: Orders) {
    let ask = async |peer| {
        let refusal = caller.call(peer, Space::Pins, &Request::default(), &orders).await.err();
        if refusal.is_some_and(|error| error.is_unknown_call()) {
            orders.send(Order::event(Event::Report(peer, Report::default()))).await;
        }
    };
    futures::stream::poll_fn(|cx| peers.poll_recv(cx)).for_each_concurrent(ASKED_MAX, ask).await;
}
