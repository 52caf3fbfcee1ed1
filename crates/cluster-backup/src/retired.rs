//! Lets backups and prunes of different peers run at the same time, without locks or clocks.
//!
//! A pack is *retired* by the object `retired/NAME`, which stays until the pack is gone, and is empty unless that is damaged. It can still be read, but
//! nobody may begin to rely on it. Each job first announces what it does, and then looks for the others:
//!
//! * A backup stores its packs, then its pins, and then [checks](check) that the packs it needs exist and are not
//!   retired. Only then it writes its manifest.
//! * A prune retires packs, and then checks that no pins have appeared that it has not seen, and that the packs with the
//!   other copies of their blocks are not retired. Only then it removes packs.
//!
//! So of two jobs that conflict, at least one notices the other, and fails.

use crate::bucket::{Bucket, Listed};
use crate::error::{Error, Result};
use crate::pack;
use bytes::Bytes;
use std::collections::BTreeMap;

const FOLDER: &str = "retired";

type Names = BTreeMap<String, Listed>;

pub(crate) fn path(pack: &str) -> String {
    format!("{FOLDER}/{pack}")
}

pub(crate) async fn retire(bucket: &Bucket, pack: &str) -> Result<()> {
    bucket.put(&path(pack), Bytes::new()).await
}

/// The location then knows of the damage, also after the loss of the cluster.
pub(crate) async fn retire_as_damaged(bucket: &Bucket, pack: &str) -> Result<()> {
    bucket.put(&path(pack), Bytes::from_static(b"damaged\n")).await
}

/// Whether a listed mark says that.
pub(crate) fn is_for_damage(mark: &Listed) -> bool {
    mark.size > 0
}

pub(crate) async fn list(bucket: &Bucket) -> Result<Names> {
    pack::list(bucket, FOLDER, "").await
}

/// The retired packs, and all packs. In this order, a pack that is only in the second list was not retired at the call.
pub(crate) async fn list_with_packs(bucket: &Bucket) -> Result<(Names, Names)> {
    let retired = list(bucket).await?;
    Ok((retired, pack::list(bucket, pack::FOLDER, pack::SUFFIX).await?))
}

/// Fails unless all these packs exist, and none is retired.
pub(crate) async fn check(bucket: &Bucket, needed: &[String]) -> Result<()> {
    let (retired, packs) = list_with_packs(bucket).await?;
    match needed.iter().find(|name| retired.contains_key(*name) || !packs.contains_key(*name)) {
        Some(name) => Err(Error::Conflict(format!("{} was pruned or found damaged meanwhile", pack::path(name)))),
        None => Ok(()),
    }
}
