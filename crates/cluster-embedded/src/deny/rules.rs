//! One list in the [compact denylist format](https://specs.ipfs.tech/compact-denylist-format/). The last rule that matches
//! decides. Where the specification and Kubo read a rule differently, both readings count.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use cid::Cid;
use cid::multibase::Base;
use cid::multihash::Multihash;
use cluster_component::text::{utf8_or_windows, utf8_reader};
use cluster_types::{IpfsPath, peer_id};
use dag::hash::{HashFunction, Naming};
use percent_encoding::percent_decode_str;
use std::collections::HashMap;
use std::io::{self, Read};

/// The line `---` ends a header only within so many bytes. As in the specification.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// So many folders of a path are hashed. Strangers choose its length.
const HASHED_DEPTH_MAX: usize = 64;

/// So many bytes of a double hash are kept.
const DIGEST_BYTES: usize = 16;

/// What a path begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Root {
    Content(Cid),
    /// An IPNS name.
    Key(Multihash<64>),
    /// In lower case.
    Domain(String),
}

/// The rule that matches. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Verdict {
    pub(super) line: u32,
    pub(super) allows: bool,
}

/// The rules of a list.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) count: usize,
    /// The number of invalid lines.
    pub(super) skipped: usize,
    /// By [`Root::key`].
    by_root: HashMap<Vec<u8>, Vec<PathRule>>,
    /// For paths below any root.
    anywhere: Vec<PathRule>,
    hashed: Vec<(HashFunction, HashMap<[u8; DIGEST_BYTES], Verdict>)>,
}

#[derive(Debug)]
struct PathRule {
    names: String,
    is_prefix: bool,
    verdict: Verdict,
}

impl PathRule {
    /// As at Kubo, the denial of a folder also covers the paths below it.
    fn matches(&self, names: &str) -> bool {
        let rest = names.strip_prefix(&self.names);
        rest.is_some_and(|rest| self.is_prefix || rest.is_empty() || rest.starts_with('/') && !self.verdict.allows)
    }
}

impl Root {
    /// The root of a path that begins with `/ipns/`.
    pub(super) fn named(name: &str) -> Self {
        let hash = peer_id::parse(name).map(|id| *id.as_ref()).ok().or_else(|| Some(*name.parse::<Cid>().ok()?.hash()));
        hash.map_or_else(|| Self::Domain(name.trim_end_matches('.').to_ascii_lowercase()), Self::Key)
    }

    /// The codec and the version of a CID do not count.
    fn key(&self) -> Vec<u8> {
        match self {
            Self::Content(cid) => [b"c", &cid.hash().to_bytes()[..]].concat(),
            Self::Key(hash) => [b"k", &hash.to_bytes()[..]].concat(),
            Self::Domain(domain) => [b"d", domain.as_bytes()].concat(),
        }
    }

    /// The texts whose hashes stand for a path. The older form has a whole CID, and anybody can request the same block
    /// with another codec, so the usual ones are tried too.
    fn hashed_texts(&self, names: &str) -> Vec<String> {
        let older = |codec, hash: &Multihash<64>| format!("{}/{names}", Cid::new_v1(codec, *hash));
        let newer = |root: String| if names.is_empty() { root } else { format!("{root}/{names}") };
        let base58 = |hash: &Multihash<64>| newer(Base::Base58Btc.encode(hash.to_bytes()));
        match self {
            Self::Content(cid) => {
                let usual =
                    [dag::DAG_PB, dag::RAW, dag::links::DAG_CBOR].into_iter().filter(|codec| *codec != cid.codec());
                usual.chain([cid.codec()]).map(|codec| older(codec, cid.hash())).chain([base58(cid.hash())]).collect()
            }
            Self::Key(hash) => vec![older(peer_id::LIBP2P_KEY, hash), base58(hash)],
            Self::Domain(domain) => vec![format!("{domain}/{names}"), newer(format!("/ipns/{domain}"))],
        }
    }
}

/// What a rule names, unless that is a hash.
struct Subject {
    /// `None`: any.
    root: Option<Root>,
    /// Percent-encoded.
    names: String,
    is_prefix: bool,
}

impl Subject {
    fn parse(rule: &str) -> Option<Self> {
        let (is_prefix, rule) = rule.strip_suffix('*').map_or((false, rule), |rule| (true, rule));
        let rooted = rule.split_at_checked("/ipfs/".len()).and_then(|(start, rest)| {
            let start = ["/ipfs/", "/ipld/", "/ipns/"].into_iter().find(|known| known.eq_ignore_ascii_case(start))?;
            Some(format!("{start}{rest}"))
        });
        if rooted.is_none() && rule.starts_with('/') {
            return Some(Self { root: None, names: rule.to_owned(), is_prefix });
        }
        let path = IpfsPath::parse_argument(rooted.as_deref().unwrap_or(rule)).ok()?;
        let name = || Root::named(path.segments().nth(1).unwrap_or_default());
        let root = path.root().map_or_else(name, |root| Root::Content(*root));
        Some(Self { root: Some(root), names: path.segments().skip(2).collect::<Vec<_>>().join("/"), is_prefix })
    }
}

impl Rules {
    /// Whether an exception of this list allows what a denial names. What a hash stands for is not known.
    pub(super) fn allows_subject_of(&self, denial: &str) -> bool {
        let first = denial.split_whitespace().next().unwrap_or_default();
        let verdict = if let Some(hash) = first.strip_prefix("//") {
            parse_hash(hash).ok().and_then(|(function, digest)| {
                self.hashed.iter().find(|(known, _)| *known == function)?.1.get(&digest).copied()
            })
        } else {
            Subject::parse(first).and_then(|Subject { root, names, is_prefix }| {
                // No rule has a zero byte or an empty domain, so these stand for any rest and any root.
                let names = percent_decode_str(&names).decode_utf8_lossy() + if is_prefix { "\0" } else { "" };
                self.of_path(&root.unwrap_or(Root::Domain(String::new())), &names)
            })
        };
        verdict.is_some_and(|verdict| verdict.allows)
    }

    /// Reads a list. `invalid` gets the number of each line that is skipped, and the reason.
    pub(super) fn parse(input: impl Read, invalid: &mut dyn FnMut(u32, &str)) -> Result<Self, String> {
        let text = decode(input).map_err(|error| error.to_string())?;
        let mut rules = Self::default();
        let beginning = &text[..text.floor_char_boundary(HEADER_BYTES_MAX)];
        let header_lines = lines(beginning).position(|line| line.trim_end() == "---").map_or(0, |at| at + 1);
        for (number, line) in (1..).zip(lines(&text)) {
            // A rule in the header counts too, so that a line `---` between rules disables none.
            if number as usize <= header_lines && !looks_like_rule(line) {
                check_header(line)?;
            } else if !line.trim().is_empty() && !line.trim_start().starts_with('#') {
                match rules.add(line.trim(), number) {
                    Ok(()) => rules.count += 1,
                    Err(reason) => {
                        rules.skipped += 1;
                        invalid(number, &reason);
                    }
                }
            }
        }
        Ok(rules)
    }

    pub(super) fn of_block(&self, cid: &Cid) -> Option<Verdict> {
        self.of_path(&Root::Content(*cid), "")
    }

    pub(super) fn of_path(&self, root: &Root, names: &str) -> Option<Verdict> {
        let names = &names.split('/').filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/");
        let anywhere = self.anywhere.iter().filter(|_| !names.is_empty());
        let plain = self.by_root.get(&root.key()).into_iter().flatten().chain(anywhere);
        let plain = plain.filter(|rule| rule.matches(names));
        let folders =
            names.match_indices('/').take(HASHED_DEPTH_MAX).flat_map(|(end, _)| self.hashed_rules(root, &names[..end]));
        let hashed = folders.filter(|verdict| !verdict.allows).chain(self.hashed_rules(root, names));
        let verdict = plain.map(|rule| &rule.verdict).chain(hashed).max().copied()?;
        // As in Kubo: these have got into published lists by mistake.
        (!matches!(root, Root::Content(cid) if dag::hash::is_common(cid))).then_some(verdict)
    }

    fn hashed_rules(&self, root: &Root, names: &str) -> Vec<&Verdict> {
        let texts = if self.hashed.is_empty() { Vec::new() } else { root.hashed_texts(names) };
        let rules = self.hashed.iter().flat_map(|(function, digests)| {
            let naming = Naming { version_1: true, hash: *function, inline: None };
            texts.iter().filter_map(move |text| {
                digests.get(naming.cid(dag::RAW, text.as_bytes()).hash().digest().first_chunk()?)
            })
        });
        rules.collect()
    }

    fn add(&mut self, line: &str, number: u32) -> Result<(), String> {
        if line.contains('\0') {
            return Err("it is binary data or UTF-32: save the list as UTF-8".into());
        }
        let allowed = line.strip_prefix(['!', '+', '-']);
        let verdict = Verdict { line: number, allows: allowed.is_some() };
        let line = allowed.unwrap_or(line);
        // Hints and comments follow the rule. Other words are probably a path whose spaces were not escaped.
        let mut words = line.split_whitespace();
        let first = words.next().unwrap_or_default();
        let more: Vec<&str> = words.take_while(|word| !word.contains([':', '=', '#'])).collect();
        if let Some(hash) = first.strip_prefix("//") {
            return self.add_hash(hash, verdict);
        }
        self.add_path(first, verdict)?;
        if !more.is_empty() {
            let _were_no_path = self.add_path(&format!("{first} {}", more.join(" ")), verdict);
        }
        Ok(())
    }

    fn add_hash(&mut self, text: &str, verdict: Verdict) -> Result<(), String> {
        let (function, digest) = parse_hash(text)?;
        let at = self.hashed.iter().position(|(known, _)| *known == function).unwrap_or_else(|| {
            self.hashed.push((function, HashMap::new()));
            self.hashed.len() - 1
        });
        self.hashed[at].1.insert(digest, verdict);
        Ok(())
    }

    fn add_path(&mut self, rule: &str, verdict: Verdict) -> Result<(), String> {
        let Subject { root, names, is_prefix } =
            Subject::parse(rule).ok_or("expected /ipfs/CID, /ipns/NAME or //HASH")?;
        let rules = match root {
            Some(root) => self.by_root.entry(root.key()).or_insert_with(|| Vec::with_capacity(1)),
            None => &mut self.anywhere,
        };
        // Kubo reads a plus as a space.
        let spaced = names.contains('+').then(|| names.replace('+', " "));
        for names in spaced.iter().chain([&names]) {
            let names = percent_decode_str(names).decode_utf8_lossy().trim_matches('/').to_owned();
            rules.push(PathRule { names, is_prefix, verdict });
        }
        Ok(())
    }
}

fn parse_hash(text: &str) -> Result<(HashFunction, [u8; DIGEST_BYTES]), &'static str> {
    let hash = match data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()) {
        Ok(digest) if digest.len() == 32 => Multihash::wrap(0x12, &digest).ok(),
        // Decoding base58 takes the square of its length.
        _ if text.len() > 128 => None,
        _ => Base::Base58Btc.decode(text).ok().and_then(|bytes| Multihash::from_bytes(&bytes).ok()),
    };
    let hash: Multihash<64> = hash.ok_or("expected a multihash in base58, or 64 hexadecimal digits, after //")?;
    let function = HashFunction::of(&Cid::new_v1(dag::RAW, hash));
    let (function, digest) = function.zip(hash.digest().first_chunk()).ok_or("unsupported hash function")?;
    Ok((function, *digest))
}

/// A line ends with a line feed, a carriage return, or both.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

fn looks_like_rule(line: &str) -> bool {
    let rule = line.trim_start_matches('!');
    rule.starts_with('/') || IpfsPath::parse_argument(rule.split_whitespace().next().unwrap_or_default()).is_ok()
}

/// The header is YAML, of which only the version matters.
fn check_header(line: &str) -> Result<(), String> {
    let version = line.strip_prefix("version:").and_then(|rest| rest.split('#').next());
    match version.map(|version| version.trim().trim_matches(['"', '\''])) {
        None | Some("" | "1") => Ok(()),
        Some(_) => Err("its version is unsupported: only version 1 is".into()),
    }
}

/// Lists should be UTF-8, but some editors and shells write UTF-16 or Windows-1252. Each line is judged alone, so that an
/// invalid byte in one does not change the paths in others.
fn decode(input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    utf8_reader(input)?.read_to_end(&mut bytes)?;
    Ok(String::from_utf8(bytes)
        .unwrap_or_else(|mixed| mixed.as_bytes().split_inclusive(|byte| *byte == b'\n').map(utf8_or_windows).collect()))
}

#[cfg(test)]
mod tests;
