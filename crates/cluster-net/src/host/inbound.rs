//! Passes the streams that other peers open to the code that serves them, as long as there are not too many.

use super::{Protected, lock};
use crate::options::{Protocols, RPC_PROTOCOL};
use cluster_component::rpc::turn_away;
use cluster_component::tasks::TaskScope;
use cluster_transport::Shares;
use cluster_transport::streams::Inbound;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How many streams of one peer are served at the same time. Further ones are refused. The reference allows about as
/// many.
const PER_PEER_MAX: usize = 512;

/// How many streams of all protected peers together are served at the same time, and how many of all others. So peers
/// that are not trusted cannot crowd out trusted ones.
const ALL_MAX: usize = 4_096;

/// Serves incoming streams, and ends them when it is dropped. It must be dropped after the swarm: if an answer is cut
/// off while its connection is still open, the caller takes it for a complete one.
pub(super) struct Served {
    protocols: Protocols,
    protected: Protected,
    of_protected: Shares,
    of_others: Shares,
    over: CancellationToken,
    /// Ends the streams when this is dropped.
    _until: DropGuard,
}

impl Served {
    pub(super) fn new(protocols: Protocols, protected: Protected) -> Self {
        let over = CancellationToken::new();
        let [of_protected, of_others] = [(); 2].map(|()| Shares::new(PER_PEER_MAX, ALL_MAX));
        Self { protocols, protected, of_protected, of_others, over: over.clone(), _until: over.drop_guard() }
    }

    /// Serves a stream, or drops it when there are too many. RPC callers get an error that says so. Other protocols
    /// notice by themselves that the stream was cut off.
    pub(super) fn serve(&self, tasks: &TaskScope, Inbound { peer, protocol, stream }: Inbound) {
        let Some(serve) = self.protocols.get(protocol.as_ref()) else { return };
        let shares = if lock(&self.protected).contains(&peer) { &self.of_protected } else { &self.of_others };
        let Some(out) = shares.enter(peer) else {
            tracing::debug!(%peer, %protocol, "refusing a stream: too many are open");
            if protocol.as_ref() == RPC_PROTOCOL {
                turn_away(Box::new(stream));
            }
            return;
        };
        let (served, over) = (serve(peer, Box::new(stream)), self.over.clone());
        tasks.spawn_isolated("stream", async move {
            let _out = out;
            let _cut = over.run_until_cancelled(served).await;
        });
    }
}
