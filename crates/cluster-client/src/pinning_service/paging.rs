//! Decides which times of creation to request next. The API has no cursor, only the filters `before` and `after`.
//!
//! A page can end among pins with the same time, so the next page includes that time again. If a service does not
//! sort its pins, as Go IPFS Cluster, the times are halved until each part fits on a page.

use super::rows::{Page, Row};
use cluster_types::Timestamp;
use std::collections::HashSet;
use std::time::Duration;

/// The largest page that the specification allows. Services can return fewer pins.
pub(super) const LIMIT: usize = 1_000;

/// By how much a service can round the times of a filter.
const ROUNDING: Duration = Duration::from_secs(1);

/// The times between two others, which are not included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Window {
    pub(super) after: Option<Timestamp>,
    pub(super) before: Option<Timestamp>,
}

impl Window {
    fn contains(self, time: Timestamp) -> bool {
        self.after.is_none_or(|after| after < time) && self.before.is_none_or(|before| time < before)
    }

    fn is_far_from(self, time: Timestamp) -> bool {
        self.after.is_some_and(|after| after.saturating_since(time) > ROUNDING)
            || self.before.is_some_and(|before| time.saturating_since(before) > ROUNDING)
    }

    /// The parts of this window in which there can be pins that its page lacks, the newest last. Each part excludes a
    /// time of the page, so paging ends with any finite list.
    fn rest(self, page: &Page) -> Vec<Self> {
        let listed: Vec<Timestamp> = page.rows.iter().filter_map(|row| row.created).collect();
        // A service that ignores the filters would return the same page again.
        if listed.iter().any(|time| self.is_far_from(*time)) {
            return Vec::new();
        }
        let mut times: Vec<Timestamp> = listed.iter().copied().filter(|time| self.contains(*time)).collect();
        times.sort_unstable();
        times.dedup();
        let older = |time| Self { before: Some(time), ..self };
        let newer = |time| Self { after: Some(time), ..self };
        // Some services report the length of the page as `count`, so a sorted list ends only with an empty page.
        let looks_complete = page.count <= page.rows.len() as u64 && page.rows.len() < LIMIT;
        match times[..] {
            [] => Vec::new(),
            [only] if looks_complete => vec![older(only)],
            [only] => vec![older(only), newer(only)],
            [_, second_oldest, ..] if listed.is_sorted_by(|a, b| a >= b) => vec![older(second_oldest)],
            [oldest, ..] if looks_complete => vec![older(oldest)],
            _ => vec![older(times[times.len() / 2]), newer(times[times.len() / 2 - 1])],
        }
    }
}

/// The state of a list.
pub(super) struct Paging {
    /// The windows that are left. The last one is next.
    windows: Vec<Window>,
    seen: HashSet<blake3::Hash>,
    expected: Option<u64>,
}

impl Default for Paging {
    fn default() -> Self {
        Self { windows: vec![Window::default()], seen: HashSet::new(), expected: None }
    }
}

impl Paging {
    pub(super) fn next_window(&self) -> Option<Window> {
        self.windows.last().copied()
    }

    /// Takes the page of the next window, and returns its new rows.
    pub(super) fn take(&mut self, mut page: Page) -> Vec<Row> {
        self.expected.get_or_insert(page.count);
        let rest = self.windows.pop().map(|window| window.rest(&page));
        self.windows.extend(rest.into_iter().flatten());
        page.rows.retain(|row| self.seen.insert(row.id));
        page.rows
    }

    pub(super) fn expected(&self) -> u64 {
        self.expected.unwrap_or(0)
    }

    pub(super) fn missing(&self) -> u64 {
        self.expected().saturating_sub(self.seen.len() as u64)
    }
}
