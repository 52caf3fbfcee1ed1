//! Pins the sharded content of a list before all other lines: each root together with its parts, wherever their lines are.

use super::order::LineOrder;
use cluster_component::component::ShardedOrder;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;

/// For how many roots of sharded content the daemon looks up the shards at a time.
const ROOTS_AT_ONCE: usize = 64;

const WITHOUT_ROOT: &str = "this part of sharded content is pinned only with its root (type meta-pin), which is not in the list or has failed, or has \
     another form by now";

/// What has become of it.
#[derive(Default)]
pub(super) struct Sharded {
    /// For each root and part. It is empty after a success.
    errors: BTreeMap<Cid, String>,
    /// The last line that has pinned each root.
    lines: BTreeMap<Cid, u64>,
}

impl Sharded {
    pub(super) async fn restore(rpc: &Rpc, lines: Vec<(u64, Pin)>, purpose: Purpose) -> Self {
        let (roots, parts): (Vec<_>, Vec<_>) = lines.into_iter().partition(|(_, pin)| pin.kind == PinType::Meta);
        let parts = &Arc::new(parts.into_iter().map(|(_, pin)| (pin.cid, pin)).collect());
        let mut turns = LineOrder::default();
        let restore = |(line, root): (u64, Pin)| {
            let mut turn = turns.next(root.cid);
            async move {
                turn.wait().await;
                let order = ShardedOrder { root, parts: Arc::clone(parts), hold: None, uploader: None, purpose };
                (line, order.root.cid, rpc.call::<Cluster::PinSharded>(Target::Local, order).await)
            }
        };
        let mut restored = stream::iter(roots).map(restore).buffered(ROOTS_AT_ONCE);
        let mut all = Self::default();
        while let Some((line, root, result)) = restored.next().await {
            result.iter().flatten().for_each(|part| _ = all.errors.entry(part.cid).or_default());
            // All lines of a root share one outcome, so none of them may hide the failure of another.
            let outcome = all.errors.entry(root).or_default();
            match result {
                Ok(_) => _ = all.lines.insert(root, line),
                Err(error) => *outcome = error.message,
            }
        }
        all
    }

    /// The error for the line of a root or a part. Content that was `extended` in another form does not need its listed parts.
    pub(super) fn error(&self, cid: &Cid, extended: Option<&Requests>) -> Option<&str> {
        let owners = extended.iter().flat_map(|all| all.by_owner.keys());
        let of_root = owners.filter_map(Owner::as_sharded).find_map(|(root, _)| self.errors.get(&root));
        Some(self.errors.get(cid).or(of_root).map_or(WITHOUT_ROOT, String::as_str)).filter(|error| !error.is_empty())
    }

    /// Whether a later line than this one has given a CID its options.
    pub(super) fn replaces(&self, cid: &Cid, line: u64) -> bool {
        self.lines.get(cid).is_some_and(|last| *last > line)
    }
}
