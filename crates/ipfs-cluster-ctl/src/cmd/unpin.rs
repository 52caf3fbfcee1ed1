//! `pin rm`, with its dry run and its question before a large removal.

use super::options::path;
use super::pin_names::Named;
use super::wait::{Goal, finish};
use super::{Context, PROGRAM, bulk, dry_run, pin};
use crate::cli::PinRm;
use crate::failure::{Doing, Failure};
use cluster_cli::terminal::{Prompt, harmless};
use cluster_client::{Client, ClientError};
use cluster_types::bulk::LineResult;
use cluster_types::follow::{Followed, followed_path};
use cluster_types::pin_change::Traits;
use cluster_types::{Cid, Timestamp};
use futures::{TryStreamExt, stream};
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Instant;

/// On a terminal, removing more pins needs a confirmation.
const UNCONFIRMED_MAX: usize = 10;

pub(super) async fn run(context: &Context, args: PinRm, named: &Named) -> Result<(), Failure> {
    if let Some(file) = &args.file {
        return remove_list(context, bulk::read(file)?, &args).await;
    }
    let path = path(&args.path)?;
    // Such a host would remove the version to which any name leads with all its requests, and the followed name would stay.
    if followed_path(&path).is_some() && !pin::can_follow(context).await && has_followed_names(context).await? {
        return Err(pin::cannot_follow("unpinning the name"));
    }
    if args.dry_run {
        return dry_run(context, &path).await;
    }
    let pin = match named.first_key_value() {
        Some((cid, name)) => context.client.unpin_found(cid, &Traits::named(name)).await?,
        None => context.client.unpin_path(&path).await?,
    };
    if let Some(path) = followed_path(&path).filter(|path| Followed::of(&pin.options, path).is_some()) {
        eprintln!(
            "Stopped following {path}. Its versions are unpinned, except those that a user or another name has pinned too."
        );
        if context.client.allocation(&pin.cid).await.is_ok() {
            return Ok(());
        }
        eprintln!("The latest version was:");
    }
    finish(context, &pin, &args.wait, Goal::Unpinned).await
}

async fn has_followed_names(context: &Context) -> Result<bool, ClientError> {
    let pins = context.client.allocations("").await?;
    pins.try_any(async |pin| Followed::all(&pin.options).next().is_some()).await
}

async fn dry_run(context: &Context, path: &str) -> Result<(), Failure> {
    let (client, doing) = (&context.client, "in the dry run");
    let cids: Vec<Cid> = if let Some(name) = followed_path(path) {
        let versions = pin::versions(context, &name).await?;
        versions
            .first()
            .ok_or("the name is not followed, and a dry run cannot resolve it: give its CID")
            .doing(doing)?;
        versions.iter().map(|pin| pin.cid).collect()
    } else if let Some(cid) = path
        .trim_end_matches('/')
        .splitn(3, '/')
        .last()
        .and_then(|rest| rest.parse().ok().filter(|_| !rest.contains('/')))
    {
        vec![cid]
    } else {
        let list = serde_json::json!({ "cid": path }).to_string().into();
        return bulk::show(context, client.unpin_list_dry_run(list).await?, bulk::WOULD_REMOVE).await;
    };
    for cid in &cids {
        dry_run::or_read(client, cid, client.check_unpin(cid).await).await?;
    }
    if let Some(name) = followed_path(path) {
        eprintln!("This would stop following {name}. Versions that a user or another name has pinned too would stay.");
    }
    let results = cids.into_iter().map(|cid| Ok(LineResult { line: 1, cid: Some(cid), error: String::new() }));
    bulk::show(context, stream::iter(results), bulk::WOULD_REMOVE).await
}

async fn remove_list(context: &Context, list: Vec<u8>, args: &PinRm) -> Result<(), Failure> {
    let client = &context.client;
    if args.dry_run {
        return bulk::show(context, client.unpin_list_dry_run(list).await?, bulk::WOULD_REMOVE).await;
    }
    if let Some(prompt) = Prompt::open().filter(|_| !args.yes)
        && let Some(question) = question(client, &list).await?
        && !prompt.confirm(&question).doing("reading the answer")?
    {
        eprintln!("Nothing was removed.");
        return Err(Failure::Shown(1));
    }
    let (begun, mut last) = (Instant::now(), None);
    let results = client.unpin_list(list).await?.inspect_ok(|result| last = removed(result).or(last));
    let shown = bulk::show(context, results, bulk::REMOVED).await;
    if let Some(last) = last.filter(|_| std::io::stderr().is_terminal())
        && let Some(command) = undo_command(client, last, begun).await
    {
        eprintln!("To undo this: {}", harmless(&command));
    }
    shown
}

fn removed(result: &LineResult) -> Option<Cid> {
    result.cid.filter(|_| result.error.is_empty())
}

/// `None` for a small removal.
async fn question(client: &Client, list: &[u8]) -> Result<Option<String>, ClientError> {
    let (bound, pins) = match client.unpin_list_dry_run(list.to_vec()).await {
        Err(ClientError::Unsupported(_)) => {
            ("up to ", list.split(|byte| b"\r\n".contains(byte)).filter(|line| !line.trim_ascii().is_empty()).count())
        }
        results => {
            let cids = results?.try_filter_map(async |result| Ok(removed(&result)));
            ("", cids.try_collect::<BTreeSet<_>>().await?.len())
        }
    };
    Ok((pins > UNCONFIRMED_MAX).then(|| format!("Remove {bound}{pins} pins?")))
}

/// `None` if the peer has no trash. The time comes from the peer's clock, which can differ from ours.
async fn undo_command(client: &Client, last: Cid, begun: Instant) -> Option<String> {
    let of_last = ("cid".to_owned(), last.to_string());
    // Each list first records all removals. One without entries waits for no other member, which would count as elapsed.
    client.trash(&[of_last.clone(), ("until".into(), "1970-01-02".into())]).await.ok()?.try_next().await.ok()?;
    let elapsed_nanos = i64::try_from(begun.elapsed().as_nanos()).ok()?;
    let entry = client.trash(&[of_last]).await.ok()?.try_next().await.ok()??;
    let since = Timestamp::from_unix_nanos(entry.removed_at.unix_nanos().saturating_sub(elapsed_nanos));
    let owner = client.owner().map(|name| format!(" --owner {name}")).unwrap_or_default();
    let user = if entry.by.user.is_empty() { String::new() } else { format!(" --user {:?}", entry.by.user) };
    Some(format!("{PROGRAM}{owner} pin restore{user} --since {since}"))
}
