//! Holds the pins for every peer to the minimum of their other requests.

use super::Planner;
use cluster_component::PAGE_MAX;
use cluster_component::errors::{AllocationError, ClusterError};
use cluster_component::tasks::blocking;
use cluster_core::allocate::facts::Facts;
use cluster_core::pinset::minimums;
use cluster_types::{Pin, Requests};

/// The most pins that one report or refusal counts.
const COUNTED_MAX: usize = 10_000;

impl Planner {
    /// The pins for every peer that need more than these copies, each with its minimum. Without any copy, their placement shows that.
    pub(crate) fn needing_more(&self, copies: usize) -> Result<Vec<(Pin, usize)>, ClusterError> {
        let Some(store) = self.state.store().filter(|_| copies > 0) else { return Ok(Vec::new()) };
        blocking(|| {
            let mut short = Vec::new();
            for cid in minimums::above(&*store, copies, COUNTED_MAX)? {
                let requests = self.state.requests(&cid)?;
                short.extend(requests.pin().zip(minimums::raised(&requests).filter(|needed| *needed > copies)));
            }
            Ok(short)
        })
    }

    /// Fails if fewer peers are up than a request for content at every peer asks for.
    pub(crate) fn check_minimum(facts: &Facts, request: &Pin) -> Result<(), AllocationError> {
        let needed = request.options.copies_needed();
        let available = facts.copies_for_all();
        if needed <= available.max(1) {
            return Ok(());
        }
        let needed = i64::try_from(needed).unwrap_or(i64::MAX);
        Err(AllocationError::TooFewPeers {
            needed,
            wanted: needed.max(request.options.replication_factor_max.into()),
            available,
        })
    }

    /// Reads the pinset once after an upgrade or an import.
    pub(crate) async fn fill_minimums(&self) -> Result<(), ClusterError> {
        let Some(store) = self.state.store() else { return Ok(()) };
        let mut after = None;
        while !blocking(|| minimums::is_filled(&*store))? {
            let page = blocking(|| self.state.requests_page(after.as_ref(), PAGE_MAX))?;
            after = page.last().and_then(Requests::cid);
            let batch = minimums::fill(&page);
            if !batch.is_empty() {
                blocking(|| store.write(batch))?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
