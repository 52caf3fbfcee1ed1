//! Answers the request of another member with the blocks that are stored here.

use crate::frames::{Frames, frames, next_frame};
use crate::node::Node;
use cluster_component::errors::ConnectorError;
use cluster_component::ports::{Duplex, in_time};
use cluster_types::PeerId;
use dag::transfer::{MESSAGE_MAX, Message, Sender};
use futures::FutureExt;
use futures::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A piece of the answer ends with the block that reaches this many bytes or sections. Skips and credit apply between
/// pieces.
const PIECE_BYTES: usize = 512 << 10;
const PIECE_SECTIONS: usize = 512;

/// A copy gives way to readers after this many bytes.
const PART_BYTES: usize = 64 << 10;

/// The most skips that wait for the next piece. Further ones are ignored, so that their blocks are sent.
const SKIPS_MAX: usize = 65_536;

const REQUEST_WAIT: Duration = Duration::from_secs(30);

/// How long a receiver can take for one piece. After a longer pause, as of a video, it makes a new request.
const PIECE_WAIT: Duration = Duration::from_secs(120);

impl Node {
    /// Serves one stream. It is dropped if there are too many, and the receiver uses bitswap.
    pub(crate) async fn serve_transfer(self: Arc<Self>, peer: PeerId, stream: Duplex) {
        let ((reader, writer), traffic) = (stream.split(), &self.own.traffic);
        let Some(arriving) = traffic.requests.enter(peer) else { return };
        let mut frames = frames(reader, MESSAGE_MAX);
        let request = in_time(&*self.clock, REQUEST_WAIT, next_message(&mut frames)).await.flatten();
        let Some(Message::Request { is_read, wants }) = request else { return };
        let shares = if is_read { &traffic.served_reads } else { &traffic.served_copies };
        let Some(share) = shares.enter(peer) else { return };
        drop(arriving);

        let (skips, credit) = (Mutex::new(Vec::new()), watch::Sender::new(0));
        let listening = async {
            while let Some(message) = next_message(&mut frames).await {
                match message {
                    Message::Skip(numbers) if skips.lock().len() < SKIPS_MAX => skips.lock().extend(numbers),
                    Message::Credit(bytes) => drop(credit.send_replace(bytes)),
                    Message::ReaderWaits => traffic.note_waiting_reader(),
                    Message::Skip(_) | Message::Request { .. } => {}
                }
            }
        };
        let sending = async {
            self.send(Sender::new(wants), is_read, (&skips, credit.subscribe()), writer).await?;
            // The receiver ends the stream, when it has read all.
            cluster_component::ports::sleep(&*self.clock, PIECE_WAIT).await;
            io::Result::Ok(())
        };
        // Skips come first, so that the next piece obeys them.
        tokio::select! {
            biased;
            () = listening => {}
            sent = sending => sent.unwrap_or_else(|error| tracing::debug!(%peer, %error, "cannot send a DAG")),
        }
        drop(share);
    }

    /// While one piece is sent, the next is read.
    async fn send(
        self: &Arc<Self>,
        mut sender: Sender,
        is_read: bool,
        (skips, mut credit): (&Mutex<Vec<u64>>, watch::Receiver<u64>),
        mut writer: WriteHalf<Duplex>,
    ) -> io::Result<()> {
        let (mut piece, mut spare, mut sent) = (Vec::new(), Vec::new(), 0);
        loop {
            skips.lock().drain(..).for_each(|number| sender.skip(number));
            let read = |node: &Self| Ok::<_, ConnectorError>(node.read_piece(sender, spare));
            let next = self.blocking(read).map(|read| read.map_err(io::Error::other));
            let writing = async {
                credit.wait_for(|credit| *credit > sent).await.map(drop).map_err(io::Error::other)?;
                for part in piece.chunks(PART_BYTES) {
                    if !is_read {
                        self.own.traffic.give_way().await;
                    }
                    writer.write_all(part).await?;
                }
                writer.flush().await
            };
            in_time(&*self.clock, PIECE_WAIT, writing).await.ok_or(io::ErrorKind::TimedOut)??;
            (sent, spare) = (sent + piece.len() as u64, piece);
            (sender, piece) = next.await?;
            if piece.is_empty() {
                return Ok(());
            }
        }
    }

    fn read_piece(&self, mut sender: Sender, mut piece: Vec<u8>) -> (Sender, Vec<u8>) {
        piece.clear();
        for _ in 0..PIECE_SECTIONS {
            if piece.len() >= PIECE_BYTES || sender.is_done() {
                break;
            }
            sender.answer_next(|cid| self.offered(cid), &mut piece);
        }
        (sender, piece)
    }
}

/// `None` at the end of the stream, and for an invalid message.
async fn next_message(frames: &mut Frames) -> Option<Message> {
    Message::decode(&next_frame(frames).await.ok()?)
}
