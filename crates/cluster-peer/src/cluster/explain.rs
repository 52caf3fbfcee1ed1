//! Explains the state of a pin. No peer holds the root of sharded content, so its summary is about the copies of its shards.

use super::MainCluster;
use cluster_component::component::Cluster;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_core::allocate::facts::needed;
use cluster_types::explain::explain;
use cluster_types::{Cid, Explanation, Pin, PinType, Placement};
use std::time::Duration;

/// How long the daemon can search for the list of the shards.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

impl MainCluster {
    pub(super) async fn explain_pin(&self, cid: Cid) -> Result<Explanation, ClusterError> {
        let (status, pin) = (Cluster::status(self, &cid).await?, self.state.get(&cid)?);
        let mut explanation = explain(cid, pin.as_ref(), &status);
        if let Some(Pin { kind: PinType::Meta, reference: Some(top), .. }) = pin {
            let shards = match in_time(&*self.parts.clock, LISTED_WITHIN, self.shard_pins(&top)).await {
                Some(Ok(shards)) => self.summarize_shards(&shards).await?,
                _ => format!("The list of the shards cannot be read: see `ipfs-cluster-ctl explain {top}`."),
            };
            explanation.summary = format!("{shards} {}", explanation.summary);
        }
        Ok(explanation)
    }

    async fn summarize_shards(&self, shards: &[Pin]) -> Result<String, ClusterError> {
        let facts = self.roster.facts_of_present().await?;
        let cids: Vec<Cid> = shards.iter().map(|shard| shard.cid).collect();
        let survey = self.planner.survey(&mut facts.up().copied().collect(), &cids).await;
        let copies = |shard: &Pin| facts.stores(survey.holders(&shard.cid));
        let is_short = |shard: &&Pin| Placement::of(shard).is_some_and(|placement| copies(shard) < needed(&placement));
        let short: Vec<&Pin> = shards.iter().filter(is_short).collect();
        let Some(worst) = short.iter().min_by_key(|shard| copies(shard)) else {
            return Ok(format!("All {} shards have their minimum of copies.", shards.len()));
        };
        let (lacking, problem) = match short.iter().filter(|shard| copies(shard) == 0).count() {
            0 => (short.len(), "Shards below their minimum of copies"),
            lost => (lost, "Shards without a copy at any present peer"),
        };
        Ok(format!("{problem}: {lacking} of {}. See `ipfs-cluster-ctl explain {}`.", shards.len(), worst.cid))
    }
}
