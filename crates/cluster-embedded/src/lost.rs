//! Keeps the node from collecting garbage while its datastore is [lost](pins_lost), or older than its blocks.

use crate::node::Node;
use cluster_component::errors::ConnectorError;
use cluster_component::pins_lost;

impl Node {
    /// Fails while the node waits for the pinset after a loss. Removes the note once the pinset is back.
    pub(crate) async fn check_pinset_is_back(&self) -> Result<(), ConnectorError> {
        let Some(wanted) = &self.own.wanted else { return Ok(()) };
        pins_lost::check(&self.own.folder, wanted.gc_roots.as_ref()).await
    }
}
