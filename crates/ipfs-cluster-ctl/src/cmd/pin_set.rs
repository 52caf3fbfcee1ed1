//! `pin set`: changes some options of the named pins, or of the results of a search.

use super::pin_names::Named;
use super::{Context, bulk, dry_run, options, search};
use crate::cli::{Encoding, PinSet, Search, Where};
use crate::failure::{Doing, Failure};
use crate::format::{human, json};
use cluster_cli::terminal::harmless;
use cluster_client::{Client, ClientError};
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::{Cid, GoDuration, Pin, Timestamp};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Concurrent changes share a sync at the peer.
const CHANGES_AT_ONCE: usize = 16;

const DOING: &str = "reading the change";

const UPDATED_MEANWHILE: &str = "this pin was made from another one during the command, and lacks the change: check it, \
                                 and repeat the command";

type Parameters = Vec<(String, String)>;

struct Chosen {
    cids: BTreeMap<Cid, Option<Traits>>,
    /// What has found them.
    searches: Vec<Parameters>,
    /// Why a search can have missed pins. The others are changed all the same.
    behind: Option<String>,
}

pub(super) async fn run(context: &Context, args: PinSet, named: &Named) -> Result<(), Failure> {
    let (client, change) = (&context.client, change(&args)?);
    let Chosen { cids, searches, mut behind } = match args.cids.is_empty() {
        true => find(context, *args.conditions, args.all).await?,
        false => given(&args.cids, named)?,
    };
    if cids.is_empty() {
        check_owner(client).await?;
    }
    let apply = async |(cid, expected)| {
        let mut change = change.clone();
        change.expected = expected;
        match args.dry_run {
            true => (cid, dry_run::or_read(client, &cid, client.check_pin_set(&cid, &change).await).await),
            false => (cid, client.pin_set(&cid, &change).await),
        }
    };
    let mut results = stream::iter(cids).map(apply).buffered(CHANGES_AT_ONCE);
    let (verb, outcome) = if args.dry_run { ("would change", "would be changed") } else { ("changed", "changed") };
    let (mut done, mut failed) = (0, 0);
    let mut changed = BTreeSet::new();
    while let Some((cid, result)) = results.next().await {
        changed.extend(result.as_ref().ok().and_then(as_successor));
        *if result.is_ok() { &mut done } else { &mut failed } += 1;
        match result {
            Ok(pin) if context.encoding == Encoding::Json => print!("{}", json(&pin)),
            Ok(pin) => println!("{verb} {cid} {}", harmless(&pin.options.name)),
            Err(ClientError::Api { code: 400 | 404 | 500, message }) => bulk::show_failed(context, cid, &message),
            // The other pins would fail too.
            Err(error) => return Err(error.into()),
        }
    }
    // An update can have copied the options of a chosen pin before they were changed. Its client can also have chosen
    // its options after that, so it is not changed.
    let must_search = !args.dry_run && failed == 0;
    for parameters in searches.iter().filter(|_| must_search) {
        let (mut pins, reason) = search_current(client, parameters).await?;
        behind = behind.or(reason.filter(|_| args.cids.is_empty()));
        while let Some(pin) = pins.try_next().await? {
            if as_successor(&pin).is_some_and(|it| !changed.contains(&it)) && lacks(&pin, &change) {
                bulk::show_failed(context, pin.cid, &UPDATED_MEANWHILE);
                failed += 1;
            }
        }
    }
    eprintln!("{} {outcome}, {failed} failed", human::count(done, "pin"));
    if let Some(reason) = behind {
        return Err(Failure::local("finding all pins that match", reason));
    }
    if failed == 0 { Ok(()) } else { Err(Failure::Shown(1)) }
}

/// What identifies a pin that an update or a replacement has made.
fn as_successor(pin: &Pin) -> Option<(Cid, i64)> {
    pin.options.pin_update.map(|_| (pin.cid, pin.timestamp.unix_secs()))
}

fn lacks(pin: &Pin, change: &PinChange) -> bool {
    let mut changed = pin.clone();
    change.apply_labels(&mut changed.options);
    change.apply_terms(&mut changed.options);
    changed.to_proto() != pin.to_proto()
}

fn given(texts: &[String], named: &Named) -> Result<Chosen, Failure> {
    let with_name = |cid| (cid, named.get(&cid).map(|name| Traits::named(name)));
    let cids = texts.iter().map(|text| text.parse().map(with_name)).collect::<Result<_, _>>().doing("parsing CID")?;
    let by_name = |name: &String| vec![("name".into(), name.clone()), ("match".into(), "exact".into())];
    Ok(Chosen { cids, searches: named.values().map(by_name).collect(), behind: None })
}

/// A renewal for a mistyped owner must not pass for done. Only admins can list the tenants.
async fn check_owner(client: &Client) -> Result<(), Failure> {
    let Some(owner) = client.owner() else { return Ok(()) };
    if client.usage().await?.iter().any(|usage| usage.pins > 0) {
        return Ok(());
    }
    let advice = match client.for_owner(None).users().await {
        Ok(users) if users.iter().any(|user| user.name == owner && user.rights.tenant) => {
            eprintln!("warning: {owner:?} has no pins as a tenant");
            return Ok(());
        }
        Ok(_) => "is no tenant: see `user ls`",
        Err(_) => "has no pins, or is no tenant: check the name",
    };
    Err(Failure::local("choosing the pins", format!("{owner:?} {advice}, or remove --owner")))
}

fn change(args: &PinSet) -> Result<PinChange, Failure> {
    let mut change = PinChange::default();
    change.name.clone_from(&args.new_name);
    change.replication_min = args.replication.or(args.replication_min);
    change.replication_max = args.replication.or(args.replication_max);
    change.expire_at = args.expire_in.as_deref().map(expiry).transpose()?;
    change.metadata.extend(args.unset_metadata.iter().map(|key| (key.clone(), None)));
    for (key, value) in options::metadata(&args.set_metadata)?.unwrap_or_default() {
        if change.metadata.insert(key.clone(), Some(value)).is_some() {
            return Err(Failure::local(DOING, format!("the key {key:?} is both set and unset: remove one flag")));
        }
    }
    if change.metadata.contains_key("") {
        return Err(Failure::local(DOING, "a key of the metadata is empty: give its name"));
    }
    let nothing = "nothing to change: give --name, --replication, --expire-in, --metadata or --unset-metadata";
    Some(change).filter(|change| *change != PinChange::default()).ok_or(nothing).doing(DOING)
}

fn expiry(text: &str) -> Result<Timestamp, Failure> {
    match text.parse() {
        Ok(GoDuration(1..)) => options::expiry(text),
        _ if text == "never" => Ok(Timestamp::ZERO),
        _ => Err(Failure::local(DOING, "invalid --expire-in: use a positive duration such as 48h, or `never`")),
    }
}

/// The search ends before the first change, which could move a pin within its results. Each pin comes with what it
/// was chosen by, so that the peer refuses the change if it is another pin by then.
async fn find(context: &Context, conditions: Where, is_all: bool) -> Result<Chosen, Failure> {
    let flags = Search {
        name: conditions.name,
        how: conditions.how,
        metadata: conditions.metadata,
        peer: conditions.peer,
        created_after: conditions.created_after,
        created_before: conditions.created_before,
        expires_after: conditions.expires_after,
        expires_before: conditions.expires_before,
        size_min: conditions.size_min,
        size_max: conditions.size_max,
        ..Search::default()
    };
    let mut parameters = search::parameters(context, &flags).await?;
    search::refuse_empty("status", conditions.status.as_deref())?;
    parameters.extend(conditions.status.map(|status| ("status".into(), status)));
    if parameters.is_empty() && !is_all {
        return Err(Failure::local("choosing the pins", "give CIDs, a search such as --where-name NAME, or --all"));
    }
    let is_chosen = !parameters.is_empty();
    // Shards change with their root. Without a limit, there is one page.
    parameters.push(("filter".into(), "pin,meta-pin".into()));
    let (pins, behind) = search_current(&context.client, &parameters).await?;
    let cids = pins.map_ok(|pin| (pin.cid, is_chosen.then(|| Traits::of(&pin)))).try_collect().await?;
    Ok(Chosen { cids, searches: vec![parameters], behind })
}

/// Also returns why the peer can have missed changes.
async fn search_current(
    client: &Client,
    parameters: &[(String, String)],
) -> Result<(BoxStream<'static, Result<Pin, ClientError>>, Option<String>), Failure> {
    Ok(match client.search_current(parameters).await {
        Err(ClientError::Api { code: 500.., message } | ClientError::Unsupported(message)) => {
            (client.search(parameters).await?.results, Some(message))
        }
        page => (page?.results, None),
    })
}
