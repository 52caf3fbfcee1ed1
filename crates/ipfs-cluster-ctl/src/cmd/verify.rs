//! `verify`: has the peers read and hash their copies now, and shows what they find.

use super::{Context, jobs};
use crate::cli::Encoding;
use crate::failure::{Doing, Failure};
use crate::format::{Progress, Show, human};
use cluster_types::integrity::{CheckResult, CopyCheck};
use cluster_types::job::JobKind;
use cluster_types::{Cid, PeerId};
use futures::TryStreamExt;
use std::collections::BTreeMap;

/// The exit code if a copy is damaged or missing, or could not be checked. 1 and 2 stand for errors of the request.
const NOT_WHOLE: u8 = 3;

/// Without a CID, it checks all pins, and lists only the copies that are not whole.
pub(super) async fn run(context: &Context, cid: Option<String>, detach: bool) -> Result<(), Failure> {
    let cid: Option<Cid> = cid.map(|cid| cid.parse()).transpose().doing("parsing CID")?;
    if detach {
        return jobs::start(context, JobKind::Verify, cid.map(|cid| ("cid".into(), cid.to_string())).as_slice()).await;
    }
    let mut reports = context.client.verify(cid.as_ref()).await?;
    let (progress, mut totals) = (Progress::without_end(), Totals::default());
    let is_json = context.encoding == Encoding::Json;
    while let Some(report) = reports.try_next().await.inspect_err(|_| progress.done())? {
        totals.count(&report);
        progress.reach(totals.read.values().sum());
        let is_listed = report.result != CheckResult::Whole || cid.is_some() || is_json;
        if is_listed && report.result != CheckResult::Progress {
            progress.aside(|| report.show(context.encoding));
        }
    }
    progress.done();
    if !is_json {
        println!("{}", totals.summary());
    }
    if totals.bad + totals.failed > 0 { Err(Failure::Shown(NOT_WHOLE)) } else { Ok(()) }
}

#[derive(Default)]
struct Totals {
    /// The bytes that each peer has read so far.
    read: BTreeMap<PeerId, u64>,
    /// The bytes of the copies whose check has ended.
    bytes: u64,
    whole: u64,
    repaired: u64,
    pending: u64,
    bad: u64,
    failed: u64,
}

impl Totals {
    fn count(&mut self, report: &CopyCheck) {
        match report.result {
            CheckResult::Progress => {
                self.read.insert(report.peer, report.bytes);
                return;
            }
            CheckResult::Whole => self.whole += 1,
            // The result of the repair follows.
            CheckResult::Repairing => {}
            CheckResult::Repaired => self.repaired += 1,
            CheckResult::Pending => self.pending += 1,
            CheckResult::Damaged | CheckResult::Missing => self.bad += 1,
            _ => self.failed += 1,
        }
        self.bytes += report.bytes;
    }

    fn summary(&self) -> String {
        let Self { whole, repaired, pending, bad, failed, .. } = self;
        format!(
            "Read {}. Copies: {whole} whole, {repaired} repaired, {pending} still being fetched, {bad} damaged or missing. \
             Failed checks: {failed}.",
            human::bytes(self.bytes)
        )
    }
}
