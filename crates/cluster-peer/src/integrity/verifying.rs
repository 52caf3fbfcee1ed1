//! The checks that a user asks for: at once, without pauses, and until damaged copies are repaired or a repair has
//! failed.

use super::Integrity;
use super::damage::{Reading, describe};
use super::{Index, stopped};
use cluster_component::component::Pace;
use cluster_component::errors::TrackerError;
use cluster_component::ports::sleep;
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::{PAGE_MAX, PageStream};
use cluster_core::tracker::machine::Event;
use cluster_core::tracker::row::Row;
use cluster_types::integrity::{CheckResult, CopyCheck, DAMAGED, KEPT_DAMAGED};
use cluster_types::{Cid, Pin, TrackerStatus};
use futures::channel::mpsc::{Sender, channel};
use futures::{FutureExt, SinkExt, StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Copies that are read at a time, for all requests together.
pub(super) const VERIFIED_AT_ONCE: usize = 4;

/// The time between two reports of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// How often the rows of the repairs are read.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The repairs that a request waits for. Further damaged copies are repaired too, but are reported as damaged.
const REPAIRS_MAX: usize = 1_000;

const BEHIND: &str = "this peer has not received all its changes yet (retry, or check `ipfs-cluster-ctl health`)";

type Reports = Sender<Result<CopyCheck, TrackerError>>;

/// Why a request ends early.
enum Stop {
    /// Nobody reads the reports any more.
    Unread,
    Failed(TrackerError),
}

impl<E: Into<TrackerError>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

async fn send(reports: &mut Reports, report: CopyCheck) -> Result<(), Stop> {
    reports.send(Ok(report)).await.map_err(|_| Stop::Unread)
}

impl Integrity {
    /// Checks the copies of these pins, or all copies if there are no CIDs. The checks end when the stream is dropped.
    pub(crate) fn verify(
        self: Arc<Self>,
        tasks: Option<TaskScope>,
        cids: Vec<Cid>,
    ) -> PageStream<CopyCheck, TrackerError> {
        let (mut tx, rx) = channel(PAGE_MAX);
        let Some(tasks) = tasks else { return stream::iter([Err(stopped().into())]).boxed() };
        let (is_done, done) = futures::channel::oneshot::channel();
        tasks.spawn_until_stopped("tracker-verify", async move {
            let bytes = Arc::new(AtomicU64::new(0));
            // Order: the result first. The reports of progress end only if nobody reads them.
            let ended = tokio::select! {
                biased;
                ended = self.verify_and_repair(cids, &bytes, tx.clone()) => ended,
                ended = self.report_progress(&bytes, tx.clone()) => ended,
            };
            if let Err(Stop::Failed(error)) = ended {
                let _unread = tx.send(Err(error)).await;
            }
            let _unread = is_done.send(());
        });
        // A peer that stops must not seem to have checked everything.
        let cut_off =
            stream::once(done).filter_map(|done| std::future::ready(done.err().map(|_| Err(stopped().into()))));
        rx.chain(cut_off).try_ready_chunks(PAGE_MAX).flat_map(pages_of).boxed()
    }

    fn report(&self, cid: Option<Cid>, result: CheckResult, bytes: u64, error: String) -> CopyCheck {
        let mut report = CopyCheck::new(self.me, cid, result);
        (report.bytes, report.error) = (bytes, error);
        report
    }

    async fn report_progress(&self, bytes: &AtomicU64, mut reports: Reports) -> Result<(), Stop> {
        loop {
            sleep(&*self.clock, PROGRESS_EVERY).await;
            let report = self.report(None, CheckResult::Progress, bytes.load(Ordering::Relaxed), String::new());
            send(&mut reports, report).await?;
        }
    }

    async fn verify_and_repair(
        self: &Arc<Self>,
        cids: Vec<Cid>,
        bytes: &Arc<AtomicU64>,
        mut reports: Reports,
    ) -> Result<(), Stop> {
        let is_of_all = cids.is_empty();
        if is_of_all && let Some(reason) = self.why_pins_can_lack().await? {
            let error = format!("the pinset can lack pins: {reason}");
            send(&mut reports, self.report(None, CheckResult::Failed, 0, error)).await?;
        }
        let bytes = Arc::clone(bytes);
        let count: Pace = Arc::new(move |read| {
            bytes.fetch_add(read, Ordering::Relaxed);
            std::future::ready(()).boxed()
        });
        let reading = self.begin_pass(count);
        let check = |cid| Arc::clone(self).verify_one(cid, is_of_all, reading.clone());
        let mut checks = self.own_pins(self.index()?, cids).map_ok(check).try_buffer_unordered(VERIFIED_AT_ONCE);
        let mut repairs = Vec::new();
        while let Some(check) = checks.try_next().await? {
            let Some((mut report, attempts)) = check else { continue };
            if report.result == CheckResult::Repairing {
                match repairs.len() < REPAIRS_MAX {
                    true => repairs.extend(report.cid.map(|cid| (cid, attempts))),
                    false => report.result = CheckResult::Damaged,
                }
            }
            send(&mut reports, report).await?;
        }
        if is_of_all {
            for problem in reading.verify_unpinned(None, drop).await {
                send(&mut reports, self.report(None, CheckResult::Failed, 0, problem)).await?;
            }
        }
        self.await_repairs(repairs, &mut reports).await
    }

    async fn why_pins_can_lack(&self) -> Result<Option<String>, Stop> {
        Ok(match self.connector.check_has_pins().await {
            Err(error) => Some(error.to_string()),
            Ok(()) => (!self.index()?.catch_up().await).then(|| BEHIND.into()),
        })
    }

    /// These CIDs, or if there are none, those of all pins that this peer should hold or keeps.
    fn own_pins(&self, index: Arc<dyn Index>, cids: Vec<Cid>) -> stream::BoxStream<'static, Result<Cid, TrackerError>> {
        if !cids.is_empty() {
            return stream::iter(cids).map(Ok).boxed();
        }
        let pages = Arc::clone(&self.state).list().map_ok(move |page| {
            let own = page.iter().filter(|pin| index.can_have(pin));
            stream::iter(blocking(|| own.map(|pin| Ok(pin.cid)).collect::<Vec<_>>()))
        });
        pages.map_err(TrackerError::from).try_flatten().boxed()
    }

    /// Returns the report on one copy, and the number of its failed attempts. `None` if this peer should have no copy.
    async fn verify_one(
        self: Arc<Self>,
        cid: Cid,
        is_of_all: bool,
        reading: Reading,
    ) -> Result<Option<(CopyCheck, u32)>, TrackerError> {
        let report = |result, bytes, error| Some((self.report(Some(cid), result, bytes, error), 0));
        let pin = match self.pin_with_copy(&cid).await? {
            None => self.pin_with_kept_damage(cid).await?,
            pin => pin,
        };
        if let Some(pin) = pin {
            let _turn = self.verifying.acquire().await;
            return Ok(match self.check_held(&pin, &reading).await {
                Ok(Some(found)) if found.is_whole() => report(CheckResult::Whole, found.bytes, String::new()),
                Ok(Some(found)) if self.is_unrecorded(&cid) => {
                    let error =
                        format!("{DAMAGED}: {}; no repair begins until the datastore can be written", describe(&found));
                    report(CheckResult::Damaged, found.bytes, error)
                }
                // A kept copy is not repaired. Without a mark, it was given up meanwhile.
                Ok(Some(found)) if !self.index()?.is_own(&pin) => match self.is_marked(&cid)? {
                    true => report(CheckResult::Damaged, found.bytes, format!("{KEPT_DAMAGED}: {}", describe(&found))),
                    false => None,
                },
                Ok(Some(found)) => {
                    report(CheckResult::Repairing, found.bytes, format!("{DAMAGED}: {}", describe(&found)))
                }
                Ok(None) => report(CheckResult::Failed, 0, "the peer's IPFS connector cannot read blocks".into()),
                Err(error) => report(CheckResult::Failed, 0, error.to_string()),
            });
        }
        let (pin, row) = self.own_pin_and_row(cid).await?;
        Ok(match row {
            // The peer that has named the pin can have got it first.
            _ if pin.is_none() && (is_of_all || self.state.contains(&cid)?) => None,
            Some(row) if row.is_damaged() => {
                blocking(|| self.index()?.take(vec![Event::Recover(cid)]))?;
                Some((self.report(Some(cid), CheckResult::Repairing, 0, row.error), row.attempts))
            }
            Some(row) if row.has_failed() => report(CheckResult::Missing, 0, row.error),
            _ => report(CheckResult::Pending, 0, String::new()),
        })
    }

    /// Returns a pin if this peer keeps a damaged copy of it for others. No repair is under way that would read it.
    async fn pin_with_kept_damage(&self, cid: Cid) -> Result<Option<Pin>, TrackerError> {
        let (own, row) = self.own_pin_and_row(cid).await?;
        let is_kept = own.is_none() && row.is_some_and(|row| row.is_surplus()) && self.is_marked(&cid)?;
        Ok(if is_kept { blocking(|| self.state.get(&cid))? } else { None })
    }

    /// Reports each repair when it has succeeded, or when one more attempt has failed.
    async fn await_repairs(&self, mut repairs: Vec<(Cid, u32)>, reports: &mut Reports) -> Result<(), Stop> {
        while !repairs.is_empty() {
            sleep(&*self.clock, LOOK_EVERY).await;
            let rows: Vec<Option<Row>> =
                blocking(|| repairs.iter().map(|(cid, _)| self.index()?.row(cid)).collect::<Result<_, _>>())?;
            for ((cid, attempts), row) in std::mem::take(&mut repairs).into_iter().zip(rows) {
                let (result, error) = match row {
                    Some(row) if row.is_damaged() && row.attempts <= attempts => {
                        repairs.push((cid, attempts));
                        continue;
                    }
                    Some(row) if row.is_damaged() => (CheckResult::Damaged, row.error),
                    Some(row) if row.status == TrackerStatus::PINNED && row.checked.is_some() => {
                        (CheckResult::Repaired, String::new())
                    }
                    _ => (CheckResult::Failed, "the repair was not confirmed: verify the pin again".to_owned()),
                };
                send(reports, self.report(Some(cid), result, 0, error)).await?;
            }
        }
        Ok(())
    }
}

/// The reports before an error, and then the error.
fn pages_of(
    chunk: Result<Vec<CopyCheck>, stream::TryReadyChunksError<CopyCheck, TrackerError>>,
) -> stream::Iter<std::vec::IntoIter<Result<Vec<CopyCheck>, TrackerError>>> {
    stream::iter(match chunk {
        Ok(page) => vec![Ok(page)],
        Err(stream::TryReadyChunksError(page, error)) if page.is_empty() => vec![Err(error)],
        Err(stream::TryReadyChunksError(page, error)) => vec![Ok(page), Err(error)],
    })
}
