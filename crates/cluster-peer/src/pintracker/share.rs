//! For peers with limited disk space: of the CIDs that are not allocated to this peer by name, the tracker pins as many
//! as fit, and only whole ones.

use super::shell::TrackerShell;
use cluster_component::component::{IpfsConnector, StateRead};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::sleep;
use cluster_core::pinset::leaving::{do_all_refuse, may_leave};
use cluster_core::pinset::share::{Ranks, Reach, Room, Share};
use cluster_types::{Cid, IpfsPinStatus, PeerId, Pin};
use futures::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often this peer checks whether more pins fit.
const LOOK: Duration = Duration::from_secs(1);

/// After this many checks, work that has not ended is ignored, since its content may not exist anywhere.
const PATIENCE: u32 = 60;

/// The pins that this peer takes.
#[derive(Debug)]
pub(super) struct OwnShare {
    share: Mutex<Share>,
    /// Whether the daemon has blocks that no pin needs any more.
    garbage: AtomicBool,
}

impl OwnShare {
    pub(super) fn new(me: PeerId, reach: Reach) -> Self {
        Self { share: Mutex::new(Share::new(me, reach)), garbage: AtomicBool::new(false) }
    }

    fn lock(&self) -> MutexGuard<'_, Share> {
        self.share.lock()
    }

    pub(super) fn has(&self, pin: &Pin) -> bool {
        self.lock().has(pin)
    }

    /// Whether this peer takes a pin if it fits.
    pub(super) fn is_optional(&self, pin: &Pin) -> bool {
        self.lock().place(pin).is_some()
    }

    /// Counts a pin that was added or changed.
    pub(super) fn count(&self, pin: &Pin) {
        self.lock().count(pin);
    }

    /// An empty count, for somebody who reads the whole pinset.
    pub(super) fn uncounted(&self) -> Ranks {
        self.lock().uncounted()
    }

    pub(super) fn recount(&self, ranks: Ranks) {
        self.lock().recount(ranks);
    }

    /// Records the result of a pin. If there was no space, the share makes room for it.
    pub(super) fn note(&self, pin: &Pin, pinned: &Result<(), ConnectorError>) {
        if matches!(pinned, Err(ConnectorError::Full(_))) {
            self.garbage.store(true, Ordering::Relaxed);
            if self.lock().leave(pin) {
                tracing::info!(cid = %pin.cid, "not enough space for this pin: leaving it to other peers");
            }
        }
    }

    /// Starts with the CIDs that the daemon has pinned already: they stay.
    pub(super) async fn resume(&self, connector: &Arc<dyn IpfsConnector>, state: &Arc<dyn StateRead>) {
        let (mut pages, mut ranks) = (Arc::clone(state).list(), self.uncounted());
        while let Some(Ok(page)) = pages.next().await {
            page.iter().for_each(|pin| ranks.count(pin));
        }
        self.recount(ranks);
        let kinds = [IpfsPinStatus::Recursive, IpfsPinStatus::Direct];
        let (mut pages, mut held) = (Arc::clone(connector).pin_ls(&kinds), Vec::new());
        while let Some(page) = pages.next().await {
            match page {
                Ok(page) => {
                    let pins = page.iter().filter_map(|held| state.get(&held.cid).ok().flatten());
                    held.extend(pins.filter_map(|pin| self.lock().place(&pin)));
                }
                Err(error) => tracing::warn!(%error, "cannot list the pinned content: some of it may be fetched again"),
            }
        }
        if let (Ok(stat), Ok(pins)) = (connector.repo_stat().await, state.len()) {
            self.lock().resume(held, stat.repo_size, pins);
        }
    }
}

impl TrackerShell {
    /// See [`PinTracker::unconfirmed`](cluster_component::component::PinTracker::unconfirmed).
    pub(super) async fn unconfirmed(&self, pins: Vec<Pin>) -> Vec<Cid> {
        let mut asked = Vec::new();
        for pin in pins {
            let is_held = self.parts.connector.pin_ls_cid(&pin).await.is_ok_and(|held| held.satisfies(pin.max_depth));
            asked.extend((!is_held).then_some(pin));
        }
        let tally = self.ask_all(&asked).await;
        // Among Go peers, the parts of pins that did not fit would stay for good.
        let is_needed = |pin: &&Pin| may_leave(pin, tally.of(&pin.cid)).is_err() && !do_all_refuse(tally.of(&pin.cid));
        asked.iter().filter(is_needed).map(|pin| pin.cid).collect()
    }

    /// The share, if the daemon holds more than it has space for. It stores nothing beyond that, so the space was reduced.
    pub(super) async fn exceeded_share(&self) -> Option<&OwnShare> {
        let share = self.share.as_ref()?;
        let stat = self.parts.connector.repo_stat().await.ok()?;
        (stat.repo_size > stat.storage_max).then_some(share)
    }

    /// Takes more pins while there is space, and gives some up when there is too little.
    pub(super) async fn adapt_share(self: Arc<Self>) {
        let Some(own) = &self.share else { return };
        let (mut looks, mut let_go) = (0, false);
        loop {
            sleep(&*self.parts.clock, LOOK).await;
            let at_rest = self.driven().machine.is_at_rest();
            looks = if at_rest { 0 } else { (looks + 1) % PATIENCE };
            if own.garbage.swap(false, Ordering::Relaxed) || let_go && looks == 0 {
                let_go = false;
                if let Err(error) = self.parts.connector.make_room().await {
                    tracing::warn!(%error, "garbage collection failed: unpinned content still uses space");
                }
                self.compare_with_pinset().await;
                continue;
            }
            let (Ok(stat), Ok(pins)) = (self.parts.connector.repo_stat().await, self.state.len()) else { continue };
            // A share that is computed from the first few pins would cover all that follow. They would compete for the
            // space, and the most important ones could lose.
            if pins == 0 || self.parts.consensus.is_catching_up() {
                continue;
            }
            let room = Room { used: stat.repo_size, max: stat.storage_max };
            let change = own.lock().adapt(room, pins, looks == 0);
            if change.is_ne() {
                let_go |= change.is_lt();
                self.compare_with_pinset().await;
            }
        }
    }
}
