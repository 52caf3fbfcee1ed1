//! `pin trash` and `pin restore`.

use super::{Context, bulk, show_all};
use crate::cli::{Encoding, Removals, Restore, Trash};
use crate::failure::Failure;
use crate::format::{human, json};
use cluster_cli::terminal::harmless;
use cluster_types::Cid;
use cluster_types::trash::{Remains, Removed, Restored};
use futures::TryStreamExt;
use std::collections::BTreeSet;

pub(super) async fn list(context: &Context, args: Trash) -> Result<(), Failure> {
    let mut parameters = parameters(&args.removals, args.cid);
    parameters.extend(args.limit.map(|limit| ("limit".into(), limit.to_string())));
    show_all(context.client.trash(&parameters).await?, context.encoding).await
}

pub(super) async fn restore(context: &Context, args: Restore) -> Result<(), Failure> {
    let (mut done, mut gone, mut failed) = (0, 0, 0);
    let mut unknown = 0;
    let verb = if args.dry_run { "would be restored" } else { "restored" };
    let summarize = |done, failed: u64| eprintln!("{} {verb}, {failed} failed", human::count(done, "pin"));
    let mut cids = BTreeSet::from_iter(args.cids.is_empty().then_some(None));
    for text in &args.cids {
        cids.insert(Some(find(context, &args.removals, text).await?));
    }
    for cid in cids {
        let mut parameters = parameters(&args.removals, cid);
        parameters.push(("all".into(), args.all.to_string()));
        let mut results = match (context.client.restore(&parameters, args.dry_run).await, cid) {
            (Err(error), Some(cid)) if error.code() == 404 => {
                bulk::show_failed(context, cid, &error);
                failed += 1;
                continue;
            }
            (results, _) => results?,
        };
        while let Some(result) = results.try_next().await.inspect_err(|_| summarize(done, failed))? {
            show(context, &result, args.dry_run);
            *if result.error.is_empty() { &mut done } else { &mut failed } += 1;
            gone += u64::from(result.error.is_empty() && result.content == Remains::Gone);
            unknown += u64::from(result.error.is_empty() && result.content == Remains::Unknown);
        }
    }
    if done + failed == 0 {
        return Err(Failure::local("restoring", "no pin in the trash of this peer matches: see `pin trash`"));
    }
    summarize(done, failed);
    if unknown > 0 {
        let pins = human::count(unknown, "pin");
        eprintln!("The content of {pins} is not confirmed. Keep your own copy until `status` shows `pinned`.");
    }
    if gone > 0 {
        let pins = human::count(gone, "pin");
        eprintln!("The content of {pins} is gone. Add it again, unless the peers can fetch it from the IPFS network.");
    }
    if failed + gone == 0 { Ok(()) } else { Err(Failure::Shown(1)) }
}

/// A text that is a CID never counts as a name.
async fn find(context: &Context, removals: &Removals, text: &str) -> Result<Cid, Failure> {
    if let Ok(cid) = text.parse() {
        return Ok(cid);
    }
    let (mut trash, mut cids) = (context.client.trash(&parameters(removals, None)).await?, BTreeSet::new());
    while let Some(Removed { pin, .. }) = trash.try_next().await? {
        cids.extend((!text.is_empty() && pin.options.name == text).then_some(pin.cid));
    }
    let reason = match (cids.pop_first(), cids.first()) {
        (Some(cid), None) => return Ok(cid),
        (Some(one), Some(other)) => {
            format!("{text:?} can mean {one} or {other}: give one of the CIDs that `pin trash` shows")
        }
        (None, _) => {
            format!("{text:?} is neither a CID nor the name of a pin in the trash of this peer: see `pin trash`")
        }
    };
    Err(Failure::local("looking for the pin", reason))
}

fn parameters(args: &Removals, cid: Option<Cid>) -> Vec<(String, String)> {
    let cid = cid.map(|cid| cid.to_string());
    let flags = [("cid", &cid), ("user", &args.user), ("since", &args.since), ("until", &args.until)];
    flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect()
}

fn show(context: &Context, result: &Restored, is_dry_run: bool) {
    let Restored { cid, name, error, .. } = result;
    let content = match result.content {
        Remains::Stored => format!("stored at {}", human::count(result.peers.len() as u64, "peer")),
        Remains::Unknown => {
            "content not confirmed: a peer does not answer or cannot check it, its blocks are at several peers or only \
             at a follower, or a direct pin has its root"
                .into()
        }
        Remains::Gone => "CONTENT IS GONE".into(),
    };
    let expiry = if result.was_expired { ", past expiry dropped" } else { "" };
    let owner = Some(human::owner(&result.owner)).filter(|owner| !owner.is_empty()).unwrap_or("-");
    let verb = if is_dry_run { "would restore" } else { "restored" };
    match context.encoding {
        Encoding::Json => print!("{}", json(result)),
        _ if !error.is_empty() => bulk::show_failed(context, *cid, error),
        _ => println!("{}", harmless(&format!("{verb} {cid} | {content}{expiry} | owner: {owner} | {name}"))),
    }
}
