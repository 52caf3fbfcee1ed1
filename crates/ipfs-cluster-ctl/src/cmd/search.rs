//! What `pin ls` and `status` share when they search.

use super::{Context, options, peers, show_all};
use crate::cli::{Search, size_bytes};
use crate::failure::Failure;
use crate::format::Show;
use cluster_client::Page;

/// The flags that are given, as parameters of the API.
pub(super) async fn parameters(context: &Context, args: &Search) -> Result<Vec<(String, String)>, Failure> {
    // The peer names what is wrong with any other text.
    let in_bytes = |text: &String| match text.contains(char::is_alphabetic) {
        true => size_bytes(text).map_or_else(|| text.clone(), |bytes| bytes.to_string()),
        false => text.clone(),
    };
    let [size_min, size_max] = [&args.size_min, &args.size_max].map(|size| size.as_ref().map(in_bytes));
    let flags = [
        ("name", &args.name),
        ("match", &args.how),
        ("created-after", &args.created_after),
        ("created-before", &args.created_before),
        ("expires-after", &args.expires_after),
        ("expires-before", &args.expires_before),
        ("size-min", &size_min),
        ("size-max", &size_max),
        ("sort", &args.sort),
        ("limit", &args.limit),
        ("cursor", &args.cursor),
    ];
    for (name, value) in flags.iter().filter(|(name, _)| !matches!(*name, "match" | "sort" | "limit" | "cursor")) {
        refuse_empty(name, value.as_deref())?;
    }
    let mut pairs: Vec<_> =
        flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect();
    pairs.extend(
        options::metadata(&args.metadata)?.into_iter().flatten().map(|(key, value)| (format!("meta-{key}"), value)),
    );
    if let Some(peer) = &args.peer {
        pairs.push(("peer".into(), peers::find(&context.client, peer).await?.to_string()));
    }
    Ok(pairs)
}

/// An empty variable in a script must not select every pin.
pub(super) fn refuse_empty(flag: &str, value: Option<&str>) -> Result<(), Failure> {
    match value {
        Some("") => Err(Failure::local(
            "reading the search",
            format!("the condition {flag} is empty: give a value, or leave the flag out"),
        )),
        _ => Ok(()),
    }
}

pub(super) async fn count(context: &Context, parameters: &[(String, String)]) -> Result<(), Failure> {
    println!("{}", context.client.count(parameters).await?);
    Ok(())
}

pub(super) async fn show<T: Show>(context: &Context, page: Page<T>) -> Result<(), Failure> {
    show_all(page.results, context.encoding).await?;
    if let Some(cursor) = page.next_cursor {
        eprintln!("For the next page, add: --cursor {cursor}");
    }
    Ok(())
}
