//! Values that follow the settings of the cluster.

use cluster_types::account::Records;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// A value that is computed again when the [settings](super::Settings) have changed. Read it for each use.
pub struct Live<T>(Arc<Inner<T>>);

struct Inner<T> {
    records: watch::Sender<Arc<Records>>,
    compute: Compute<T>,
    last: Mutex<(Arc<Records>, Arc<T>)>,
}

type Compute<T> = Box<dyn Fn(&Records) -> T + Send + Sync>;

impl<T: Send + Sync + 'static> Live<T> {
    pub(super) fn new(records: watch::Sender<Arc<Records>>, compute: Compute<T>) -> Self {
        let first = Arc::clone(&records.borrow());
        let value = Arc::new(compute(&first));
        Self(Arc::new(Inner { records, compute, last: Mutex::new((first, value)) }))
    }

    /// The present value.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        let mut last = self.0.last.lock();
        let records = Arc::clone(&self.0.records.borrow());
        if !Arc::ptr_eq(&last.0, &records) {
            last.1 = Arc::new((self.0.compute)(&records));
            last.0 = records;
        }
        Arc::clone(&last.1)
    }

    /// A value that follows from this one.
    #[must_use]
    pub fn map<U: Send + Sync + 'static>(&self, derive: impl Fn(&T) -> U + Send + Sync + 'static) -> Live<U> {
        let source = self.clone();
        Live::new(self.0.records.clone(), Box::new(move |_| derive(&source.get())))
    }

    /// Returns when the value is another one than that which was `seen`.
    pub async fn differs_from(&self, seen: &T)
    where
        T: PartialEq,
    {
        let mut records = self.0.records.subscribe();
        while *self.get() == *seen {
            let _the_sender_is_ours = records.changed().await;
        }
    }
}

/// A value that never changes.
impl<T: Clone + Send + Sync + 'static> From<T> for Live<T> {
    fn from(value: T) -> Self {
        Self::new(watch::Sender::default(), Box::new(move |_| value.clone()))
    }
}

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> std::fmt::Debug for Live<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Live")
    }
}
