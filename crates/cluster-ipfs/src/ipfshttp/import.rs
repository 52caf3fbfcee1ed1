//! Stores many blocks, as CAR files. Kubo writes and syncs the blocks of `dag/import` in batches, and those of
//! `block/put` one by one.
//!
//! Every block is declared as raw. Kubo stores blocks by their hash alone, so the result is the same, and it does not
//! decode them.

use super::IpfsHttp;
use super::blocks::{AHEAD, BOUNDARY, Source, end, head, while_reading};
use crate::daemon::RequestBody;
use bytes::Bytes;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::Block;
use cluster_types::Cid;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::Deserialize;
use std::io;
use tokio::sync::{mpsc, oneshot};

const CALL: &str = "dag/import?allow-big-block=true&fast-provide-root=false&pin-roots=false&stats=true";

/// A file ends after this many bytes, or this many blocks. Kubo keeps up to 100 MiB of a file in memory; with files of
/// 4 or 16 MiB it needs more CPU time.
const FILE_BYTES: usize = 8 << 20;
const FILE_BLOCKS: u64 = 1_024;

/// The most files that the daemon has not answered yet. It writes the earlier ones while it reads the last.
const FILES_MAX: usize = 3;

/// The root that every file declares: the empty block. Old versions of Kubo refuse a file without a root.
const ROOT: &str = "bafkqaaa";

#[derive(Deserialize)]
struct Answer {
    #[serde(rename = "Stats")]
    stats: Stats,
}

#[derive(Deserialize)]
struct Stats {
    #[serde(rename = "BlockCount")]
    blocks: u64,
}

impl IpfsHttp {
    /// Whether the daemon imports CAR files. It may be too old, or allow this peer only some commands.
    pub(super) async fn can_import(&self) -> Result<bool, ConnectorError> {
        let (_, nothing) = mpsc::channel(1);
        let answer = self.unless_halted(self.import_file(nothing)).await?;
        if let Err(error) = &answer {
            tracing::debug!(%error, "the IPFS daemon does not import CAR files: storing blocks one by one");
        }
        Ok(answer.is_ok())
    }

    /// Succeeds only if the daemon has confirmed as many blocks as there were.
    pub(super) async fn import(&self, blocks: Source<'_>) -> Result<(), ConnectorError> {
        let mut answers = FuturesUnordered::new();
        let mut next = blocks.next().await.transpose()?;
        while next.is_some() {
            if answers.len() >= FILES_MAX {
                self.unless_halted(answers.next()).await?.transpose()?;
            }
            let ((file, receiver), mut bytes, mut count) = (mpsc::channel(AHEAD), 0, 0);
            answers.push(self.import_file(receiver));
            while let Some(block) = next.take_if(|_| bytes < FILE_BYTES && count < FILE_BLOCKS) {
                (bytes, count) = (bytes + block.data.len(), count + 1);
                if self.unless_halted(while_reading(&mut answers, file.send(block))).await??.is_err() {
                    // The response has the reason, if there is one.
                    self.last_answers(answers).await?;
                    return Err(incomplete());
                }
                next = while_reading(&mut answers, blocks.next()).await?.transpose()?;
            }
        }
        self.last_answers(answers).await
    }

    async fn import_file(&self, blocks: mpsc::Receiver<Block>) -> Result<(), ConnectorError> {
        let (form, sent) = form(blocks);
        let mut lines = self.daemon.send_form(CALL, BOUNDARY, form).await?;
        let mut confirmed = None;
        while let Some(answer) = lines.next::<Answer>().await? {
            confirmed = Some(answer.stats.blocks);
        }
        if confirmed.is_some() && confirmed == sent.await.ok() { Ok(()) } else { Err(incomplete()) }
    }
}

fn incomplete() -> ConnectorError {
    ConnectorError::Unavailable("dag/import: the IPFS daemon has not confirmed all blocks".into())
}

/// Returns a form with one CAR file, and the number of its blocks, which is known at its end.
fn form(blocks: mpsc::Receiver<Block>) -> (RequestBody, oneshot::Receiver<u64>) {
    let root: Cid = ROOT.parse().expect("the constant is a CID");
    let (counted, count) = oneshot::channel();
    let sections = stream::unfold(Some((blocks, 0, counted)), |state| async move {
        let (mut blocks, count, counted) = state?;
        let Some(block) = blocks.recv().await else {
            let _request_has_failed = counted.send(count);
            return Some(([Bytes::from_static(b"\r\n"), end()], None));
        };
        let start = dag::car::raw_section_start(block.cid.hash(), block.data.len());
        Some(([start, block.data], Some((blocks, count + 1, counted))))
    });
    let parts = stream::iter([[head(root), dag::car::header(&root)]]).chain(sections).flat_map(stream::iter);
    (StreamBody::new(parts.map(|part| Ok::<_, io::Error>(Frame::data(part)))).boxed_unsync(), count)
}
