//! Remembers that the node has lost its pins together with its datastore, or has an older state of that. Its blocks then look
//! like garbage, so none is collected until the pinset is back. The note is a file with the time of the loss, which the operator can delete.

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

/// This word follows the time if the datastore is in an older state. Its own pins then do not show that the pinset is back.
const OLDER: &str = " older";

struct Loss {
    at: Timestamp,
    is_partial: bool,
}

/// Records the loss durably. An earlier time stays: pins from between two losses do not show that the pinset is back.
pub(crate) fn note(folder: &Path) -> io::Result<()> {
    tracing::warn!("the embedded IPFS node has blocks but no pins: it collects no garbage until the pinset is back");
    write(folder, "")
}

/// The same if only the latest pins can be lost.
pub(crate) fn note_older(folder: &Path) -> io::Result<()> {
    tracing::warn!("the datastore is older than a disk with blocks: no garbage is collected until the pinset is back");
    write(folder, OLDER)
}

fn write(folder: &Path, word: &str) -> io::Result<()> {
    let path = folder.join(PINS_LOST);
    if !path.try_exists()? {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        file::replace(&path, format!("{}{word}\n", now.as_secs()).as_bytes(), PRIVATE)?;
    }
    // An earlier start can have ended before it synced the folder.
    std::fs::File::open(folder)?.sync_all()
}

/// The time of the loss, if it is noted. No pin is older than an invalid time, so then only the operator ends the wait.
fn read(path: &Path) -> io::Result<Option<Loss>> {
    match std::fs::read(path) {
        Ok(text) => {
            let text = String::from_utf8_lossy(&text);
            let seconds: i64 = text.trim().trim_end_matches(OLDER).parse().unwrap_or(0);
            let at = Timestamp::from_unix_nanos(seconds.checked_mul(1_000_000_000).unwrap_or(0));
            Ok(Some(Loss { at, is_partial: text.contains(OLDER) }))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Another collection, or the operator, can have removed the note meanwhile.
fn remove(path: &Path) -> io::Result<Option<Loss>> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

impl Node {
    /// Fails while the node waits for the pinset after a loss. Removes the note once the pinset is back.
    pub(crate) async fn check_pinset_is_back(self: &Arc<Self>) -> Result<(), ConnectorError> {
        let Some(wanted) = &self.own.wanted else { return Ok(()) };
        let path = self.own.folder.join(PINS_LOST);
        let on_file = |work: fn(&Path) -> io::Result<Option<Loss>>| {
            let path = path.clone();
            let failed = |path: &Path, error| ConnectorError::Unavailable(format!("{}: {error}", path.display()));
            self.blocking(move |_| work(&path).map_err(|error| failed(&path, error)))
        };
        let Some(loss) = on_file(read).await? else { return Ok(()) };
        let is_back = match &wanted.gc_roots {
            Some(gc_roots) if loss.is_partial => gc_roots.has_pinset_of_all().await?,
            Some(gc_roots) => gc_roots.has_pinset_from(loss.at).await?,
            None => false,
        };
        if !is_back {
            return Err(ConnectorError::Forbidden(format!(
                "nothing was collected, because this peer has lost its datastore or its latest state, and its pinset is not \
                 back yet: start the other members, or restore the pinset. If the pinset is complete, delete {}",
                path.display()
            )));
        }
        tracing::info!("the pinset is back: the embedded IPFS node can collect garbage again");
        on_file(remove).await.map(drop)
    }
}
