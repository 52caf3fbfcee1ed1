//! What the audit means for the status of a root, and for the health of the cluster.

use super::{Findings, Sharding};
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::tasks::blocking;
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::problem::{Problem, ProblemKind};
use cluster_types::{Cid, Pin};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a report waits for an audit that is due.
const AUDITED_WITHIN: Duration = Duration::from_secs(5);

/// The error of a root that [names no list](sharded::lacks_list).
pub(crate) const WITHOUT_LIST: &str =
    "this meta-pin names no list of shards, so no peer keeps its content: unpin it, and pin or add the content again";

impl Sharding {
    /// The roots that lack a part, each with its error. If no audit ends in time, they are those of the last one.
    pub(crate) async fn damaged(&self) -> BTreeMap<Cid, (Pin, String)> {
        let _health_reports_it = self.catch_up().await;
        let findings = Arc::clone(&self.findings.lock());
        if findings.unpinned().next().is_none() {
            return BTreeMap::new();
        }
        blocking(|| {
            let mut damaged = self.still_damaged(&findings);
            damaged.extend(self.still_without_list(&findings).map(|root| (root.cid, (root, WITHOUT_LIST.to_owned()))));
            damaged
        })
    }

    /// What an audit finds. It is a problem too if it cannot read a list, or is due and does not end in time.
    pub(crate) async fn problems(&self) -> Vec<Problem> {
        let late = self.catch_up().await.err();
        let findings = Arc::clone(&self.findings.lock());
        let problems = blocking(|| {
            [
                self.missing_shards(&findings),
                self.roots_without_list(&findings),
                self.shards_below_root(&findings),
                self.leftover_shards(&findings),
                self.unchecked(&findings, late),
            ]
        });
        problems.into_iter().flatten().collect()
    }

    /// Runs an audit if there are roots, and the last one is older than a change of sharded content.
    async fn catch_up(&self) -> Result<(), ClusterError> {
        if self.findings.lock().changes == self.changes.load(Ordering::SeqCst) {
            return Ok(());
        }
        // Roots are the pins without a placement.
        if blocking(|| Ok::<_, ClusterError>(self.state.placements()?.values().sum::<u64>() == self.state.len()?))? {
            return Ok(());
        }
        let audited = in_time(&*self.clock, AUDITED_WITHIN, self.audit()).await;
        audited.ok_or(ClusterError::NotReady("the check is still running; ask again"))?.map(drop)
    }

    /// The roots that lacked a part at the audit and still do.
    fn still_damaged(&self, findings: &Findings) -> BTreeMap<Cid, (Pin, String)> {
        let damage = |(whole, parts): (&Whole, &Vec<Cid>)| {
            let root = self.root_of(*whole).ok()??;
            let lacks = |pin: Option<Pin>| !pin.is_some_and(|pin| sharded::keeps_part(&whole.list, &pin));
            let missing: Vec<&Cid> = parts.iter().filter(|part| self.state.get(part).is_ok_and(lacks)).collect();
            let error = format!(
                "the sharded content is damaged: it lacks the pins of {} of its parts, such as {}",
                missing.len(),
                missing.first()?
            );
            Some((whole.root, (root, error)))
        };
        findings.missing.iter().filter_map(damage).collect()
    }

    fn missing_shards(&self, findings: &Findings) -> Option<Problem> {
        let roots = Vec::from_iter(self.still_damaged(findings).into_keys());
        let advice = "the cluster pins them again. If their blocks are gone, add the content again with --shard";
        problem(ProblemKind::MissingShards, "sharded pins that lack shards", &roots, advice)
    }

    fn still_without_list(&self, findings: &Findings) -> impl Iterator<Item = Pin> {
        findings.without_list.iter().filter_map(|root| self.state.get(root).ok()?).filter(sharded::lacks_list)
    }

    fn roots_without_list(&self, findings: &Findings) -> Option<Problem> {
        let roots = Vec::from_iter(self.still_without_list(findings).map(|root| root.cid));
        problem(ProblemKind::MissingShards, "invalid sharded pins", &roots, WITHOUT_LIST)
    }

    fn shards_below_root(&self, findings: &Findings) -> Option<Problem> {
        let roots = self.still_pinned(findings.below_root.keys().map(|whole| &whole.root));
        let advice = "the cluster raises them while most members are present";
        problem(ProblemKind::TooFewCopies, "sharded pins whose shards have a lower minimum of copies", &roots, advice)
    }

    fn leftover_shards(&self, findings: &Findings) -> Option<Problem> {
        let parts = self.still_pinned(&findings.leftovers);
        let advice = "unless a Go peer or an earlier build is adding them, remove them with `ipfs-cluster-ctl --enc json \
                      pin ls --filter shard-pin,clusterdag-pin | ipfs-cluster-ctl pin rm -f -`, which refuses those that \
                      are in use";
        problem(ProblemKind::LeftoverShards, "leftover shards that no root uses", &parts, advice)
    }

    fn unchecked(&self, findings: &Findings, late: Option<ClusterError>) -> Option<Problem> {
        let unread = self.still_pinned(findings.unread.keys()).first().map(|root| findings.unread[root].clone());
        let cause = unread.or(late.map(|error| error.to_string()))?;
        let text = format!("it is not known whether all sharded pins have their shards: {cause}");
        Some(Problem::new(ProblemKind::NoEvidence, text))
    }

    fn still_pinned<'a>(&self, cids: impl IntoIterator<Item = &'a Cid>) -> Vec<Cid> {
        cids.into_iter().copied().filter(|cid| self.state.contains(cid) != Ok(false)).collect()
    }
}

/// `None` without pins.
fn problem(kind: ProblemKind, subject: &str, pins: &[Cid], advice: &str) -> Option<Problem> {
    let text = format!("{subject}: {}, such as {}; {advice}", pins.len(), pins.first()?);
    Some(Problem::new(kind, text).of_pins(pins.len() as u64))
}
