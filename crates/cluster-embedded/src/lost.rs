//! Keeps the node from collecting garbage while its datastore is [lost](pins_lost), or older than its blocks.
//!
//! A datastore in an older state has lost only its latest pins. Nothing shows that these are back, because other members can be
//! from the same snapshot. So only the operator deletes that note.

use crate::node::Node;
use cluster_component::errors::ConnectorError;
use cluster_component::file::{self, PRIVATE};
use cluster_component::pins_lost;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The name of the empty file for a datastore in an older state.
const PINS_OLDER: &str = "pins-older";

/// Records durably that the datastore is older than the blocks.
pub(crate) fn note_older(folder: &Path) -> io::Result<()> {
    file::replace(&folder.join(PINS_OLDER), b"", PRIVATE)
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
        pins_lost::check(&self.own.folder, wanted.gc_roots.as_ref()).await
    }
}
