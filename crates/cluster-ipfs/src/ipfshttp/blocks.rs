//! Stores blocks. They are sent in multipart forms that are produced while they are sent; all blocks of a form have the
//! same kind of CID. Of many blocks, only the first ones go this way, and the others are [imported](super::import).

use super::IpfsHttp;
use super::sample::Sample;
use super::verify::Stored;
use crate::daemon::RequestBody;
use bytes::Bytes;
use cluster_component::component::Blocks;
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_component::ports::{Block, in_time};
use cluster_types::Cid;
use dag::links;
use futures::future::select_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::de::IgnoredAny;
use std::collections::HashMap;
use std::io;
use std::pin::pin;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// The number of blocks that may wait to be sent in each form.
pub(super) const AHEAD: usize = 3;

/// The most forms that are sent at the same time. Kubo syncs the blocks of a form one after the other, so several forms
/// are faster. A few blocks go in one form.
const FORMS_MAX: usize = 4;

/// The number of blocks after which the daemon is asked whether it imports the rest. Fewer are not worth that request.
const BEFORE_IMPORT: usize = 16;

/// The number of blocks that are looked up in the daemon at a time, before they are sent.
const LOOKUPS_AT_ONCE: usize = 4;

pub(super) const BOUNDARY: &str = "------------------------cluster7d1b9f0c4e2a";

/// Blocks to be stored.
pub(super) type Source<'a> = &'a mut (dyn Stream<Item = Result<Block, ConnectorError>> + Send + Unpin);

/// What the daemon must know to give a block the same CID.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Kind {
    codec: u64,
    hash: u64,
    length: u8,
}

impl Kind {
    fn of(cid: &Cid) -> Self {
        Self { codec: cid.codec(), hash: cid.hash().code(), length: cid.hash().size() }
    }

    fn call(self) -> Result<String, ConnectorError> {
        let codec = match self.codec {
            dag::DAG_PB => "dag-pb",
            links::DAG_CBOR => "dag-cbor",
            links::DAG_JSON => "dag-json",
            links::DAG_JOSE => "dag-jose",
            links::CBOR => "cbor",
            links::JSON => "json",
            0x72 => "libp2p-key",
            // The daemon stores blocks by their hash alone.
            _ => "raw",
        };
        let hash = match self.hash {
            0x00 => "identity",
            0x11 => "sha1",
            0x12 => "sha2-256",
            0x13 => "sha2-512",
            0x14 => "sha3-512",
            0x16 => "sha3-256",
            0x1e => "blake3",
            0x17 => "sha3-224",
            0x15 => "sha3-384",
            0x1a => "keccak-224",
            0x1b => "keccak-256",
            0x1c => "keccak-384",
            0x1d => "keccak-512",
            0x56 => "dbl-sha2-256",
            0xb220 => "blake2b-256",
            0xb240 => "blake2b-512",
            0xb260 => "blake2s-256",
            other => {
                return Err(ConnectorError::Invalid(format!(
                    "cannot find name for the blocks' Multihash type: {other:x}"
                )));
            }
        };
        let length = self.length;
        // The daemon may answer with another version of the CID. This does not matter, because it stores blocks by
        // their hash alone.
        Ok(format!("block/put?allow-big-block=true&cid-codec={codec}&mhlen={length}&mhtype={hash}&pin=false"))
    }
}

impl IpfsHttp {
    pub(super) async fn put_blocks(&self, mut blocks: Blocks) -> Result<Sample, ConnectorError> {
        let Some(first) = blocks.next().await else {
            return Err(ConnectorError::Invalid("BlockStream: no blocks to peek in blocks channel".into()));
        };
        // A block whose data is in its CID need not be stored.
        let is_stored = |block: &Result<Block, _>| {
            futures::future::ready(!matches!(block, Ok(block) if dag::is_inline(&block.cid)))
        };
        let mut sample = Sample::default();
        let mut awaited = HashMap::new();
        let blocks = stream::iter([first]).chain(blocks).filter(is_stored).map_err(cut);
        // Kubo skips a block that it has, even if that is damaged, or only its cache still lists it.
        let storable = |block: Block| async move { self.unless_corrupt(block.cid).await.map(|found| (block, found)) };
        let blocks = blocks.map_ok(storable).try_buffered(LOOKUPS_AT_ONCE).map_ok(|(block, found)| {
            sample.note(block.cid, !matches!(found, Stored::Missing));
            awaited.extend(self.turns.current(&block.cid).map(|turn| (block.cid, turn)));
            block
        });
        self.put_all(&mut blocks.boxed().fuse()).await?;
        awaited.values().for_each(|turn| turn.uploaded.notify_waiters());
        Ok(sample)
    }

    async fn put_all(&self, mut blocks: Source<'_>) -> Result<(), ConnectorError> {
        self.put_runs(&mut (&mut blocks).take(BEFORE_IMPORT)).await?;
        let Some(next) = blocks.next().await.transpose()? else { return Ok(()) };
        let mut rest = stream::iter([Ok(next)]).chain(blocks);
        if self.can_import().await? { self.import(&mut rest).await } else { self.put_runs(&mut rest).await }
    }

    pub(super) async fn put_runs(&self, blocks: Source<'_>) -> Result<(), ConnectorError> {
        let mut next = blocks.next().await.transpose()?;
        while let Some(first) = next {
            next = self.put_run(first, blocks).await?;
        }
        Ok(())
    }

    /// Sends blocks as long as they have the same kind of CID as the first. Returns the first block of another kind.
    async fn put_run(&self, first: Block, blocks: Source<'_>) -> Result<Option<Block>, ConnectorError> {
        let kind = Kind::of(&first.cid);
        let call = kind.call()?;
        let (mut forms, mut answers) = (Vec::new(), FuturesUnordered::new());
        let (mut next, mut other) = (Some(first), None);
        while let Some(mut block) = next {
            while let Some(back) = give(&mut forms, block) {
                block = back;
                if forms.len() < FORMS_MAX {
                    let (sender, receiver) = mpsc::channel(AHEAD);
                    forms.push(sender);
                    answers.push(self.put_form(&call, receiver));
                } else {
                    self.unless_halted(while_reading(&mut answers, room(&forms))).await??;
                }
            }
            next = while_reading(&mut answers, blocks.next()).await?.transpose()?;
            other = next.take_if(|block| Kind::of(&block.cid) != kind);
        }
        drop(forms); // This ends each form.
        self.last_answers(answers).await.map(|()| other)
    }

    /// Only a few blocks are still on their way, so each answer must come within the normal timeout.
    pub(super) async fn last_answers(
        &self,
        mut answers: FuturesUnordered<impl Future<Output = Result<(), ConnectorError>>>,
    ) -> Result<(), ConnectorError> {
        while let Some(answer) = self.unless_halted(answers.next()).await? {
            answer?;
        }
        Ok(())
    }

    async fn put_form(&self, call: &str, blocks: mpsc::Receiver<Block>) -> Result<(), ConnectorError> {
        let mut lines = self.daemon.send_form(call, BOUNDARY, form(blocks)).await?;
        while lines.next::<IgnoredAny>().await?.is_some() {}
        Ok(())
    }

    /// Limits how long the daemon may take, as for any request. A suspended daemon keeps its connections open. Without
    /// this limit, an add that sends the same blocks to other peers would wait for it too.
    pub(super) fn unless_halted<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, ConnectorError>> {
        let timeout = self.timeout();
        let halted = move || {
            let text = format!("the IPFS daemon accepted no block and sent no response for {} s", timeout.as_secs());
            ConnectorError::Stalled(text)
        };
        in_time(&*self.clock, (!timeout.is_zero()).then_some(timeout), work).map(move |done| done.ok_or_else(halted))
    }
}

/// Gives a block to a form that has room. Returns the block if none has.
fn give(forms: &mut Vec<mpsc::Sender<Block>>, mut block: Block) -> Option<Block> {
    forms.retain(|form| !form.is_closed()); // The daemon has ended this request. Its response has the reason.
    for _ in 0..forms.len() {
        let sent = forms[0].try_send(block);
        forms.rotate_left(1); // Each form gets blocks in turn, since a silent connection may be closed on its way.
        match sent {
            Ok(()) => return None,
            Err(TrySendError::Full(back) | TrySendError::Closed(back)) => block = back,
        }
    }
    Some(block)
}

/// Waits until a form has room, or until its request has ended.
async fn room(forms: &[mpsc::Sender<Block>]) {
    select_all(forms.iter().map(|form| form.reserve().map(drop).boxed())).await;
}

/// Waits for `awaited` while requests are in flight. If one of them fails, this returns its error.
pub(super) async fn while_reading<T>(
    answers: &mut FuturesUnordered<impl Future<Output = Result<(), ConnectorError>>>,
    awaited: impl Future<Output = T>,
) -> Result<T, ConnectorError> {
    let mut awaited = pin!(awaited);
    loop {
        tokio::select! {
            biased;
            Some(answer) = answers.next() => answer?,
            done = &mut awaited => return Ok(done),
        }
    }
}

/// The error if the blocks ended with an error.
fn cut(error: ClusterError) -> ConnectorError {
    ConnectorError::Invalid(error.to_string())
}

pub(super) fn head(name: impl std::fmt::Display) -> Bytes {
    let disposition = format!("Content-Disposition: form-data; name=\"file\"; filename=\"{name}\"");
    format!("--{BOUNDARY}\r\n{disposition}\r\nContent-Type: application/octet-stream\r\n\r\n").into()
}

pub(super) fn end() -> Bytes {
    format!("--{BOUNDARY}--\r\n").into()
}

fn form(blocks: mpsc::Receiver<Block>) -> RequestBody {
    let blocks = stream::unfold(blocks, |mut blocks| async move { blocks.recv().await.map(|block| (block, blocks)) });
    let parts = blocks.flat_map(|block| stream::iter([head(block.cid), block.data, Bytes::from_static(b"\r\n")]));
    let parts = parts.chain(stream::iter([end()]));
    StreamBody::new(parts.map(|part| Ok::<_, io::Error>(Frame::data(part)))).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup has the block of a direct pin, whatever its codec is.
    #[test]
    fn blocks_of_every_codec_can_be_stored() {
        const GIT_RAW: u64 = 0x78;
        for codec in [dag::RAW, dag::DAG_PB, links::DAG_CBOR, links::DAG_JSON, links::CBOR, links::JSON, GIT_RAW] {
            let call = Kind { codec, hash: 0x12, length: 32 }.call();
            assert!(call.is_ok(), "{call:?}");
        }
    }
}
