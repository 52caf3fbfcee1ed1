//! Finds the links of stored blocks as the daemon does. It knows more codecs than this peer, and is less strict with some.

use super::IpfsHttp;
use super::disk::Disk;
use super::verify::Stored;
use bytes::Bytes;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::integrity::StoredLinks;
use cluster_types::{Cid, Pin};
use dag::links::{CBOR, DAG_JOSE, DAG_JSON, JSON, links_of};

/// The links of a block, unless the daemon can fail to decode it.
pub(super) fn plain_links(cid: &Cid, data: &Bytes) -> Option<Vec<Cid>> {
    let links = links_of(cid, data).ok().filter(|_| !matches!(cid.codec(), CBOR | JSON | DAG_JOSE))?;
    Some(links.into_iter().map(Cid).collect())
}

pub(super) fn with_codec(cid: &Cid, codec: u64) -> Cid {
    Cid(cid::Cid::new_v1(codec, *cid.hash()))
}

impl IpfsHttp {
    pub(super) async fn links_of_stored(&self, cid: Cid) -> Result<StoredLinks, ConnectorError> {
        Ok(match self.stored(cid).await? {
            Stored::Good(data) | Stored::Unchecked(data) => match plain_links(&cid, &data) {
                Some(links) => StoredLinks::Stored(links),
                None => self.decoded_links(cid).await?,
            },
            // The daemon says the same while its disk is away.
            Stored::Missing => match self.try_disk().await? {
                Disk::Present if !self.has_lost_blocks_lately() && !*self.are_roots_unknown.borrow() => {
                    StoredLinks::Absent
                }
                Disk::Present | Disk::Untried => StoredLinks::Unproven,
                Disk::Lacks(_) => StoredLinks::Unknown,
            },
            Stored::Hidden | Stored::Unsupported if !self.has_block(&cid).await? => StoredLinks::Unproven,
            _ => StoredLinks::Unknown,
        })
    }

    /// Whether the root of a pin is stored, and the blocks that it links to, if the pin needs them.
    pub(super) async fn has_top(&self, pin: &Pin) -> Result<bool, ConnectorError> {
        if !self.has_block(&pin.cid).await? {
            return Ok(false);
        }
        if pin.max_depth == 0 {
            return Ok(true);
        }
        let StoredLinks::Stored(links) = self.links_of_stored(pin.cid).await? else {
            return Err(ConnectorError::Unavailable(format!("the IPFS daemon cannot read the block {}", pin.cid)));
        };
        for link in links {
            if !self.has_block(&link).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `dag/get` answers with dag-json, and reads no other block. No pin can follow a block that it reads and fails to decode.
    async fn decoded_links(&self, cid: Cid) -> Result<StoredLinks, ConnectorError> {
        let call = format!("dag/get?arg={cid}&offline=true");
        let mut decoded = self.daemon.call(&call, self.timeout()).await;
        // A failed read has the same kind of error.
        if decoded.is_err() {
            self.block_get_stored(&cid).await?;
            decoded = self.daemon.call(&call, self.timeout()).await;
        }
        match decoded {
            Ok(json) => {
                Ok(plain_links(&with_codec(&cid, DAG_JSON), &json).map_or(StoredLinks::Unknown, StoredLinks::Stored))
            }
            Err(error) if error.refusal() == Some(RefusalCause::Failed) => Ok(StoredLinks::Stored(Vec::new())),
            Err(error) => Err(error),
        }
    }
}
