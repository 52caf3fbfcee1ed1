//! Pins the sharded content of a list before all other lines: each root together with its parts, wherever their lines are.

use super::order::LineOrder;
use cluster_component::component::ShardedOrder;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::{Cid, Owner, Pin, PinType, Purpose, Requests};
use dag::shard::LINKS_MAX;
use futures::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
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
                (
                    line,
                    order.root.cid,
                    order.root.reference,
                    rpc.call::<Cluster::PinSharded>(Target::Local, order).await,
                )
            }
        };
        let mut restored = stream::iter(roots).map(restore).buffered(ROOTS_AT_ONCE);
        let mut all = Self::default();
        let mut unused_lists = BTreeSet::new();
        while let Some((line, root, list, result)) = restored.next().await {
            unused_lists.extend(list.filter(|_| result.as_ref().is_ok_and(Vec::is_empty)));
            result.iter().flatten().for_each(|part| _ = all.errors.entry(part.cid).or_default());
            // All lines of a root share one outcome, so none of them may hide the failure of another.
            let outcome = all.errors.entry(root).or_default();
            match result {
                Ok(_) => _ = all.lines.insert(root, line),
                Err(error) => *outcome = error.message,
            }
        }
        if !unused_lists.is_empty() {
            blocking(|| parts_of(&unused_lists, parts))
                .into_iter()
                .for_each(|part| _ = all.errors.entry(part).or_default());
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

/// These lists and their shards, for lines that name no owners, as those of the reference. The block of a list can be gone, but each
/// shard refers to the one before it, and their order gives its CID.
fn parts_of(lists: &BTreeSet<Cid>, parts: &BTreeMap<Cid, Pin>) -> Vec<Cid> {
    let shards = || parts.values().filter(|part| part.kind == PinType::Shard);
    let have_next = BTreeSet::from_iter(shards().filter_map(|shard| shard.reference));
    let mut found = Vec::from_iter(lists.iter().copied());
    for last in shards().filter(|shard| !have_next.contains(&shard.cid)) {
        let chain = successors(Some(last), |shard| parts.get(&shard.reference?));
        let mut links = Vec::from_iter(chain.take(LINKS_MAX).map(|shard| *shard.cid));
        links.reverse();
        if lists.contains(&Cid(dag::shard::node(&links).cid)) {
            found.extend(links.into_iter().map(Cid));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;

    #[test]
    fn shards_without_owners_belong_to_the_list_that_their_order_gives() {
        let shard = |(number, before): (u64, Option<u64>)| {
            let pin = Pin::new(numbered_cid(number), Default::default());
            (pin.cid, Pin { kind: PinType::Shard, reference: before.map(numbered_cid), ..pin })
        };
        let parts = BTreeMap::from([(1, None), (2, Some(1)), (3, Some(1)), (4, Some(4)), (5, Some(4))].map(shard));
        let list = Cid(dag::shard::node(&[*numbered_cid(1), *numbered_cid(2)]).cid);

        assert_eq!(parts_of(&[list].into(), &parts), [list, numbered_cid(1), numbered_cid(2)]);
    }
}
