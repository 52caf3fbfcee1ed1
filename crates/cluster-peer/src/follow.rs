//! Remembers which names are followed, and the CIDs of their versions. The main component follows them, in
//! `cluster::follow`.

use cluster_component::component::StateRead;
use cluster_component::errors::ClusterError;
use cluster_component::tasks::lock_blocking;
use cluster_core::pinset::follow;
use cluster_types::follow::Followed;
use cluster_types::{Cid, Owner, Pin, Requests};
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The names that pins follow.
pub(crate) struct FollowedNames {
    state: Arc<dyn StateRead>,
    /// By their paths.
    names: Mutex<BTreeMap<String, Name>>,
    /// Whether the whole pinset was read, and no change was missed since.
    is_complete: AtomicBool,
}

#[derive(Debug, Default)]
struct Name {
    /// The CIDs that were seen as its versions, or with a copy of their entry. Some may not be any more.
    cids: BTreeSet<Cid>,
    /// Why this peer could not follow it the last time.
    error: Option<String>,
}

impl FollowedNames {
    pub(crate) fn new(state: Arc<dyn StateRead>) -> Self {
        Self { state, names: Mutex::default(), is_complete: AtomicBool::new(false) }
    }

    pub(crate) fn set_complete(&self, is_complete: bool) {
        self.is_complete.store(is_complete, Ordering::Release);
    }

    /// Remembers the names of all pins, unless they are known.
    pub(crate) async fn complete(&self) -> Result<(), ClusterError> {
        if self.is_complete.load(Ordering::Acquire) { Ok(()) } else { self.read_all().await }
    }

    /// Remembers the names of all pins. What is known can lag behind.
    pub(crate) async fn read_all(&self) -> Result<(), ClusterError> {
        let mut pages = Arc::clone(&self.state).list();
        while let Some(page) = pages.next().await {
            page?.iter().for_each(|pin| self.note(pin));
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// The names that this peer cannot follow, with the reasons.
    pub(crate) fn failing(&self) -> Vec<(String, String)> {
        let names = lock_blocking(&self.names);
        names.iter().filter_map(|(path, name)| Some((path.clone(), name.error.clone()?))).collect()
    }

    /// Remembers the names of which a pin is a version.
    pub(crate) fn note(&self, pin: &Pin) {
        for path in Followed::all(&pin.options).map(|(path, _)| path).chain(follow::copied_names(pin)) {
            lock_blocking(&self.names).entry(path.to_owned()).or_default().cids.insert(pin.cid);
        }
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        lock_blocking(&self.names).keys().cloned().collect()
    }

    /// Records how the last attempt to follow a name has ended, unless no pin has its entry or a copy of that.
    pub(crate) fn set_error(&self, path: &str, error: Option<String>) {
        if let Some(name) = lock_blocking(&self.names).get_mut(path) {
            if let (Some(error), None) = (&error, &name.error) {
                tracing::warn!(path, error, "cannot follow a name; its pins stay as they are");
            }
            name.error = error;
        }
    }

    /// Reads the requests for the versions of a name, also of those among `further` CIDs. Forgets the others.
    pub(crate) fn read(
        &self,
        path: &str,
        further: impl Iterator<Item = Cid>,
    ) -> Result<BTreeMap<Cid, Requests>, ClusterError> {
        let mut names = lock_blocking(&self.names);
        let name = names.entry(path.to_owned()).or_default();
        name.cids.extend(further);
        let mut versions = BTreeMap::new();
        let mut copies = Vec::new();
        for cid in &name.cids {
            let requests = self.state.requests(cid)?;
            let is_copy = |shared| follow::copied_names(shared).any(|other| other == path);
            copies.extend(requests.by_owner.get(&Owner::SHARED).is_some_and(is_copy).then_some(*cid));
            versions.extend(follow::names(&requests).contains(path).then_some((*cid, requests)));
        }
        name.cids = versions.keys().copied().chain(copies).collect();
        if name.cids.is_empty() {
            names.remove(path);
        }
        Ok(versions)
    }
}
