//! The query parameters of the REST API, in the groups that the rows of `route.rs` name.
//!
//! Handlers read the parameters that have a constant. The options of pins and adds, and the conditions of a search, are
//! read by `cluster-types`, because lists, the IPFS proxy and clients use the same code.

use crate::common::parameter::{
    Boolean, ExactlyTrue, Group, Integer, OneOf, Other, Parameter, Text, dry_run, flag, integer, metadata, switch, text,
};
use crate::common::token_routes;
use serde_json::json;

/// Every route for which `Route::takes_owner` is true has it.
pub(super) const OWNER: Parameter<Text> =
    text("owner", "See and change only the pins of this tenant, as the tenant would");

pub(super) const LOCAL: Parameter<ExactlyTrue> = Parameter::new("local", ExactlyTrue, "Run only on this peer");

pub(super) const SCOPE: Group = &[&LOCAL];

/// Pinning, adding, and changing the options of a pin.
pub(super) mod pin {
    use super::*;

    const NAME: Parameter<Text> = text("name", "The name of the pin");
    const REPLICATION: Parameter<Integer> =
        factor("replication", "Set both the minimum and the maximum replication factor");
    const MIN: Parameter<Integer> =
        factor("replication-min", "Minimum replication factor; -1: all peers; 0: the default");
    const MAX: Parameter<Integer> =
        factor("replication-max", "Maximum replication factor; -1: all peers; 0: the default");
    const EXPIRE_IN: Parameter<Text> = text("expire-in", "Time until the pin expires, such as `48h`");
    const METADATA: Parameter<Other> = metadata("Metadata to store with the pin: one `meta-key=value` per key");

    /// The options that pins and adds have in common.
    pub(crate) const OPTIONS: Group = &[
        &NAME,
        &REPLICATION,
        &MIN,
        &MAX,
        &integer("shard-size", 0, u64::MAX, "Maximum shard size in bytes"),
        &text("user-allocations", "Peers to prefer, separated by commas"),
        &Parameter::new(
            "expire-at",
            Other(|| json!({"type": "string", "format": "date-time"})),
            "When the pin expires",
        ),
        &EXPIRE_IN,
        &text("origins", "Comma-separated multiaddrs of nodes that have the content"),
        &METADATA,
    ];

    pub(crate) const PIN: Group = &[
        &Parameter::new("mode", OneOf(&["recursive", "direct"]), "Pin the whole DAG, or only its root"),
        &text("pin-update", "CID of an existing pin to copy the options from"),
    ];

    pub(crate) const ADD: Group = &[
        &text("mode", "The permissions of all entries, such as `0644`; the pin is always recursive"),
        &text("pin-update", "Accepted but ignored"),
        &flag("shard", "Split the DAG into shards that are allocated separately"),
        &Parameter::new("layout", OneOf(&["balanced", "trickle"]), "DAG layout"),
        &text("chunker", "Chunking algorithm, such as `size-262144`"),
        &text("hash", "Hash function"),
        &Parameter::new("format", OneOf(&["unixfs", "car"]), "Input format"),
        &Parameter::new("cid-version", Other(|| json!({"type": "integer", "enum": [0, 1]})), "CID version"),
        &flag("raw-leaves", "Use raw blocks for leaves"),
        &flag("local", "Run only on this peer"),
        &flag("wrap-with-directory", "Wrap the added files in a directory"),
        &flag("progress", "Include progress lines"),
        &switch("stream-channels", "Stream lines instead of one array"),
        &flag("no-pin", "Store the blocks without pinning them"),
        &flag("inline", "Inline small blocks into their CIDs"),
        &integer("inline-limit", 0, 64, "Maximum size of an inlined block in bytes. Default 32"),
        &integer("max-file-links", 2, 8_192, "Maximum number of links per file node. Default 174"),
        &integer("max-directory-links", 0, u64::MAX, "Number of entries above which a directory is sharded (HAMT)"),
        &Parameter::new(
            "max-hamt-fanout",
            Other(|| json!({"type": "integer", "enum": [8, 16, 32, 64, 128, 256, 512, 1024]})),
            "Maximum number of links per node of a sharded directory",
        ),
        &flag("preserve-mode", "Preserve the permissions sent with entries"),
        &flag("preserve-mtime", "Preserve the modification times sent with entries"),
        &integer("mtime", i64::MIN, i64::MAX as u64, "The modification time of all entries: seconds since 1970"),
        &integer("mtime-nsecs", 0, 999_999_999, "Nanoseconds of `mtime`"),
        &switch("empty-dirs", "Include empty directories"),
        &flag("recursive", "Accepted but ignored: clients choose the files"),
        &flag("hidden", "Accepted but ignored: clients choose the files"),
        &Parameter::new(
            "nocopy",
            Other(|| json!({"type": "boolean", "enum": [false]})),
            "Not supported: content is always copied",
        ),
    ];

    /// The options that can be changed one by one.
    pub(crate) const CHANGE: Group = &[
        &NAME,
        &REPLICATION,
        &MIN,
        &MAX,
        &text("expire-at", "An RFC 3339 time, or `never`"),
        &EXPIRE_IN,
        &METADATA,
        &text("unset-meta", "A key to remove from the metadata; can be repeated"),
    ];

    pub(crate) const EXTEND: Parameter<Boolean> = flag(
        "extend",
        "Keep the options of existing pins, unless a line has a longer life, more copies or a greater depth",
    );
    pub(crate) const PIN_LIST: Group = &[&EXTEND];

    pub(crate) const UNPIN_LIST: Group = &[&dry_run("Only report what would be removed")];

    const fn factor(name: &'static str, description: &'static str) -> Parameter<Integer> {
        integer(name, -1, i32::MAX as u64, description)
    }
}

/// Lists of pins and of statuses, and searches in them.
pub(super) mod search {
    use super::*;

    /// The most pins of a page, and of a list that is sorted here. Both are kept in memory.
    pub(crate) const LIMIT_MAX: usize = 10_000;

    const FROM: &str = "A date or an RFC 3339 time, inclusive";
    const UNTIL: &str = "A date or an RFC 3339 time, exclusive";
    const SIZE: &str = "In bytes; excludes pins of unknown size";

    pub(crate) const FILTER: Parameter<Text> = text("filter", "Comma-separated pin types or statuses");
    pub(crate) const CIDS: Parameter<Text> = text("cids", "Comma-separated CIDs; if set, `filter` is ignored");
    pub(crate) const CURRENT: Parameter<Boolean> =
        flag("current", "Wait for the changes that the peer has missed, and fail if they do not come");
    pub(crate) const REQUESTS: Parameter<Boolean> =
        flag("requests", "Return pins as in an export, with the field `requests`");
    pub(crate) const STATUS: Parameter<Text> =
        text("status", "Only pins with one of these statuses at some peer, separated by commas");
    pub(crate) const SIZE_MIN: Parameter<Integer> = integer("size-min", 0, u64::MAX, SIZE);
    pub(crate) const SIZE_MAX: Parameter<Integer> = integer("size-max", 0, u64::MAX, SIZE);
    pub(crate) const SIZES: Parameter<Boolean> = flag("sizes", "Add the field `size_bytes` to each pin");
    pub(crate) const LIMIT: Parameter<Integer> = integer("limit", 1, LIMIT_MAX as u64, "The size of a page");
    pub(crate) const COUNT: Parameter<Boolean> =
        flag("count", "Return only the number of results, in the field `count`");

    /// The conditions that a restore from a backup has too.
    pub(crate) const CONDITIONS: Group = &[
        &Parameter::new(
            "name",
            Other(|| json!({"type": "string", "minLength": 1})),
            "Only pins with this name; see `match`",
        ),
        &Parameter::new(
            "match",
            OneOf(&["exact", "iexact", "prefix", "iprefix", "partial", "ipartial"]),
            "How much of the name is compared; with `i`, case is ignored. Default: `exact`",
        ),
        &metadata("Only pins with this metadata: one `meta-key=value` per key"),
        &text("created-after", FROM),
        &text("created-before", UNTIL),
    ];

    /// The other parameters that turn a list into a search.
    pub(crate) const SEARCH: Group = &[
        &text("peer", "Only pins that the peer with this ID should hold"),
        &text("expires-after", FROM),
        &text("expires-before", UNTIL),
        &STATUS,
        &SIZE_MIN,
        &SIZE_MAX,
        &Parameter::new("sort", OneOf(&["cid", "newest", "name", "size"]), "The order of the results"),
        &LIMIT,
        &text("cursor", "The header `X-Next-Cursor` of the previous page"),
        &COUNT,
    ];

    pub(crate) const PINS: Group = &[&FILTER, &LOCAL, &REQUESTS, &CURRENT, &SIZES];
    pub(crate) const PIN: Group = &[&REQUESTS];
    pub(crate) const STATUSES: Group = &[&LOCAL, &FILTER, &CIDS];
}

/// Listing the trash, and restoring from it.
pub(super) mod trash {
    use super::*;

    const TIME: &str = "The time of the removal, inclusive: an age such as `2h`, a date, or an RFC 3339 time";

    pub(crate) const ALL: Parameter<Boolean> = flag("all", "Restore without any condition");
    pub(crate) const CID: Parameter<Text> = text("cid", "Only the requests for this CID");
    pub(crate) const USER: Parameter<Text> = text("user", "Only what this user has removed");
    pub(crate) const SINCE: Parameter<Text> = text("since", TIME);
    pub(crate) const UNTIL: Parameter<Text> = text("until", TIME);
    pub(crate) const BEFORE: Parameter<Integer> =
        integer("before", 0, u64::MAX, "Only entries with a smaller `number`. Each peer has its own numbers");
    pub(crate) const LIMIT: Parameter<Integer> = integer("limit", 0, usize::MAX as u64, "The most entries");

    pub(crate) const CONDITIONS: Group = &[&CID, &USER, &SINCE, &UNTIL, &BEFORE, &LIMIT];
    pub(crate) const RESTORE: Group =
        &[&ALL, &dry_run("Only report what would be restored, and which content is gone")];

    /// The query of a restore is valid for a list too.
    pub(crate) const LIST: Group = &[&flag("all", "Accepted but ignored"), &dry_run("Accepted but ignored")];
}

/// Pruning backups, and restoring from them.
pub(super) mod backup {
    use super::*;

    const DRY_RUN: Parameter<Other> = dry_run("Only report what would be done");

    pub(crate) const KEEP: Parameter<Integer> = integer(
        "keep",
        0,
        u32::MAX as u64,
        "How many of the latest backups stay, in addition to those that stay by their age. Default: `backup.keep`",
    );
    pub(crate) const ID: Parameter<Text> = text("backup", "The ID of the backup. Default: the latest");
    pub(crate) const AT: Parameter<Text> =
        text("at", "Use the latest backup until then: an age such as `48h`, a date, or an RFC 3339 time");
    pub(crate) const CID: Parameter<Text> = text("cid", "Only this CID; can be repeated");
    pub(crate) const USER: Parameter<Text> = text("user", "Only the requests of this user");
    pub(crate) const REPLICATION: Parameter<Integer> =
        integer("replication", -1, i32::MAX as u64, "Replaces the replication factors. -1: every peer");
    pub(crate) const USERS: Parameter<Boolean> = flag("users", "Add missing users even if the cluster has users");
    pub(crate) const SETTINGS: Parameter<Boolean> = flag("settings", "Add the missing settings and denylist entries");
    pub(crate) const LOST: Parameter<Boolean> =
        flag("lost", "Only bring the content of the pins that have no copy, from any backup");
    pub(crate) const NODE: Parameter<Text> =
        text("node", "Only give the embedded node the keys and the mutable file system of the peer with this ID");
    pub(crate) const FORGET_NODE: Parameter<Text> =
        text("forget-node", "Carry no keys and files of the peer with this ID over from earlier backups");
    pub(crate) const TAKE_OVER: Parameter<Boolean> = flag(
        "take-over",
        "Continue the location as it is, also if another cluster has used it last, or backups have vanished",
    );

    pub(crate) const CREATE: Group = &[&TAKE_OVER, &FORGET_NODE];
    pub(crate) const PRUNE: Group = &[&KEEP, &DRY_RUN];
    pub(crate) const RESTORE: Group = &[&ID, &AT, &CID, &USER, &REPLICATION, &USERS, &SETTINGS, &LOST, &NODE, &DRY_RUN];
}

/// Jobs without a client. They have no dry run, because nobody would read it.
pub(super) mod job {
    use super::backup::{AT, CID, ID, KEEP, LOST, NODE, REPLICATION, SETTINGS, USER, USERS};
    use super::*;

    pub(crate) const PIN: Parameter<Text> = text("cid", "Only this pin");

    pub(crate) const VERIFY: Group = &[&PIN];
    pub(crate) const PRUNE: Group = &[&KEEP];
    pub(crate) const RESTORE: Group = &[&ID, &AT, &CID, &USER, &REPLICATION, &USERS, &SETTINGS, &LOST, &NODE];
}

/// The change feed.
pub(super) mod feed {
    use super::*;

    pub(crate) const CURSOR: Parameter<Text> = text("cursor", "Continue after the event with this cursor");
    pub(crate) const LAST: Parameter<Integer> =
        integer("last", 0, u64::MAX, "Without a cursor: begin this many events ago");
    pub(crate) const EVENTS: Parameter<Text> =
        text("events", "Types of events, or `pin` or `peer`, separated by commas");
    pub(crate) const CID: Parameter<Text> = text("cid", "Only events about this pin");

    pub(crate) const FOLLOW: Group = &[&CURSOR, &LAST, &EVENTS, &CID];
}

/// The routes about peers.
pub(super) mod peer {
    use super::*;

    pub(crate) const STOP: Parameter<Boolean> = flag("stop", "Stop once the moves in progress have finished");
    pub(crate) const FORMAT: Parameter<OneOf> =
        Parameter::new("format", OneOf(&["json", "svg"]), "Output format. Default: `json`");

    pub(crate) const LIFETIME: Parameter<Text> = text("lifetime", "How long it is valid, up to `168h`. Default: `1h`");

    pub(crate) const INVITE: Group = &[&LIFETIME];
    pub(crate) const REBALANCE: Group = &[&dry_run("Only report what would be moved"), &STOP];
    pub(crate) const GRAPH: Group = &[&FORMAT];
}

pub(super) const DOWNLOAD: Group = &[
    &Parameter::new("format", OneOf(&["tar"]), "Pack the content; required for a directory"),
    &text("filename", "The name under which browsers save the download"),
];

pub(super) const TOKEN: Group = token_routes::PARAMETERS;

#[cfg(test)]
mod tests {
    use crate::restapi::route::{self, Route};
    use cluster_http::query::{DryRun, parse};
    use cluster_types::{AddBeyond, AddParams, Cid, PinOptions, Timestamp, pin_query};
    use std::collections::{BTreeMap, BTreeSet};

    fn is_safe(route: Route) -> bool {
        route::all().any(|(method, _, other)| other == route && method.is_safe())
    }

    fn warnings(route: Route, query: &str) -> Vec<String> {
        route.parameters().warnings(is_safe(route), &parse(query))
    }

    fn check(route: Route, query: &str) -> Result<(), String> {
        route.parameters().check(is_safe(route), &parse(query), DryRun::of(query)).map_err(|invalid| invalid.0)
    }

    #[test]
    fn a_route_that_changes_something_refuses_a_dry_run_unless_it_lists_the_parameter() {
        let mut with_dry_run = Vec::new();
        for (.., route) in route::all().filter(|(method, ..)| !method.is_safe()) {
            assert_eq!(check(route, "dry-run=false"), Ok(()), "{route:?}");
            for unclear in ["dry-run", "dry-run=yes", "dry-run=0&dry-run=1", "dry_run=true"] {
                assert!(check(route, unclear).is_err(), "{route:?}: {unclear}");
            }
            with_dry_run.extend(check(route, "dry-run=1").ok().map(|()| route));
        }
        let expected = [Route::BackupPrune, Route::BackupRestore, Route::Restore, Route::UnpinList, Route::Rebalance];
        assert_eq!(with_dry_run, expected);
    }

    #[test]
    fn a_strict_route_refuses_unknown_and_empty_parameters() {
        let refusal = |route, query| check(route, query).expect_err(query);

        assert_eq!(refusal(Route::BackupPrune, "kep=1"), "unknown parameter \"kep\": use keep, dry-run");
        assert!(refusal(Route::BackupRestore, "metadata=x").contains(", meta-KEY, "));
        assert!(refusal(Route::Restore, "since=1h&user=").starts_with("invalid user value: it is empty"));
        assert_eq!(check(Route::BackupRestore, "meta-a=&cid=x&cid=y"), Ok(()));
        assert_eq!(check(Route::Trash, "all=true&dry-run=true"), Ok(()));
    }

    #[test]
    fn no_route_lists_a_name_twice() {
        for (.., route) in route::all() {
            let mut names = BTreeSet::new();
            assert!(route.parameters().iter().all(|parameter| names.insert(parameter.name)), "{route:?}");
        }
    }

    /// `cluster-types` reads these, so nothing else ties it to the table.
    #[test]
    fn an_add_refuses_an_invalid_value_for_each_boolean_and_number_in_its_row() {
        for parameter in Route::Add.parameters().iter() {
            let schema = parameter.value.schema();
            if schema["type"] == "boolean" || schema["type"] == "integer" {
                let query = parse(&format!("{}=x", parameter.name));
                assert!(pin_query::add_params_from_query(&query, Timestamp::ZERO).is_err(), "{}", parameter.name);
            }
        }
    }

    #[test]
    fn an_unknown_parameter_is_reported_with_a_suggestion() {
        let meant = |name: &str, meant: &str| {
            vec![format!("the parameter {name} is unknown and has no effect: did you mean {meant}?")]
        };

        assert_eq!(warnings(Route::Pin, "allocations=x"), meant("allocations", "user-allocations"));
        assert_eq!(
            warnings(Route::Add, "replication-factor-min=2"),
            meant("replication-factor-min", "replication-min")
        );
        assert_eq!(warnings(Route::PinPath, "replication_max=2"), meant("replication_max", "replication-max"));
        assert_eq!(warnings(Route::Pin, "metadata=x"), meant("metadata", "meta-KEY"));
        assert_eq!(warnings(Route::StatusAll, "%22%0A"), ["the parameter \\\"\\n is unknown and has no effect"]);
        assert_eq!(warnings(Route::Unpin, "force=1"), ["the parameter force is unknown and has no effect"]);
        assert_eq!(warnings(Route::Health, "now=5").len(), 0);
        assert_eq!(warnings(Route::Pin, &"x&".repeat(1_000)).len(), 8);
    }

    #[test]
    fn all_parameters_sent_by_our_client_and_the_reference_client_are_known() {
        let pin = PinOptions {
            expire_at: Timestamp::from_unix(1, 0),
            metadata: Some(BTreeMap::from([("key".into(), "value".into())])),
            pin_update: Some(Cid(Default::default())),
            origins: Some(vec!["/ip4/127.0.0.1".parse().expect("an address")]),
            ..PinOptions::default()
        };
        let beyond = AddBeyond {
            inline: Some(1),
            file_links_max: Some(1),
            directory_links_max: Some(1),
            hamt_fanout: Some(1),
            mode: Some(1),
            mtime: Some((1, 1)),
            preserve_mode: true,
            preserve_mtime: true,
            skip_empty_directories: true,
        };
        let options = pin_query::options_to_query(&pin);
        let add = pin_query::add_params_to_query(&AddParams { pin, beyond, ..AddParams::default() });
        for (route, query) in [(Route::Pin, &options), (Route::PinPath, &options), (Route::Add, &add)] {
            assert_eq!(warnings(route, query), Vec::<String>::new());
        }
    }
}
