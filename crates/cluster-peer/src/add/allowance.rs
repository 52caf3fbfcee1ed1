//! Limits the memory that depends on the shape of an upload: its directories, its roots and the size of its chunks.

use cluster_component::errors::ClusterError;
use cluster_component::memory::scaled;
use std::sync::LazyLock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// What an allowance has whatever other adds do, so that they cannot prevent an ordinary upload.
const OWN_BYTES: usize = 1 << 20;

/// What all adds share beyond that, in KiB. Nobody waits for it, because adds would wait for each other.
static SHARED_KIB: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(scaled(64 << 10)));

/// Memory that is in use until this is dropped.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    used_bytes: usize,
    shared: Option<SemaphorePermit<'static>>,
}

impl Allowance {
    /// Counts more memory. `what` and `advice` are for the error.
    pub(super) fn take(&mut self, bytes: usize, what: &str, advice: &str) -> Result<(), ClusterError> {
        let refusal =
            || ClusterError::Body(format!("the peer has no memory left for {what}: {advice}, or retry later"));
        self.try_take(bytes).then_some(()).ok_or_else(refusal)
    }

    pub(super) fn try_take(&mut self, bytes: usize) -> bool {
        let needed = (self.used_bytes + bytes).saturating_sub(OWN_BYTES).div_ceil(1 << 10);
        let missing = needed - self.shared.as_ref().map_or(0, SemaphorePermit::num_permits);
        if missing > 0 {
            match (SHARED_KIB.try_acquire_many(u32::try_from(missing).unwrap_or(u32::MAX)), &mut self.shared) {
                (Ok(more), Some(shared)) => shared.merge(more),
                (Ok(more), none) => *none = Some(more),
                (Err(_), _) => return false,
            }
        }
        self.used_bytes += bytes;
        true
    }
}
