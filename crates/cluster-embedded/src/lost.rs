//! Remembers that the node has lost its pins together with its datastore. Its blocks then look like garbage, so none is
//! collected until the pinset is back. The note is a file with the time of the loss, which the operator can delete.
//!
//! A datastore in an older state has lost only its latest pins. Nothing shows that these are back, because other members can be
//! from the same snapshot. So only the operator deletes that note.

use crate::node::Node;
use cluster_component::errors::ConnectorError;
use cluster_component::file::{self, PRIVATE};
use cluster_types::Timestamp;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// The name of the file in the node's folder. It contains whole seconds since 1970: the pinset rounds its times down to
/// those, so a later pin would look older than an exact time.
const PINS_LOST: &str = "pins-lost";

/// The name of the empty file for a datastore in an older state.
const PINS_OLDER: &str = "pins-older";

/// Records durably that the datastore is older than the blocks.
pub(crate) fn note_older(folder: &Path) -> io::Result<()> {
    file::replace(&folder.join(PINS_OLDER), b"", PRIVATE)
}

/// Records the loss durably. An earlier time stays: pins from between two losses do not show that the pinset is back.
pub(crate) fn note(folder: &Path) -> io::Result<()> {
    let path = folder.join(PINS_LOST);
    if !path.try_exists()? {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        file::replace(&path, format!("{}\n", now.as_secs()).as_bytes(), PRIVATE)?;
    }
    tracing::warn!("the embedded IPFS node has blocks but no pins: it collects no garbage until the pinset is back");
    // An earlier start can have ended before it synced the folder.
    std::fs::File::open(folder)?.sync_all()
}

/// The time of the loss, if it is noted. No pin is older than an invalid time, so then only the operator ends the wait.
fn read(path: &Path) -> io::Result<Option<Timestamp>> {
    match std::fs::read(path) {
        Ok(text) => {
            let seconds: i64 = String::from_utf8_lossy(&text).trim().parse().unwrap_or(0);
            Ok(Some(Timestamp::from_unix_nanos(seconds.checked_mul(1_000_000_000).unwrap_or(0))))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Another collection, or the operator, can have removed the note meanwhile.
fn remove(path: &Path) -> io::Result<Option<Timestamp>> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

impl Node {
    /// What to report while the datastore is noted as older than the blocks.
    async fn older_warning(self: &Arc<Self>) -> Result<Option<String>, ConnectorError> {
        let path = self.own.folder.join(PINS_OLDER);
        let text = format!(
            "the datastore was in an older state than the blocks, so pins can be missing, and no garbage is collected: pin \
             what the pinset lacks, and then delete {}",
            path.display()
        );
        self.blocking(move |_| Ok::<_, ConnectorError>(path.try_exists().unwrap_or(true).then_some(text))).await
    }

    /// Fails while the node waits for the pinset after a loss. Removes the note once the pinset is back.
    pub(crate) async fn check_pinset_is_back(self: &Arc<Self>) -> Result<(), ConnectorError> {
        let Some(wanted) = &self.own.wanted else { return Ok(()) };
        if let Some(warning) = self.older_warning().await? {
            return Err(ConnectorError::Forbidden(warning));
        }
        let path = self.own.folder.join(PINS_LOST);
        let on_file = |work: fn(&Path) -> io::Result<Option<Timestamp>>| {
            let path = path.clone();
            let failed = |path: &Path, error| ConnectorError::Unavailable(format!("{}: {error}", path.display()));
            self.blocking(move |_| work(&path).map_err(|error| failed(&path, error)))
        };
        let Some(lost_at) = on_file(read).await? else { return Ok(()) };
        let is_back = match &wanted.gc_roots {
            Some(gc_roots) => gc_roots.has_pinset_from(lost_at).await?,
            None => false,
        };
        if !is_back {
            return Err(ConnectorError::Forbidden(format!(
                "no garbage is collected, because this peer has lost its datastore, and its pinset is not back yet, or a \
                 pin of it has no copy: start the other members, or restore what is missing. If nothing more can come \
                 back, delete {}",
                path.display()
            )));
        }
        tracing::info!("the pinset is back: the embedded IPFS node can collect garbage again");
        on_file(remove).await.map(drop)
    }
}
