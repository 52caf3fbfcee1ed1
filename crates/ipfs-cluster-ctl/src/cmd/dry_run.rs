//! What the dry runs for single pins share.

use cluster_client::{Client, ClientError};
use cluster_types::{Cid, Pin, PinType};
use std::sync::Once;

/// Returns the result of a check. A peer that has no such route can only say whether the CID is pinned.
pub(super) async fn or_read(client: &Client, cid: &Cid, checked: Result<Pin, ClientError>) -> Result<Pin, ClientError> {
    static WARNING: Once = Once::new();
    let Err(ClientError::Api { code: 404, .. }) = checked else { return checked };
    let pin = client.allocation(cid).await?;
    if matches!(pin.kind, PinType::Shard | PinType::ClusterDag) {
        let message = "this pin is a part of sharded content: give its root".into();
        return Err(ClientError::Api { code: 400, message });
    }
    WARNING.call_once(|| eprintln!("This peer cannot check a change before it is made, so it can still refuse it."));
    Ok(pin)
}
