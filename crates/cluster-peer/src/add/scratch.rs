//! A temporary file for the entries of directories, if there are too many for memory.

use cluster_component::allowance::Allowance;
use cluster_component::errors::{ClusterError, ConnectorError};
use dag::tree::{Directory, Outside, Scratch};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The default of [`Room::held_max`].
const HELD_MAX: usize = 8 << 20;

/// The approximate size of an entry in memory, without its name.
const ENTRY_BYTES: usize = 40;

/// The same for a directory. Directories stay in memory.
const DIRECTORY_BYTES: usize = 512;

const ADVICE: &str = "upload fewer at a time, or upload a CAR file";

#[derive(Debug)]
struct Temporary(File);

impl Scratch for Temporary {
    fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, at)
    }

    fn read(&self, at: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(bytes, at)
    }
}

/// Limits the memory that a directory tree uses.
#[derive(Debug)]
pub(super) struct Room {
    /// The number of bytes of entries that can be in memory.
    held_max: usize,
    held: usize,
    /// The temporary file. It is created when it is needed; the operating system removes it when the last user is gone.
    outside: Option<Outside>,
    allowance: Allowance,
}

impl Default for Room {
    fn default() -> Self {
        Self { held_max: HELD_MAX, held: 0, outside: None, allowance: Allowance::default() }
    }
}

impl Room {
    /// Call this before the directory at this path is used or created.
    pub(super) fn note_directory(&mut self, path: &str, tree: &Directory) -> Result<(), ClusterError> {
        self.allowance.take(
            tree.missing(path).map(|name| DIRECTORY_BYTES + name.len()).sum(),
            "more directories",
            ADVICE,
        )
    }

    /// Call this for each entry that is added to the tree. If too much is in memory, the entries are moved to the
    /// temporary file.
    pub(super) async fn note(&mut self, path: &str, tree: &mut Directory) -> Result<(), ClusterError> {
        self.held += path.len() + ENTRY_BYTES;
        if self.held < self.held_max {
            return Ok(());
        }
        self.held = 0;
        self.allowance.take(tree.bytes_after_move(), "more files", ADVICE)?;
        let mut moved = std::mem::take(tree);
        let outside = self.outside.take();
        let work = tokio::task::spawn_blocking(move || {
            let mut outside = match outside {
                Some(outside) => outside,
                None => Outside::new(Arc::new(Temporary(tempfile::tempfile()?))),
            };
            moved.move_out(&mut outside)?;
            Ok::<_, io::Error>((moved, outside))
        });
        let (moved, outside) = work.await.map_err(|_| ClusterError::Shutdown)?.map_err(|error| refused(&error))?;
        (*tree, self.outside) = (moved, Some(outside));
        Ok(())
    }
}

fn refused(error: &io::Error) -> ClusterError {
    let text = format!("cannot write the entries of a large directory to a temporary file: {error}");
    ClusterError::Connector(ConnectorError::Full(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dag::hash::Naming;
    use dag::tree::Entry;

    /// Fills a directory that is large enough to be cut into shards. Returns it, and whether entries were moved to a
    /// file.
    async fn filled(held_max: usize) -> (Entry, bool) {
        let mut tree = Directory::default();
        let mut room = Room { held_max, ..Room::default() };
        for number in 0..8_000_u64 {
            let path = format!("directory/{number}");
            room.note(&path, &mut tree).await.expect("there is room");
            let entry = Entry { cid: Naming::default().cid(dag::DAG_PB, path.as_bytes()), tsize: number };
            tree.put(&path, entry).expect("put");
        }
        let root = tree.finish("", Naming::default(), &mut |_| {}, &mut |_, _| {}).expect("finished");
        (root, room.outside.is_some())
    }

    #[tokio::test]
    async fn spilling_a_directory_to_disk_does_not_change_it() {
        let (held, is_moved) = filled(HELD_MAX).await;
        assert!(!is_moved);

        assert_eq!(filled(50_000).await, (held, true));
    }
}
