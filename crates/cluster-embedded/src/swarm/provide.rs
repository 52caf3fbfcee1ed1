//! Announces in the DHT which roots are pinned here: each one when it is pinned, and all of them regularly, because
//! other peers forget them.
//!
//! Batches are bounded, and the pins are read page by page. So a larger number of pins takes more time, but no more
//! memory. The roots of a page are announced in the order of their places in the DHT: one after the other, they go to
//! the same peers, so that most announcements need no new connection.

use super::Command;
use crate::pins::Pins;
use cluster_component::ports::Clock;
use cluster_types::Cid;
use futures::{StreamExt, stream};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// How many roots are announced at a time. Each is announced to about twenty peers. If that takes ten seconds, 126,000
/// roots can be announced within an interval of 22 h.
const AT_ONCE: usize = 16;

/// The wait before the next round if nothing could be announced.
const RETRY: Duration = Duration::from_secs(600);

/// How many pins are read and sorted at a time, which takes 3 MB. The public DHT has about 500 groups of twenty peers,
/// so that each gets some thirty roots of a page.
const PAGE: usize = 16_384;

/// Newly pinned roots are announced after at most this many others.
const BATCH: usize = 256;

/// Announces roots.
pub(super) struct Provider {
    pub(super) orders: mpsc::Sender<Command>,
    pub(super) pins: Pins,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) interval: Duration,
    /// Newly pinned roots. This is only a hint: a root that is lost here is announced in the next round.
    pub(super) fresh: mpsc::Receiver<Cid>,
    /// Whether the node knows any peers of the DHT.
    pub(super) known: watch::Receiver<bool>,
    /// Whether it has an address. An announcement without one would lead nowhere.
    pub(super) has_address: watch::Receiver<bool>,
}

impl Provider {
    /// Runs for as long as it is polled and the swarm runs.
    pub(super) async fn run(mut self) {
        let mut due = self.clock.now().mono;
        loop {
            if self.known.wait_for(|known| *known).await.is_err()
                || self.has_address.wait_for(|has| *has).await.is_err()
            {
                return;
            }
            let clock = Arc::clone(&self.clock);
            // New roots come first, because they have never been announced.
            tokio::select! {
                biased;
                Some(cid) = self.fresh.recv() => self.announce_fresh(Some(cid)).await,
                () = clock.sleep_until(due) => {
                    due = self.clock.now().mono.saturating_add(self.interval);
                    if !self.round().await {
                        due = self.clock.now().mono.saturating_add(self.interval.min(RETRY));
                    }
                }
            }
        }
    }

    /// Announces every root. Returns whether this had any success.
    async fn round(&mut self) -> bool {
        let (mut after, mut told, mut failed) = (None::<Cid>, 0, 0);
        loop {
            let (pins, from) = (self.pins.clone(), after);
            let page = tokio::task::spawn_blocking(move || pins.page(from.as_ref(), PAGE)).await;
            let page = match page {
                Ok(Ok(page)) => page,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot read the pins to announce them in the DHT; retrying later");
                    return false;
                }
                Err(_) => return false, // The process is ending.
            };
            after = page.last().map(|pin| pin.cid);
            let last = page.len() < PAGE;
            let mut roots: Vec<Cid> = page.into_iter().map(|pin| pin.cid).collect();
            roots.sort_by_cached_key(place);
            for batch in roots.chunks(BATCH) {
                let (succeeded, others) = self.announce(batch.to_vec()).await;
                (told, failed) = (told + succeeded, failed + others);
                self.announce_fresh(None).await;
            }
            if last {
                tracing::info!(roots = told, failed, "announced the pinned roots in the DHT");
                return told > 0 || failed == 0;
            }
        }
    }

    async fn announce_fresh(&mut self, first: Option<Cid>) {
        let mut batch: Vec<Cid> = first.into_iter().collect();
        while batch.len() < BATCH
            && let Ok(cid) = self.fresh.try_recv()
        {
            batch.push(cid);
        }
        self.announce(batch).await;
    }

    /// Announces these roots. Returns how many announcements succeeded, and how many failed.
    async fn announce(&self, roots: Vec<Cid>) -> (usize, usize) {
        let announce = |cid: Cid| async move {
            let (reply, answer) = oneshot::channel();
            let order = Command::Provide { cid, reply };
            let sent = self.orders.send(order).await.is_ok();
            let outcome = if sent { answer.await.ok() } else { None };
            if let Some(Err(error)) = &outcome {
                tracing::debug!(%cid, %error, "cannot announce a root in the DHT");
            }
            matches!(outcome, Some(Ok(())))
        };
        let outcomes: Vec<bool> = stream::iter(roots).map(announce).buffer_unordered(AT_ONCE).collect().await;
        let told = outcomes.iter().filter(|told| **told).count();
        (told, outcomes.len() - told)
    }
}

/// The place of a root in the DHT.
fn place(cid: &Cid) -> [u8; 32] {
    Sha256::digest(cid.hash().to_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_datastore::MemoryStore;
    use cluster_testkit::{ManualClock, eventually};
    use parking_lot::Mutex;
    use std::collections::BTreeMap;

    fn cid(number: u32) -> Cid {
        let digest = sha2::Sha256::digest(number.to_be_bytes());
        Cid(cid::Cid::new_v1(0x55, cid::multihash::Multihash::wrap(0x12, &digest).expect("32 bytes")))
    }

    #[tokio::test]
    async fn all_roots_are_announced_periodically_and_new_ones_at_once() {
        let (orders, mut told) = mpsc::channel(4);
        let (fresh, new) = mpsc::channel(4);
        let (is_known, known) = watch::channel(false);
        let clock = Arc::new(ManualClock::default());
        let pins = Pins::new(Arc::new(MemoryStore::new()));
        let count = u32::try_from(PAGE).expect("few") + 5;
        pins.set_all(&(0..count).map(|number| (cid(number), -1)).collect::<Vec<_>>()).expect("pinned");
        let interval = Duration::from_secs(3_600);
        let has_address = known.clone();
        let provider =
            Provider { orders, pins, clock: Arc::clone(&clock) as _, interval, fresh: new, known, has_address };
        let counts = Arc::<Mutex<BTreeMap<Cid, usize>>>::default();
        let (seen, most) = (Arc::clone(&counts), Arc::<Mutex<usize>>::default());
        let at_once = Arc::clone(&most);
        // Replies only when no more commands arrive, so that as many as possible wait at the same time.
        let network = async move {
            let mut waiting = Vec::new();
            loop {
                tokio::select! {
                    biased;
                    Some(order) = told.recv() => {
                        let Command::Provide { cid, reply } = order else { panic!("unexpected command") };
                        *seen.lock().entry(cid).or_default() += 1;
                        waiting.push(reply);
                        let mut most = at_once.lock();
                        *most = waiting.len().max(*most);
                    }
                    () = tokio::task::yield_now(), if !waiting.is_empty() => {
                        waiting.drain(..).for_each(|reply| drop(reply.send(Ok(()))));
                    }
                }
            }
        };
        let all = |times: usize| {
            let counts = Arc::clone(&counts);
            move || {
                let counts = counts.lock();
                counts.len() >= count as usize && counts.values().all(|seen| *seen == times)
            }
        };

        let test = async {
            cluster_testkit::until_idle().await;
            assert!(counts.lock().is_empty(), "no DHT peers are known");
            is_known.send_replace(true);
            eventually("all roots were announced", all(1)).await;
            fresh.send(cid(count)).await.expect("taken");
            eventually("the new root was announced", || counts.lock().contains_key(&cid(count))).await;
            clock.advance(interval);
            eventually("the roots were announced again", || {
                let counts = counts.lock();
                counts.values().filter(|seen| **seen == 2).count() == count as usize && counts[&cid(count)] == 1
            })
            .await;
        };
        tokio::select! {
            () = provider.run() => panic!("it ended"),
            () = network => {}
            () = test => {}
        }
        assert!((2..=AT_ONCE).contains(&*most.lock()), "{most:?}");
    }
}
