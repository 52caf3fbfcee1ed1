//! Keeps the denylist of the cluster in a file too. A peer that has lost its datastore would otherwise serve what was taken down, until
//! a member gives it the list again.

use cluster_component::config::Live;
use cluster_component::file;
use cluster_component::tasks::blocking;
use cluster_types::denylist::Denylist;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;

pub(super) struct Saved {
    /// The list of the records, or that of the file while they have had none since the start.
    pub(super) list: Live<Denylist>,
    of_file: Arc<Mutex<Option<Denylist>>>,
    path: PathBuf,
}

impl Saved {
    pub(super) fn open(recorded: &Live<Denylist>, path: PathBuf) -> Self {
        let of_file = Arc::new(Mutex::new(read(&path).filter(has_entries)));
        let fallback = Arc::clone(&of_file);
        let list = recorded.map(move |recorded| {
            let mut fallback = fallback.lock();
            fallback.take_if(|_| has_entries(recorded));
            fallback.as_ref().unwrap_or(recorded).clone()
        });
        Self { list, of_file, path }
    }

    pub(super) fn warning(&self) -> Option<String> {
        let entries = self.list.get().entries().count();
        self.of_file.lock().is_some().then(|| {
            format!(
                "the datastore has lost the denylist of the cluster, so the {entries} entries in {} count: add them again, or delete \
                 that file and restart the peer",
                self.path.display()
            )
        })
    }

    /// Writes each change, for as long as it is polled.
    pub(super) async fn keep_saving(&self) {
        let mut seen = Arc::new(blocking(|| read(&self.path)).unwrap_or_default());
        loop {
            self.list.differs_from(&seen).await;
            seen = self.list.get();
            let text = serde_json::to_vec_pretty(&*seen).expect("a list has only texts");
            if let Err(error) = blocking(|| file::replace(&self.path, &text, file::PRIVATE)) {
                tracing::warn!(%error, file = %self.path.display(), "cannot save a copy of the denylist of the cluster");
            }
        }
    }
}

fn read(path: &std::path::Path) -> Option<Denylist> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn has_entries(list: &Denylist) -> bool {
    list.entries().next().is_some()
}
