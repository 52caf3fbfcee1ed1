//! All options of each command that this program answers, with or without a daemon, and what becomes of them. The lists
//! are those of Kubo 0.40 to 0.44. An option that is not listed is reported to the client as unknown.

/// The options of a command. A name can be followed by its short form: `recursive|r`.
#[derive(Clone, Copy)]
pub(super) struct Options {
    /// Booleans that are carried out. Another value is an error.
    pub(super) booleans: &'static [&'static str],
    /// Other options that are carried out, or refused by the command itself. `meta-` stands for all names that begin
    /// so.
    pub(super) values: &'static [&'static str],
    /// Options that ask nothing of a daemon: the client applies them, or they allow something that need not be done.
    pub(super) passive: &'static [&'static str],
    /// Options without which the result is still correct, each with the reason why it has no effect. They cause a
    /// warning.
    pub(super) ignored: &'static [(&'static str, &'static str)],
    /// The same for booleans that are on by default. They ask for something when they are off, too.
    pub(super) ignored_switches: &'static [(&'static str, &'static str)],
    /// Booleans that must not be on, each with the reason.
    pub(super) refused: &'static [(&'static str, &'static str)],
}

const NONE: Options =
    Options { booleans: &[], values: &[], passive: &[], ignored: &[], ignored_switches: &[], refused: &[] };

/// The options that every command has.
pub(super) const GLOBAL: Options = Options {
    booleans: &["offline", "stream-channels", "upgrade-cidv0-in-output"],
    // `L` is not translated, because `local` of `add` is an option of the cluster.
    values: &["arg", "cid-base", "encoding|enc", "L", "local", "timeout"],
    passive: &["api", "api-auth", "config|c", "config-file", "debug|D", "h", "help", "repo-dir"],
    ..NONE
};

const IN_THE_BACKGROUND: &str = "each peer announces its pins in the background, as it is configured";
const ONLY_DHT: &str = "the embedded IPFS node uses only the DHT";
const NO_STREAMS: &str = "the embedded IPFS node does not list the streams of a connection";

/// The options of commands that pin, about announcing the content.
const PINNING: Options = Options {
    ignored_switches: &[("fast-provide-root", IN_THE_BACKGROUND)],
    refused: &[("fast-provide-dag", IN_THE_BACKGROUND), ("fast-provide-wait", IN_THE_BACKGROUND)],
    ..NONE
};

/// Every change of the mutable file system is durable at once, so `flush=false` has nothing to put off.
const FILES: Options = Options { passive: &["flush|f"], ..NONE };

const ADD: Options = Options {
    booleans: &[
        "empty-dirs|E",
        "hidden|H",
        "inline",
        "nocopy",
        "only-hash|n",
        "pin",
        "preserve-mode",
        "preserve-mtime",
        "progress|p",
        "raw-leaves",
        "recursive|r",
        "silent",
        "trickle|t",
        "wrap-with-directory|w",
    ],
    values: &[
        "chunker|s",
        "cid-version",
        "hash",
        "inline-limit",
        "max-directory-links",
        "max-file-links",
        "max-hamt-fanout",
        "mode",
        "mtime",
        "mtime-nsecs",
        "pin-name",
        "to-files",
        // Those of the cluster.
        "expire-at",
        "expire-in",
        "format",
        "layout",
        "meta-",
        "name",
        "no-pin",
        "origins",
        "pin-update",
        "replication",
        "replication-max",
        "replication-min",
        "shard",
        "shard-size",
        "user-allocations",
    ],
    passive: &[
        "dereference-args",
        "dereference-symlinks",
        "ignore",
        "ignore-rules-path",
        "quiet|q",
        "quieter|Q",
        "stdin-name",
    ],
    ignored: &[
        ("fscache", "the cluster sends all blocks to the peers that store them"),
        ("offline", IN_THE_BACKGROUND),
    ],
    ..PINNING
};

/// The options of a command. `None` if this program does not answer it.
pub(super) fn options(command: &str) -> Option<Options> {
    of_cluster(command).or_else(|| of_content(command)).or_else(|| of_files(command)).or_else(|| of_node(command))
}

/// Whether the response is the same in every encoding, because it is empty or consists of bytes.
pub(super) fn has_no_encoding(command: &str) -> bool {
    let has_object = matches!(command, "files/stat" | "files/ls" | "files/flush");
    matches!(command, "cat" | "get" | "block/get" | "dag/get" | "dag/export" | "routing/provide")
        || command.starts_with("multibase/")
        || command.starts_with("files/") && !has_object
}

/// The commands that the cluster answers, also in front of a daemon.
pub(super) fn of_cluster(command: &str) -> Option<Options> {
    Some(match command {
        "add" => ADD,
        "pin/add" => Options { booleans: &["recursive|r"], values: &["name|n", "progress", "type"], ..PINNING },
        "pin/rm" => Options { booleans: &["recursive|r"], ..NONE },
        "pin/ls" => {
            Options { booleans: &["names", "stream|s"], values: &["name|n", "type|t"], passive: &["quiet|q"], ..NONE }
        }
        "pin/update" => Options { booleans: &["unpin"], ..PINNING },
        "repo/stat" => Options { booleans: &["size-only|s"], passive: &["human|H"], ..NONE },
        "repo/gc" => Options { booleans: &["stream-errors"], values: &["silent"], passive: &["quiet|q"], ..NONE },
        _ => return None,
    })
}

fn of_content(command: &str) -> Option<Options> {
    Some(match command {
        "cat" => Options { values: &["length|l", "offset|o"], passive: &["progress|p"], ..NONE },
        "get" => Options {
            booleans: &["archive|a", "compress|C"],
            values: &["compression-level|l"],
            passive: &["output|o", "progress|p"],
            ..NONE
        },
        "ls" => Options { booleans: &["resolve-type", "size", "stream|s"], passive: &["headers|v", "long|l"], ..NONE },
        "refs" => {
            Options { booleans: &["edges|e", "recursive|r", "unique|u"], values: &["format", "max-depth"], ..NONE }
        }
        "block/put" => Options {
            booleans: &["allow-big-block", "pin"],
            values: &["cid-codec", "format|f", "mhlen", "mhtype"],
            ..NONE
        },
        "block/rm" => Options { booleans: &["force|f", "quiet|q"], ..NONE },
        "dag/get" => Options { values: &["output-codec"], ..NONE },
        "dag/put" => {
            Options { booleans: &["allow-big-block", "pin"], values: &["hash", "input-codec", "store-codec"], ..NONE }
        }
        "dag/import" => Options {
            booleans: &["local-only", "pin-roots", "stats"],
            passive: &["silent"],
            ignored: &[("allow-big-block", "a block of a CAR file can have 2 MiB")],
            ..PINNING
        },
        "dag/export" => Options { booleans: &["local-only"], passive: &["progress|p"], ..NONE },
        "dag/stat" => Options { booleans: &["progress|p"], ..NONE },
        "pin/verify" => Options { booleans: &["quiet|q", "verbose"], ..NONE },
        "multibase/encode" | "multibase/transcode" => Options { values: &["b"], ..NONE },
        "block/get" | "block/stat" | "dag/resolve" | "multibase/decode" | "refs/local" => NONE,
        _ => return None,
    })
}

fn of_files(command: &str) -> Option<Options> {
    Some(match command.strip_prefix("files/")? {
        "stat" => Options { booleans: &["with-local"], passive: &["flush|f", "format", "hash", "size"], ..NONE },
        "ls" => Options { booleans: &["long|l"], passive: &["flush|f", "U"], ..NONE },
        "read" => Options { values: &["count|n", "offset|o"], ..FILES },
        "write" => Options {
            booleans: &["create|e", "parents|p", "raw-leaves", "truncate|t"],
            values: &["cid-version|cid-ver", "count|n", "hash", "mode", "mtime", "mtime-nsecs", "offset|o"],
            ..FILES
        },
        "mkdir" => Options {
            booleans: &["parents|p"],
            values: &["cid-version|cid-ver", "hash", "mode", "mtime", "mtime-nsecs"],
            ..FILES
        },
        "cp" => Options { booleans: &["force", "parents|p"], ..FILES },
        "rm" => Options { booleans: &["force", "recursive|r"], ..FILES },
        "chcid" => Options { values: &["cid-version|cid-ver", "hash"], ..FILES },
        "touch" => Options { values: &["mtime", "mtime-nsecs"], ..FILES },
        "chmod" | "flush" | "mv" => FILES,
        _ => return None,
    })
}

/// Names, keys, the network, and what the node says about itself.
fn of_node(command: &str) -> Option<Options> {
    const SEARCH: &[&str] = &["dht-record-count|dhtrc", "dht-timeout|dhtt"];
    Some(match command {
        "resolve" => Options { booleans: &["recursive|r"], values: SEARCH, ..NONE },
        // The stream of results has one line, with the best record.
        "name/resolve" => {
            Options { booleans: &["nocache|n", "recursive|r"], values: SEARCH, passive: &["stream|s"], ..NONE }
        }
        "name/publish" => Options {
            booleans: &["allow-offline", "resolve", "v1compat"],
            values: &["ipns-base", "key|k", "lifetime|t", "sequence", "ttl"],
            passive: &["quieter|Q"],
            refused: &[("allow-delegated", ONLY_DHT)],
            ..NONE
        },
        "key/gen" => Options { values: &["ipns-base", "size|s", "type|t"], ..NONE },
        "key/import" => Options { values: &["format|f", "ipns-base"], passive: &["allow-any-key-type"], ..NONE },
        "key/list" | "key/ls" | "key/rm" => Options { values: &["ipns-base"], passive: &["l"], ..NONE },
        "key/rename" => Options { booleans: &["force|f"], values: &["ipns-base"], ..NONE },
        "key/sign" => Options { values: &["ipns-base", "key|k"], ..NONE },
        "key/verify" => Options { values: &["ipns-base", "key|k", "signature|s"], ..NONE },
        "routing/put" => Options { booleans: &["allow-offline"], refused: &[("allow-delegated", ONLY_DHT)], ..NONE },
        "routing/findpeer" => Options { passive: &["verbose|v"], ..NONE },
        "routing/findprovs" => Options { values: &["num-providers|n"], passive: &["verbose|v"], ..NONE },
        "routing/provide" => Options { booleans: &["recursive|r"], passive: &["verbose|v"], ..NONE },
        // Every peer is listed with its direction.
        "swarm/peers" => Options {
            booleans: &["identify", "latency", "verbose|v"],
            passive: &["direction"],
            ignored: &[("streams", NO_STREAMS)],
            ..NONE
        },
        "swarm/addrs/local" => Options { booleans: &["id"], ..NONE },
        "stats/bw" => Options { booleans: &["poll"], values: &["interval|i", "peer|p", "proto|t"], ..NONE },
        "stats/bitswap" | "bitswap/stat" => Options { passive: &["human", "verbose|v"], ..NONE },
        "bitswap/wantlist" => Options { values: &["peer|p"], ..NONE },
        "id" => Options { values: &["peerid-base"], passive: &["format|f"], ..NONE },
        "version" => Options { passive: &["all", "commit", "number|n", "repo"], ..NONE },
        "repo/version" => Options { passive: &["quiet|q"], ..NONE },
        // `bool` and `json` concern only changes, which are refused. No setting is `auto`.
        "config" => Options { passive: &["bool", "expand-auto", "json"], ..NONE },
        "bootstrap" | "bootstrap/list" => Options { passive: &["expand-auto"], ..NONE },
        "config/show" | "routing/get" | "swarm/addrs" | "swarm/addrs/listen" | "swarm/connect" | "swarm/disconnect" => {
            NONE
        }
        _ => return None,
    })
}

impl Options {
    /// Each name with its short form, and whether its value must be a boolean.
    pub(super) fn names(self) -> impl Iterator<Item = (&'static str, Option<&'static str>, bool)> {
        let booleans = self.booleans.iter().chain(self.refused.iter().map(|(name, _)| name));
        let ignored = self.ignored.iter().chain(self.ignored_switches).map(|(name, _)| name);
        let others = self.values.iter().chain(self.passive).chain(ignored);
        booleans.map(|name| (*name, true)).chain(others.map(|name| (*name, false))).map(|(name, is_boolean)| {
            let (long, short) = name.split_once('|').map_or((name, None), |(long, short)| (long, Some(short)));
            (long, short, is_boolean)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::RealKubo;
    use serde_json::Value;

    /// Collects the names of options that a command of Kubo has, or inherits, and that are not listed here.
    fn unlisted(command: &Value, path: &str, mut inherited: Vec<String>, found: &mut Vec<String>) -> usize {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let names = list(&command["Options"]).into_iter().flat_map(|option| list(&option["Names"]));
        let own: Vec<String> = names.filter_map(|name| name.as_str().map(String::from)).collect();
        let mut checked = 0;
        if let Some(listed) = options(path) {
            let is_listed = |name: &str| {
                listed.names().chain(GLOBAL.names()).any(|(long, short, _)| long == name || short == Some(name))
            };
            let missing = own.iter().chain(&inherited).filter(|name| !is_listed(name));
            found.extend(missing.map(|name| format!("{path} --{name}")));
            checked += 1;
        } else {
            inherited.extend(own);
        }
        for below in list(&command["Subcommands"]) {
            let path = format!("{path}/{}", below["Name"].as_str().expect("a name"));
            checked += unlisted(&below, path.trim_start_matches('/'), inherited.clone(), found);
        }
        checked
    }

    #[test]
    fn every_option_of_a_real_kubo_is_listed() {
        let Some(program) = RealKubo::program() else { return };
        let folder = tempfile::tempdir().expect("a folder");
        let mut command = std::process::Command::new(program);
        let output = command.env("IPFS_PATH", folder.path()).args(["commands", "--flags", "--enc=json"]).output();
        let tree: Value = serde_json::from_slice(&output.expect("ipfs runs").stdout).expect("JSON");

        let mut found = Vec::new();
        let checked = unlisted(&tree, "", Vec::new(), &mut found);

        assert!(checked > 60, "only {checked} commands");
        assert_eq!(found, Vec::<String>::new());
    }
}
