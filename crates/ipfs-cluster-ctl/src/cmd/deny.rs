//! `deny`: lists and changes the denylist of the cluster.

use super::Context;
use crate::cli::{Deny, Encoding, Entries};
use crate::failure::Failure;
use crate::format::{Show, settings};
use cluster_types::denylist::Denylist;

pub(super) async fn run(Context { client, encoding, .. }: &Context, command: Deny) -> Result<(), Failure> {
    let report = match &command {
        Deny::Ls => client.denylist().await?,
        Deny::Add(entries) => client.denylist_add(&list_of(entries)).await?,
        Deny::Rm(entries) => client.denylist_remove(&list_of(entries)).await?,
    };
    if matches!(command, Deny::Ls) || *encoding == Encoding::Json {
        report.show(*encoding);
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
