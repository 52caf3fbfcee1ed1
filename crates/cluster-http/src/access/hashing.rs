//! The queue of passwords that must be hashed. One is hashed at a time, so that logins cannot take all cores and
//! memory, and client addresses take turns.

use super::{Refused, failed};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

/// The most logins of one address that wait. A client can open hundreds of connections with a password that is new
/// to this peer; only the first of them is hashed.
const WAITING_MAX: usize = 256;

/// The longest wait, and so the longest work for a client that has left.
const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Hashing {
    /// Only the first login of each address waits in `all`. There are at most as many as connections.
    addresses: Mutex<HashMap<String, Weak<Queue<()>>>>,
    all: Arc<Queue<()>>,
}

/// The right to compute one hash.
pub(super) struct Turn {
    _places: [OwnedMutexGuard<()>; 2],
}

impl Hashing {
    pub(super) async fn turn(&self, from: &str) -> Result<Turn, Refused> {
        let busy = || {
            Refused::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too many logins with a password are waiting: retry later, or use a token",
            )
        };
        let own = Some(self.queue_of(from)).filter(|own| Arc::strong_count(own) <= WAITING_MAX).ok_or_else(busy)?;
        let turn = async { Turn { _places: [own.lock_owned().await, Arc::clone(&self.all).lock_owned().await] } };
        tokio::time::timeout(WAIT_MAX, turn).await.map_err(|_| busy())
    }

    fn queue_of(&self, from: &str) -> Arc<Queue<()>> {
        let mut addresses = self.addresses.lock();
        addresses.retain(|_, queue| queue.strong_count() > 0);
        let queue = addresses.get(from).and_then(Weak::upgrade).unwrap_or_default();
        addresses.insert(from.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

impl Turn {
    /// The turn lasts until the work ends, also if the caller has left.
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, Self), Refused> {
        tokio::task::spawn_blocking(move || (work(), self)).await.map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn an_address_waits_for_one_login_of_another_that_floods() {
        let hashing = Hashing::default();
        let running = hashing.turn("flood").await.unwrap();
        let mut waiting: Vec<_> = (1..WAITING_MAX).map(|_| hashing.turn("flood").boxed()).collect();
        assert!(waiting.iter_mut().all(|login| tokio::task::unconstrained(login).now_or_never().is_none()));
        let refused = hashing.turn("flood").now_or_never().and_then(Result::err);
        assert_eq!(refused.map(|refused| refused.status), Some(StatusCode::TOO_MANY_REQUESTS));

        let mut other = hashing.turn("admin").boxed();
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        assert!(other.now_or_never().is_some_and(|turn| turn.is_ok()));
    }
}
