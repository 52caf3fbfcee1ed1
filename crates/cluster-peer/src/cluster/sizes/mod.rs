//! Keeps the records of which content was ever complete, and of its size. `recording` writes them when a copy at this
//! peer becomes complete. `catching_up` finds those that are missing or left over, and measures copies.

mod catching_up;
mod recording;

use super::MainCluster;
use crate::census::{Asked, Question, Tally, all_of};
use crate::usage::{Queue, known};
use cluster_component::backoff::Backoff;
use cluster_component::component::Reports;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_core::pinset::complete::{self, Complete};
use cluster_types::{Edit, PeerId, Pin};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// So many records share a write, which changes of the pinset wait for.
const WRITTEN_AT_ONCE: usize = 500;

const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

impl MainCluster {
    pub(super) fn start_recording_sizes(self: &Arc<Self>, tasks: &TaskScope) {
        let unmeasured = Arc::<Queue<_>>::default();
        let recording = recording::Recording::new(Arc::clone(self), Arc::clone(&unmeasured));
        tasks.spawn_worker("cluster-complete", &self.parts.clock, RETRIES, Box::new(recording));
        let catching_up = catching_up::CatchingUp::new(Arc::clone(self), unmeasured);
        tasks.spawn_worker("cluster-sizes", &self.parts.clock, RETRIES, Box::new(catching_up));
    }

    /// The size of each pin. If `asks`, the holders are asked about those whose size is not recorded yet.
    pub(super) async fn sizes_of(&self, pins: &[Pin], asks: bool) -> Result<Vec<Option<u64>>, ClusterError> {
        let sizes = Vec::from_iter(self.records_of(pins)?.into_iter().map(|record| record?.bytes));
        let unknown = pins.iter().zip(&sizes).filter(|(_, size)| asks && size.is_none());
        let tally = self.ask_holders(unknown.map(|(pin, _)| pin)).await?;
        Ok(pins.iter().zip(sizes).map(|(pin, size)| size.or_else(|| tally.size(&pin.cid))).collect())
    }

    /// Whether no peer has ever had the content of a pin. Any member can have it: as a former holder, or in another pin.
    pub(super) async fn is_awaited(&self, pin: &Pin) -> Result<bool, ClusterError> {
        let mut peers = self.roster.present().await?;
        peers.retain(|peer| self.roster.is_voter(peer) || pin.allocations.contains(peer));
        let tally = self.census.take(Question::Status, all_of(&peers, &[pin.cid])).await;
        Ok(blocking(|| known::has_never_arrived(&*self.state, pin, tally.of(&pin.cid)))?
            && self.do_all_answer().await?)
    }

    /// Parts of sharded content count as complete without a record.
    pub(super) async fn record_upload(&self, pin: Pin) -> Result<(), ClusterError> {
        self.pin_log.check_writable()?;
        if pin.kind.is_part() { Ok(()) } else { self.record(vec![(pin, Complete::default())]).await }
    }

    /// A CID that is pinned already has its own history.
    pub(super) async fn note_awaited(&self, pin: &Pin) -> Result<(), ClusterError> {
        let is_new = self.stored_pin(pin.cid).await?.is_none();
        let key = complete::awaited_key(pin).filter(|_| is_new);
        self.pin_log.log_records(Vec::from_iter(key.map(|key| Edit::Record(key, Some(Vec::new()))))).await
    }

    pub(super) fn records_of(&self, pins: &[Pin]) -> Result<Vec<Option<Complete>>, StateError> {
        blocking(|| pins.iter().map(|pin| known::record(&*self.state, pin)).collect())
    }

    /// Asks the present peers that should hold each pin. Of those that hold every pin, followers are left out.
    async fn ask_holders<'a>(&self, pins: impl IntoIterator<Item = &'a Pin>) -> Result<Tally, ClusterError> {
        let present = self.roster.present().await?;
        let mut asked = Asked::new();
        for pin in pins {
            let holds = |peer: &&PeerId| match pin.is_everywhere() {
                true => self.roster.is_voter(peer),
                false => pin.allocations.contains(peer),
            };
            present.iter().filter(holds).for_each(|peer| asked.entry(*peer).or_default().push(pin.cid));
        }
        Ok(self.census.take(Question::Status, asked).await)
    }

    /// Whether this peer can change records, and knows those that exist.
    fn can_record(&self) -> bool {
        self.check_ready().is_ok() && self.pin_log.check_writable().is_ok()
    }

    /// How many of these members write the record of a pin before this peer does. Holders come first.
    fn turn(&self, pin: &Pin, recorders: &BTreeSet<PeerId>) -> u32 {
        let me = self.parts.rpc.me();
        let holders = pin.allocations.iter().filter(|peer| recorders.contains(peer));
        let others = recorders.iter().filter(|peer| !pin.allocations.contains(peer));
        holders.chain(others).take_while(|peer| **peer != me).map(|_| 1).sum()
    }

    /// Writes those of these records that say more than the present ones.
    async fn record(&self, found: Vec<(Pin, Complete)>) -> Result<(), ClusterError> {
        for group in found.chunks(WRITTEN_AT_ONCE) {
            let news = |(pin, complete): &(Pin, Complete)| {
                let is_new =
                    known::record(&*self.state, pin)?.is_none_or(|known| known.bytes.is_none() && known < *complete);
                Ok(complete::key(pin).filter(|_| is_new).map(|key| complete.edit(key)))
            };
            let edits: Result<Vec<Edit>, StateError> =
                blocking(|| group.iter().filter_map(|found| news(found).transpose()).collect());
            match edits? {
                edits if edits.is_empty() => {}
                edits => {
                    self.parts.consensus.log_edits(edits).await?;
                    self.ledger.note_sizes();
                }
            }
        }
        Ok(())
    }
}
