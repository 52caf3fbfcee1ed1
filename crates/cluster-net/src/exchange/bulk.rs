//! Our own protocol to fetch many blocks at once: a block of the pinset's DAG, and as many blocks below it as fit into
//! one answer. A peer that lacks thousands of blocks then needs one round trip for thousands of them, instead of one
//! for each.
//!
//! Each request has its own stream. Request and answer are protobuf messages, and each follows its length in four bytes
//! (big-endian). An answer without blocks means that the peer does not have the requested block.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use super::Served;
use crate::host::Host;
use bytes::Bytes;
use cluster_component::errors::NetError;
use cluster_component::ports::{Below, Block, Duplex, Network};
use cluster_types::{Cid, PeerId};
use futures::StreamExt;
use futures::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The name of the protocol.
pub const PROTOCOL: &str = "/ipfs-cluster/bulk/1.0.0";

/// The largest request, in bytes.
const QUESTION_MAX: usize = 64 << 10;

/// How many known heads a request can contain. There are as many heads as peers that wrote at the same time.
const KNOWN_MAX: usize = 1_000;

/// When the blocks of an answer have this many bytes, no more are added.
const ANSWER_ENOUGH: usize = 4 << 20;

/// The largest answer, in bytes: [`ANSWER_ENOUGH`], and the last block, which may exceed it.
const ANSWER_MAX: usize = ANSWER_ENOUGH + (3 << 20);

/// How many blocks an answer can contain.
const BLOCKS_MAX: u32 = 4_000;

/// How many answers are prepared at the same time. Together they use at most this many times [`ANSWER_MAX`] bytes of
/// memory.
const ANSWERS_AT_ONCE: usize = 8;

/// How many of these answers can be for the same peer. A peer that does not read its answers must not block those of
/// others.
const ANSWERS_EACH: usize = 2;

/// How long an answer can take. A peer that sends its request or reads its answer more slowly is not served, because it
/// no longer waits for the answer.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// How long to wait before the next peer is asked too. A connection may be dead without our knowing it.
const PATIENCE: Duration = Duration::from_secs(2);

/// How many peers are asked for one block.
const ASKED_MAX: usize = 5;

/// Memory is allocated in steps of this many bytes while the data arrive, and not for the whole announced length.
const STEP: usize = 64 << 10;

#[derive(Clone, PartialEq, prost::Message)]
struct Question {
    #[prost(bytes = "vec", tag = "1")]
    cid: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    known: Vec<Vec<u8>>,
    #[prost(uint32, tag = "3")]
    most: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Answer {
    #[prost(message, repeated, tag = "1")]
    blocks: Vec<AnswerBlock>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct AnswerBlock {
    #[prost(bytes = "vec", tag = "1")]
    cid: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// Both sides of the protocol: client and server.
pub(super) struct Bulk {
    /// The result of the last request to each peer. Peers that returned blocks are asked first; peers that do not
    /// support the protocol are never asked again.
    peers: Mutex<BTreeMap<PeerId, Standing>>,
    pace: Pace,
    answers: Semaphore,
    /// Limits the answers that are prepared for each peer, so that no peer uses all of them.
    turns: Mutex<BTreeMap<PeerId, Arc<Semaphore>>>,
}

/// How many blocks are requested at a time: only one after a late answer, then more and more. On a slow line, an answer
/// of full size would never arrive within [`ANSWER_WAIT`].
struct Pace(AtomicU32);

impl Pace {
    fn most(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    fn late(&self) {
        self.0.store(1, Ordering::Relaxed);
    }

    /// Notes that this many blocks arrived in time.
    fn in_time(&self, blocks: usize) {
        let most = u32::try_from(blocks * 2).map_or(BLOCKS_MAX, |most| most.min(BLOCKS_MAX));
        self.0.fetch_max(most, Ordering::Relaxed);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// Its last answer had blocks.
    Gave,
    /// It was not asked yet.
    Unknown,
    /// Its last answer had no blocks, or did not arrive.
    Silent,
    /// It does not support the protocol.
    Mute,
}

impl Default for Bulk {
    fn default() -> Self {
        let (pace, answers) = (Pace(AtomicU32::new(BLOCKS_MAX)), Semaphore::new(ANSWERS_AT_ONCE));
        Self { peers: Mutex::default(), pace, answers, turns: Mutex::default() }
    }
}

impl Bulk {
    /// Asks one peer after the other for blocks. When one is slow, the next one is asked too. Returns nothing if no
    /// peer has the block.
    pub(super) async fn get(&self, host: &Host, cid: &Cid, below: &Below) -> Vec<Block> {
        let below = &Below { most: below.most.min(self.pace.most()), known: below.known.clone() };
        let (mut asked, mut is_late) = (FuturesUnordered::new(), false);
        for peer in self.order(host) {
            asked.push(self.ask(host, peer, cid, below));
            match timeout(PATIENCE, asked.next()).await {
                Ok(Some(blocks)) if !blocks.is_empty() => {
                    if !is_late {
                        self.pace.in_time(blocks.len());
                    }
                    return blocks;
                }
                Ok(_) => {}
                Err(_) => {
                    is_late = true;
                    self.pace.late();
                    self.note(peer, Standing::Silent); // Until it has answered.
                }
            }
        }
        while let Some(blocks) = asked.next().await {
            if !blocks.is_empty() {
                return blocks;
            }
        }
        Vec::new()
    }

    /// Asks one peer, and remembers the result.
    async fn ask(&self, host: &Host, peer: PeerId, cid: &Cid, below: &Below) -> Vec<Block> {
        let (standing, blocks) = match timeout(ANSWER_WAIT, ask(host, peer, cid, below)).await {
            Ok(Ok(blocks)) if !blocks.is_empty() => (Standing::Gave, blocks),
            Ok(Err(AskError::Mute)) => (Standing::Mute, Vec::new()),
            Ok(Err(AskError::Failed(error))) => {
                tracing::debug!(%peer, %cid, %error, "a block request failed");
                (Standing::Silent, Vec::new())
            }
            Ok(Ok(_)) | Err(_) => (Standing::Silent, Vec::new()),
        };
        self.note(peer, standing);
        blocks
    }

    /// Returns the peers to ask, the most promising first. Forgets peers that are no longer connected.
    fn order(&self, host: &Host) -> Vec<PeerId> {
        let connected = host.connected();
        let mut standings = self.peers.lock();
        standings.retain(|peer, _| connected.contains(peer));
        let standing = |peer: &PeerId| standings.get(peer).copied().unwrap_or(Standing::Unknown);
        let mut peers: Vec<_> = connected.iter().map(|peer| (standing(peer), *peer)).collect();
        peers.retain(|(standing, _)| *standing != Standing::Mute);
        peers.sort();
        peers.into_iter().take(ASKED_MAX).map(|(_, peer)| peer).collect()
    }

    fn note(&self, peer: PeerId, standing: Standing) {
        self.peers.lock().insert(peer, standing);
    }

    fn turns_of(&self, peer: PeerId) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turns| Arc::strong_count(turns) > 1);
        Arc::clone(turns.entry(peer).or_insert_with(|| Arc::new(Semaphore::new(ANSWERS_EACH))))
    }

    /// Answers one request.
    pub(super) async fn serve(&self, peer: PeerId, mut stream: Duplex, served: &Served) {
        // The limits only count once the request was read: a peer that opens a stream and sends nothing must not use
        // them up.
        let Ok(Ok(question)) = timeout(ANSWER_WAIT, read(&mut stream, QUESTION_MAX)).await else { return };
        let turns = self.turns_of(peer);
        let (Ok(_own), Ok(_turn)) = (turns.acquire().await, self.answers.acquire().await) else { return };
        match timeout(ANSWER_WAIT, answer(&mut stream, question, served)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%peer, %error, "cannot answer a block request"),
            Err(_) => tracing::debug!(%peer, "a peer did not read its response in time"),
        }
    }
}

enum AskError {
    /// The peer does not support the protocol.
    Mute,
    Failed(String),
}

impl From<io::Error> for AskError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

async fn ask(host: &Host, peer: PeerId, cid: &Cid, below: &Below) -> Result<Vec<Block>, AskError> {
    let mut stream = host.open_stream(peer, PROTOCOL).await.map_err(|error| match error {
        NetError::Unsupported { .. } => AskError::Mute,
        error => AskError::Failed(error.to_string()),
    })?;
    let known = below.known.iter().take(KNOWN_MAX).map(Cid::to_bytes).collect();
    let question = Question { cid: cid.to_bytes(), known, most: below.most };
    write(&mut stream, &question.encode_to_vec()).await?;
    let bytes = read(&mut stream, ANSWER_MAX).await?;
    let answer = Answer::decode(bytes).map_err(io::Error::other)?;
    verified(cid, answer).map_err(AskError::Failed)
}

/// Returns the blocks of an answer, if the data of each match its CID, and the first is the requested one.
fn verified(cid: &Cid, answer: Answer) -> Result<Vec<Block>, String> {
    let block = |AnswerBlock { cid, data }: AnswerBlock| {
        let cid = Cid::from_bytes(&cid).map_err(|error| error.to_string())?;
        if bitswap::is_named(&cid.0, &data) {
            Ok(Block::verified(cid, data))
        } else {
            Err(format!("the data of block {cid} does not match its CID"))
        }
    };
    let blocks: Vec<Block> = answer.blocks.into_iter().map(block).collect::<Result<_, String>>()?;
    match blocks.first() {
        Some(first) if first.cid != *cid => Err(format!("received {} instead of {cid}", first.cid)),
        _ => Ok(blocks),
    }
}

/// Returns the block that a request asks for, and how much below it.
fn requested(question: Bytes) -> io::Result<(Cid, Below)> {
    let question = Question::decode(question).map_err(io::Error::other)?;
    let cid = Cid::from_bytes(&question.cid).map_err(io::Error::other)?;
    let known = question.known.iter().filter_map(|known| Cid::from_bytes(known).ok()).take(KNOWN_MAX).collect();
    Ok((cid, Below { most: question.most.clamp(1, BLOCKS_MAX), known }))
}

async fn answer(stream: &mut Duplex, question: Bytes, served: &Served) -> io::Result<()> {
    let (cid, below) = requested(question)?;
    let sources = served.all();
    let find = move || {
        let found = sources.iter().map(|source| source.get_below(&cid, &below, ANSWER_ENOUGH));
        found.into_iter().find(|blocks| !blocks.is_empty()).unwrap_or_default()
    };
    // This reads from disk, so it must not run on a thread of the async runtime.
    let blocks = tokio::task::spawn_blocking(find).await.map_err(io::Error::other)?;
    let block = |Block { cid, data, .. }| AnswerBlock { cid: cid.to_bytes(), data };
    let answer = Answer { blocks: blocks.into_iter().map(block).collect() };
    write(stream, &answer.encode_to_vec()).await?;
    stream.close().await
}

async fn write(stream: &mut Duplex, body: &[u8]) -> io::Result<()> {
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(body).await?;
    stream.flush().await
}

async fn read(stream: &mut (impl AsyncRead + Unpin), most: usize) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length > most {
        return Err(io::Error::other(format!("the announced length of {length} bytes exceeds the limit of {most}")));
    }
    let mut bytes = Vec::new();
    while bytes.len() < length {
        let have = bytes.len();
        bytes.resize(length.min(have + STEP), 0);
        stream.read_exact(&mut bytes[have..]).await?;
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a slow link, a full-size answer would time out on every retry.
    #[test]
    fn requests_shrink_after_a_late_answer_and_then_grow_again() {
        let pace = Pace(AtomicU32::new(BLOCKS_MAX));
        pace.in_time(5);
        assert_eq!(pace.most(), BLOCKS_MAX, "a short answer does not lower the limit");

        pace.late();
        let mut asked = Vec::new();
        while pace.most() < BLOCKS_MAX {
            asked.push(pace.most());
            pace.in_time(pace.most() as usize);
        }

        assert_eq!(asked, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 2_048]);
    }
}
