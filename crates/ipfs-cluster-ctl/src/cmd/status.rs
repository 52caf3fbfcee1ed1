//! The commands `status` and `recover`.

use super::{Context, search, show_all};
use crate::cli::{Recover, Status};
use crate::failure::{Doing, Failure};
use crate::format::Show;
use cluster_types::{Cid, TrackerStatus};

/// CIDs in one request. They are part of its headers, for which a peer accepts 8 KiB by default.
const CIDS_AT_ONCE: usize = 64;

pub(super) async fn status(context: &Context, args: Status) -> Result<(), Failure> {
    let cids: Vec<Cid> = args.cids.iter().map(|text| text.parse()).collect::<Result<_, _>>().doing("parsing cid")?;
    if let [cid] = cids.as_slice() {
        context.client.status(cid, args.local).await?.show(context.encoding);
        return Ok(());
    }
    if !args.filter.is_empty() && TrackerStatus::parse_filter(&args.filter) == TrackerStatus::UNDEFINED {
        return Err(Failure::local("parsing filter flag", "invalid filter name"));
    }
    let mut parameters = search::parameters(context, &args.search).await?;
    if args.search.count || !parameters.is_empty() {
        parameters.push(("status".into(), args.filter));
        parameters.extend(args.local.then(|| ("local".into(), "true".into())));
        if args.search.count {
            return search::count(context, &parameters).await;
        }
        return search::show(context, context.client.search_status(&parameters).await?).await;
    }
    if cids.is_empty() {
        return show_all(context.client.status_all(&args.filter, &[], args.local).await?, context.encoding).await;
    }
    for cids in cids.chunks(CIDS_AT_ONCE) {
        show_all(context.client.status_all("", cids, args.local).await?, context.encoding).await?;
    }
    Ok(())
}

pub(super) async fn recover(context: &Context, args: Recover) -> Result<(), Failure> {
    match args.cid {
        Some(text) => {
            let cid: Cid = text.parse().doing("parsing cid")?;
            context.client.recover(&cid, args.local).await?.show(context.encoding);
            Ok(())
        }
        None => show_all(context.client.recover_all(args.local).await?, context.encoding).await,
    }
}
