//! Keeps the [history](crate::history) in the records of the cluster. A follower has none, and uses a row of its own.

use crate::error::Result;
use crate::history::{Memory, PREFIX};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Accounts, Rpc, Target};
use cluster_component::tasks::blocking;
use cluster_types::account::{RecordEdits, Records};
use cluster_types::store::{Datastore, StoredValue, Table};
use parking_lot::Mutex;
use std::sync::Arc;

const ROW: StoredValue<Records> = StoredValue::new(Table::Peer, b"backup-records");

#[derive(Clone)]
pub(crate) enum PeerMemory {
    Cluster(Rpc),
    /// The lock is held from the read of the row to its write.
    Follower(Arc<Mutex<Arc<dyn Datastore>>>),
}

impl Memory for PeerMemory {
    async fn read(&self) -> Result<Records> {
        match self {
            Self::Cluster(rpc) => Ok(rpc.call::<Accounts::Records>(Target::Local, PREFIX.into()).await?),
            Self::Follower(store) => {
                Ok(blocking(|| ROW.get(&**store.lock())).map_err(ClusterError::from)?.unwrap_or_default())
            }
        }
    }

    async fn write(&self, edits: RecordEdits) -> Result<()> {
        let store = match self {
            Self::Cluster(rpc) => {
                return Ok(rpc.call::<Accounts::EditRecords>(Target::Local, edits).await.map(drop)?);
            }
            Self::Follower(store) => store,
        };
        let write = || {
            let store = store.lock();
            let mut records = ROW.get(&**store)?.unwrap_or_default();
            for (key, value) in edits {
                records.remove(&key);
                records.extend(value.map(|value| (key, value)));
            }
            ROW.set(&**store, Some(&records))?;
            store.sync()
        };
        Ok(blocking(write).map_err(ClusterError::from)?)
    }
}
