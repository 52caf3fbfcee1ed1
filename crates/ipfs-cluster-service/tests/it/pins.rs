//! The pins that tests make.

use cluster_client::{Client, ClientError};
use cluster_types::{Cid, PinOptions};

/// A CID for each number.
pub(crate) fn cid(number: u8) -> Cid {
    let digest: String = (0..32).map(|_| format!("{number:02x}")).collect();
    format!("f01551220{digest}").parse().expect("a CID")
}

pub(crate) fn named(name: &str) -> PinOptions {
    PinOptions { name: name.into(), ..PinOptions::default() }
}

/// Reads the value of a CID at a peer: a number, as the name of its pin. `None` if it is not pinned.
pub(crate) async fn value_of(client: &Client, item: &Cid) -> Result<Option<u64>, ClientError> {
    match client.allocation(item).await {
        Ok(pin) => Ok(Some(pin.options.name.parse().expect("a number"))),
        Err(error) if error.code() == 404 => Ok(None),
        Err(error) => Err(error),
    }
}
