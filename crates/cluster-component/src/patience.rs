//! Whether the client for which a task works still waits for its answer. One that has given up can have repeated its call at
//! another peer, and made later changes there, which the first call must not undo.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Returns true once the client of a call has given up.
pub type HasGivenUp = Arc<dyn Fn() -> bool + Send + Sync>;

/// A call that is held up for longer has met an outage, which can hide that its client has given up.
pub const OUTAGE_MIN: Duration = Duration::from_secs(3);

/// What all tasks of a call share.
struct Call {
    client: HasGivenUp,
    has_met_outage: AtomicBool,
}

tokio::task_local! {
    static CALL: RefCell<Option<Arc<Call>>>;
}

/// Whether this task works for a client that has given up, or can have during an outage.
#[must_use]
pub fn has_given_up() -> bool {
    current().is_some_and(|call| call.has_met_outage.load(Ordering::SeqCst) || (call.client)())
}

/// Says that an outage has held up the call of this task, if it has one.
pub fn note_outage() {
    current().inspect(|call| call.has_met_outage.store(true, Ordering::SeqCst));
}

/// Work for another task, for the same client, if there is one.
pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CALL.scope(RefCell::new(current()), work)
}

/// Begins the next call in work that was passed to [`carry`]. Tasks that were started for earlier calls keep their clients.
///
/// # Panics
/// Outside of such work.
pub fn begin_call(client: HasGivenUp) {
    CALL.with(|current| current.replace(Some(Arc::new(Call { client, has_met_outage: AtomicBool::new(false) }))));
}

fn current() -> Option<Arc<Call>> {
    CALL.try_with(|current| current.borrow().clone()).ok()?
}
