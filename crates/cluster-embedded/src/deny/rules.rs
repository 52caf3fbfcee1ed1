//! One list in the [compact denylist format](https://specs.ipfs.tech/compact-denylist-format/). The last rule that matches
//! decides.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use cid::Cid;
use cid::multibase::Base;
use cid::multihash::Multihash;
use cluster_component::text::{utf8_or_windows, utf8_reader};
pub(super) use cluster_types::denylist::rule::Root;
use cluster_types::denylist::rule::{Rule, Subject};
use cluster_types::{IpfsPath, peer_id};
use dag::hash::{HashFunction, Naming};
use std::collections::HashMap;
use std::io::{self, Read};

/// The line `---` ends a header only within so many bytes. As in the specification.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// So many folders of a path are hashed. Strangers choose its length.
const HASHED_DEPTH_MAX: usize = 64;

/// So many bytes of a double hash are kept.
const DIGEST_BYTES: usize = 16;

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

/// The texts whose hashes stand for a path. The older form has a whole CID, and anybody can request the same block
/// with another codec, so the usual ones are tried too.
fn hashed_texts(root: &Root, names: &str) -> Vec<String> {
    let older = |codec, hash: &Multihash<64>| format!("{}/{names}", Cid::new_v1(codec, *hash));
    let newer = |root: String| if names.is_empty() { root } else { format!("{root}/{names}") };
    let base58 = |hash: &Multihash<64>| newer(Base::Base58Btc.encode(hash.to_bytes()));
    match root {
        Root::Content(cid) => {
            let usual = [dag::DAG_PB, dag::RAW, dag::links::DAG_CBOR].into_iter().filter(|codec| *codec != cid.codec());
            usual.chain([cid.codec()]).map(|codec| older(codec, cid.hash())).chain([base58(cid.hash())]).collect()
        }
        Root::Key(hash) => vec![older(peer_id::LIBP2P_KEY, hash), base58(hash)],
        Root::Domain(domain) => vec![format!("{domain}/{names}"), newer(format!("/ipns/{domain}"))],
    }
}

impl Rules {
    /// Whether an exception of this list allows what a denial names. What a hash stands for is not known.
    pub(super) fn allows_subject_of(&self, denial: &str) -> bool {
        let verdict = |subject: &Subject| match subject {
            Subject::Hash(hash) => {
                let (function, digest) = digest_of(hash).ok()?;
                self.hashed.iter().find(|(known, _)| *known == function)?.1.get(&digest).copied()
            }
            Subject::Path { root, names, is_prefix } => {
                // No rule has a zero byte or an empty domain, so these stand for any rest and any root.
                let names = format!("{names}{}", if *is_prefix { "\0" } else { "" });
                self.of_path(root.as_ref().unwrap_or(&Root::Domain(String::new())), &names)
            }
        };
        let denial = Rule::parse(denial).ok().filter(|rule| !rule.allows);
        denial.iter().flat_map(|rule| &rule.subjects).filter_map(verdict).any(|verdict| verdict.allows)
    }

    /// Whether a hash in this list stands for one of these.
    pub(super) fn has_hash_of_any(&self, subjects: &[Subject]) -> bool {
        subjects.iter().any(|subject| {
            matches!(subject, Subject::Path { root: Some(root), names, .. } if !self.hashed_rules(root, names).is_empty())
        })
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
                        invalid(number, reason);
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
        let texts = if self.hashed.is_empty() { Vec::new() } else { hashed_texts(root, names) };
        let rules = self.hashed.iter().flat_map(|(function, digests)| {
            let naming = Naming { version_1: true, hash: *function, inline: None };
            texts.iter().filter_map(move |text| {
                digests.get(naming.cid(dag::RAW, text.as_bytes()).hash().digest().first_chunk()?)
            })
        });
        rules.collect()
    }

    fn add(&mut self, line: &str, number: u32) -> Result<(), &'static str> {
        let Rule { allows, subjects } = Rule::parse(line)?;
        let verdict = Verdict { line: number, allows };
        for subject in subjects {
            match subject {
                Subject::Hash(hash) => self.add_hash(&hash, verdict)?,
                Subject::Path { root, names, is_prefix } => {
                    let rules = match root {
                        Some(root) => self.by_root.entry(root.key()).or_insert_with(|| Vec::with_capacity(1)),
                        None => &mut self.anywhere,
                    };
                    rules.push(PathRule { names, is_prefix, verdict });
                }
            }
        }
        Ok(())
    }

    fn add_hash(&mut self, hash: &Multihash<64>, verdict: Verdict) -> Result<(), &'static str> {
        let (function, digest) = digest_of(hash)?;
        let at = self.hashed.iter().position(|(known, _)| *known == function).unwrap_or_else(|| {
            self.hashed.push((function, HashMap::new()));
            self.hashed.len() - 1
        });
        self.hashed[at].1.insert(digest, verdict);
        Ok(())
    }
}

fn digest_of(hash: &Multihash<64>) -> Result<(HashFunction, [u8; DIGEST_BYTES]), &'static str> {
    let function = HashFunction::of(&Cid::new_v1(dag::RAW, *hash));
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
