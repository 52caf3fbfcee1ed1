//! Remembers that a peer has lost its datastore. The blocks of its daemon can then look like garbage, so none is collected
//! until the pinset is back. The note is a file with the time of the loss, which the operator can delete.
//!
//! A datastore in an older state has lost only its latest pins. Nothing shows that these are back, because other members can be
//! from the same snapshot. So only the operator deletes that note.

use crate::component::GcRootsPort;
use crate::errors::ConnectorError;
use crate::file::{self, PRIVATE};
use crate::tasks::SharedBlocking;
use cluster_types::Timestamp;
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The name of the file. It contains whole seconds since 1970: the pinset rounds its times down to those, so a later pin
/// would look older than an exact time.
const PINS_LOST: &str = "pins-lost";

/// The name of the empty file for a datastore in an older state.
const PINS_OLDER: &str = "pins-older";

/// Records durably that the datastore is older than the blocks.
///
/// # Errors
/// When the file cannot be written.
pub fn note_older(folder: &Path) -> io::Result<()> {
    file::replace(&folder.join(PINS_OLDER), b"", PRIVATE)
}

/// Records the loss durably. An earlier time stays: pins from between two losses do not show that the pinset is back.
///
/// # Errors
/// When the file cannot be written.
pub fn note(folder: &Path) -> io::Result<()> {
    let path = folder.join(PINS_LOST);
    if !path.try_exists()? {
        file::replace(&path, format!("{}\n", now_secs()).as_bytes(), PRIVATE)?;
    }
    tracing::warn!("this peer has lost its datastore: it collects no garbage until the pinset is back");
    // An earlier start can have ended before it synced the folder.
    std::fs::File::open(folder)?.sync_all()
}

/// Whether a folder has the note of a loss.
#[must_use]
pub fn is_in(folder: &Path) -> bool {
    folder.join(PINS_LOST).exists()
}

/// Removes the note of a loss in this folder, if there is one, once the pinset is back.
///
/// # Errors
/// Until then, and while the datastore is noted as older.
pub async fn check(folder: &Path, gc_roots: Option<&GcRootsPort>) -> Result<(), ConnectorError> {
    let older = folder.join(PINS_OLDER);
    if on_file(&older, Path::try_exists).await? {
        return Err(ConnectorError::Forbidden(format!(
            "the datastore was in an older state than the blocks, so pins can be missing, and no garbage is collected: pin \
             what the pinset lacks, also imported roots and files of `ipfs files`, and then delete {}",
            older.display()
        )));
    }
    let path = folder.join(PINS_LOST);
    let Some(lost_at) = time(folder).await? else { return Ok(()) };
    let is_back = match gc_roots {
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
    tracing::info!("the pinset is back: garbage can be collected again");
    on_file(&path, remove).await
}

/// Whether there is a note of either kind. Call this regularly: it notices a clock that was set back to before the loss.
///
/// # Errors
/// When a file cannot be used.
pub async fn is_noted(folder: &Path) -> Result<bool, ConnectorError> {
    Ok(time(folder).await?.is_some() || on_file(&folder.join(PINS_OLDER), Path::try_exists).await?)
}

async fn time(folder: &Path) -> Result<Option<Timestamp>, ConnectorError> {
    on_file(&folder.join(PINS_LOST), read).await
}

async fn on_file<T: Send + 'static>(path: &Path, work: fn(&Path) -> io::Result<T>) -> Result<T, ConnectorError> {
    let file = path.to_owned();
    let done = SharedBlocking::default().run(move || work(&file)).await;
    let done = done.unwrap_or_else(|| Err(io::ErrorKind::Interrupted.into()));
    done.map_err(|error| ConnectorError::Unavailable(format!("{}: {error}", path.display())))
}

/// The time of the loss, if it is noted. No pin is older than an invalid time, so then only the operator ends the wait.
fn read(path: &Path) -> io::Result<Option<Timestamp>> {
    match std::fs::read(path) {
        Ok(text) => {
            let seconds: i64 = String::from_utf8_lossy(&text).trim().parse().unwrap_or(0);
            // The clock was wrong, so new pins can look older than the loss, also after that time has come.
            if u64::try_from(seconds).is_ok_and(|seconds| seconds > now_secs()) {
                return file::replace(path, b"0\n", PRIVATE).map(|()| Some(Timestamp::from_unix_nanos(0)));
            }
            Ok(Some(Timestamp::from_unix_nanos(seconds.checked_mul(1_000_000_000).unwrap_or(0))))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Another collection, or the operator, can have removed the note meanwhile.
fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The note is written before any component exists, also by offline commands. So it is compared with the same clock.
fn now_secs() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_in_the_future_gets_a_time_before_all_pins() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join(PINS_LOST);
        std::fs::write(&path, (now_secs() + 7_200).to_string()).expect("written");

        assert_eq!(read(&path).ok(), Some(Some(Timestamp::from_unix_nanos(0))));
        assert_eq!(std::fs::read(&path).expect("read"), b"0\n");
    }
}
