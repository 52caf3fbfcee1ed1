//! Lists the pinset of one moment, for exports and backups. A list that reads page by page can miss both versions of a
//! pin that is replaced meanwhile. So this copies a snapshot to a temporary file, and no slow client holds the datastore.

use super::tenant::only_of;
use super::{MainCluster, names_for_export};
use cluster_component::component::StateRead;
use cluster_component::errors::{ClusterError, StateError};
use cluster_component::tasks::blocking;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::store::StoreError;
use cluster_types::{Owner, Requests, StateEntry};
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

/// Those for tenants, who must not keep a backup from getting one.
static TENANT_SNAPSHOTS: Semaphore = Semaphore::const_new(16);

const DAMAGED: &str =
    "the pinset of this peer has a damaged pin, so the export can lack one: ask the operator to repair it";

type Entries = PageStream<StateEntry, ClusterError>;

/// The stored form of each entry, after its length.
struct Snapshot {
    entries: BufReader<SpooledTempFile>,
    /// The error of a pin that is left out. It follows the others.
    damaged: Option<StateError>,
    _permit: SemaphorePermit<'static>,
}

impl MainCluster {
    /// With a tenant, only their requests.
    pub(super) fn export_entries(self: Arc<Self>, tenant: Option<Owner>) -> Entries {
        let is_for_tenant = tenant.is_some();
        let list = async move {
            self.check_first_pinset()?;
            let names =
                if is_for_tenant { Default::default() } else { names_for_export(|prefix| self.state.records(prefix)) };
            let pages = match blocking(|| Snapshot::of(&*self.state, tenant.as_ref())) {
                Ok(Some(snapshot)) => snapshot.pages(),
                Ok(None) => self.list_entries(tenant),
                Err(cause) => self.unless_changed(tenant, cause)?,
            };
            let exported = move |page: Vec<_>| Vec::from_iter(page.into_iter().map(|entry| names.as_exported(entry)));
            Ok::<_, ClusterError>(pages.map_ok(exported))
        };
        // The CID can be that of another tenant.
        let without_cid = move |error| match error {
            ClusterError::State(StateError::Damaged { .. }) if is_for_tenant => failure(DAMAGED.into()),
            error => error,
        };
        let pages = stream::once(list).try_flatten().map_err(without_cid);
        pages.try_filter(|page| ready(!page.is_empty())).boxed()
    }

    /// Reads page by page.
    pub(super) fn list_entries(&self, tenant: Option<Owner>) -> Entries {
        let pages = stream::try_unfold((Arc::clone(&self.state), None), |(state, after)| async move {
            let page = state.requests_page(after.as_ref(), PAGE_MAX)?;
            Ok(page.last().map(Requests::cid).map(|last| (page, (state, last))))
        });
        pages.map_ok(move |page| page.into_iter().filter_map(|all| entry_for(tenant.as_ref(), all)).collect()).boxed()
    }

    /// A pinset that rests needs no snapshot. So an export also works on a full disk.
    fn unless_changed(self: Arc<Self>, tenant: Option<Owner>, cause: io::Error) -> Result<Entries, ClusterError> {
        let before = blocking(|| self.state.digest())?;
        let pages = self.list_entries(tenant);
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
        Ok(pages.chain(stream::once(end)).boxed())
    }
}

impl Snapshot {
    /// `None` if the state has no snapshots.
    fn of(state: &dyn StateRead, tenant: Option<&Owner>) -> io::Result<Option<Self>> {
        let permits = if tenant.is_some() { &TENANT_SNAPSHOTS } else { &SNAPSHOTS };
        let permit = permits.try_acquire().map_err(|_| io::Error::other("too many exports are running"))?;
        let mut file = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES));
        let mut written = Ok(());
        let has_snapshots = state.visit_snapshot(&mut |requests| {
            let Some(entry) = entry_for(tenant, requests) else { return ControlFlow::Continue(()) };
            let stored = entry.to_proto();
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

    fn pages(mut self) -> Entries {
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

fn entry_for(tenant: Option<&Owner>, all: Requests) -> Option<StateEntry> {
    match tenant {
        Some(owner) => all.by_owner.contains_key(owner).then(|| only_of(owner, &all).into()),
        None => Some(all.into()),
    }
}

fn failure(text: String) -> ClusterError {
    StateError::from(StoreError::Io(text)).into()
}
