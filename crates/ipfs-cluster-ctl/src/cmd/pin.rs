//! `pin`: chooses the command, and has add, update and ls.

use super::options::{self, BadAllocations, expiry, name_path, path};
use super::pin_names::Named;
use super::wait::{Goal, finish};
use super::{Context, bulk, pin_import, pin_set, search, show_all, trash, unpin};
use crate::cli::{Encoding, Pin, PinAdd, PinLs, PinUpdate};
use crate::failure::{Doing, Failure};
use crate::format::Show;
use cluster_cli::terminal;
use cluster_types::follow::{Followed, followed_path};
use cluster_types::pin::PinTypeFilter;
use cluster_types::pin_change::Traits;
use cluster_types::{Cid, NameFilter, PinMode, PinOptions};
use futures::TryStreamExt;

pub(super) async fn run(context: &Context, command: Pin, named: &Named) -> Result<(), Failure> {
    match command {
        Pin::Add(args) => add(context, args).await,
        Pin::Rm(args) => unpin::run(context, args, named).await,
        Pin::Set(args) => pin_set::run(context, args, named).await,
        Pin::Trash(args) => trash::list(context, args).await,
        Pin::Restore(args) => trash::restore(context, args).await,
        Pin::Import(args) => pin_import::run(context, args).await,
        Pin::Update(args) => update(context, args, named).await,
        Pin::Ls(args) => list(context, args).await,
    }
}

async fn add(context: &Context, mut args: PinAdd) -> Result<(), Failure> {
    options::resolve_names(&context.client, &mut args.options).await?;
    args.options.set_replication(args.replication);
    let mut options = options::options(&args.options, BadAllocations::Refuse)?;
    // As in the reference: an unknown mode means the whole DAG.
    options.mode = if args.mode == "direct" { PinMode::Direct } else { PinMode::Recursive };
    if let Some(file) = &args.file {
        let list = bulk::read(file)?;
        let results = match args.extend {
            true => context.client.extend_pins(list, &options).await?,
            false => context.client.pin_list(list, &options).await?,
        };
        return bulk::show(context, results, bulk::ADDED).await;
    }
    let mut path = if args.follow { name_path(&args.path)? } else { path(&args.path)? };
    if args.follow {
        path = followed_path(&path).ok_or("only names can be followed: use /ipns/<name>").doing("reading --follow")?;
        if !can_follow(context).await {
            return Err(cannot_follow("following the name"));
        }
        Followed { keep: args.keep.unwrap_or(1), ..Followed::default() }.set(&mut options, &path);
    }
    let pin = context.client.pin_path(&path, &options).await?;
    finish(context, &pin, &args.wait, Goal::Pinned).await
}

async fn update(context: &Context, args: PinUpdate, named: &Named) -> Result<(), Failure> {
    let from: Cid = args.from.parse().doing("parsing from Cid")?;
    let to = path(&args.to)?;
    let mut options = PinOptions { pin_update: Some(from), name: args.name, ..PinOptions::default() };
    if let Some(text) = &args.expire_in {
        options.expire_at = expiry(text)?;
    }
    let pin = match named.get(&from) {
        Some(name) => context.client.update_found(&to, &options, &Traits::named(name)).await?,
        None => context.client.pin_path(&to, &options).await?,
    };
    finish(context, &pin, &args.wait, Goal::Pinned).await
}

async fn list(context: &Context, args: PinLs) -> Result<(), Failure> {
    if let Some(path) = args.cid.as_deref().and_then(|text| followed_path(&path(text).ok()?)) {
        let versions = versions(context, &path).await?;
        return show_all(futures::stream::iter(versions.into_iter().map(Ok)), context.encoding).await;
    }
    if let Some(text) = args.cid {
        let cid: Cid = text.parse().doing("parsing cid")?;
        context.client.allocation(&cid).await?.show(context.encoding);
        return Ok(());
    }
    // As in the reference: unknown names are ignored, and if none remains, everything is listed.
    let known = args.filter.split(',').filter(|name| PinTypeFilter::parse(name).is_ok());
    let filter = known.collect::<Vec<_>>().join(",");
    let mut parameters = search::parameters(context, &args.search).await?;
    search::refuse_empty("status", args.status.as_deref())?;
    parameters.extend(args.status.map(|status| ("status".to_owned(), status)));
    // Scripts get the lines of the reference.
    let is_table = context.encoding == Encoding::Auto && terminal::columns().is_some();
    // A search by name alone also works with peers that cannot search.
    if args.search.count || parameters.iter().any(|(name, _)| name != "name" && name != "match") {
        parameters.push(("filter".into(), filter));
        if args.search.count {
            return search::count(context, &parameters).await;
        }
        return match is_table || args.search.sort.as_deref() == Some("size") {
            true => search::show(context, context.client.search_sized(&parameters).await?).await,
            false => search::show(context, context.client.search(&parameters).await?).await,
        };
    }
    let how = args.search.how.unwrap_or_else(|| "exact".into());
    let names =
        args.search.name.as_ref().map(|name| NameFilter::new(name, &how)).transpose().doing("reading --match")?;
    // A peer of the reference sends all pins.
    let has_name = |name: &str| std::future::ready(names.as_ref().is_none_or(|names| names.matches(name)));
    if is_table {
        let name = args.search.name.as_deref().map(|name| (name, &*how));
        let pins = context.client.allocations_sized(&filter, name).await?;
        return show_all(pins.try_filter(|it| has_name(&it.pin.options.name)), context.encoding).await;
    }
    let pins = match &args.search.name {
        Some(name) => context.client.allocations_named(&filter, name, &how).await?,
        None => context.client.allocations(&filter).await?,
    };
    show_all(pins.try_filter(|pin| has_name(&pin.options.name)), context.encoding).await
}

/// The reference takes the entry of a followed name for ordinary metadata. It lacks the route that this asks for.
pub(super) async fn can_follow(context: &Context) -> bool {
    !context.client.state_info().await.is_err_and(|error| matches!(error.code(), 404 | 405))
}

pub(super) fn cannot_follow(doing: &'static str) -> Failure {
    Failure::local(doing, "this host does not support followed names: upgrade the peer, or use another one")
}

/// The versions of a followed name, the latest first.
pub(super) async fn versions(context: &Context, path: &str) -> Result<Vec<cluster_types::Pin>, Failure> {
    let version = |pin: &cluster_types::Pin| Followed::of(&pin.options, path).map(|followed| followed.version);
    let all = context.client.allocations("").await?;
    let mut versions: Vec<_> = all.try_filter(|pin| std::future::ready(version(pin).is_some())).try_collect().await?;
    versions.sort_by_key(|pin| std::cmp::Reverse(version(pin)));
    Ok(versions)
}
