//! `add`: adds content from files, directories and standard input.

use super::Context;
use super::options::{self, BadAllocations};
use super::wait::{Goal, Limit, wait};
use crate::cli::{Add, Encoding};
use crate::failure::Failure;
use crate::format::{Progress, Show};
use cluster_client::upload::{Take, entries_of, entry_of_url};
use cluster_client::{Client, Entry, EntryKind, Upload};
use cluster_types::StateEntry;
use cluster_types::copies::{self, CopyState};
use cluster_types::{AddFormat, AddLayout, AddParams, Added, Cid, PinInfoShort, PinType};
use futures::StreamExt;
use std::collections::{HashSet, VecDeque};
use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;

/// The number of lines after the root's line in a sharded add: the last shard, and the list of shards.
const AFTER_SHARDED: usize = 2;

pub(super) async fn run(context: &Context, mut args: Add) -> Result<(), Failure> {
    super::options::resolve_names(&context.client, &mut args.options).await?;
    args.options.set_replication(args.replication);
    let (mut params, entries) = (params(&args)?, entries(&args)?);
    // Scripts get pins without a name, as from the reference: a name shifts the words of the lines that they read.
    let is_person =
        context.encoding == Encoding::Auto && !args.quiet && !args.quieter && std::io::stdout().is_terminal();
    if is_person && !args.has_name && args.paths.len() == 1 {
        params.pin.name = entries.first().map(|entry| entry.name.clone()).unwrap_or_default();
    }
    let upload = Upload::new(entries);
    let wanted = context.encoding != Encoding::Json && !args.quiet && !args.quieter;
    // Standard input, pipes and URLs have no known size.
    let has_size = args
        .paths
        .iter()
        .all(|path| path != "-" && std::fs::metadata(path).is_ok_and(|entry| entry.is_file() || entry.is_dir()));
    let progress = if wanted && !has_size { Progress::without_end() } else { Progress::new(upload.size(), wanted) };
    let sent = progress.clone();
    let upload = upload.on_sent(Arc::new(move |bytes| sent.advance(bytes)));
    let last = receive(context, &args, upload, &params, &progress).await;
    progress.done();
    match last? {
        Some(last) if args.wait && !args.no_pin => wait_for(&context.client, context, &args, &last).await,
        _ => Ok(()),
    }
}

/// Shows the added entries as they arrive. Returns the root, which is the last of them.
async fn receive(
    context: &Context,
    args: &Add,
    upload: Upload,
    params: &AddParams,
    progress: &Progress,
) -> Result<Option<Added>, Failure> {
    let mut items = context.client.add(upload, params).await?;
    let after_root = if args.shard { AFTER_SHARDED } else { 0 };
    let (mut kept, mut latest, mut failed) = (Vec::new(), VecDeque::new(), None);
    while let Some(item) = items.next().await {
        match item {
            Ok(added) => {
                if !args.quieter && !args.no_stream {
                    progress.aside(|| show(context.encoding, args.quiet, &added));
                } else if !args.quieter {
                    kept.push(added.clone());
                }
                latest.push_back(added);
                latest.drain(..latest.len().saturating_sub(after_root + 1));
            }
            Err(error) => failed = Some(error),
        }
    }
    progress.done();
    // After a failure, the last entry is no root, or is not pinned.
    let last = latest.pop_front().filter(|_| failed.is_none());
    if args.no_stream {
        if args.quieter {
            kept.extend(last.clone());
        }
        show_kept(context.encoding, args, kept);
    } else if let (true, Some(added)) = (args.quieter, &last) {
        show(context.encoding, true, added);
    }
    failed.map_or(Ok(last), |error| Err(error.into()))
}

fn show(encoding: Encoding, quiet: bool, added: &Added) {
    match added.cid {
        Some(cid) if quiet && encoding != Encoding::Json => println!("{cid}"),
        _ => added.show(encoding),
    }
}

fn show_kept(encoding: Encoding, args: &Add, kept: Vec<Added>) {
    match encoding {
        Encoding::Json if kept.is_empty() => {} // An error follows, and should be the only output.
        Encoding::Json => kept.show(encoding),
        _ => kept.iter().for_each(|added| show(encoding, args.quiet || args.quieter, added)),
    }
}

async fn wait_for(client: &Client, context: &Context, args: &Add, last: &Added) -> Result<(), Failure> {
    let Some(cid) = last.cid else { return Ok(()) };
    let pin = match client.requests(&cid).await {
        Ok(StateEntry::Pin(pin)) => Some(pin),
        Ok(StateEntry::Requests(requests)) => requests.merged(),
        _ => None,
    };
    let asked = args.options.replication_min;
    let limit = pin.map_or(Limit::Minimum(asked, copies::needed(asked)), |pin| Limit::of(&pin.options));
    let kind = if args.shard { PinType::Meta } else { PinType::Data };
    let pinned = async || wait(context, cid, kind, Goal::Pinned, limit, args.wait_timeout).await.map(drop);
    // The first attempt can have begun before the upload.
    for _ in 0..2 {
        match pinned().await {
            Err(failure) if !matches!(failure, Failure::Timeout) && await_repair(client, &cid).await => {}
            ended => return ended,
        }
    }
    pinned().await
}

/// An upload heals a damaged copy, but that keeps its error until its repair has ended. Returns whether there was one.
async fn await_repair(client: &Client, cid: &Cid) -> bool {
    let is_damaged = |peer: &PinInfoShort| matches!(CopyState::of(peer.status, &peer.error), CopyState::Damaged(_));
    if !client.status(cid, false).await.is_ok_and(|info| info.peer_map.values().any(is_damaged)) {
        return false;
    }
    // A check waits for one attempt.
    let Ok(checks) = client.verify(Some(cid)).await else { return false };
    checks.count().await;
    true
}

fn entries(args: &Add) -> Result<Vec<Entry>, Failure> {
    let take = Take { recursive: args.recursive, hidden: args.hidden };
    let (mut entries, mut names) = (Vec::new(), HashSet::new());
    for path in &args.paths {
        let begin = entries.len();
        if path == "-" {
            entries.push(Entry { name: String::new(), kind: EntryKind::Stdin });
        } else if path.starts_with("http://") || path.starts_with("https://") {
            entries.push(entry_of_url(path)?);
        } else if args.nocopy {
            return Err(Failure::local("", "nocopy option is only valid for URLs"));
        } else {
            entries.extend(entries_of(Path::new(path), take)?);
        }
        // Several paths are added in one directory, where the second would replace the first.
        let name = entries.get(begin).map(|entry| entry.name.clone()).unwrap_or_default();
        if !name.is_empty() && !names.insert(name.clone()) {
            let text = format!("two of the paths are called {name}: add them separately, or rename one");
            return Err(Failure::local("", text));
        }
    }
    Ok(entries)
}

fn params(args: &Add) -> Result<AddParams, Failure> {
    let wrap = args.wrap_with_directory || args.paths.len() > 1;
    let format = match args.format.as_str() {
        "" | "unixfs" => AddFormat::Unixfs,
        "car" if wrap => {
            let text = "only a single CAR file can be added and wrap-with-directory is not supported";
            return Err(Failure::local("", text));
        }
        "car" => AddFormat::Car,
        _ => return Err(Failure::local("", "format parameter is invalid")),
    };
    let layout = match args.layout.as_str() {
        "" | "balanced" => AddLayout::Balanced,
        "trickle" => AddLayout::Trickle,
        _ => return Err(Failure::local("", "layout parameter is invalid")),
    };
    let cid_version = if args.hash == "sha2-256" { args.cid_version } else { args.cid_version.max(1) };
    let mut pin = options::options(&args.options, BadAllocations::LeaveOut)?;
    pin.shard_size = args.shard_size;
    Ok(AddParams {
        pin,
        local: args.local,
        layout,
        chunker: args.chunker.clone(),
        raw_leaves: Some(args.raw_leaves || cid_version > 0),
        hidden: args.hidden,
        nocopy: args.nocopy,
        shard: args.shard,
        wrap,
        cid_version,
        hash: args.hash.clone(),
        no_pin: args.no_pin,
        format,
        ..AddParams::default()
    })
}
