//! The records of a followed name. A new version is another CID, so removing the known versions cannot affect one that
//! a peer makes at the same time. The records say that it belongs to a name which is not followed any more.
//!
//! ```text
//! follow/HASH/on                 a client has asked to follow the name. It wins against a concurrent `off`
//! follow/HASH/off                a client has stopped it
//! follow/HASH/plain              since then, a client has pinned the path without following it
//! follow/HASH/made/VERSION       the peer that has made this version by itself. It is written before the version
//! ```
//!
//! A name without records is followed while it has versions: those can come from an import, or from an earlier build.
//! No version is removed for the lack of a record.

use super::digest::short_hash;
use cluster_types::account::Records;
use cluster_types::follow::Followed;
use cluster_types::{Cid, Edit, PeerId, Pin};

/// What tells a version from all others, also from one with the same number that another peer or attempt has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// Its content.
    pub cid: Cid,
    number: u64,
    by: Option<PeerId>,
    made_secs: i64,
}

impl Version {
    /// The version that a request with this entry is.
    #[must_use]
    pub fn of(request: &Pin, followed: &Followed) -> Self {
        Self { cid: request.cid, number: followed.version, by: followed.by, made_secs: request.timestamp.unix_secs() }
    }
}

/// The records of one name.
#[derive(Debug, Clone)]
pub struct Following {
    prefix: String,
    records: Records,
}

impl Following {
    /// Reads the records of a name, with a function that returns those with a prefix.
    ///
    /// # Errors
    /// Those of the function.
    pub fn read<E>(path: &str, records: impl FnOnce(&str) -> Result<Records, E>) -> Result<Self, E> {
        let prefix = format!("follow/{}/", data_encoding::HEXLOWER.encode(&short_hash(&[path.as_bytes()])));
        Ok(Self { records: records(&prefix)?, prefix })
    }

    /// Whether no client has followed or stopped the name in this cluster: it comes from a backup, an import or an
    /// earlier build.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        ["on", "off"].iter().all(|key| !self.records.contains_key(&self.key(key)))
    }

    /// Whether a client has stopped the name.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.records.contains_key(&self.key("off")) && !self.records.contains_key(&self.key("on"))
    }

    /// Whether an unpin of the path would only repeat the stop. It must not remove the pin of somebody else.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.is_stopped() && !self.records.contains_key(&self.key("plain"))
    }

    /// The edits by which a client pins the path without following it.
    #[must_use]
    pub fn pin_plainly(&self) -> Vec<Edit> {
        Vec::from_iter(self.is_removed().then(|| Edit::Record(self.key("plain"), Some(vec![1]))))
    }

    /// Whether a peer has made this version by itself, and no client has removed it since.
    #[must_use]
    pub fn was_made(&self, version: Version) -> bool {
        self.records.contains_key(&self.key_of(version))
    }

    /// The edits by which a client follows the name.
    #[must_use]
    pub fn start(&self) -> Vec<Edit> {
        vec![Edit::Record(self.key("on"), Some(vec![1])), Edit::Record(self.key("off"), None)]
    }

    /// The edits by which a client stops it.
    #[must_use]
    pub fn stop(&self) -> Vec<Edit> {
        let remove = |key| Edit::Record(self.key(key), None);
        vec![Edit::Record(self.key("off"), Some(vec![1])), remove("on"), remove("plain")]
    }

    /// The edits before a peer makes a version. They also remove its records for CIDs that no `current` version has.
    #[must_use]
    pub fn make(&self, me: PeerId, new: Version, current: &[Version]) -> Vec<Edit> {
        let me = me.to_bytes();
        let is_kept = |key: &str| current.iter().any(|version| key.contains(&format!("/{}/", version.cid)));
        let gone = self.records.iter().filter(|(key, maker)| **maker == me && !is_kept(key));
        let gone = gone.map(|(key, _)| Edit::Record(key.clone(), None));
        gone.chain([Edit::Record(self.key_of(new), Some(me.clone()))]).collect()
    }

    /// The edits after these versions were removed.
    #[must_use]
    pub fn forget(&self, removed: &[Version]) -> Vec<Edit> {
        let known = removed.iter().filter(|version| self.was_made(**version));
        known.map(|version| Edit::Record(self.key_of(*version), None)).collect()
    }

    fn key_of(&self, Version { cid, number, by, made_secs }: Version) -> String {
        let by = by.map(|peer| peer.to_string()).unwrap_or_default();
        self.key(&format!("made/{number}/{cid}/{by}/{made_secs}"))
    }

    fn key(&self, rest: &str) -> String {
        format!("{}{rest}", self.prefix)
    }
}
