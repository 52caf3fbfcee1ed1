//! The two tasks that feed the state machine: one with the changes of the pinset, and one with the results of work.
//! Both handle many at a time, since each step writes to the datastore.

use super::flow::{CHANGES_AT_ONCE, Flow};
use super::shell::{MISSED_MAX, TrackerShell};
use cluster_component::component::PinsetChange;
use cluster_component::ports::{in_time, sleep};
use cluster_component::tasks::blocking;
use cluster_core::tracker::machine::{Aim, Event};
use cluster_types::Cid;
use futures::{FutureExt, Stream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::task::coop::unconstrained;

/// While the daemon has more work, results are collected until there are this many, or for this long. Each write must
/// first leave the async thread, which takes longer than a pin.
const RESULTS_AT_ONCE: usize = 64;
const RECORDED_WITHIN: Duration = Duration::from_millis(5);

/// The callers that wait until all published changes are handled. Each takes the next number.
#[derive(Default)]
pub(super) struct Waiters {
    taken: watch::Sender<u64>,
    served: watch::Sender<u64>,
}

impl Waiters {
    pub(super) async fn wait(&self) {
        let mut own = 0;
        self.taken.send_modify(|taken| {
            *taken += 1;
            own = *taken;
        });
        let _the_sender_is_ours = self.served.subscribe().wait_for(|served| *served >= own).await.is_ok();
    }

    /// Waits for the next changes. If there are none at the moment, all callers so far can go on.
    async fn serve_until_next<T>(&self, changes: &mut (impl Stream<Item = T> + Unpin)) -> Option<T> {
        let mut taken = self.taken.subscribe();
        loop {
            // The number is read first: the changes of these callers were published before they took it.
            let number = *taken.borrow_and_update();
            if let Some(next) = unconstrained(changes.next()).now_or_never() {
                return next;
            }
            self.served.send_replace(number);
            // Order: a new caller must wait for the changes anyway.
            tokio::select! {
                biased;
                next = changes.next() => return next,
                _ = taken.changed() => {}
            }
        }
    }
}

impl TrackerShell {
    /// Receives the changes of the pinset.
    pub(super) async fn follow_changes(self: Arc<Self>) {
        let mut changes = self.parts.consensus.changes().ready_chunks(CHANGES_AT_ONCE);
        let (mut flow, mut missed, now) = (Flow::default(), None, || self.parts.clock.now().mono);
        loop {
            let next = match missed {
                None => Some(self.waiters.serve_until_next(&mut changes).await),
                Some(since) if now() < since + MISSED_MAX => changes.next().now_or_never(),
                Some(_) => None,
            };
            let Some(next) = next else {
                missed = None;
                if !self.compare_with_pinset().await {
                    sleep(&*self.parts.clock, MISSED_MAX).await;
                    missed = Some(now());
                }
                continue;
            };
            let Some(next) = next else { return };
            let (count, begun) = (next.len(), now());
            let turn = self.turn.lock().await;
            let events = next.into_iter().filter_map(|change| match change {
                PinsetChange::Pinned(pin) => {
                    self.share.iter().for_each(|share| share.count(&pin));
                    self.integrity.checks.forget(&pin.cid);
                    self.confirmations.forget(&pin.cid);
                    let (cid, aim) = (pin.cid, self.aim(&pin));
                    match aim {
                        Aim::Pinned(_) => self.pin_cache.note(pin),
                        _ => self.pin_cache.forget(&cid),
                    }
                    Some(Event::Track(cid, aim))
                }
                PinsetChange::Unpinned(cid) => {
                    self.pin_cache.forget(&cid);
                    self.integrity.checks.forget(&cid);
                    self.confirmations.forget(&cid);
                    Some(Event::Track(cid, Aim::Gone))
                }
                PinsetChange::Resync => {
                    self.pin_cache.forget_all();
                    self.integrity.checks.forget_all();
                    self.confirmations.forget_all();
                    self.note_missed_changes();
                    missed.get_or_insert_with(now);
                    None
                }
            });
            let applied = self.apply(events);
            drop(turn);
            if applied.is_err() {
                self.note_missed_changes();
                missed.get_or_insert_with(now);
            }
            self.log_store_error(applied);
            match flow.pause_after_changes(count, (begun, now())) {
                Some(pause) => sleep(&*self.parts.clock, pause).await,
                None => tokio::task::yield_now().await,
            }
        }
    }

    /// Receives the results of finished work.
    pub(super) async fn follow_work(self: Arc<Self>, mut ended: UnboundedReceiver<Event>) {
        let (clock, mut results, mut due) = (&*self.parts.clock, Vec::new(), None::<Duration>);
        loop {
            let (wait, known) = (due.map(|due| due.saturating_sub(clock.now().mono)), results.len());
            match in_time(clock, wait, ended.recv()).await {
                Some(None) => return,
                first => results.extend(first.flatten()),
            }
            tokio::task::yield_now().await;
            let _turn = self.turn.lock().await;
            results.extend(std::iter::from_fn(|| ended.try_recv().ok()).take(CHANGES_AT_ONCE));
            let (is_busy, now) = (self.begin_after(&results[known..]), clock.now().mono);
            if is_busy && results.len() < RESULTS_AT_ONCE && now < *due.get_or_insert(now + RECORDED_WITHIN) {
                continue;
            }
            due = None;
            blocking(|| {
                self.log_store_error(self.step(results.drain(..)));
                let next: Vec<Cid> = self.driven().machine.next_pins().take(2 * RESULTS_AT_ONCE).collect();
                self.pin_cache.read_ahead(&next);
            });
            self.confirmations.ask_if_needed();
        }
    }

    /// Begins the next work after this has ended, so that the daemon does not wait until the results are written.
    /// Returns whether it has work.
    fn begin_after(self: &Arc<Self>, ended: &[Event]) -> bool {
        let mut effects = Vec::new();
        let (begun, is_busy) = {
            let mut driven = self.driven();
            for event in ended {
                if let Event::Done(op, _) = event {
                    driven.machine.answered(*op);
                }
            }
            (self.begin(&mut driven, &mut effects), driven.machine.awaits_answers())
        };
        self.log_store_error(self.carry_out_all(effects).and(begun));
        is_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    #[test]
    fn a_caller_waits_until_the_changes_before_it_are_taken_and_handled() {
        let (waiters, (publish, mut changes)) = (Waiters::default(), futures::channel::mpsc::unbounded());
        publish.unbounded_send("change").expect("open");
        let mut caller = pin!(waiters.wait());

        assert_eq!(caller.as_mut().now_or_never(), None);
        assert_eq!(waiters.serve_until_next(&mut changes).now_or_never(), Some(Some("change")));
        assert_eq!(caller.as_mut().now_or_never(), None);
        let mut idle = pin!(waiters.serve_until_next(&mut changes));
        assert_eq!((idle.as_mut().now_or_never(), caller.now_or_never()), (None, Some(())));

        let mut later = pin!(waiters.wait());
        assert_eq!(later.as_mut().now_or_never(), None);
        assert_eq!((idle.now_or_never(), later.now_or_never()), (None, Some(())));
    }
}
