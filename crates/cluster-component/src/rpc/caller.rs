//! Calls that are made for a user. The changes that they cause name the user, and a tenant reaches only the rows that
//! say what they do for one.

use cluster_types::Owner;
use cluster_types::access::Actor;
use std::sync::Arc;

/// For whom an [`Rpc`](super::Rpc) calls.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Caller {
    /// Who has logged in.
    pub actor: Actor,
    /// The calls see and change only the requests of this owner.
    pub tenant: Option<Owner>,
}

tokio::task_local! {
    static CALLER: Arc<Caller>;
}

impl Caller {
    /// The caller of the call that this task answers.
    #[must_use]
    pub fn current() -> Option<Arc<Self>> {
        CALLER.try_with(Arc::clone).ok()
    }

    /// Does work for this caller.
    pub fn scope<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }
}
