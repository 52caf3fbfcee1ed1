//! `deny`: lists and changes the denylist of the cluster, and purges content.

use super::Context;
use crate::cli::{Deny, Encoding, Entries};
use crate::failure::Failure;
use crate::format::{Show, settings};
use cluster_types::denylist::Denylist;

/// The exit code if a peer can still have purged content.
const NOT_GONE: u8 = 3;

pub(super) async fn run(Context { client, encoding, .. }: &Context, command: Deny) -> Result<(), Failure> {
    let report = match &command {
        Deny::Purge { cid } => {
            let results = client.purge(cid).await?;
            results.iter().for_each(|purged| purged.show(*encoding));
            let is_gone = results.iter().all(|purged| purged.kept_blocks == 0 && purged.error.is_empty());
            return if is_gone { Ok(()) } else { Err(Failure::Shown(NOT_GONE)) };
        }
        Deny::Ls => client.denylist().await?,
        Deny::Add(entries) => client.denylist_add(&list_of(entries)).await?,
        Deny::Rm(entries) => client.denylist_remove(&list_of(entries)).await?,
    };
    if matches!(command, Deny::Ls) || *encoding == Encoding::Json {
        report.show(*encoding);
    }
    if matches!(&command, Deny::Add(entries) if !entries.subscribe.is_empty()) {
        eprintln!(
            "note: a list counts once a peer has downloaded it: `ipfs-cluster-ctl health` reports those that have not"
        );
    }
    if let Deny::Rm(entries) = &command {
        for entry in report.list.including(&list_of(entries)) {
            eprintln!("warning: the entry {entry:?} says the same, among other things, and stays");
        }
    }
    eprint!("{}", settings::warnings(&report.unapplied));
    Ok(())
}

fn list_of(entries: &Entries) -> Denylist {
    let mut list = Denylist::default();
    [list.rules, list.subscriptions] =
        [&entries.rules, &entries.subscribe].map(|all| all.iter().map(|entry| entry.trim().to_owned()).collect());
    list
}
