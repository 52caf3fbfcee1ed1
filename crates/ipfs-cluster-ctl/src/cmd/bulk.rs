//! `pin add --file` and `pin rm --file`.

use super::Context;
use crate::cli::Encoding;
use crate::failure::{Doing, Failure};
use crate::format::{human, json};
use cluster_cli::terminal::harmless;
use cluster_types::PinOptions;
use futures::TryStreamExt;
use std::io::Read;
use std::path::Path;

/// Pins the list with these options, or without any unpins it. Fails if any line does.
pub(super) async fn run(context: &Context, file: &Path, options: Option<&PinOptions>) -> Result<(), Failure> {
    let list = read(file).map_err(|error| format!("{}: {error}", file.display())).doing("reading the list")?;
    let (mut results, verb) = match options {
        Some(options) => (context.client.pin_list(list, options).await?, "added"),
        None => (context.client.unpin_list(list).await?, "removed"),
    };
    let (mut done, mut failed) = (0, 0);
    while let Some(result) = results.try_next().await? {
        match result.cid {
            _ if context.encoding == Encoding::Json => print!("{}", json(&result)),
            Some(cid) if result.error.is_empty() => println!("{verb} {cid}"),
            _ => eprintln!("line {}: {}", result.line, harmless(&result.error)),
        }
        *if result.error.is_empty() { &mut done } else { &mut failed } += 1;
    }
    eprintln!("{} {verb}, {} failed", human::count(done, "pin"), human::count(failed, "line"));
    if failed == 0 { Ok(()) } else { Err(Failure::Shown(1)) }
}

fn read(file: &Path) -> std::io::Result<Vec<u8>> {
    if file != Path::new("-") {
        return std::fs::read(file);
    }
    let mut list = Vec::new();
    std::io::stdin().read_to_end(&mut list).map(|_| list)
}
