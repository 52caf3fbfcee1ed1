//! Limits the memory that depends on the shape of a request: the directories of an upload, or a list that is built as a
//! whole.

use crate::errors::ClusterError;
use crate::memory::scaled;
use std::sync::LazyLock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// What an allowance has whatever other requests do, so that they cannot prevent an ordinary one.
const OWN_BYTES: usize = 1 << 20;

/// What all requests share beyond that, in KiB. Nobody waits for it, because they would wait for each other.
static SHARED_KIB: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(scaled(64 << 10)));

/// Memory that is in use until this is dropped.
#[derive(Debug, Default)]
pub struct Allowance {
    used_bytes: usize,
    shared: Option<SemaphorePermit<'static>>,
}

impl Allowance {
    /// Counts more memory. `what` and `advice` are for the error.
    ///
    /// # Errors
    /// When there is none left.
    pub fn take(&mut self, bytes: usize, what: &str, advice: &str) -> Result<(), ClusterError> {
        let refusal =
            || ClusterError::Body(format!("the peer has no memory left for {what}: {advice}, or retry later"));
        self.try_take(bytes).then_some(()).ok_or_else(refusal)
    }

    /// Counts more memory, if there is enough.
    pub fn try_take(&mut self, bytes: usize) -> bool {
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
