//! Notices a garbage collection during an add. The blocks of an add are not pinned yet, so a collection removes those
//! that were stored before it, and a sample shows that. But other pins can keep the blocks that the daemon had before. If there
//! are such, or this peer has collected, all blocks are looked up.

use super::IpfsHttp;
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::Cid;
use futures::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

/// The most blocks in a sample.
const SAMPLE_MAX: usize = 64;

/// How much is remembered of all CIDs: about 250,000, or 60 GiB of the usual blocks.
const ALL_BYTES_MAX: usize = 8 << 20;

/// How many of them the daemon is asked about at a time.
const ASKED_AT_ONCE: usize = 4;

/// The first block of an add, and others at equal distances.
#[derive(Default)]
pub(super) struct Sample {
    cids: Vec<Cid>,
    count: u64,
    /// The distance is 2 to the power of this.
    halvings: u32,
    /// The bytes of all CIDs, unless they are too many.
    all: Vec<u8>,
    is_cut: bool,
    has_known: bool,
}

impl Sample {
    pub(super) fn note(&mut self, cid: Cid, is_known: bool) {
        self.has_known |= is_known;
        if self.count.trailing_zeros() >= self.halvings {
            self.cids.push(cid);
        }
        self.count += 1;
        self.is_cut |= self.all.len() + cid.encoded_len() > ALL_BYTES_MAX;
        if !self.is_cut {
            self.all.extend((*cid).to_bytes());
        }
        if self.cids.len() > SAMPLE_MAX {
            self.cids = self.cids.iter().copied().step_by(2).collect();
            self.halvings += 1;
        }
    }
}

impl IpfsHttp {
    /// Fails if the daemon has lost a block of an add that began at this time. Waits for a running collection.
    pub(super) async fn check_add(&self, sample: Sample, began_at: Duration) -> Result<(), ConnectorError> {
        let has_collected = *self.collecting.read().await >= Some(began_at);
        if has_collected && sample.is_cut {
            let text = "a garbage collection has run during the add, and can have removed blocks: add it again";
            return Err(ConnectorError::Refused(text.into()));
        }
        let checks_all = has_collected || sample.has_known;
        if checks_all {
            let mut all = &sample.all[..];
            self.check_present(std::iter::from_fn(|| cid::Cid::read_bytes(&mut all).ok().map(Cid))).await?;
        }
        if checks_all && !sample.is_cut { Ok(()) } else { self.check_present(sample.cids.into_iter()).await }
    }

    async fn check_present(&self, cids: impl Iterator<Item = Cid>) -> Result<(), ConnectorError> {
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
        stream::iter(cids).map(Ok).try_for_each_concurrent(ASKED_AT_ONCE, check).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;

    #[test]
    fn a_sample_is_small_and_spread_over_the_whole_add() {
        let mut sample = Sample::default();
        (0..1_000).map(numbered_cid).for_each(|cid| sample.note(cid, false));
        assert_eq!(sample.cids, (0..1_000).step_by(16).map(numbered_cid).collect::<Vec<_>>());
    }
}
