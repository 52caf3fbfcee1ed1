//! Followed names: pins that are replaced when an IPNS name or a DNSLink domain resolves to other content.
//!
//! Each version is a request of its name, with an entry in its metadata such as `follow:/ipns/example.org` =
//! `keep=2 version=7 by=12D3…`. So following is replicated and exported with the pinset, and peers that do not know it
//! keep it.

use crate::{IpfsPath, PeerId, PinOptions, Timestamp, peer_id};

/// What comes before the path in the key of such an entry.
pub const KEY_PREFIX: &str = "follow:";

/// The key that marks a pin which was there before a name led to it. Following never removes such a pin.
pub const KEY_PINNED_BEFORE: &str = "follow-keeps-pin";

/// Begins the word of an entry that has the pin name and the metadata of the name, if the version has others.
pub const WORD_LABELS: &str = "labels=";

/// Begins each word of an entry that names an IPNS record on the way to its version.
pub const WORD_RECORD: &str = "record=";

/// The most versions that are kept.
pub const KEEP_MAX: u32 = 1_000;

/// Which of the records of an IPNS name a lookup has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edition {
    /// The name.
    pub key: PeerId,
    /// What it points to.
    pub value: IpfsPath,
    /// `None` if the daemon does not show the record.
    pub rank: Option<Rank>,
}

/// The order of the records of an IPNS name. A later one has a greater rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Its sequence number.
    pub sequence: u64,
    /// The end of its validity.
    pub expires: Timestamp,
}

/// What a pin records about a name that has led to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Followed {
    /// How many complete versions stay pinned: 1 to [`KEEP_MAX`].
    pub keep: u32,
    /// Higher for later versions.
    pub version: u64,
    /// The peer that looks the name up. While it is absent, all others do.
    pub by: Option<PeerId>,
}

impl Followed {
    /// The entries of a pin, each with its path. Unknown words are ignored.
    pub fn all(options: &PinOptions) -> impl Iterator<Item = (&str, Self)> {
        options.metadata.iter().flatten().filter_map(|(key, value)| {
            let path = key.strip_prefix(KEY_PREFIX).filter(|path| path.starts_with("/ipns/"))?;
            let word = |name: &str| value.split(' ').find_map(|word| word.strip_prefix(name));
            let keep = word("keep=").and_then(|keep| keep.parse().ok()).unwrap_or(1).clamp(1, KEEP_MAX);
            let version = word("version=").and_then(|version| version.parse().ok()).unwrap_or(0);
            Some((path, Self { keep, version, by: word("by=").and_then(|by| peer_id::parse(by).ok()) }))
        })
    }

    /// The entry of a pin for this path.
    #[must_use]
    pub fn of(options: &PinOptions, path: &str) -> Option<Self> {
        Self::all(options).find(|(other, _)| *other == path).map(|(_, followed)| followed)
    }

    /// Sets the entry for a path, and keeps its [labels](WORD_LABELS) and [records](WORD_RECORD). In a request to pin that path,
    /// this starts following it.
    pub fn set(self, options: &mut PinOptions, path: &str) {
        let by = self.by.map(|by| format!(" by={by}")).unwrap_or_default();
        let entry = options.metadata.get_or_insert_default().entry(format!("{KEY_PREFIX}{path}")).or_default();
        let kept = entry.split(' ').filter(|word| word.starts_with(WORD_LABELS) || word.starts_with(WORD_RECORD));
        let kept: String = kept.flat_map(|word| [" ", word]).collect();
        *entry = format!("keep={} version={}{by}{kept}", self.keep, self.version);
    }
}

/// The form in which a path is followed. `None` if it does not begin with a name.
#[must_use]
pub fn followed_path(text: &str) -> Option<String> {
    let path = IpfsPath::parse_lenient(text).ok().filter(|path| path.root().is_none())?;
    Some(format!("/{}", path.segments().collect::<Vec<_>>().join("/")))
}
