//! One line of a list in the [compact denylist format](https://specs.ipfs.tech/compact-denylist-format/). Where the specification
//! and Kubo read it differently, both readings count.

use crate::{IpfsPath, peer_id};
use cid::Cid;
use cid::multihash::Multihash;
use percent_encoding::percent_decode_str;
use std::collections::BTreeSet;

const DAG_PB: u64 = 0x70;

/// What a line means. Two spellings of one rule are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// Whether it is an exception.
    pub allows: bool,
    /// One for each reading.
    pub subjects: BTreeSet<Subject>,
}

/// What a rule names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The CID, name or path with this hash.
    Hash(Multihash<64>),
    /// A root, or a path below it.
    Path {
        /// `None`: any. A CID has one codec and version, whichever were written.
        root: Option<Root>,
        /// Decoded, without slashes around them.
        names: String,
        /// Whether it stands for all paths that begin so.
        is_prefix: bool,
    },
}

/// What a path begins with.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Root {
    /// A block.
    Content(Cid),
    /// An IPNS name.
    Key(Multihash<64>),
    /// In lower case.
    Domain(String),
}

impl Root {
    /// That of a path.
    #[must_use]
    pub fn of(path: &IpfsPath) -> Self {
        path.root().map_or_else(|| Self::named(path.segments().nth(1).unwrap_or_default()), |root| Self::Content(*root))
    }

    /// The root of a path that begins with `/ipns/`.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let hash = peer_id::parse(name).map(|id| *id.as_ref()).ok().or_else(|| Some(*name.parse::<Cid>().ok()?.hash()));
        hash.map_or_else(|| Self::Domain(name.trim_end_matches('.').to_ascii_lowercase()), Self::Key)
    }

    /// The same for all roots that a rule does not tell apart: the codec and the version of a CID do not count.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        match self {
            Self::Content(cid) => [b"c", &cid.hash().to_bytes()[..]].concat(),
            Self::Key(hash) => [b"k", &hash.to_bytes()[..]].concat(),
            Self::Domain(domain) => [b"d", domain.as_bytes()].concat(),
        }
    }
}

impl Rule {
    /// Reads a line that is neither empty nor a comment.
    ///
    /// # Errors
    /// Why it is no rule.
    pub fn parse(line: &str) -> Result<Self, &'static str> {
        if line.contains('\0') {
            return Err("it is binary data or UTF-32: save the list as UTF-8");
        }
        let allowed = line.strip_prefix(['!', '+', '-']);
        let line = allowed.unwrap_or(line);
        let first = line.split_whitespace().next().unwrap_or_default();
        let mut subjects = BTreeSet::new();
        if let Some(hash) = first.strip_prefix("//") {
            let hash = parse_hash(hash).ok_or("expected a multihash in base58, or 64 hexadecimal digits, after //")?;
            subjects.insert(Subject::Hash(hash));
        } else {
            subjects.extend(parse_path(first).ok_or("expected /ipfs/CID, /ipns/NAME or //HASH")?);
            // Hints and a comment follow the rule. But the words can also be a path whose spaces were not escaped.
            let more = line.split_whitespace().skip(1).take_while(|word| !word.contains([':', '=', '#']));
            let before_hints = Vec::from_iter([first].into_iter().chain(more)).join(" ");
            let before_comment = line.split(" # ").next().unwrap_or_default().trim();
            for reading in [&before_hints, before_comment].into_iter().filter(|reading| *reading != first) {
                subjects.extend(parse_path(reading).into_iter().flatten());
            }
        }
        Ok(Self { allows: allowed.is_some(), subjects })
    }

    /// Whether it says all that another rule says.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.allows == other.allows && self.subjects.is_superset(&other.subjects)
    }
}

fn parse_path(rule: &str) -> Option<Vec<Subject>> {
    let (is_prefix, rule) = rule.strip_suffix('*').map_or((false, rule), |rule| (true, rule));
    let rooted = rule.split_at_checked("/ipfs/".len()).and_then(|(start, rest)| {
        let start = ["/ipfs/", "/ipld/", "/ipns/"].into_iter().find(|known| known.eq_ignore_ascii_case(start))?;
        Some(format!("{start}{rest}"))
    });
    let (root, names) = if rooted.is_none() && rule.starts_with('/') {
        (None, rule.to_owned())
    } else {
        let path = IpfsPath::parse_argument(rooted.as_deref().unwrap_or(rule)).ok()?;
        let root = match Root::of(&path) {
            Root::Content(cid) => Root::Content(Cid::new_v1(DAG_PB, *cid.hash())),
            name => name,
        };
        (Some(root), path.segments().skip(2).collect::<Vec<_>>().join("/"))
    };
    // Kubo reads a plus as a space.
    let spaced = names.contains('+').then(|| names.replace('+', " "));
    let subject = |names: &String| {
        let names = percent_decode_str(names).decode_utf8_lossy().trim_matches('/').to_owned();
        Subject::Path { root: root.clone(), names, is_prefix }
    };
    Some(spaced.iter().chain([&names]).map(subject).collect())
}

fn parse_hash(text: &str) -> Option<Multihash<64>> {
    match data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()) {
        Ok(digest) if digest.len() == 32 => Multihash::wrap(0x12, &digest).ok(),
        // Decoding base58 takes the square of its length.
        _ if text.len() > 128 => None,
        _ => Multihash::from_bytes(&bs58::decode(text).into_vec().ok()?).ok(),
    }
}
