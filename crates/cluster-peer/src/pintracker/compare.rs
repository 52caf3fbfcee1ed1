//! Compares the pinset with the index, and the index with the daemon. This is done page by page, so that other work can
//! go on.

use super::scans::BothScans;
use super::share::OwnShare;
use super::shell::TrackerShell;
use cluster_component::PageStream;
use cluster_component::component::IpfsConnector;
use cluster_component::errors::{ConnectorError, StateError, TrackerError};
use cluster_component::tasks::blocking;
use cluster_core::tracker::machine::{Aim, Event, is_news, stands_as};
use cluster_core::tracker::row::Row;
use cluster_types::copies::CopyState;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus, Pin, PinInfo, Timestamp, TrackerStatus};
use futures::StreamExt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Only one list of the daemon with more pins than this is in memory at a time. At 100 million pins it takes 800 MB,
/// and comparing it takes longer than the interval of `recover_all`.
const LARGE_LIST: usize = 1_000_000;

/// The turn to keep such a list.
static LARGE_LIST_TURN: Semaphore = Semaphore::const_new(1);

/// The multihash code of a CID that contains its data.
const INLINED: u64 = 0;

pub(super) const ROOTS: [IpfsPinStatus; 2] = [IpfsPinStatus::Recursive, IpfsPinStatus::Direct];

impl TrackerShell {
    /// As [`try_compare_with_pinset`](Self::try_compare_with_pinset). Returns whether it could compare all pins.
    pub(super) async fn compare_with_pinset(self: &Arc<Self>) -> bool {
        self.try_compare_with_pinset().await.inspect_err(|error| log_uncompared(error)).is_ok()
    }

    /// Finds pins that have no row or a wrong one, and rows that have no pin, and corrects them.
    pub(super) async fn try_compare_with_pinset(self: &Arc<Self>) -> Result<(), TrackerError> {
        let mut ranks = self.share.as_ref().map(OwnShare::uncounted);
        let compared = self.for_each_page(|pairs| {
            let mut failed = Vec::new();
            let differs = pairs.filter(|(cid, pin, row)| {
                failed.extend(row.as_ref().is_some_and(Row::has_failed).then_some(*cid));
                if let (Some(ranks), Some(pin)) = (&mut ranks, pin) {
                    ranks.count(pin);
                }
                !stands_as(row.as_ref(), self.aim_of(pin.as_ref()))
            });
            let differs: Vec<Cid> = differs.map(|(cid, ..)| cid).collect();
            self.note_failed(&failed)?;
            let mut unread = Ok(());
            // The pinset may have changed since the scan, so each pin that differs is read again. `apply` takes the
            // events while it holds the lock of the machine, so later changes reach the machine after these events.
            self.apply(differs.into_iter().filter_map(|cid| match self.state.get(&cid) {
                Ok(pin) => Some(Event::Compare(cid, self.aim_of(pin.as_ref()))),
                // A damaged pin is skipped, so that the others can still be compared.
                Err(StateError::Damaged { .. }) => None,
                Err(error) => {
                    unread = Err(error.into());
                    None
                }
            }))?;
            unread
        });
        compared.await?;
        if let Some((share, ranks)) = self.share.as_ref().zip(ranks) {
            share.recount(ranks);
        }
        self.note_failed_complete(true);
        self.compared.store(true, Ordering::Release);
        Ok(())
    }

    /// As in a comparison, each pin is read under the lock of the machine. One that cannot be read stays.
    pub(super) fn release(self: &Arc<Self>, cids: Vec<Cid>) -> Result<(), TrackerError> {
        let event = |cid| match self.aim_of(self.state.get(&cid).ok()?.as_ref()) {
            Aim::Pinned(_) => None,
            aim => Some(Event::Release(cid, aim)),
        };
        Ok(self.apply(cids.into_iter().filter_map(event))?)
    }

    fn aim_of(&self, pin: Option<&Pin>) -> Aim {
        pin.map_or(Aim::Gone, |pin| self.aim(pin))
    }

    /// Reads the pinset and the index side by side, and passes each page on.
    async fn for_each_page(
        self: &Arc<Self>,
        mut page: impl FnMut(&mut BothScans) -> Result<(), TrackerError>,
    ) -> Result<(), TrackerError> {
        let mut both = self.both_scans();
        while both.read_on().await? {
            page(&mut both)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn held_by_daemon(&self) -> Result<Held, ConnectorError> {
        Held::of(Arc::clone(&self.parts.connector), self.now()).await
    }

    /// A copy that the daemon has again is a new one. If its check is due, it must not count by the word of the daemon.
    fn observation(&self, cid: Cid, is_held: bool) -> Event {
        let is_due = || self.parts.connector.pins_unhashed() || !self.integrity.has_no_doubt(&cid);
        if is_held && is_due() { Event::Recover(cid) } else { Event::Observed(cid, is_held) }
    }

    /// Finds CIDs that the daemon has lost, and CIDs that it has although their rows say otherwise. Returns whether the
    /// daemon has listed its pins.
    pub(super) async fn compare_with_daemon(self: &Arc<Self>) -> bool {
        self.report_own_pins(|held, pin, row| Some(self.observation(pin.cid, held.news(pin, row?, self.now())?))).await
    }

    /// Retries failed pins, and CIDs that the daemon turns out to have lost: for this, the daemon lists all its pins.
    /// Returns the status of all CIDs that are retried. Without the daemon's list, the failed pins are still retried,
    /// and the stream ends with the error.
    // As go: pintracker/stateless/stateless.go, RecoverAll.
    pub(super) fn recover_everything(self: Arc<Self>) -> PageStream<PinInfo, TrackerError> {
        let pages = async move {
            let held = self.held_by_daemon().await;
            let unchecked = held.as_ref().err().map(|error| Err(TrackerError::Daemon(error.clone())));
            let held = held.ok();
            self.pages(move |this, both| this.recover_page(both, held.as_ref())).chain(futures::stream::iter(unchecked))
        };
        futures::stream::once(pages).flatten().boxed()
    }

    fn recover_page(self: &Arc<Self>, both: &mut BothScans, held: Option<&Held>) -> Result<Vec<PinInfo>, TrackerError> {
        let (mut events, mut again) = (Vec::new(), Vec::new());
        for (cid, pin, row) in both {
            let Some(row) = row.filter(|_| self.flight(&cid).is_none()) else { continue };
            let mine = pin.filter(|pin| matches!(self.aim(pin), Aim::Pinned(_)));
            let news = held.zip(mine).and_then(|(held, pin)| held.news(&pin, &row, self.now()));
            events.extend(news.map(|is_held| self.observation(cid, is_held)));
            if news == Some(false) || news.is_none() && row.has_failed() {
                events.push(Event::Retry(cid));
                again.push(cid);
            }
        }
        self.apply(events)?;
        let mut infos = self.listed(again, TrackerStatus::UNDEFINED)?;
        // The answer lists what was queued. In all other lists, these pins stay errors until the retry makes progress.
        for short in infos.iter_mut().map(|info| &mut info.status) {
            if matches!(CopyState::of(short.status, &short.error), CopyState::Failed(_)) {
                (short.status, short.error, short.retry_at) = (TrackerStatus::PIN_QUEUED, String::new(), None);
            }
        }
        Ok(infos)
    }

    /// Builds the index again. CIDs that the daemon has pinned already get a row that says so, and the daemon is not
    /// asked to pin them again. Returns whether the daemon has listed its pins.
    pub(super) async fn take_over_what_is_held(self: &Arc<Self>) -> bool {
        // An error means that the connector is being stopped. Then this task is stopped too.
        let _ready = self.parts.connector.ready().await;
        let is_whole = |held: &Held, pin: &Pin| held.has(pin) && self.integrity.has_no_doubt(&pin.cid);
        self.report_own_pins(|held, pin, row| (row.is_none() && is_whole(held, pin)).then_some(Event::Held(pin.cid)))
            .await
    }

    /// Compares the CIDs that this peer should pin with the daemon's list of pins, and applies the events that follow.
    /// Returns whether the daemon has listed its pins.
    async fn report_own_pins(self: &Arc<Self>, event: impl Fn(&Held, &Pin, Option<&Row>) -> Option<Event>) -> bool {
        let held = match self.held_by_daemon().await {
            Ok(held) => held,
            Err(error) => {
                tracing::warn!(%error, "cannot list the pins of the IPFS daemon for a comparison");
                return false;
            }
        };
        let told = self.for_each_page(|pairs| {
            let told = pairs.filter_map(|(_, pin, row)| {
                let mine = pin.filter(|pin| matches!(self.aim(pin), Aim::Pinned(_)))?;
                event(&held, &mine, row.as_ref())
            });
            Ok(self.apply(told.collect::<Vec<_>>())?)
        });
        if let Err(error) = told.await {
            tracing::error!(%error, "cannot compare the pins of the IPFS daemon with the status index");
        }
        true
    }
}

pub(super) fn log_uncompared(error: &dyn std::fmt::Display) {
    tracing::error!(%error, "cannot compare the pinset with the status index");
}

/// What the daemon has pinned. Of each CID only a hash of eight bytes is kept, so that a million pins take little
/// memory. Among 100 million pins, a lost one is taken for another with a chance of 1 in 10^11.
pub(crate) struct Held {
    /// The time before the daemon was asked.
    since: Timestamp,
    /// Sorted. A tree would take half as much again.
    items: Vec<u64>,
    /// Makes other large lists wait.
    turn: Option<SemaphorePermit<'static>>,
}

impl Held {
    /// Asks a daemon.
    pub(crate) async fn of(connector: Arc<dyn IpfsConnector>, now: Timestamp) -> Result<Self, ConnectorError> {
        Self::read(connector.pin_ls(&ROOTS), now, (LARGE_LIST, &LARGE_LIST_TURN)).await
    }

    /// Reads a list. Beyond `most` pins, it waits for its turn.
    async fn read(
        mut pages: PageStream<IpfsPin, ConnectorError>,
        since: Timestamp,
        (most, turns): (usize, &'static Semaphore),
    ) -> Result<Self, ConnectorError> {
        let mut held = Self { since, items: Vec::new(), turn: None };
        while let Some(page) = pages.next().await {
            held.items.extend(page?.iter().map(|pin| fingerprint(&pin.cid, pin.status == IpfsPinStatus::Direct)));
            if held.items.len() > most && held.turn.is_none() {
                held.turn = turns.acquire().await.ok();
            }
        }
        blocking(|| held.items.sort_unstable());
        Ok(held)
    }

    /// Whether the daemon has pinned all that this pin needs.
    pub(crate) fn has(&self, pin: &Pin) -> bool {
        let held = |status: IpfsPinStatus| {
            status.satisfies(pin.max_depth)
                && self.items.binary_search(&fingerprint(&pin.cid, status == IpfsPinStatus::Direct)).is_ok()
        };
        held(IpfsPinStatus::Recursive) || held(IpfsPinStatus::Direct)
    }

    /// Whether the daemon has pinned a CID, if that contradicts its row; otherwise `None`. Rows that have changed since
    /// the daemon was asked are ignored, since its answer may be older than they are. But a row of the future is from a
    /// time when the clock was ahead.
    fn news(&self, pin: &Pin, row: &Row, now: Timestamp) -> Option<bool> {
        let is_held = self.has(pin);
        ((row.since < self.since || row.since > now) && is_news(row, is_held)).then_some(is_held)
    }
}

/// Represents a CID and the way in which it is pinned. No part of a CID will do for that: an inlined one contains data,
/// not a hash.
fn fingerprint(cid: &Cid, direct: bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    (cid, direct).hash(&mut hasher);
    // Lookups come in the order of the CIDs. With the first bytes of these in front, they stay in the processor's
    // cache.
    let front = cid.0.hash().digest().first_chunk().copied().map_or(0, u16::from_be_bytes);
    match cid.0.hash().code() {
        INLINED => hasher.finish(),
        _ => u64::from(front) << 48 | hasher.finish() >> 16,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::chance::numbered_cid;
    use cluster_types::PinOptions;
    use futures::FutureExt;

    #[tokio::test]
    async fn only_a_large_list_waits_until_another_large_one_is_dropped() {
        static TURNS: Semaphore = Semaphore::const_new(1);
        let read = |pins: u64| {
            let page = |number| Ok(vec![IpfsPin { cid: numbered_cid(number), status: IpfsPinStatus::Recursive }]);
            Held::read(futures::stream::iter((0..pins).map(page)).boxed(), Timestamp::ZERO, (2, &TURNS))
        };
        let first = read(3).await.expect("listed");
        let mut second = std::pin::pin!(read(4));

        assert!(second.as_mut().now_or_never().is_none());
        assert_eq!(read(2).await.expect("listed").items.len(), 2);
        drop(first);
        assert_eq!(second.await.expect("listed").items.len(), 4);
    }

    #[test]
    fn inlined_content_is_not_taken_for_other_content_that_ends_the_same() {
        let inlined = |first: &str| format!("f01550015{first}{}", "20".repeat(20)).parse::<Cid>().expect("a CID");
        let held = Held { since: Timestamp::ZERO, items: [fingerprint(&inlined("61"), false)].into(), turn: None };

        assert_eq!(["61", "62"].map(|first| held.has(&Pin::new(inlined(first), PinOptions::default()))), [true, false]);
    }
}
