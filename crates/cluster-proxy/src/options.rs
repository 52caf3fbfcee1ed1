//! Reads options as Kubo does: by their long or short names, and booleans in all its spellings. The commands then
//! see only long names, and `true` or `false`. `commands.rs` lists the options.

use super::commands::{self, GLOBAL};
use cluster_http::query::{self, Pairs};
use cluster_types::{Cid, GoDuration};
use multibase::Base;

/// The most warnings about one request, and the most characters of an unknown name in one.
const WARNINGS_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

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

/// Returns the long name of an option, and whether it is a boolean. `None` if the command does not have it.
fn find<'a>(command: &str, name: &'a str) -> Option<(&'a str, bool)> {
    let own = commands::options(command).into_iter().flat_map(commands::Options::names);
    // An option that a command ignores can be a global boolean, so those come first.
    GLOBAL.names().chain(own).find_map(|(long, short, is_boolean)| match long.ends_with('-') {
        true => name.starts_with(long).then_some((name, false)),
        false => (long == name || short == Some(name)).then_some((long, is_boolean)),
    })
}

/// Translates the options of a command.
pub(super) fn normalized(command: &str, pairs: &Pairs) -> Result<Pairs, NotBoolean> {
    let translate = |(name, value): &(String, String)| match find(command, name).unwrap_or((name, false)) {
        (name, false) => Ok((name.to_owned(), value.clone())),
        (name, true) => {
            let on = boolean(value).ok_or_else(|| NotBoolean { name: name.to_owned(), value: value.clone() })?;
            Ok((name.to_owned(), on.to_string()))
        }
    };
    pairs.iter().map(translate).collect()
}

/// Returns a warning for each of the [`normalized`] options that has no effect. Warnings contain only printable ASCII.
///
/// # Errors
/// When an option asks for something that neither the cluster nor the embedded node does.
pub(super) fn review(command: &str, pairs: &Pairs) -> Result<Vec<String>, String> {
    let Some(own) = commands::options(command) else { return Ok(Vec::new()) };
    let encoding = query::first(pairs, "encoding");
    let is_unencodable = !matches!(encoding, "" | "json") && !commands::has_no_encoding(command);
    if is_unencodable && commands::of_cluster(command).is_some() {
        return Err(format!("encoding {encoding:?} is not supported: use json"));
    }
    if let Some((name, reason)) = own.refused.iter().find(|(name, _)| query::first(pairs, name) == "true") {
        return Err(format!("option {name} is not supported: {reason}"));
    }
    let ignored = |name: &str, value: &str| {
        let asked = own.ignored.iter().filter(|_| boolean(value) != Some(false));
        asked.chain(own.ignored_switches).find(|(ignored, _)| *ignored == name)
    };
    let warning = |(name, value): &(String, String)| match ignored(name, value) {
        Some((_, reason)) => Some(format!("option {name} of {command} has no effect: {reason}")),
        _ if name == "encoding" && is_unencodable => {
            Some(format!("option encoding of {command} has no effect: the response is JSON"))
        }
        _ if find(command, name).is_some() => None,
        _ => {
            let printable = |char: char| if char.is_ascii_alphanumeric() || "-_.".contains(char) { char } else { '?' };
            let name: String = name.chars().take(NAME_CHARS_MAX).map(printable).collect();
            Some(format!("option {name} of {command} is unknown, and has no effect"))
        }
    };
    Ok(pairs.iter().filter_map(warning).take(WARNINGS_MAX).collect())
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
    fn an_option_that_is_not_carried_out_causes_a_warning_or_an_error() {
        let read = |command: &str, text: &str| {
            review(command, &normalized(command, &query::parse(text)).expect("valid")).map(|all| all.join("; "))
        };
        for (command, options) in [
            ("add", "Q&meta-a=b&replication-min=1&fscache=false&offline=0&fast-provide-wait=False"),
            ("cat", "arg=x&encoding=text&p"),
            ("files/mkdir", "enc=text&f=false"),
            ("pubsub/sub", "anything"),
        ] {
            assert_eq!(read(command, options), Ok(String::new()), "{command}");
        }

        let unknown = |name: &str| format!("option {name} of cat is unknown, and has no effect");
        assert_eq!(read("cat", "lenght=1&%22%0A%C3%A4"), Ok(format!("{}; {}", unknown("lenght"), unknown("???"))));
        assert_eq!(read("cat", &"x&".repeat(100)), Ok(vec![unknown("x"); WARNINGS_MAX].join("; ")));
        for (command, option) in [
            ("add", "fscache"),
            ("pin/add", "fast-provide-root=false"),
            ("swarm/peers", "streams"),
            ("files/ls", "enc=xml"),
        ] {
            assert!(read(command, option).is_ok_and(|warning| warning.contains("has no effect: ")), "{option}");
        }
        for (command, option) in [("pin/ls", "enc=text"), ("pin/add", "fast-provide-dag")] {
            assert!(read(command, option).is_err_and(|error| error.contains("is not supported: ")), "{option}");
        }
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
