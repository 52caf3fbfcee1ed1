//! What the commands for many pins share: they read a list, and show a result for each pin.

use super::Context;
use crate::cli::Encoding;
use crate::failure::{Doing, Failure};
use crate::format::{human, json};
use cluster_cli::terminal::harmless;
use cluster_client::ClientError;
use cluster_types::Cid;
use cluster_types::bulk::LineResult;
use futures::{Stream, TryStreamExt};
use std::io::Read;
use std::path::Path;

/// The words for one result, and for the sum.
type Words = (&'static str, &'static str);

pub(super) const ADDED: Words = ("added", "added");
pub(super) const REMOVED: Words = ("removed", "removed");
pub(super) const WOULD_REMOVE: Words = ("would remove", "would be removed");

/// Fails if any line has.
pub(super) async fn show(
    context: &Context,
    mut results: impl Stream<Item = Result<LineResult, ClientError>> + Unpin,
    (verb, outcome): Words,
) -> Result<(), Failure> {
    let (mut done, mut failed) = (0, 0);
    while let Some(result) = results.try_next().await? {
        match result.cid {
            _ if context.encoding == Encoding::Json => print!("{}", json(&result)),
            Some(cid) if result.error.is_empty() => println!("{verb} {cid}"),
            _ => eprintln!("line {}: {}", result.line, harmless(&result.error)),
        }
        *if result.error.is_empty() { &mut done } else { &mut failed } += 1;
    }
    eprintln!("{} {outcome}, {} failed", human::count(done, "pin"), human::count(failed, "line"));
    if failed == 0 { Ok(()) } else { Err(Failure::Shown(1)) }
}

pub(super) fn show_failed(context: &Context, cid: Cid, error: &impl ToString) {
    match context.encoding {
        Encoding::Json => print!("{}", json(&serde_json::json!({"cid": cid, "error": error.to_string()}))),
        _ => eprintln!("{cid}: {}", harmless(&error.to_string())),
    }
}

pub(super) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    read_input(file).map_err(|error| format!("{}: {error}", file.display())).doing("reading the list")
}

/// Reads a file, or for `-` standard input.
pub(super) fn read_input(file: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if file == Path::new("-") { std::io::stdin().read_to_end(&mut bytes).map(|_| bytes) } else { std::fs::read(file) }
}
