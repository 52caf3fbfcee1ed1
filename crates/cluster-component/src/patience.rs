//! Whether the client for which a task works still waits for its answer. One that has given up can have repeated its call at
//! another peer, and made later changes there, which the first call must not undo.

use std::cell::RefCell;
use std::sync::Arc;

/// Returns true once the client of a call has given up.
pub type HasGivenUp = Arc<dyn Fn() -> bool + Send + Sync>;

tokio::task_local! {
    static CALL: RefCell<Option<HasGivenUp>>;
}

/// Whether this task works for a client that has given up.
#[must_use]
pub fn has_given_up() -> bool {
    current().is_some_and(|client| client())
}

/// Work for another task, for the same client, if there is one.
pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CALL.scope(RefCell::new(current()), work)
}

/// Begins the next call in work that was passed to [`carry`]. Tasks that were started for earlier calls keep their clients.
/// `None`: the call goes on without its client.
///
/// # Panics
/// Outside of such work.
pub fn begin_call(client: Option<HasGivenUp>) {
    CALL.with(|current| current.replace(client));
}

fn current() -> Option<HasGivenUp> {
    CALL.try_with(|current| current.borrow().clone()).ok()?
}
