//! `deny`: lists and changes the denylist of the cluster, and purges content.

use super::Context;
use crate::cli::{Deny, Encoding, Entries};
use crate::failure::Failure;
use crate::format::{Show, settings};
use cluster_types::denylist::Denylist;
use cluster_types::{Cid, peer_id};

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
    match &command {
        Deny::Add(entries) => {
            entries.rules.iter().filter_map(|rule| note_on(rule)).for_each(|note| eprintln!("{note}"))
        }
        Deny::Rm(entries) => {
            for entry in report.list.including(&list_of(entries)) {
                eprintln!("warning: the entry {entry:?} says the same, among other things, and stays");
            }
        }
        _ => report.downloading.iter().for_each(|peer| eprintln!("warning: peer {peer} lacks a subscribed list")),
    }
    eprint!("{}", settings::warnings(&report.unapplied));
    Ok(())
}

/// A double hash and an IPNS name can look like the CID of content.
fn note_on(rule: &str) -> Option<String> {
    let rule = rule.split_whitespace().next()?;
    let (kind, rest) = match rule.strip_prefix("//") {
        Some(hash) => ("a double hash", hash),
        None => ("an IPNS name", rule.strip_prefix("/ipns/")?),
    };
    let cid = rest.split('/').next()?.parse::<Cid>().ok().filter(|cid| cid.codec() != peer_id::LIBP2P_KEY)?;
    Some(format!("note: {cid} was read as {kind}: if it is the CID of content, add /ipfs/{cid} instead"))
}

fn list_of(entries: &Entries) -> Denylist {
    let mut list = Denylist::default();
    [list.rules, list.subscriptions] =
        [&entries.rules, &entries.subscribe].map(|all| all.iter().map(|entry| entry.trim().to_owned()).collect());
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_only_looks_like_one_for_a_cid_gets_a_note() {
        let cid = "QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR";
        let rules = [format!("//{cid}"), format!("/ipns/{cid}/a"), format!("/ipfs/{cid}"), "/ipns/example.org".into()];

        assert_eq!(rules.map(|rule| note_on(&rule).is_some()), [true, true, false, false]);
    }
}
