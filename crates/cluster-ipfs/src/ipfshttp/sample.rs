//! Notices a garbage collection during an add. The blocks of an add are not pinned yet, so a collection removes all
//! that were stored before it, and a sample shows that.

use super::IpfsHttp;
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::Cid;
use futures::{StreamExt, TryStreamExt, stream};

/// The most blocks in a sample.
const SAMPLE_MAX: usize = 64;

/// How many of them the daemon is asked about at a time.
const ASKED_AT_ONCE: usize = 4;

/// The first block of an add, and others at equal distances.
#[derive(Default)]
pub(super) struct Sample {
    cids: Vec<Cid>,
    count: u64,
    /// The distance is 2 to the power of this.
    halvings: u32,
}

impl Sample {
    pub(super) fn note(&mut self, cid: Cid) {
        if self.count.trailing_zeros() >= self.halvings {
            self.cids.push(cid);
        }
        self.count += 1;
        if self.cids.len() > SAMPLE_MAX {
            self.cids = self.cids.iter().copied().step_by(2).collect();
            self.halvings += 1;
        }
    }
}

impl IpfsHttp {
    /// Fails if the daemon has lost a block of the sample.
    pub(super) async fn check_sample(&self, sample: Sample) -> Result<(), ConnectorError> {
        let check = |cid: Cid| async move {
            match self.daemon.call(&super::stat_call(&cid), self.timeout()).await {
                Err(error) if error.refusal() == Some(RefusalCause::MissingBlock) => {
                    Err(ConnectorError::Refused(format!(
                        "the IPFS daemon removed the block {cid} during the add, probably in a garbage collection: add it again"
                    )))
                }
                // The daemon may allow this peer only some commands.
                Ok(_) | Err(ConnectorError::Daemon(_)) => Ok(()),
                Err(error) => Err(error),
            }
        };
        stream::iter(sample.cids).map(Ok).try_for_each_concurrent(ASKED_AT_ONCE, check).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;

    #[test]
    fn a_sample_is_small_and_spread_over_the_whole_add() {
        let mut sample = Sample::default();
        (0..1_000).map(numbered_cid).for_each(|cid| sample.note(cid));
        assert_eq!(sample.cids, (0..1_000).step_by(16).map(numbered_cid).collect::<Vec<_>>());
    }
}
