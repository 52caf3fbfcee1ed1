//! Reads all pins of a daemon, and the blocks below them, for a program that imports them.

use crate::daemon::{Daemon, Lines, NodeAddress, Pieces};
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{Clock, in_time};
use cluster_types::{Cid, IpfsPin, IpfsPinStatus};
use serde::Deserialize;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long the daemon may take for each further part of an answer.
const PATIENCE: Duration = Duration::from_secs(120);

/// How long the daemon may take to answer when it is asked whether it is running.
const PATIENCE_ALIVE: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Row {
    #[serde(rename = "Cid")]
    cid: String,
}

/// A daemon whose pins and blocks are read.
pub struct Source {
    daemon: Daemon,
    clock: Arc<dyn Clock>,
    /// The address as errors show it.
    address: String,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Source {
    /// Prepares requests to the daemon at this address, such as `http://127.0.0.1:5001` or `/ip4/127.0.0.1/tcp/5001`.
    ///
    /// # Errors
    /// If the text is not an address.
    pub fn new(address: &str, clock: Arc<dyn Clock>) -> Result<Self, ConnectorError> {
        let read = NodeAddress::parse_url(address).map_err(ConnectorError::Invalid)?;
        let shown = read.base_url.clone();
        Ok(Self { daemon: Daemon::new(read, Arc::clone(&clock)), clock, address: shown })
    }

    /// Whether the daemon answers at all.
    pub async fn answers(&self) -> bool {
        self.daemon.call("version", PATIENCE_ALIVE).await.is_ok()
    }

    /// Lists the pins of one kind: `Direct`, or otherwise recursive ones.
    ///
    /// # Errors
    /// If the daemon does not answer.
    pub async fn pins(&self, kind: IpfsPinStatus) -> Result<Listed<'_>, ConnectorError> {
        let word = if kind == IpfsPinStatus::Direct { "direct" } else { "recursive" };
        let lines = self.daemon.lines(&format!("pin/ls?stream=true&type={word}"), PATIENCE).await?;
        Ok(Listed { source: self, lines, kind })
    }

    /// Returns the DAG below a root as a CAR file. The daemon does not fetch missing blocks for this.
    ///
    /// # Errors
    /// If the daemon does not answer, or refuses.
    pub async fn export(&self, root: &Cid) -> Result<Export<'_>, ConnectorError> {
        let pieces = self.daemon.pieces(&format!("dag/export?arg={root}&offline=true"), PATIENCE).await?;
        Ok(Export { source: self, pieces })
    }

    /// Returns one block. The caller must check whether its bytes match the CID.
    ///
    /// # Errors
    /// If the daemon does not answer, or does not have the block.
    pub async fn block(&self, cid: &Cid) -> Result<Bytes, ConnectorError> {
        self.daemon.call(&format!("block/get?arg={cid}&offline=true"), PATIENCE).await
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, ConnectorError>>) -> Result<T, ConnectorError> {
        in_time(&*self.clock, PATIENCE, work).await.unwrap_or_else(|| {
            let text = format!("the Kubo at {} sent nothing for {} s", self.address, PATIENCE.as_secs());
            Err(ConnectorError::Stalled(text))
        })
    }
}

/// A list of pins that is being read.
pub struct Listed<'a> {
    source: &'a Source,
    lines: Lines,
    kind: IpfsPinStatus,
}

impl fmt::Debug for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listed").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl Listed<'_> {
    /// Returns the next pin; `None` at the end. A shard, which is pinned without what is below its blocks, is
    /// `Indirect`. A pin with an unsupported CID comes as its text, with the reason.
    ///
    /// # Errors
    /// If the daemon fails, or if it sends nothing for two minutes.
    pub async fn next(&mut self) -> Result<Option<Result<IpfsPin, (String, ConnectorError)>>, ConnectorError> {
        let row = self.source.in_time(self.lines.next::<Row>()).await?;
        Ok(row.map(|row| match (row.cid.parse(), dag::cover::shard_of(&row.cid)) {
            (Ok(cid), _) => Ok(IpfsPin { cid, status: self.kind }),
            (_, Some(cid)) => Ok(IpfsPin { cid: Cid(cid), status: IpfsPinStatus::Indirect }),
            (Err(error), None) => {
                let text = format!("{error} (at the Kubo, add its content again without --inline, and unpin this CID)");
                Err((row.cid, ConnectorError::Invalid(text)))
            }
        }))
    }
}

/// A CAR file that is being read.
pub struct Export<'a> {
    source: &'a Source,
    pieces: Pieces,
}

impl fmt::Debug for Export<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").finish_non_exhaustive()
    }
}

impl Export<'_> {
    /// Returns the next bytes; `None` at the end.
    ///
    /// # Errors
    /// If the daemon fails (it can report that even after the last byte), or if it sends nothing for two minutes.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ConnectorError> {
        self.source.in_time(self.pieces.next()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::ManualClock;
    use cluster_testkit::kubo::FakeKubo;

    #[tokio::test]
    async fn pins_are_listed_by_kind_and_errors_keep_the_daemons_message() {
        let kubo = FakeKubo::start();
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
        kubo.world().recursive.insert(cid.into());
        let source = Source::new(&format!("http://{}", kubo.address()), Arc::new(ManualClock::default()));
        let source = source.expect("an address");

        let mut recursive = source.pins(IpfsPinStatus::Recursive).await.expect("listed");
        let first = recursive.next().await.expect("a row").expect("a pin").expect("a CID");
        assert_eq!((first.cid.to_string().as_str(), first.status), (cid, IpfsPinStatus::Recursive));
        assert_eq!(recursive.next().await, Ok(None));
        assert_eq!(source.pins(IpfsPinStatus::Direct).await.expect("listed").next().await, Ok(None));

        assert!(source.answers().await);
        kubo.world().lost.insert(cid.into());
        let refused = source.block(&first.cid).await.expect_err("it has no blocks");
        assert!(refused.refusal() == Some(cluster_component::refusal::RefusalCause::MissingBlock), "{refused}");
    }
}
