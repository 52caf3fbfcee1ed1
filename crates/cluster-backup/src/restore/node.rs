//! Gives this peer's embedded node the keys and the mutable file system that a backup has of a peer. That is never a part of another
//! restore: a cluster that only tries one must not publish the names of the real one.

use super::pins::send;
use super::reader::Reader;
use crate::catalog::{Catalog, Purpose};
use crate::error::{Error, Result};
use crate::history::{History, Memory};
use crate::job::Job;
use crate::manifest::Stored;
use crate::nodes::{self, Lists, SavedKey};
use cluster_component::component::Adder;
use cluster_component::ipfs_node::IpfsNode;
use cluster_component::rpc::Rpc;
use cluster_types::backup::RestoreOrder;
use cluster_types::{PeerId, Pin};

pub(crate) async fn run(
    job: &Job,
    history: &History<impl Memory>,
    (rpc, node, adder): (&Rpc, &dyn IpfsNode, &dyn Adder),
    order: &RestoreOrder,
    peer: PeerId,
) -> Result<()> {
    let survey = history.survey(&job.bucket).await?;
    let (backup, later) = super::choose(&survey.backups, order)?;
    let mut lists = read_until(job, &survey.backups, later).await?;
    let saved = lists.nodes.remove(&peer);
    if saved.is_none() && lists.damage.is_empty() {
        return Err(no_such_node(backup, peer, &lists));
    }
    job.accept();
    super::report_choice(job, &survey, (backup, later), order).await?;
    lists.report_damage(job).await;
    let saved = saved.ok_or_else(|| no_such_node(backup, peer, &lists))?;
    super::records::note_if_open(job, rpc, backup).await?;
    if let Some(error) = &saved.failure {
        job.object_damaged(
            format!("the peer {peer}"),
            format!("could not give all its keys and files to the backup: {error}"),
        )
        .await;
    } else if job.bucket.key.is_none() {
        job.note("a backup that is not encrypted has no keys of names").await;
    }
    if let Some(since) = saved.silent_since {
        let since = since.trunc_secs();
        job.note(format!(
            "the peer {peer} has answered no backup since {since}: this is what it gave to the one before"
        ))
        .await;
    }
    for key in &saved.keys {
        restore_key(job, node, key, order.is_dry_run).await;
    }
    let catalog = Catalog::load(job, Purpose::Restore(&history.read().await?.all_suspects())).await?;
    for files in &saved.files {
        let pin = nodes::files_pin(peer, files);
        if let Some(error) = restore_files((job, &catalog), (node, adder), history.me, &pin, order.is_dry_run).await? {
            job.pin_failed(&pin, error).await;
        }
    }
    Ok(())
}

/// Says what a restore of everything leaves in the backup.
pub(super) async fn announce(job: &Job, all: &[Stored], later: &[Stored]) -> Result<()> {
    let lists = read_until(job, all, later).await?;
    lists.report_damage(job).await;
    for peer in lists.nodes.keys() {
        let advice = format!("run `backup restore --node {peer}` at the peer that should have them");
        job.note(format!("the keys and files of the peer {peer} are not restored ({advice})")).await;
    }
    Ok(())
}

/// What the backup before the `later` ones has, and what it could not take from earlier ones.
async fn read_until(job: &Job, all: &[Stored], later: &[Stored]) -> Result<Lists> {
    let mut lists = nodes::read_all(job, &all[..all.len() - later.len()]).await?;
    lists.nodes.retain(|_, node| !node.is_empty());
    Ok(lists)
}

fn no_such_node(backup: &Stored, peer: PeerId, lists: &Lists) -> Error {
    let peers = Vec::from_iter(lists.nodes.keys().map(PeerId::to_string)).join(", ");
    let others = if peers.is_empty() { String::new() } else { format!(", only of {peers}") };
    Error::Invalid(format!(
        "the backup {} has neither keys nor a mutable file system of the peer {peer}{others} (choose another backup with --at or --backup)",
        backup.id
    ))
}

async fn restore_key(job: &Job, node: &dyn IpfsNode, key: &SavedKey, is_dry_run: bool) {
    let restored = match key.exported() {
        Some(_) if is_dry_run => return job.note(format!("would restore the key {:?}", key.name)).await,
        Some(exported) => node.restore_key(exported).await.map_err(|error| error.to_string()),
        None => Err("it is invalid".into()),
    };
    match restored {
        Ok(name) => job.note(format!("restored the key {:?} as {name:?}", key.name)).await,
        Err(error) => {
            job.object_damaged(format!("the key {:?}", key.name), format!("cannot be restored: {error}")).await
        }
    }
}

/// Returns what has failed. A file system that lacks content is restored with the blocks that there are.
async fn restore_files(
    (job, catalog): (&Job, &Catalog),
    (node, adder): (&dyn IpfsNode, &dyn Adder),
    me: PeerId,
    pin: &Pin,
    is_dry_run: bool,
) -> Result<Option<String>> {
    let mut reader = Reader::new(job, catalog, pin).allowed_by(adder);
    if is_dry_run {
        reader.skip_all().await?;
        job.note(format!("would restore the mutable file system {}", pin.cid)).await;
    } else {
        // It protects the blocks until the file system does.
        let mut ingest = adder.ingest(pin.clone(), vec![me]).await?;
        send(&mut reader, &mut *ingest).await?;
        match node.restore_root(pin.cid).await {
            Ok(path) => job.note(format!("restored the mutable file system {} at {path}", pin.cid)).await,
            Err(error) => return Ok(Some(error.to_string())),
        }
    }
    Ok(reader.lack().map(|lack| format!("its content is incomplete: {lack}")))
}
