//! Lets several callers share one sync.

use super::error::BlockError;
use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(super) struct Group {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    running: bool,
    /// All tickets up to this one were synced, or their sync failed.
    done: u64,
    /// The last failure. It concerns the tickets after the first number, up to and including the second.
    failed: Option<(u64, u64, BlockError)>,
}

impl Group {
    /// Returns when the ticket is synced. If no sync is running, this calls `sync`, which returns the last ticket that
    /// it covered, and its result.
    pub(super) fn wait(&self, ticket: u64, sync: impl Fn() -> (u64, Result<(), BlockError>)) -> Result<(), BlockError> {
        let mut state = self.state.lock();
        while state.done < ticket {
            if state.running {
                self.ended.wait(&mut state);
                continue;
            }
            state.running = true;
            drop(state);
            let (upto, result) = sync();
            state = self.state.lock();
            if let Err(error) = result {
                state.failed = Some((state.done, upto, error));
            }
            state.running = false;
            state.done = state.done.max(upto);
            self.ended.notify_all();
        }
        match &state.failed {
            Some((after, upto, error)) if ticket > *after && ticket <= *upto => Err(error.clone()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn a_covered_ticket_is_not_synced_again_and_a_failure_reaches_the_affected_callers() {
        let (group, syncs) = (Group::default(), AtomicU64::new(0));
        let sync = |upto: u64, result: Result<(), BlockError>| {
            syncs.fetch_add(1, Ordering::Relaxed);
            (upto, result)
        };
        assert_eq!(group.wait(3, || sync(5, Ok(()))), Ok(()));
        assert_eq!(group.wait(5, || sync(5, Ok(()))), Ok(()));
        assert_eq!(syncs.load(Ordering::Relaxed), 1);

        let error = BlockError::Io("gone".into());
        assert_eq!(group.wait(6, || sync(7, Err(error.clone()))), Err(error.clone()));
        assert_eq!(group.wait(7, || sync(9, Ok(()))), Err(error));
        assert_eq!(group.wait(5, || sync(9, Ok(()))), Ok(()));
        assert_eq!(group.wait(8, || sync(9, Ok(()))), Ok(()));
    }
}
