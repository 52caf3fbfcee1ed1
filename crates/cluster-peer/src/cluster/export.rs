//! Lists the pinset of one moment, for exports and backups. A list that reads page by page can miss both versions of a
//! pin that is replaced meanwhile. So this copies a snapshot to a temporary file, and no slow client holds the datastore.

use super::MainCluster;
use cluster_component::component::StateRead;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::blocking;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::StateEntry;
use cluster_types::store::StoreError;
use futures::{StreamExt, TryStreamExt, stream};
use std::future::ready;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::ControlFlow;
use std::sync::Arc;
use tempfile::SpooledTempFile;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A snapshot of up to this size needs no file, and a page ends at this size.
const MEMORY_BYTES: usize = 256 << 10;

/// The snapshots at a time. The temporary folder can be in memory.
static SNAPSHOTS: Semaphore = Semaphore::const_new(4);

/// The stored form of each entry, after its length.
struct Snapshot {
    entries: BufReader<SpooledTempFile>,
    /// The error of a pin that is left out. It follows the others.
    damaged: Option<StateError>,
    _permit: SemaphorePermit<'static>,
}

impl MainCluster {
    pub(super) fn export_entries(self: Arc<Self>) -> Result<PageStream<StateEntry, ClusterError>, ClusterError> {
        self.check_first_pinset()?;
        match blocking(|| Snapshot::of(&*self.state)) {
            Ok(Some(snapshot)) => Ok(snapshot.pages()),
            Ok(None) => Ok(self.list_entries()),
            Err(cause) => self.unless_changed(cause),
        }
    }

    /// A pinset that rests needs no snapshot. So an export also works on a full disk.
    fn unless_changed(self: Arc<Self>, cause: io::Error) -> Result<PageStream<StateEntry, ClusterError>, ClusterError> {
        let before = blocking(|| self.state.digest())?;
        let pages = self.list_entries();
        let end = async move {
            if blocking(|| self.state.digest())? == before {
                // A list leaves damaged pins out.
                blocking(|| self.state.visit_snapshot(&mut |_| ControlFlow::Continue(())))?;
                return Ok(Vec::new());
            }
            Err(failure(format!(
                "the pinset has changed during the export, and could not be copied to a temporary file first: {cause} \
                 (retry, or set TMPDIR to a folder with more room)"
            )))
        };
        Ok(pages.chain(stream::once(end)).try_filter(|page| ready(!page.is_empty())).boxed())
    }
}

impl Snapshot {
    /// `None` if the state has no snapshots.
    fn of(state: &dyn StateRead) -> io::Result<Option<Self>> {
        let permit = SNAPSHOTS.try_acquire().map_err(|_| io::Error::other("too many exports are running"))?;
        let mut file = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES));
        let mut written = Ok(());
        let has_snapshots = state.visit_snapshot(&mut |requests| {
            let stored = StateEntry::from(requests).to_proto();
            written = file.write_all(&stored.len().to_be_bytes()).and_then(|()| file.write_all(&stored));
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        written?;
        file.rewind()?;
        let damaged = match has_snapshots {
            Ok(false) => return Ok(None),
            Ok(true) => None,
            Err(error @ StateError::Damaged { .. }) => Some(error),
            Err(error) => return Err(io::Error::other(error)),
        };
        Ok(Some(Self { entries: BufReader::new(file.into_inner()?), damaged, _permit: permit }))
    }

    fn pages(mut self) -> PageStream<StateEntry, ClusterError> {
        let end = stream::iter(self.damaged.take().map(|error| Err(error.into())));
        let pages = stream::try_unfold(self, |mut this| {
            ready(blocking(|| this.next_page()).map(|page| (!page.is_empty()).then_some((page, this))))
        });
        pages
            .map_err(|error| failure(format!("cannot read the temporary copy of the pinset: {error}")))
            .chain(end)
            .boxed()
    }

    fn next_page(&mut self) -> io::Result<Vec<StateEntry>> {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_MAX && bytes < MEMORY_BYTES && !self.entries.fill_buf()?.is_empty() {
            let mut length = [0; size_of::<usize>()];
            self.entries.read_exact(&mut length)?;
            let mut stored = vec![0; usize::from_be_bytes(length)];
            self.entries.read_exact(&mut stored)?;
            bytes += stored.len();
            page.push(StateEntry::from_proto(&stored).map_err(io::Error::other)?);
        }
        Ok(page)
    }
}

fn failure(text: String) -> ClusterError {
    StateError::from(StoreError::Io(text)).into()
}
