//! Keeps the denylist of the cluster in a file too. A peer that has lost its datastore would otherwise serve what was taken down, until
//! a member gives it the list again.

use cluster_component::config::{Live, Settings};
use cluster_component::file;
use cluster_component::ports::{Clock, sleep};
use cluster_component::tasks::blocking;
use cluster_types::denylist::Denylist;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const RETRIED_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Saved {
    /// The list that counts.
    pub(super) list: Live<Denylist>,
    settings: Settings,
    path: PathBuf,
}

impl Saved {
    pub(super) fn open(settings: &Settings, path: PathBuf) -> Self {
        Self { list: settings.follow_denylist(read(&path)), settings: settings.clone(), path }
    }

    pub(super) fn warning(&self) -> Option<String> {
        let entries = self.settings.lost_denials().entries().count();
        (entries > 0).then(|| {
            format!(
                "the datastore has lost the denylist of the cluster, so some of its entries ({entries}) count only at this \
                 peer, because of {}: give them to `ipfs-cluster-ctl deny add` again, or to `deny rm` there",
                self.path.display()
            )
        })
    }

    /// Writes each change, for as long as it is polled.
    pub(super) async fn keep_saving(&self, clock: &dyn Clock) {
        let mut saved = Arc::new(blocking(|| read(&self.path)));
        loop {
            self.list.differs_from(&saved).await;
            let list = self.list.get();
            let text = serde_json::to_vec_pretty(&*list).expect("a list has only texts");
            match blocking(|| file::replace(&self.path, &text, file::PRIVATE)) {
                Ok(()) => saved = list,
                Err(error) => {
                    tracing::warn!(%error, file = %self.path.display(), "cannot save a copy of the denylist: will retry");
                    sleep(clock, RETRIED_AFTER).await;
                }
            }
        }
    }
}

fn read(path: &Path) -> Denylist {
    std::fs::read(path).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}
