//! The status of pins. It is read from the index, and combined with the work in flight and with what the daemon
//! answers.

use super::scans::{BothScans, Gone};
use super::shell::TrackerShell;
use crate::integrity::NOTICED;
use cluster_component::errors::{StateError, TrackerError};
use cluster_component::tasks::blocking;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_core::tracker::machine::{Aim, Event, Kind, Tracker, read};
use cluster_core::tracker::row::{Class, Row};
use cluster_types::copies::CopyState;
use cluster_types::integrity::{DAMAGED, KEPT_DAMAGED};
use cluster_types::{Cid, IpfsPinStatus, Pin, PinInfo, PinInfoShort, Timestamp, TrackerStatus};
use futures::StreamExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl TrackerShell {
    fn info(&self, cid: Cid, pin: Option<&Pin>, short: PinInfoShort) -> PinInfo {
        PinInfo {
            cid,
            name: pin.map(|pin| pin.options.name.clone()).unwrap_or_default(),
            peer: self.parts.me,
            allocations: pin.map(|pin| pin.allocations.clone()),
            origins: pin.and_then(|pin| pin.options.origins.clone()),
            created: pin.map_or(Timestamp::ZERO, |pin| pin.timestamp),
            metadata: pin.and_then(|pin| pin.options.metadata.clone()),
            status: short,
        }
    }

    fn short(&self, status: TrackerStatus, since: Timestamp, error: impl Into<String>) -> PinInfoShort {
        let (peername, ipfs) = (self.parts.whoami)();
        PinInfoShort {
            peername: peername.into(),
            ipfs_peer_id: ipfs.id,
            ipfs_peer_addresses: ipfs.addresses.into(),
            status,
            timestamp: since,
            error: error.into(),
            attempt_count: 0,
            priority_pin: false,
            progress: None,
            retry_at: None,
        }
    }

    /// The status of a pin according to its row and the work in flight.
    fn short_of_row(&self, cid: &Cid, row: &Row, machine: &Tracker, base: &PinInfoShort) -> PinInfoShort {
        let has_advanced = || self.progress.idle(cid).is_some_and(|idle| idle.has_advanced);
        // A short attempt out of turn shows only if it receives blocks.
        let flight = machine.in_flight(cid).filter(|_| !machine.is_out_of_turn(cid) || has_advanced());
        // As in the reference, and as in the status of a single pin: an attempt counts from its beginning.
        let has_begun = matches!(flight, Some((Kind::Pin, _)));
        let attempts = row.attempts.saturating_add(u32::from(has_begun));
        let (status, since) = match flight {
            _ if self.hides_damage(cid, row) => (TrackerStatus::PIN_ERROR, row.since),
            // A failed pin stays an error until a retry makes progress, and a damaged copy until it is whole.
            Some((Kind::Pin, _)) if row.is_damaged() || row.status == TrackerStatus::PIN_ERROR && !has_advanced() => {
                (row.status, row.since)
            }
            Some((Kind::Pin, since)) if row.status != TrackerStatus::REMOTE => (TrackerStatus::PINNING, since),
            Some((Kind::Unpin, since)) if row.status != TrackerStatus::REMOTE => (TrackerStatus::UNPINNING, since),
            _ => (row.status, row.since),
        };
        PinInfoShort {
            status,
            timestamp: since,
            error: self.message_of(cid, row),
            attempt_count: attempts,
            priority_pin: matches!(row.waiting, Some((Class::Priority | Class::Repair, _))),
            progress: match status {
                TrackerStatus::PINNING => self.progress.of(cid),
                TrackerStatus::PINNED => row.size,
                _ => None,
            },
            retry_at: row
                .waiting
                .filter(|_| !row.error.is_empty() && flight.is_none())
                .map(|(_, due)| machine.due_at(due)),
            ..base.clone()
        }
    }

    /// Whether a row says `pinned` only because the damage could not be written to it.
    pub(super) fn hides_damage(&self, cid: &Cid, row: &Row) -> bool {
        row.status == TrackerStatus::PINNED && self.integrity.is_unrecorded(cid)
    }

    pub(super) fn flight(&self, cid: &Cid) -> Option<(Kind, Timestamp)> {
        self.driven().machine.in_flight(cid)
    }

    /// Returns the status of the next CIDs of both scans that match the filter. A pin without a row will be queued
    /// soon; a row without a pin will be unpinned soon.
    fn page(
        &self,
        both: &mut BothScans,
        filter: TrackerStatus,
        gone: Gone,
        base: &PinInfoShort,
    ) -> Result<Vec<PinInfo>, TrackerError> {
        let mut infos = Vec::with_capacity(PAGE_MAX);
        let compared = self.compared.load(Ordering::Acquire);
        let driven = self.driven();
        for (cid, mut pin, row) in both {
            // The two were not read at the same moment: the CID may have been pinned or unpinned in between.
            if compared && pin.is_some() != row.is_some() {
                pin = self.pin_if_readable(&cid)?;
            }
            let short = match (&pin, row) {
                (None, _) if gone == Gone::LeftOut => continue,
                (_, Some(row)) => self.short_of_row(&cid, &row, &driven.machine, base),
                (Some(pin), None) => {
                    let status = match self.aim(pin) {
                        Aim::Sharded => TrackerStatus::SHARDED,
                        Aim::Remote => TrackerStatus::REMOTE,
                        _ => TrackerStatus::PIN_QUEUED,
                    };
                    PinInfoShort { status, timestamp: pin.timestamp, ..base.clone() }
                }
                (None, None) => continue,
            };
            if short.matches(filter) {
                infos.push(match pin {
                    Some(pin) => self.own_info(pin, short),
                    None => self.info(cid, None, short),
                });
            }
        }
        Ok(infos)
    }

    /// The same as [`info`](Self::info), but it moves the fields of the pin instead of copying them.
    fn own_info(&self, pin: Pin, status: PinInfoShort) -> PinInfo {
        PinInfo {
            cid: pin.cid,
            name: pin.options.name,
            peer: self.parts.me,
            allocations: Some(pin.allocations),
            origins: pin.options.origins,
            created: pin.timestamp,
            metadata: pin.options.metadata,
            status,
        }
    }

    /// The pin of this CID. A damaged one counts as missing, so that it does not end a list.
    pub(super) fn pin_if_readable(&self, cid: &Cid) -> Result<Option<Pin>, StateError> {
        match self.state.get(cid) {
            Err(StateError::Damaged { .. }) => Ok(None),
            pin => pin,
        }
    }

    /// Returns the status of those of these pins that match the filter.
    pub(super) fn listed(
        &self,
        cids: impl IntoIterator<Item = Cid>,
        filter: TrackerStatus,
    ) -> Result<Vec<PinInfo>, TrackerError> {
        let base = self.short(TrackerStatus::UNDEFINED, Timestamp::ZERO, "");
        blocking(|| {
            let mut infos = Vec::new();
            for cid in cids {
                let Some(row) = read(&*self.parts.store, &cid)? else { continue };
                let short = self.short_of_row(&cid, &row, &self.driven().machine, &base);
                if short.matches(filter) {
                    let pin = self.pin_if_readable(&cid)?;
                    infos.push(self.info(cid, pin.as_ref(), short));
                }
            }
            Ok(infos)
        })
    }

    /// Asks the daemon about a copy that counts according to the index: a pinned one, or one that is kept for its new holders.
    async fn ask_daemon(self: &Arc<Self>, pin: &Pin, indexed: PinInfoShort) -> PinInfoShort {
        let is_kept = indexed.status == TrackerStatus::REMOTE;
        let (status, text) = match self.parts.connector.pin_ls_cid(pin).await {
            Err(error) => {
                self.answering.forget();
                (TrackerStatus::CLUSTER_ERROR, error.to_string())
            }
            Ok(IpfsPinStatus::Unknown) => {
                self.integrity.note_damage(&[pin.cid], NOTICED);
                match is_kept {
                    true => (TrackerStatus::REMOTE, format!("{KEPT_DAMAGED}: {NOTICED}")),
                    false => (TrackerStatus::PIN_ERROR, format!("{DAMAGED}: {NOTICED}")),
                }
            }
            Ok(held) if held.satisfies(pin.max_depth) => return indexed,
            Ok(_) if is_kept => (TrackerStatus::REMOTE, String::new()),
            Ok(_) => {
                self.log_store_error(self.apply([Event::Observed(pin.cid, false)]));
                (TrackerStatus::UNEXPECTEDLY_UNPINNED, "the item should be pinned but it is not".into())
            }
        };
        self.short(status, self.now(), text)
    }

    pub(super) async fn status_now(self: &Arc<Self>, cid: &Cid) -> PinInfo {
        let failed = |error: String| self.info(*cid, None, self.short(TrackerStatus::CLUSTER_ERROR, self.now(), error));
        let both = self.read_about(*cid, |this, cid| Ok((this.state.get(cid)?, read(&*this.parts.store, cid)?)));
        let (pin, row) = match both.await {
            Ok(both) => both,
            Err(error) => return failed(error.to_string()),
        };
        let base = self.short(TrackerStatus::UNDEFINED, Timestamp::ZERO, "");
        let short = match (&pin, &row) {
            (None, None) => self.short(TrackerStatus::UNPINNED, self.now(), ""),
            // The row is behind the pinset. Nobody must count on this copy, since it is about to be dropped.
            (Some(pin), Some(row)) if row.status == TrackerStatus::PINNED && self.aim(pin) == Aim::Remote => {
                self.short(TrackerStatus::REMOTE, self.now(), "")
            }
            (Some(pin), Some(row))
                if row.status == TrackerStatus::REMOTE && matches!(self.aim(pin), Aim::Pinned(_)) =>
            {
                self.short(TrackerStatus::PIN_QUEUED, pin.timestamp, &row.error)
            }
            (Some(pin), Some(row))
                if row.waiting.is_none() && row.status == TrackerStatus::PINNED && !self.hides_damage(cid, row) =>
            {
                let pinned = PinInfoShort { progress: row.size, ..self.short(TrackerStatus::PINNED, row.since, "") };
                self.ask_daemon(pin, pinned).await
            }
            (Some(pin), Some(row)) if CopyState::of(row.status, &self.message_of(cid, row)) == CopyState::Kept => {
                let kept = self.short_of_row(cid, row, &self.driven().machine, &base);
                self.ask_daemon(pin, kept).await
            }
            (_, Some(row)) => self.short_of_row(cid, row, &self.driven().machine, &base),
            (Some(pin), None) => match self.aim(pin) {
                Aim::Remote => self.short(TrackerStatus::REMOTE, self.now(), ""),
                Aim::Sharded => self.short(TrackerStatus::SHARDED, self.now(), ""),
                _ => self.short(TrackerStatus::PIN_QUEUED, pin.timestamp, ""),
            },
        };
        self.info(*cid, pin.as_ref(), short)
    }

    /// The status of every pin of the pinset. If the daemon is down, the status is unknown, and the stream has only the
    /// error.
    // As go: pintracker/stateless/stateless.go, StatusAll.
    pub(super) fn list_pinset(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError> {
        if !TrackerStatus::PINNED.matches(filter) {
            return self.list_all(filter, Gone::LeftOut);
        }
        let list = async move {
            match self.daemon_error().await {
                Some(error) => futures::stream::iter([Err(TrackerError::Daemon(error))]).boxed(),
                None => self.list_all(filter, Gone::LeftOut),
            }
        };
        futures::stream::once(list).flatten().boxed()
    }

    /// The status of all pins, read page by page from the pinset and the index. This needs only constant memory,
    /// whatever the size of the pinset.
    pub(super) fn list_all(self: Arc<Self>, filter: TrackerStatus, gone: Gone) -> PageStream<PinInfo, TrackerError> {
        let base = self.short(TrackerStatus::UNDEFINED, Timestamp::ZERO, "");
        self.pages(move |this, both| this.page(both, filter, gone, &base))
    }

    /// Reads the pinset and the index side by side.
    pub(super) fn both_scans(&self) -> BothScans {
        BothScans::new(Arc::clone(&self.state).list(), Arc::clone(&self.parts.store))
    }

    /// A stream of what `page` returns for each page of both scans, until it returns an error.
    pub(super) fn pages(
        self: Arc<Self>,
        page: impl Fn(&Arc<Self>, &mut BothScans) -> Result<Vec<PinInfo>, TrackerError> + Send + Sync + 'static,
    ) -> PageStream<PinInfo, TrackerError> {
        let both = Some(self.both_scans());
        let pages = futures::stream::unfold((self, both, page), |(this, both, page)| async move {
            let mut both = both?;
            loop {
                let infos = match both.read_on().await {
                    Ok(false) => return None,
                    Ok(true) => page(&this, &mut both),
                    Err(error) => Err(error),
                };
                match infos {
                    // Many pages may be read before a pin matches: let other tasks run in between.
                    Ok(infos) if infos.is_empty() => tokio::task::yield_now().await,
                    Ok(infos) => return Some((Ok(infos), (this, Some(both), page))),
                    Err(error) => return Some((Err(error), (this, None, page))),
                }
            }
        });
        pages.boxed()
    }
}
