//! What the transfers of a node share: their turns, the limit for copying, the precedence of readers, and the memory of
//! holders that have failed.

use cluster_component::config::Live;
use cluster_component::ports::Clock;
use cluster_transport::Shares;
use cluster_types::PeerId;
use dag::transfer::Message;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use unsigned_varint::encode;

/// The streams that a node receives at a time: for pins, from further holders of these, and for readers. Each holds two
/// batches of blocks.
const COPIES: usize = 10;
const FURTHER_HOLDERS: usize = 6;
const READS: usize = 16;

/// The streams that a node sends at a time for pins, and again for readers. Each holds two pieces.
const SERVED: usize = 64;

/// The expected bytes of the blocks that are requested ahead by bitswap for pins, and again for readers.
const WINDOW_BYTES: usize = 64 << 20;

/// The bytes that can be under way in all streams that a node receives, and the range for one of them. The windows of the
/// connection limit nothing: they can grow to 1 GiB, which a slow disk would fill. 16 MiB are 200 MB/s at 80 ms.
const CREDIT_BYTES: u64 = 64 << 20;
const CREDIT_MIN: u64 = 2 << 20;
const CREDIT_MAX: u64 = 16 << 20;

/// A reader counts as waiting for this long after it has said so.
const READER_WAITS: Duration = Duration::from_millis(300);

/// While readers wait, copies pause for this part of each period. The rest lets repairs end at a busy gateway too.
const PERIOD_MS: u128 = 2_000;
const PAUSE_MS: u128 = 1_500;

/// For this long after a failed transfer, only bitswap is used with that holder.
const AVOIDED: Duration = Duration::from_secs(30);

pub(crate) struct Traffic {
    pub(crate) copies: Arc<Semaphore>,
    pub(crate) reads: Arc<Semaphore>,
    pub(crate) window_of_pins: Arc<Semaphore>,
    pub(crate) window_of_readers: Arc<Semaphore>,
    pub(super) further_holders: Arc<Semaphore>,
    /// The streams whose request is still arriving.
    pub(super) requests: Shares,
    pub(super) served_copies: Shares,
    pub(super) served_reads: Shares,
    /// Each [`Credit`] has a clone.
    receiving: Arc<()>,
    /// The most bytes per second for pins.
    copy_max: Live<Option<u64>>,
    clock: Arc<dyn Clock>,
    /// When all that was copied has taken its time.
    copied_until: Mutex<Duration>,
    readers_until: Mutex<Duration>,
    avoided_until: Mutex<BTreeMap<PeerId, Duration>>,
}

impl Traffic {
    pub(crate) fn new(copy_max: Live<Option<u64>>, clock: Arc<dyn Clock>) -> Self {
        let turns = |count| Arc::new(Semaphore::new(count));
        Self {
            copies: turns(COPIES),
            reads: turns(READS),
            window_of_pins: turns(WINDOW_BYTES),
            window_of_readers: turns(WINDOW_BYTES),
            further_holders: turns(FURTHER_HOLDERS),
            requests: Shares::new(SERVED, 2 * SERVED),
            // More for each peer than it opens, because its end of a stream is closed earlier than ours.
            served_copies: Shares::new(SERVED / 2, SERVED),
            served_reads: Shares::new(SERVED / 2, SERVED),
            receiving: Arc::default(),
            copy_max,
            clock,
            copied_until: Mutex::default(),
            readers_until: Mutex::default(),
            avoided_until: Mutex::default(),
        }
    }

    /// The credit for a new stream.
    pub(super) fn credit(&self) -> Credit {
        Credit { streams: Arc::clone(&self.receiving), received: 0, granted: 0 }
    }

    /// How many of these bytes one pin can fetch at a time, so that the limit holds within about a second.
    pub(crate) fn portion(&self, bytes: usize) -> usize {
        self.copy_max.get().and_then(|rate| usize::try_from(rate).ok()).map_or(bytes, |rate| bytes.min(rate / COPIES))
    }

    /// Counts bytes that have arrived for a pin. Waits until they, and all before them, have taken their time.
    pub(crate) async fn pace_copy(&self, bytes: usize) {
        let Some(rate) = *self.copy_max.get() else { return };
        let until = {
            let mut until = self.copied_until.lock();
            // The time in which they arrived counts, so that a long link reaches the limit too.
            let begun = self.clock.now().mono.saturating_sub(Duration::from_millis(500));
            *until = begun.max(*until) + Duration::from_secs_f64(bytes as f64 / rate as f64);
            *until
        };
        // Order: what is owed to an earlier limit does not count for a new one.
        let limit = Some(rate);
        tokio::select! {
            biased;
            () = self.copy_max.differs_from(&limit) => *self.copied_until.lock() = Duration::ZERO,
            () = self.clock.sleep_until(until) => {}
        }
    }

    /// Notes that a reader waits for the network, here or at a peer that reads from here.
    pub(super) fn note_waiting_reader(&self) {
        *self.readers_until.lock() = self.clock.now().mono + READER_WAITS;
    }

    /// Pauses a copy while readers wait. Periods follow the wall clock, so that sender and receiver pause together.
    pub(super) async fn give_way(&self) {
        let now = self.clock.now();
        let passed_ms = (now.wall.unix_nanos() as u128 / 1_000_000) % PERIOD_MS;
        let pause_ends = now.mono + Duration::from_millis(PAUSE_MS.saturating_sub(passed_ms) as u64);
        loop {
            let until = pause_ends.min(*self.readers_until.lock());
            if until <= self.clock.now().mono {
                return;
            }
            self.clock.sleep_until(until).await;
        }
    }

    pub(crate) fn avoid(&self, holder: PeerId) {
        let (mut avoided, now) = (self.avoided_until.lock(), self.clock.now().mono);
        avoided.retain(|_, until| *until > now);
        avoided.insert(holder, now + AVOIDED);
    }

    pub(crate) fn is_avoided(&self, holder: &PeerId) -> bool {
        self.avoided_until.lock().get(holder).is_some_and(|until| *until > self.clock.now().mono)
    }
}

/// How much the holder of a stream can send.
pub(super) struct Credit {
    streams: Arc<()>,
    received: u64,
    granted: u64,
}

impl Credit {
    /// Counts a section of this length that has arrived.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.received += (encode::usize(bytes, &mut encode::usize_buffer()).len() + bytes) as u64;
    }

    /// Returns more credit if a quarter of this stream's share is used up.
    pub(super) fn renew(&mut self) -> Option<Message> {
        let share = (CREDIT_BYTES / Arc::strong_count(&self.streams) as u64).clamp(CREDIT_MIN, CREDIT_MAX);
        (self.granted < self.received + share / 4 * 3).then(|| {
            self.granted = self.received + share;
            Message::Credit(self.granted)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_follows_what_has_arrived_and_is_shared_by_the_streams() {
        let traffic = Traffic::new(None.into(), Arc::new(cluster_testkit::ManualClock::default()));
        let mut credit = traffic.credit();
        assert_eq!([credit.renew(), credit.renew()], [Some(Message::Credit(CREDIT_MAX)), None]);

        let _others: Vec<Credit> = (0..40).map(|_| traffic.credit()).collect();
        credit.spend(CREDIT_MAX as usize);

        assert_eq!(credit.renew(), Some(Message::Credit(CREDIT_MAX + 4 + CREDIT_MIN)));
    }
}
