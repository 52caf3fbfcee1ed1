//! Checks that hold for the readers of packs, indexes, manifests, lines, encrypted objects and AWS profiles, whatever they get.

use crate::encryption::Key;
use crate::location::profile;
use crate::manifest::{self, Checksum, Manifest};
use crate::{index, nodes, pack};
use bytes::Bytes;
use cluster_types::{Cid, Pin, StateEntry};
use std::sync::LazyLock;

static KEY: LazyLock<Key> = LazyLock::new(Key::generate);

/// One input of each kind. The index lacks its checksum, which [`check`] adds.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let leaf = dag::shard::node(&[]);
    let node = dag::shard::node(&[leaf.cid]);
    let mut pack = pack::Builder::default();
    let mut line = Vec::new();
    StateEntry::Pin(Pin::new(Cid(node.cid), Default::default())).write_line(&mut line);
    for block in [node, leaf] {
        pack.add(Cid(block.cid), &block.data);
    }
    let mut index = index::encode(&index::Index { entries: pack.entries, stored_bytes: Some(1) });
    index.truncate(index.len() - ring::digest::SHA256_OUTPUT_LEN);
    let files = [("pins-000001.json".to_owned(), Checksum::of(&line))].into();
    let manifest = Manifest { pins: 1, uploaded_bytes: 1, files, ..Manifest::default() }.sealed("", None);
    let encrypted = KEY.encrypt(&line).to_vec();
    let name = b"20301231T180000.000Z-1a2b3c4d-000001";
    let profile = b"[default]\nregion = a\ns3 =\n  b = c\n";
    vec![
        pack.bytes,
        index,
        serde_json::to_vec(&manifest).unwrap_or_default(),
        line,
        encrypted,
        name.into(),
        profile.into(),
    ]
}

/// # Panics
/// When a reader returns a block that is not in its input, or an index that changes when it is written again.
pub fn check(input: &[u8]) {
    let bytes = Bytes::copy_from_slice(input);
    let (entries, damage) = pack::scan(input);
    assert!(entries.iter().all(|entry| entry.checked_data(&bytes, 0).is_some()));
    assert!(damage.is_some() || entries.last().is_some_and(|last| last.range().end == input.len() as u64));

    if let Some(index) = index::decode(&index::with_checksum(input.to_vec()).into()) {
        for entry in &index.entries {
            let _any = (entry.linked(), entry.checked_data(&bytes, 1));
        }
        assert_eq!(index::decode(&index::encode(&index).into()), Some(index));
    }
    assert!(KEY.decrypt(input).bytes.len() <= input.len());
    let text = String::from_utf8_lossy(input);
    let _any = (
        Manifest::parse(input, "", None),
        Key::parse(&text).is_some(),
        manifest::parse_line(input).map(|entry| nodes::Lists::default().add(entry)),
        pack::job_of(&text),
        profile::section(&text, "default"),
    );
}

#[test]
fn fuzz_backups() {
    cluster_testkit::mutate::fuzz("the readers of backups", &samples(), check);
}
