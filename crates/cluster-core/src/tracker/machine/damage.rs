//! What the results of checks do to the row of a pin.

use super::{Kind, Step, Tracker, at_rest, is_pin, read};
use crate::tracker::row::{Class, Row, replace};
use cluster_types::integrity::DAMAGED;
use cluster_types::store::StoreError;
use cluster_types::{Cid, TrackerStatus};

impl Tracker {
    /// Whether the work on a pin can be a repair. Only then need its row be read to find out.
    #[must_use]
    pub fn may_be_repair(&self, cid: &Cid) -> bool {
        let flight = self.by_cid.get(cid).and_then(|op| self.flights.get(op));
        flight.is_some_and(|flight| flight.class == Class::Repair)
    }
}

impl Step<'_> {
    /// Queues a repair. Further reports of the same copy do not change its next attempt.
    pub(super) fn damaged(&mut self, cid: Cid, damage: &str) -> Result<(), StoreError> {
        let before = read(self.store, &cid)?;
        if before.as_ref().is_some_and(|row| !is_pin(row.status)) {
            return Ok(());
        }
        if let Some(flight) = self.tracker.flight_mut(&cid).filter(|flight| flight.kind == Kind::Pin) {
            flight.is_outdated = true;
        }
        if before.as_ref().is_some_and(Row::is_damaged) {
            return Ok(());
        }
        let (size, checked) = before.as_ref().map_or((None, None), |row| (row.size, row.checked));
        let error = format!("{DAMAGED}: {damage}");
        let after = self.due_now(cid, &Row { size, checked, error, ..at_rest(TrackerStatus::PIN_ERROR, self.now) });
        replace(&mut self.batch, &cid, before.as_ref(), Some(&after));
        Ok(())
    }

    pub(super) fn repairable(&mut self, cid: Cid) -> Result<(), StoreError> {
        let before = read(self.store, &cid)?;
        if !before.as_ref().is_some_and(Row::is_surplus) {
            return self.recover(cid);
        }
        let after = self.queued(TrackerStatus::REMOTE, Class::Kept, 0, &before);
        replace(&mut self.batch, &cid, before.as_ref(), after.as_ref());
        Ok(())
    }

    /// The row of a damaged copy whose repair is due now.
    pub(super) fn due_now(&mut self, cid: Cid, row: &Row) -> Row {
        self.tracker.skipping.note_queued(cid);
        Row { waiting: Some((Class::Repair, self.due())), ..row.clone() }
    }

    /// Records the time of a check. The status stays: damage may have been found while the check was running.
    pub(super) fn checked(&mut self, cid: Cid) -> Result<(), StoreError> {
        if let Some(before) = read(self.store, &cid)?.filter(|row| is_pin(row.status) && !row.is_damaged()) {
            let after = Row { checked: Some(self.now.trunc_secs()), ..before.clone() };
            replace(&mut self.batch, &cid, Some(&before), Some(&after));
        }
        Ok(())
    }
}
