//! Stops a pin of unknown size at the quota.
//!
//! Only the first copy can be stopped: once a peer has all of the content, moves and repairs
//! ignore quotas. Garbage collection spares the blocks of an incomplete pin, so they count until the pin is removed.

use super::{Hold, Ledger, Sizes};
use async_trait::async_trait;
use cluster_component::component::{ProgressSink, Quota};
use cluster_component::errors::{ClusterError, ConnectorError};
use cluster_component::tasks::blocking;
use cluster_types::account::Size;
use cluster_types::{Cid, IpfsPinStatus, Pin, PinMode, PinProgress};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio_util::sync::CancellationToken;

/// The room of a fetch. It goes on while it fits into the quota of any of its tenants.
struct Allowance {
    ledger: Arc<Ledger>,
    cid: Cid,
    holds: Vec<Hold>,
    /// The bytes of earlier attempts, which count already.
    counted: u64,
    reached: Mutex<Size>,
    exceeded: CancellationToken,
}

#[async_trait]
impl Quota for Sizes {
    async fn fetch(&self, pin: &Pin, progress: ProgressSink) -> Result<(), ConnectorError> {
        let bytes = Arc::new(AtomicU64::new(0));
        let noted = Arc::clone(&bytes);
        let sink = move |now: PinProgress| {
            noted.store(now.bytes, Ordering::Relaxed);
            progress(now);
        };
        self.if_room(pin, Box::pin(self.fetch_for_owners(pin, Arc::new(sink)))).await?;
        self.note_complete(pin, bytes.load(Ordering::Relaxed));
        Ok(())
    }
}

impl Sizes {
    async fn fetch_for_owners(&self, pin: &Pin, progress: ProgressSink) -> Result<(), ConnectorError> {
        let unavailable = |error: ClusterError| ConnectorError::Unavailable(error.to_string());
        let allowance = || blocking(|| self.allowance(pin.cid)).map_err(unavailable);
        if self.has_users().map_err(|error| unavailable(error.into()))?
            && let Some(room) = allowance()?
            && self.connector.pin_ls_cid(pin).await? != IpfsPinStatus::Recursive
        {
            let Err(refusal) = self.fetch_within(room, pin, Arc::clone(&progress)).await? else { return Ok(()) };
            self.ask(std::slice::from_ref(pin), |_, _| true).await.map_err(|error| unavailable(error.into()))?;
            if allowance()?.is_some() && !self.is_held_by_other(pin.cid).await {
                self.give_up(pin).await?;
                return Err(ConnectorError::Forbidden(format!(
                    "{refusal}. What was fetched counts until this pin is removed"
                )));
            }
        }
        self.connector.pin(pin, Some(progress)).await
    }

    /// `None` if the size is known, or if somebody wants all of the content who has no quota of bytes.
    fn allowance(&self, cid: Cid) -> Result<Option<Arc<Allowance>>, ClusterError> {
        let mut tenants = Vec::new();
        for (owner, request) in self.state.requests(&cid)?.by_owner {
            match self.ledger.quota(&owner)? {
                _ if request.options.mode == PinMode::Direct => {}
                Some(rights) if rights.quota_bytes.is_some() => tenants.push((owner, rights)),
                _ => return Ok(None),
            }
        }
        self.ledger.count([(cid, Size::default())])?;
        let known = self.ledger.size(&cid)?;
        if tenants.is_empty() || known.is_complete {
            return Ok(None);
        }
        Ok(Some(Arc::new(Allowance {
            ledger: Arc::clone(&self.ledger),
            cid,
            holds: tenants
                .iter()
                .map(|(owner, rights)| self.ledger.hold(owner, *rights, Some(cid)))
                .collect::<Result<_, _>>()?,
            counted: known.bytes,
            reached: Mutex::new(known),
            exceeded: CancellationToken::new(),
        })))
    }

    /// The inner error is the refusal of the quota.
    async fn fetch_within(
        &self,
        room: Arc<Allowance>,
        pin: &Pin,
        progress: ProgressSink,
    ) -> Result<Result<(), String>, ConnectorError> {
        let part = |bytes| Size { is_complete: false, bytes };
        if let refused @ Err(_) = room.reserve(room.counted + 1) {
            return Ok(refused);
        }
        let last = Arc::new(Mutex::new(Ok(None)));
        let (watching, noted) = (Arc::downgrade(&room), Arc::clone(&last));
        let sink = move |now: PinProgress| {
            progress(now);
            if let Some(room) = watching.upgrade().filter(|room| !room.exceeded.is_cancelled()) {
                let mut noted = noted.lock();
                *noted = room.reach(part(now.bytes)).map(|()| Some(now));
            }
        };
        room.exceeded.run_until_cancelled(self.connector.pin(pin, Some(Arc::new(sink)))).await.transpose()?;
        let last = last.lock().clone();
        Ok(match last {
            Ok(reported) => room.reach(self.measure(pin, reported).await?),
            Err(refusal) => Err(refusal),
        })
    }

    /// The daemon can have finished before it was stopped. Another owner can want the root block.
    async fn give_up(&self, pin: &Pin) -> Result<(), ConnectorError> {
        self.connector.unpin(&pin.cid).await?;
        match self
            .state
            .requests(&pin.cid)
            .unwrap_or_default()
            .by_owner
            .values()
            .find(|pin| pin.options.mode == PinMode::Direct)
        {
            Some(direct) => self.connector.pin(direct, None).await,
            None => Ok(()),
        }
    }
}

impl Allowance {
    fn reserve(&self, bytes: u64) -> Result<(), String> {
        let refusals: Vec<_> = self.holds.iter().filter_map(|hold| hold.set(0, bytes).err()).collect();
        match &refusals[..] {
            _ if refusals.len() < self.holds.len() => Ok(()),
            [only] => Err(only.to_string()),
            // Each tenant sees this text.
            _ => Err("quota exceeded: this content does not fit (see `ipfs-cluster-ctl usage`)".into()),
        }
    }

    /// Notes how much the daemon has. Of too much, that part counts which fits.
    fn reach(&self, size: Size) -> Result<(), String> {
        let reserved = self.reserve(size.bytes).inspect_err(|_| self.exceeded.cancel());
        let most =
            || Size { is_complete: false, bytes: self.counted + self.holds.iter().map(Hold::room).max().unwrap_or(0) };
        let size = if reserved.is_ok() { size } else { most() };
        if reserved.is_err() {
            let _so_that_no_other_fetch_takes_it = self.reserve(size.bytes);
        }
        *self.reached.lock() = size;
        reserved
    }
}

/// However an attempt ends, its bytes count.
impl Drop for Allowance {
    fn drop(&mut self) {
        let reached = *self.reached.get_mut();
        if let Err(error) = blocking(|| self.ledger.count([(self.cid, reached)])) {
            tracing::warn!(cid = %self.cid, %error, "cannot count what was fetched for a tenant");
        }
    }
}
