//! Brings the content of pins that have no copy. It needs no list of a backup, only the blocks, and logs no request: so it cannot
//! bring back a pin that a client removes meanwhile.

use super::PINS_AT_ONCE;
use super::claims::Claims;
use super::pins::{Content, Restorer};
use crate::catalog::{Catalog, Purpose};
use crate::error::{Error, Result};
use crate::history::{History, Memory};
use crate::job::Job;
use crate::manifest;
use crate::verify;
use crate::versions::Versions;
use crate::walk::Walk;
use cluster_component::component::Adder;
use cluster_component::rpc::{Cluster, Rpc, Target};
use cluster_types::backup::{BackupReport, Restorable};
use cluster_types::{Pin, PinType};
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};

/// The most CIDs in the record.
const NAMED_MAX: usize = 500;

/// The cluster then remembers which pins are still restorable.
pub(crate) async fn run(
    job: &Job,
    history: &History<impl Memory>,
    (rpc, adder): (&Rpc, &dyn Adder),
    is_dry_run: bool,
) -> Result<()> {
    if manifest::list(&job.bucket).await?.is_empty() {
        return Err(Error::Invalid("there is no backup (check backup.location)".into()));
    }
    job.accept();
    let catalog = Catalog::load(job, Purpose::Restore(&history.read().await?.all_suspects())).await?;
    let restorer = Restorer {
        job,
        rpc,
        adder,
        catalog: &catalog,
        claims: Claims::new(job, rpc)?,
        versions: Versions::of_cluster(rpc).await?,
        is_dry_run,
        is_named: false,
        has_met_existing: Cell::default(),
        go_peers: super::go_peers::GoPeers::of(rpc).await,
    };
    let restorable = RefCell::new(Restorable::default());
    let note_restorable = |cid| {
        let found = &mut *restorable.borrow_mut();
        found.pins += 1;
        found.cids.extend((found.cids.len() < NAMED_MAX).then_some(cid));
    };
    let has_met_awaited = Cell::new(false);
    let restore = async |pin: Pin| {
        let mut walk = Walk::new(&catalog, &pin);
        while walk.next_placed().await?.is_some() {}
        match walk.lack() {
            Some(lack) if rpc.call::<Cluster::HasNeverArrived>(Target::Local, pin.clone()).await? => {
                has_met_awaited.set(true);
                if !is_dry_run {
                    job.note(format!("the content of {} has never arrived, and the backups lack it: {lack}", pin.cid))
                        .await;
                }
                match restorer.saved_versions(&pin)?.is_empty() {
                    true => {}
                    false if is_dry_run => job.note(format!("would restore what {} replaces", pin.cid)).await,
                    false => _ = restorer.refill(pin, Content::Awaited).await?,
                }
            }
            Some(lack) => job.pin_failed(&pin, format!("the backups lack its content: {lack}")).await,
            None if is_dry_run => {
                job.count(|totals| totals.pins += 1);
                note_restorable(pin.cid);
                job.report(BackupReport::Pin { cid: pin.cid, name: pin.options.name, error: String::new() }).await;
            }
            None => {
                let cid = pin.cid;
                if restorer.refill(pin, Content::Whole).await? {
                    note_restorable(cid);
                }
            }
        }
        Ok::<_, Error>(())
    };
    let mut pages = rpc.stream::<Cluster::PinsWithoutCopy>(Target::Local, ());
    while let Some(mut page) = pages.try_next().await? {
        // The shards of a root are pins of their own.
        page.retain(|pin| pin.kind != PinType::Meta);
        job.expect_more(page.len() as u64);
        stream::iter(page).map(Ok).try_for_each_concurrent(PINS_AT_ONCE, &restore).await?;
    }
    // A missing pack can have such content, or a version that its pin replaces.
    if has_met_awaited.get() || job.totals().pins_failed > 0 && !is_dry_run {
        verify::list_packs(job).await?;
    }
    history.set_restorable(restorable.take()).await
}
