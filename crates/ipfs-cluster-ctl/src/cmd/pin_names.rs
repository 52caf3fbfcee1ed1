//! Lets commands take the name of a pin in place of its CID.

use crate::cli::{Command, Pin};
use crate::failure::Failure;
use cluster_client::Client;
use cluster_types::follow::{Followed, followed_path};
use cluster_types::{Cid, IpfsPath, StateEntry};
use futures::TryStreamExt;
use std::collections::BTreeMap;

/// The pins that were found by their names. A change must fail if they have other ones by then.
pub(super) type Named = BTreeMap<Cid, String>;

/// Replaces the arguments that are the name of exactly one pin. The command reports any other that is no CID.
pub(super) async fn resolve(client: &Client, command: &mut Command) -> Result<Named, Failure> {
    let typed = match command {
        Command::Cat(source) | Command::Ls(source) => source.path.clone(),
        Command::Get(get) => get.source.path.clone(),
        _ => String::new(),
    };
    let named = replace_names(client, command).await?;
    if !named.is_empty() {
        let changes = matches!(command, Command::Pin(Pin::Rm(_) | Pin::Set(_) | Pin::Update(_)));
        refuse_other_meanings(client, &named, &typed, changes).await?;
    }
    Ok(named)
}

async fn replace_names(client: &Client, command: &mut Command) -> Result<Named, Failure> {
    let mut named = Named::new();
    let texts = match command {
        Command::Cat(source) | Command::Ls(source) => {
            return resolve_path(client, &mut source.path).await;
        }
        Command::Get(get) => {
            get.typed.clone_from(&get.source.path);
            return resolve_path(client, &mut get.source.path).await;
        }
        Command::Status(status) => &mut status.cids[..],
        Command::Pin(Pin::Set(set)) => &mut set.cids[..],
        Command::Verify { cid, .. } => cid.as_mut_slice(),
        Command::Recover(recover) => recover.cid.as_mut_slice(),
        Command::Pin(Pin::Ls(ls)) => ls.cid.as_mut_slice(),
        Command::Explain { cid } => std::slice::from_mut(cid),
        Command::Pin(Pin::Rm(rm)) => std::slice::from_mut(&mut rm.path),
        Command::Pin(Pin::Update(update)) => std::slice::from_mut(&mut update.from),
        _ => &mut [],
    };
    for text in texts {
        if let Some(cid) = find(client, text).await? {
            named.insert(cid, text.clone());
            *text = cid.to_string();
        }
    }
    Ok(named)
}

/// A search knows only one name of each CID. The user can mean another request, or in a change a followed name. A `typed` path can
/// begin with another name too, because names can have slashes.
async fn refuse_other_meanings(client: &Client, named: &Named, typed: &str, changes: bool) -> Result<(), Failure> {
    let path_of = |name: &String| followed_path(&format!("/ipns/{name}")).filter(|_| changes);
    let names = Vec::from_iter(named.iter().map(|(found, name)| (found, name, path_of(name))));
    let conflict = |request: &cluster_types::Pin| {
        names.iter().find_map(|(found, name, path)| {
            let followed = path.as_ref().filter(|path| Followed::of(&request.options, path).is_some()).cloned();
            let own = &request.options.name;
            let is_namesake = if own == *name { request.cid != **found } else { begins_with(typed, own) };
            let other = followed.or_else(|| is_namesake.then(|| request.cid.to_string()))?;
            Some(format!("{name:?} can mean {found} or {other}: give one of these"))
        })
    };
    let mut entries = client.export().await?;
    while let Some(entry) = entries.try_next().await? {
        let conflict = match &entry {
            StateEntry::Pin(pin) => conflict(pin),
            StateEntry::Requests(requests) => requests.by_owner.values().find_map(conflict),
            _ => None,
        };
        if let Some(reason) = conflict {
            return Err(Failure::local("looking for the pin", reason));
        }
    }
    Ok(())
}

fn begins_with(path: &str, name: &str) -> bool {
    !name.is_empty() && path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A name can have slashes itself, so all of the text comes first.
async fn resolve_path(client: &Client, path: &mut String) -> Result<Named, Failure> {
    if let Some(cid) = find(client, path).await? {
        return Ok([(cid, std::mem::replace(path, cid.to_string()))].into());
    }
    let Some((name, below)) = path.split_once('/').filter(|_| !path.contains("://")) else { return Ok(Named::new()) };
    let Some(cid) = find(client, name).await? else { return Ok(Named::new()) };
    let named = [(cid, name.to_owned())].into();
    *path = format!("{cid}/{below}");
    Ok(named)
}

async fn find(client: &Client, name: &str) -> Result<Option<Cid>, Failure> {
    // Any tenant can give a pin the name of another one's CID or path.
    if name.trim().is_empty()
        || name.starts_with('/')
        || name.contains("://")
        || IpfsPath::parse_lenient(name.trim()).is_ok()
    {
        return Ok(None);
    }
    let search = [("name", name), ("match", "exact"), ("limit", "2")].map(|(key, value)| (key.into(), value.into()));
    // A peer of the reference cannot search, and its client reports an invalid CID also without a peer.
    let Ok(page) = client.search(&search).await else { return Ok(None) };
    match page.results.try_collect::<Vec<_>>().await?.as_slice() {
        [] => Ok(None),
        [pin] => Ok((pin.options.name == name).then_some(pin.cid)),
        _ => {
            let reason =
                format!("several pins have the name {name:?}: give one of the CIDs that `pin ls --name` shows");
            Err(Failure::local("looking for the pin", reason))
        }
    }
}
