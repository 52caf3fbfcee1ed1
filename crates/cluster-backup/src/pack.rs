//! A pack: a CAR file of version 1 with blocks of any pins. Its root is its first block.

use crate::bucket::{Bucket, Listed};
use crate::error::Result;
use crate::index::{self, Entry};
use crate::manifest::time_of;
use bytes::Bytes;
use cluster_types::Cid;
use dag::car::read::{Item, Reader};
use std::collections::BTreeMap;

pub(crate) const FOLDER: &str = "packs";
pub(crate) const SUFFIX: &str = ".car";

/// The largest block. Peers cannot exchange larger ones, and Kubo does not import them by default.
pub(crate) const BLOCK_BYTES_MAX: usize = dag::BLOCK_MAX;

/// A pack that is being filled.
#[derive(Default)]
pub(crate) struct Builder {
    pub(crate) bytes: Vec<u8>,
    pub(crate) entries: Vec<Entry>,
}

impl Builder {
    pub(crate) fn add(&mut self, cid: Cid, data: &Bytes) -> &Entry {
        if self.bytes.is_empty() {
            self.bytes.extend_from_slice(&dag::car::header(&cid));
        }
        self.bytes.extend_from_slice(&dag::car::section_start(&cid, data.len()));
        self.entries.push(Entry::new(cid, data, self.bytes.len()));
        self.bytes.extend_from_slice(data);
        &self.entries[self.entries.len() - 1]
    }
}

pub(crate) fn path(name: &str) -> String {
    format!("{FOLDER}/{name}{SUFFIX}")
}

/// The reverse of [`path`].
pub(crate) fn name_in(path: &str) -> Option<&str> {
    path.strip_prefix(FOLDER)?.strip_prefix('/')?.strip_suffix(SUFFIX)
}

/// A name is never used twice: it has the ID of the job that wrote the pack.
pub(crate) fn name(job: &str, number: u64) -> String {
    format!("{job}-{number:06}")
}

/// The ID of the job that wrote a pack. `None` if this is not the name of a pack.
pub(crate) fn job_of(name: &str) -> Option<&str> {
    name.rsplit_once('-')
        .filter(|(job, number)| time_of(job).is_some() && number.parse::<u64>().is_ok())
        .map(|(job, _)| job)
}

/// The objects of a folder that has one for each pack, by the names of the packs. Foreign objects are left out.
pub(crate) async fn list(bucket: &Bucket, folder: &str, suffix: &str) -> Result<BTreeMap<String, Listed>> {
    let ours = |file: &str| file.strip_suffix(suffix).filter(|name| job_of(name).is_some()).map(str::to_owned);
    Ok(bucket.list(folder).await?.into_iter().filter_map(|(file, listed)| Some((ours(&file)?, listed))).collect())
}

/// The packs, and the names of those that have only an index. That is written after its pack, and removed before it.
pub(crate) async fn list_with_missing(bucket: &Bucket) -> Result<(BTreeMap<String, Listed>, Vec<String>)> {
    let indexes = list(bucket, index::FOLDER, index::SUFFIX).await?;
    let packs = list(bucket, FOLDER, SUFFIX).await?;
    let missing = indexes.into_keys().filter(|name| !packs.contains_key(name)).collect();
    Ok((packs, missing))
}

/// Hashes the blocks of a pack. Returns those that are whole, and what the first damage is.
pub(crate) fn scan(bytes: &[u8]) -> (Vec<Entry>, Option<String>) {
    let mut reader = Reader::default();
    let mut entries = Vec::new();
    let mut rest = Some(bytes);
    let read = reader.push(bytes, &mut |item| {
        let Item::Block(block) = item else { return };
        // The reader accepts more forms than a builder writes, and reports no offsets.
        let header = if entries.is_empty() { dag::car::header(&block.cid) } else { Bytes::new() };
        let start = dag::car::section_start(&block.cid, block.data.len());
        let data = rest.and_then(|rest| rest.strip_prefix(&header[..])?.strip_prefix(&start[..]));
        rest = data.and_then(|data| data.strip_prefix(&block.data[..]));
        if let Some(rest) = rest {
            entries.push(Entry::new(Cid(block.cid), &block.data, bytes.len() - rest.len() - block.data.len()));
        }
    });
    let damage = read.and_then(|()| reader.finish()).err().map(|error| error.to_string());
    let damage = damage.or_else(|| rest.is_none_or(|rest| !rest.is_empty()).then(|| "its layout has changed".into()));
    if damage.is_some() {
        let from = entries.last().map_or(0, |last| last.range().end as usize);
        let rest = Bytes::copy_from_slice(&bytes[from..]);
        let found = dag::car::salvage(&rest).into_iter();
        entries.extend(found.map(|(cid, data)| Entry::new(Cid(cid), &rest.slice(data.clone()), from + data.start)));
    }
    (entries, damage)
}
