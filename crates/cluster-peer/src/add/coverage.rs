//! Finds out whether CAR files have every block that they link to. Shards are cut from the blocks of an upload, so no
//! peer would ever fetch a missing one, or notice that it is missing.

use cluster_component::allowance::Allowance;
use cluster_component::errors::ClusterError;
use cluster_types::Cid;
use dag::links::{LinksError, links_of, short};
use std::collections::{BTreeMap, HashSet};

/// The memory for a block that was received, and for one that was linked before that.
const RECEIVED_BYTES: usize = 40;
const WANTED_BYTES: usize = 200;

const ADVICE: &str = "add without shard=true";

#[derive(Default)]
pub(super) struct Coverage {
    received: HashSet<u128>,
    wanted: BTreeMap<u128, Cid>,
    /// The most blocks that were wanted at a time.
    wanted_most: usize,
    allowance: Allowance,
}

impl Coverage {
    pub(super) fn receive(&mut self, block: &dag::Block) -> Result<(), ClusterError> {
        if !self.received.insert(short(&block.cid)) {
            return Ok(());
        }
        self.allowance.take(RECEIVED_BYTES, "the blocks of a CAR file", ADVICE)?;
        self.wanted.remove(&short(&block.cid));
        match links_of(&block.cid, &block.data) {
            Ok(links) => links.into_iter().try_for_each(|link| self.want(Cid(link))),
            // No peer can follow its links either.
            Err(LinksError::UnknownCodec(..)) => Ok(()),
            Err(error) => Err(ClusterError::Body(error.to_string())),
        }
    }

    pub(super) fn want(&mut self, cid: Cid) -> Result<(), ClusterError> {
        if dag::is_inline(&*cid) {
            return self.receive(&dag::Block { data: cid.hash().digest().to_vec().into(), cid: *cid });
        }
        if !self.received.contains(&short(&cid)) {
            self.wanted.insert(short(&cid), cid);
        }
        if self.wanted.len() > self.wanted_most {
            self.wanted_most = self.wanted.len();
            self.allowance.take(WANTED_BYTES, "the links of a CAR file", ADVICE)?;
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), ClusterError> {
        let Some(missing) = self.wanted.values().next() else { return Ok(()) };
        Err(ClusterError::Body(format!(
            "the CAR file lacks blocks that it links to: {}, such as {missing}; export it again, or {ADVICE}",
            self.wanted.len()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dag::shard::node;

    #[test]
    fn blocks_cover_a_root_in_any_order_unless_one_is_missing() {
        let leaf = node(&[]);
        let inline = *"bafkqaaa".parse::<Cid>().unwrap();
        let inner = node(&[leaf.cid, inline]);
        let root = node(&[inner.cid, leaf.cid]);
        let is_whole = |blocks: &[&dag::Block]| {
            let mut coverage = Coverage::default();
            blocks.iter().try_for_each(|block| coverage.receive(block)).unwrap();
            coverage.want(Cid(root.cid)).unwrap();
            coverage.check().is_ok()
        };

        assert!(is_whole(&[&root, &inner, &leaf]) && is_whole(&[&leaf, &inner, &leaf, &root]));
        assert!(!is_whole(&[&root, &inner]) && !is_whole(&[&root, &leaf]) && !is_whole(&[&inner, &leaf]));
    }
}
