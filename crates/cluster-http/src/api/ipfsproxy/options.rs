//! Reads options as Kubo does: by their long or short names, and booleans in all its spellings. The commands then
//! see only long names, and `true` or `false`.

use crate::api::common::query::{self, Pairs};
use cluster_types::{Cid, GoDuration};
use multibase::Base;

/// The options of a command that need translation.
struct Options {
    /// Short names, each with its long name.
    short: &'static [(&'static str, &'static str)],
    /// The long names of booleans.
    booleans: &'static [&'static str],
}

/// The options that every command has.
const GLOBAL: Options =
    Options { short: &[("enc", "encoding")], booleans: &["offline", "stream-channels", "upgrade-cidv0-in-output"] };

/// Those of the commands that change the mutable file system.
const FILES: Options = Options {
    short: &[
        ("cid-ver", "cid-version"),
        ("e", "create"),
        ("n", "count"),
        ("o", "offset"),
        ("p", "parents"),
        ("r", "recursive"),
        ("t", "truncate"),
    ],
    booleans: &["create", "force", "parents", "raw-leaves", "recursive", "truncate", "with-local"],
};

const ADD: Options = Options {
    short: &[
        ("E", "empty-dirs"),
        ("H", "hidden"),
        ("n", "only-hash"),
        ("p", "progress"),
        ("r", "recursive"),
        ("s", "chunker"),
        ("t", "trickle"),
        ("w", "wrap-with-directory"),
    ],
    booleans: &[
        "empty-dirs",
        "fast-provide-dag",
        "fast-provide-wait",
        "hidden",
        "inline",
        "nocopy",
        "only-hash",
        "pin",
        "preserve-mode",
        "preserve-mtime",
        "progress",
        "raw-leaves",
        "recursive",
        "silent",
        "trickle",
        "wrap-with-directory",
    ],
};

/// The options of a command that this program answers, with or without a daemon.
fn of(command: &str) -> Options {
    let (short, booleans): (&[_], &[_]) = match command {
        "add" => return ADD,
        "pin/add" => (&[("r", "recursive"), ("n", "name")], &["recursive", "fast-provide-dag", "fast-provide-wait"]),
        "pin/rm" => (&[("r", "recursive")], &["recursive"]),
        "pin/ls" => (&[("t", "type"), ("n", "name"), ("s", "stream")], &["stream", "names"]),
        "pin/verify" => (&[("q", "quiet")], &["verbose", "quiet"]),
        "pin/update" => (&[], &["unpin", "fast-provide-dag", "fast-provide-wait"]),
        "repo/stat" => (&[("s", "size-only")], &["size-only"]),
        "repo/gc" => (&[], &["stream-errors"]),
        "block/put" => (&[("f", "format")], &["pin"]),
        "dag/put" => (&[], &["pin"]),
        "dag/import" => (&[], &["pin-roots", "local-only", "stats", "fast-provide-dag", "fast-provide-wait"]),
        "cat" => (&[("o", "offset"), ("l", "length")], &[]),
        "get" => (&[("a", "archive"), ("C", "compress"), ("l", "compression-level")], &["archive", "compress"]),
        "ls" => (&[("s", "stream")], &["stream", "resolve-type", "size"]),
        "refs" => (&[("e", "edges"), ("u", "unique"), ("r", "recursive")], &["edges", "unique", "recursive"]),
        "resolve" | "name/resolve" => (&[("r", "recursive"), ("n", "nocache")], &["recursive", "nocache"]),
        "name/publish" => (&[("k", "key"), ("t", "lifetime")], &["resolve", "allow-offline", "allow-delegated"]),
        "key/gen" => (&[("t", "type"), ("s", "size")], &[]),
        "key/rename" | "block/rm" => (&[("f", "force"), ("q", "quiet")], &["force", "quiet"]),
        "key/sign" | "key/verify" => (&[("k", "key"), ("s", "signature")], &[]),
        "files/read" => (&[("o", "offset"), ("n", "count")], &[]),
        "files/ls" => (&[("l", "long")], &["long", "U"]),
        _ if command.starts_with("files/") => return FILES,
        "routing/findprovs" => (&[("n", "num-providers")], &[]),
        "routing/provide" => (&[("r", "recursive")], &["recursive"]),
        "dag/export" => (&[], &["local-only"]),
        "routing/put" => (&[], &["allow-offline"]),
        _ => (&[], &[]),
    };
    Options { short, booleans }
}

/// Parses a boolean. An option without a value is on.
pub(super) fn boolean(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "" | "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

/// A boolean option with another value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("option {name}: {value:?} is neither true nor false")]
pub(super) struct NotBoolean {
    pub(super) name: String,
    value: String,
}

/// Translates the options of a command.
pub(super) fn normalized(command: &str, pairs: &Pairs) -> Result<Pairs, NotBoolean> {
    let own = of(command);
    let translate = |(name, value): &(String, String)| {
        let long = own.short.iter().chain(GLOBAL.short).find(|(short, _)| short == name);
        let name = long.map_or(name.as_str(), |(_, long)| long);
        if !own.booleans.contains(&name) && !GLOBAL.booleans.contains(&name) {
            return Ok((name.to_owned(), value.clone()));
        }
        let on = boolean(value).ok_or_else(|| NotBoolean { name: name.to_owned(), value: value.clone() })?;
        Ok((name.to_owned(), on.to_string()))
    };
    pairs.iter().map(translate).collect()
}

/// Refuses options that ask for something that neither the cluster nor the embedded node does.
pub(super) fn check_supported(pairs: &Pairs) -> Result<(), String> {
    let value = |name: &str| query::first(pairs, name);
    match ["fast-provide-dag", "fast-provide-wait"].into_iter().find(|name| value(name) == "true") {
        Some(name) => Err(format!("option {name} is not supported: each peer announces its pins in the background")),
        None => Ok(()),
    }
}

/// Reads the option `timeout`.
pub(super) fn timeout(pairs: &Pairs) -> Result<Option<GoDuration>, String> {
    match query::first(pairs, "timeout") {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| format!("option timeout: {text:?} is not a duration")),
    }
}

/// The names of bases in the option `cid-base`.
const BASES: [(&str, Base); 13] = [
    ("base2", Base::Base2),
    ("base16", Base::Base16Lower),
    ("base16upper", Base::Base16Upper),
    ("base32", Base::Base32Lower),
    ("base32upper", Base::Base32Upper),
    ("base32hex", Base::Base32HexLower),
    ("base36", Base::Base36Lower),
    ("base36upper", Base::Base36Upper),
    ("base58btc", Base::Base58Btc),
    ("base58flickr", Base::Base58Flickr),
    ("base64", Base::Base64),
    ("base64url", Base::Base64Url),
    ("base64urlpad", Base::Base64UrlPad),
];

/// The base with this name, or with this letter.
pub(super) fn base(name: &str) -> Option<Base> {
    BASES.iter().find(|(long, base)| *long == name || name.chars().eq([base.code()])).map(|(_, base)| *base)
}

/// How CIDs are written in a response: the options `cid-base` and `upgrade-cidv0-in-output`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CidFormat {
    base: Option<Base>,
    upgrade: bool,
}

impl CidFormat {
    /// Reads the options. As in Kubo, a base implies version 1, except in the commands about single blocks.
    pub(super) fn of(command: &str, pairs: &Pairs) -> Result<Self, String> {
        let name = query::first(pairs, "cid-base");
        let known = base(name);
        if known.is_none() && !name.is_empty() {
            return Err(format!("option cid-base: unsupported multibase encoding {name:?}"));
        }
        let upgrade = match query::first(pairs, "upgrade-cidv0-in-output") {
            "" => known.is_some() && !command.starts_with("block/"),
            value => value == "true",
        };
        Ok(Self { base: known, upgrade })
    }

    pub(super) fn text(self, cid: Cid) -> String {
        if cid.version() == cid::Version::V0 && !self.upgrade {
            return cid.to_string();
        }
        let cid = Cid(cid::Cid::new_v1(cid.codec(), *cid.hash()));
        self.base.map_or_else(|| cid.to_string(), |base| multibase::encode(base, cid.to_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_and_short_names_are_read_as_kubo_reads_them() {
        let read = |command: &str, text: &str| normalized(command, &query::parse(text));
        let add = query::parse("only-hash=true&pin=false&trickle=true&chunker=True&name=False");
        assert_eq!(read("add", "n=True&pin=0&t&s=True&name=False"), Ok(add));
        assert_eq!(read("pin/add", "r=FALSE&n=t"), Ok(query::parse("recursive=false&name=t")));
        let refused = read("pin/update", "unpin=no").expect_err("invalid");
        assert_eq!(refused.to_string(), "option unpin: \"no\" is neither true nor false");
    }

    #[test]
    fn cids_are_written_in_the_requested_base() {
        const OLD: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
        const NEW: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";
        let text = |command: &str, options: &str| {
            CidFormat::of(command, &query::parse(options)).map(|format| format.text(OLD.parse().expect("a CID")))
        };
        assert_eq!(text("add", ""), Ok(OLD.into()));
        assert_eq!(text("add", "cid-base=base32"), Ok(NEW.into()));
        assert_eq!(text("add", "cid-base=B"), Ok(NEW.to_uppercase()));
        assert_eq!(text("add", "upgrade-cidv0-in-output=true"), Ok(NEW.into()));
        assert_eq!(text("block/stat", "cid-base=base32"), Ok(OLD.into()));
        assert!(text("add", "cid-base=base7").is_err());
    }
}
