//! The other end of a connection: its address, and whether the server is waiting for it.

use parking_lot::Mutex;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A client is slow if the server waits this long for it to send or read [`PROGRESS_BYTES`].
const SLOW_AFTER: Duration = Duration::from_secs(5);
const PROGRESS_BYTES: usize = 32 << 10;

/// A connection is idle after this time without a request. Before that, a request can be on its way.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// All clones are about the same connection.
#[derive(Debug, Clone)]
pub(super) struct Remote {
    pub(super) address: Arc<str>,
    /// Who counts as one client: the address, or with IPv6 its /64 network, all of which one machine can have.
    pub(super) group: Arc<str>,
    /// Cancelling this closes the connection.
    pub(super) evicted: CancellationToken,
    pace: Arc<Mutex<Pace>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Direction {
    Request,
    Response,
}

#[derive(Debug, Default)]
struct Pace {
    idle_since: Option<Instant>,
    /// Whether the server waits, by [`Direction`].
    is_waiting: [bool; 2],
    /// The first wait after the last progress, and the bytes after that progress.
    waiting_since: Option<Instant>,
    moved_bytes: usize,
}

impl From<&str> for Remote {
    fn from(address: &str) -> Self {
        let network = address.parse::<Ipv6Addr>().ok().filter(|ip| ip.to_ipv4_mapped().is_none());
        let group = network.map_or_else(|| address.into(), |ip| format!("{:x}/64", ip.to_bits() >> 64).into());
        Self { address: address.into(), group, evicted: CancellationToken::new(), pace: Arc::default() }
    }
}

impl Remote {
    /// Begins the time between two requests, or a request.
    pub(super) fn set_idle(&self, is_idle: bool) {
        *self.pace.lock() = Pace { idle_since: is_idle.then(Instant::now), ..Pace::default() };
    }

    pub(super) fn on_wait(&self, direction: Direction) {
        let mut pace = self.pace.lock();
        pace.is_waiting[direction as usize] = true;
        pace.waiting_since.get_or_insert_with(Instant::now);
    }

    pub(super) fn on_moved(&self, direction: Direction, bytes: usize) {
        let mut pace = self.pace.lock();
        pace.is_waiting[direction as usize] = false;
        pace.moved_bytes += bytes;
        if pace.moved_bytes >= PROGRESS_BYTES {
            (pace.waiting_since, pace.moved_bytes) = (None, 0);
        }
    }

    /// If it is idle or slow: whether closing it breaks a request, and since when the server waits.
    pub(super) fn lag(&self, now: Instant) -> Option<(bool, Instant)> {
        let pace = self.pace.lock();
        let idle = pace.idle_since.filter(|since| now >= *since + IDLE_AFTER);
        let slow = pace.waiting_since.filter(|since| pace.is_waiting.contains(&true) && now >= *since + SLOW_AFTER);
        idle.map(|since| (false, since)).or(slow.map(|since| (true, since)))
    }
}
