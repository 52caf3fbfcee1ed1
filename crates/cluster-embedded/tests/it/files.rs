//! The mutable file system, when a caller gives up in the middle of a change.

use cluster_component::ipfs_node::{CidForm, Edit, FileAttributes};
use cluster_component::tasks::Spawn;
use cluster_datastore::MemoryStore;
use cluster_embedded::{Embedded, EmbeddedConfig, Parts};
use cluster_testkit::ManualClock;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::{Arc, Mutex};

type Work = Box<dyn FnOnce() + Send>;

/// Keeps work for the disk until the test runs it.
#[derive(Default)]
struct Held(Mutex<Vec<Work>>);

impl Spawn for Held {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        drop(tokio::spawn(task));
    }

    fn spawn_blocking(&self, work: Work) {
        self.0.lock().expect("not poisoned").push(work);
    }
}

impl Held {
    /// Runs the latest work, so that earlier work is as late as it can be. Returns whether there was any.
    fn run_latest(&self) -> bool {
        let work = self.0.lock().expect("not poisoned").pop();
        work.map(|work| work()).is_some()
    }

    fn complete<T>(&self, mut future: BoxFuture<'_, T>) -> T {
        loop {
            // The test never yields, so its budget in the runtime would run out.
            if let Some(result) = tokio::task::unconstrained(&mut future).now_or_never() {
                return result;
            }
            assert!(self.run_latest(), "it waits for something other than the disk");
        }
    }
}

#[tokio::test]
async fn an_abandoned_change_does_not_undo_a_later_one() {
    let mkdir =
        || Edit::MakeDirectory { parents: false, form: CidForm::default(), attributes: FileAttributes::default() };
    for steps in 0.. {
        let (folder, disk) = (tempfile::tempdir().expect("a folder"), Arc::new(Held::default()));
        let (store, clock) = (Arc::new(MemoryStore::new()), Arc::new(ManualClock::default()));
        let parts = Parts::alone(folder.path().into(), store, clock, Arc::clone(&disk) as _);
        let content = Embedded::open(EmbeddedConfig::default(), parts).expect("opened").content();
        let node = Arc::clone(&content).node().expect("a node");

        let mut abandoned = node.edit(vec!["abandoned".into()], mkdir());
        let has_ended = (0..=steps).any(|step| {
            tokio::task::unconstrained(&mut abandoned).now_or_never().is_some() || step < steps && !disk.run_latest()
        });
        drop(abandoned);
        disk.complete(node.edit(vec!["later".into()], mkdir())).expect("acknowledged");
        while disk.run_latest() {}

        let root = disk.complete(node.root()).expect("a root");
        let found = disk.complete(content.resolve(&root, "later"));
        assert!(found.is_ok(), "abandoned after {steps} steps: {found:?}");
        if has_ended {
            return assert!(steps > 1, "the change has not used the disk");
        }
    }
}
