//! Lists without a header: one CID a line, or the text of `ipfs pin ls`, `ipfs pin remote ls`, `ctl pin ls` and
//! `ctl status`.

use super::fields::{FROM_STATUS, REMOTE_STATUSES};
use super::input::{Input, TextLine};
use super::{COLUMNS_MAX, Notes, Output, Pairs, is_blank, pair, values};
use std::io;

const NO_HEADER: &str = "the list has several columns, so its first line must name them, such as cid,name";

/// Whether any word of a line is a CID or a path.
pub(super) fn mentions_content(line: &str) -> bool {
    line.split([',', ';', '\t', '|', ' '])
        .take(COLUMNS_MAX)
        .any(|word| values::content(word.trim_end_matches(':')).is_ok())
}

/// Reads the lines in `first`, and then the rest.
pub(super) fn read(first: Vec<TextLine>, mut input: Input<'_>, out: &mut Output<'_>) -> io::Result<()> {
    if let Some((_, Ok(line))) = first.last()
        && printed(line, &mut Notes::default()).is_none()
        && bare(line).contains([',', ';', '\t'])
    {
        return Err(io::Error::other(NO_HEADER));
    }
    let mut first = first.into_iter();
    while let Some((number, line)) = first.next().map_or_else(|| input.line(), |line| Ok(Some(line)))? {
        let mut unused = Notes::default();
        let notes = if out.has_options { &mut out.notes } else { &mut unused };
        let mut pairs = match line {
            Ok(line) if is_blank(&line) => continue,
            line => line.map(|line| printed(&line, notes).unwrap_or_else(|| vec![pair("cid", bare(&line))])),
        };
        if let (Ok(pairs), 0) = (&mut pairs, first.len()) {
            pairs.extend(status_at_peers(&mut input)?.map(|status| pair("status", status)));
        }
        out.push(number, pairs)?;
    }
    Ok(())
}

/// Without the empty columns that a spreadsheet can add.
fn bare(line: &str) -> &str {
    line.trim().trim_matches([',', ';'])
}

/// Reads a line that one of the programs has printed.
fn printed(line: &str, notes: &mut Notes) -> Option<Pairs> {
    let line = line.trim_start();
    let (cid, rest) = line.split_at(line.find(|letter: char| !letter.is_ascii_alphanumeric())?);
    let mut pairs = kubo_pin(rest).or_else(|| cluster_pin(rest, notes)).or_else(|| cluster_status(rest, notes))?;
    pairs.push(pair("cid", cid));
    Some(pairs)
}

/// ` TYPE NAME`, or `STATUS NAME` after tabs.
fn kubo_pin(rest: &str) -> Option<Pairs> {
    let rest = rest.strip_prefix([' ', '\t'])?.trim();
    let (word, name) = rest.split_once([' ', '\t']).unwrap_or((rest, ""));
    if REMOTE_STATUSES.contains(&word) {
        return Some(vec![pair("status", word), pair("name", &unescaped(name.trim()))]);
    }
    matches!(word, "recursive" | "direct" | "indirect").then(|| vec![pair("type", word), pair("name", name.trim())])
}

/// ` | NAME | PIN | Repl. Factor: 1--2 | Allocations: [A B] | Recursive | Metadata: no | Exp: ∞ | Added: …`. It is read
/// from its end, because the name can contain anything.
fn cluster_pin(rest: &str, notes: &mut Notes) -> Option<Pairs> {
    let cells: Vec<&str> = rest.strip_prefix(" | ")?.rsplitn(8, " | ").collect();
    let [added, expiry, metadata, depth, peers, factors, kind, name] = cells[..] else { return None };
    let (expiry, factors) = (expiry.strip_prefix("Exp: ")?, factors.strip_prefix("Repl. Factor: ")?);
    let peers = peers.strip_prefix("Allocations: [")?.strip_suffix(']').filter(|_| !added.trim_end().ends_with(':'))?;
    let (min, max) = factors.split_once("--").unwrap_or((factors, factors));
    notes.count(
        "pins lose their metadata, which the text of `pin ls` lacks (`--enc json pin ls` has it)",
        usize::from(metadata == "Metadata: yes"),
    );
    Some(vec![
        pair("name", name),
        pair("mode", if depth == "Direct" { "direct" } else { "recursive" }),
        pair("replication-min", min),
        pair("replication-max", max),
        pair("allocations", &peers.replace("everywhere", "").replace(' ', ",")),
        pair("expire-at", if expiry == "∞" { "" } else { expiry }),
        pair("status", if kind.starts_with("PIN") { "" } else { "sharded" }),
    ])
}

/// `:` or ` | NAME:`.
fn cluster_status(rest: &str, notes: &mut Notes) -> Option<Pairs> {
    let rest = rest.trim_end().strip_suffix(':')?;
    let name = if rest.is_empty() { rest } else { rest.strip_prefix(" | ")? };
    notes.count(FROM_STATUS, 1);
    Some(vec![pair("name", name)])
}

/// Reads the lines about peers that `ctl status` prints below a CID.
fn status_at_peers(input: &mut Input<'_>) -> io::Result<Option<&'static str>> {
    let mut status = None;
    while input.ahead()?.starts_with(b"    > ") {
        let line = input.line()?.and_then(|(_, line)| line.ok()).unwrap_or_default();
        let word = line.split_once(" : ").and_then(|(_, rest)| rest.split([' ', ':']).next()).unwrap_or_default();
        status = super::fields::with_peer_status(status, &word.to_ascii_lowercase());
    }
    Ok(status)
}

/// `ipfs pin remote ls` escapes backslashes and unprintable characters as Go does.
fn unescaped(mut rest: &str) -> String {
    let mut name = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        let hex = |end: usize| Some((char::from_u32(u32::from_str_radix(after.get(1..end)?, 16).ok()?)?, end));
        let escape = after.chars().next().and_then(|letter| match letter {
            'x' => hex(3),
            'u' => hex(5),
            'U' => hex(9),
            _ => Some((char::from(b"\\\x07\x08\x0c\n\r\t\x0b"["\\abfnrtv".find(letter)?]), 1)),
        });
        let (letter, length) = escape.unwrap_or(('\\', 0));
        name.extend(before.chars().chain([letter]));
        rest = &after[length..];
    }
    name + rest
}
