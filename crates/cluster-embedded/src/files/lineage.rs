//! From which earlier states the mutable file system has come.
//!
//! A backup must tell files that were removed from files that were lost, also by a return to an older copy of the folder. Roots
//! cannot show that, because they can recur. So each state has a name, `RUN-COUNT`: a random ID of the node's run, and the number of
//! changes in it. A row next to the root has the last state of each run, one per line, the latest first.

use crate::marker::random_id;
use crate::store::BlockError;
use cluster_types::Cid;
use cluster_types::store::{Batch, Datastore, StoreError, Table};

pub(super) const ROW: &[u8] = b"exported-roots";

/// The most lines in the row. The only effect of forgetting one is that backups keep its root.
const LINES_MAX: usize = 1_000;

/// The changes since the node has started.
#[derive(Default)]
pub(crate) struct Run {
    id: Option<String>,
    changes: u64,
}

impl Run {
    /// Adds a new state to the batch that replaces `root`.
    pub(super) fn note_change(
        &mut self,
        store: &dyn Datastore,
        root: Option<Cid>,
        batch: &mut Batch,
    ) -> Result<(), BlockError> {
        let id = self.id.clone().map_or_else(random_id, Ok).map_err(|error| BlockError::Io(error.to_string()))?;
        self.changes += 1;
        let mut lines = states(store, root)?;
        lines.retain(|line| !line.starts_with(&id));
        lines.insert(0, format!("{id}-{}", self.changes));
        lines.truncate(LINES_MAX);
        batch.put(Table::BlockMeta, ROW.to_vec(), lines.join("\n"));
        self.id = Some(id);
        Ok(())
    }
}

/// The lines of the row. A root without one has its CID as its name.
pub(super) fn states(store: &dyn Datastore, root: Option<Cid>) -> Result<Vec<String>, StoreError> {
    let row = store.get(Table::BlockMeta, ROW)?.unwrap_or_default();
    let mut lines = Vec::from_iter(String::from_utf8_lossy(&row).lines().map(str::to_owned));
    if lines.first().is_none_or(|line| !line.contains('-')) {
        lines.splice(..0, root.map(|root| root.to_string()));
    }
    Ok(lines)
}

/// Whether the state of these lines is later than another one, and has come from it.
pub(super) fn has_come_from(lines: &str, state: &str) -> bool {
    let parse =
        |line: &str| line.split_once('-').and_then(|(run, count)| Some((run.to_owned(), count.parse::<u64>().ok()?)));
    let includes = |line: &str| {
        line == state
            || parse(line).zip(parse(state)).is_some_and(|(last, state)| last.0 == state.0 && last.1 > state.1)
    };
    lines.lines().next() != Some(state) && lines.lines().any(includes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_datastore::MemoryStore;

    #[test]
    fn a_state_has_come_from_the_earlier_ones_of_its_runs() {
        let states = ["b-2", "b-1", "b-3", "a-5", "a-6", "c-1", "root"];

        assert_eq!(
            states.map(|state| has_come_from("b-2\na-5\nroot", state)),
            [false, true, false, true, false, false, true]
        );
    }

    #[test]
    fn the_row_has_the_last_state_of_each_run() {
        let store = MemoryStore::new();
        let root = Cid(Default::default());
        let mut runs = [Run::default(), Run::default()];
        for at in [0, 0, 1] {
            let mut batch = Batch::new();
            runs[at].note_change(&store, Some(root), &mut batch).unwrap();
            store.write(batch).unwrap();
        }

        let [first, second] = runs.map(|run| run.id.unwrap());
        assert_eq!(
            states(&store, Some(root)).unwrap(),
            [format!("{second}-1"), format!("{first}-2"), root.to_string()]
        );
    }
}
