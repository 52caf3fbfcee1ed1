//! What this peer refuses while another running peer has the same identity. The other members take the two for one, and ask
//! only one of them for blocks, so that changes made at the other one can be lost.

use super::MainCluster;
use cluster_component::errors::ClusterError;

impl MainCluster {
    /// Must be called before a change.
    ///
    /// # Errors
    /// While another running peer has the same identity.
    pub(super) fn check_identity(&self) -> Result<(), ClusterError> {
        if self.parts.network.has_duplicate() {
            return Err(ClusterError::NotReady(
                "another running peer has the same identity: stop one of the two and give it an identity of its own (the log \
                 says how)",
            ));
        }
        Ok(())
    }
}
