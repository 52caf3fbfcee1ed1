//! Restores the requests for one CID: decides what the cluster lacks, and passes that to the adder, which stores and pins
//! it as it does for an add.

use super::claims::Claims;
use super::go_peers::{GoPeers, UNCHECKED};
use super::reader::Reader;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::versions::{self, Versions, lacks_both};
use crate::walk::Walk;
use cluster_component::component::{Adder, Ingest, ShardedOrder};
use cluster_component::rpc::{Accounts, Cluster, PinTracker, Rpc, RpcError, RpcErrorKind, Target};
use cluster_core::pinset::follow;
use cluster_core::pinset::following::Following;
use cluster_core::pinset::sharded::{self, Whole};
use cluster_types::backup::BackupReport;
use cluster_types::copies::{CopyState, Counting, PeerCopy};
use cluster_types::follow::Followed;
use cluster_types::integrity::CheckResult;
use cluster_types::{Block, Cid, Owner, PeerId, Pin, PinType, Purpose, Requests};
use futures::future::try_join;
use futures::{StreamExt, TryFutureExt, stream};
use tokio::sync::mpsc;

pub(super) struct Restorer<'a> {
    pub(super) job: &'a Job,
    pub(super) rpc: &'a Rpc,
    pub(super) adder: &'a dyn Adder,
    pub(super) catalog: &'a Catalog,
    pub(super) claims: Claims,
    pub(super) versions: Versions,
    pub(super) is_dry_run: bool,
    /// Whether the pins were asked for by their CIDs or their name, and so must stay.
    pub(super) is_named: bool,
    /// Whether it has relied on a request of the cluster.
    pub(super) has_met_existing: std::cell::Cell<bool>,
    pub(super) go_peers: GoPeers,
}

/// What a backup says about the content of a pin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    /// It has had all of it.
    Whole,
    /// It was lost already, or had never arrived.
    Lacking,
    /// It had never arrived. Only the versions that the pin replaces are expected.
    Awaited,
}

/// From the best to the worst.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Unchanged,
    Restored,
    /// Only Go peers hold it. Their daemons keep a rotten block in the place of a good one.
    Unchecked,
    /// It is pinned, so the peers still look for the content elsewhere.
    Lacking(String),
}

impl Restorer<'_> {
    /// Reports the outcome. Only a failure that is not about this pin is returned.
    pub(super) async fn restore(&self, saved: Requests, content: Content) -> Result<()> {
        let Some(pin) = saved.merged() else { return Ok(()) };
        let outcome = match pin.reference.filter(|_| pin.kind == PinType::Meta) {
            Some(list) => match self.restore_unsharded(&saved, &pin, list, content).await.transpose() {
                Some(outcome) => outcome,
                None => {
                    self.restore_sharded(pin.clone(), list).await.and_then(|outcome| match saved.lost_with_shards() {
                        Some(lost) if matches!(outcome, Outcome::Restored | Outcome::Unchecked) => Err(failure(lost)),
                        _ => Ok(outcome),
                    })
                }
            },
            None if content == Content::Awaited => self.restore_awaited(&pin, saved).await,
            None => self.restore_requests(saved, content).await,
        };
        self.report(pin, outcome).await
    }

    /// Sends the content of a pin of the cluster to its holders, unless one has it. It is reported as for a restore. Returns whether
    /// a retry can bring more.
    pub(super) async fn refill(&self, pin: Pin, content: Content) -> Result<bool> {
        let outcome = async {
            match self.holders(&Requests::shared(pin.clone()), &pin).await? {
                (_, true) => Ok(Outcome::Unchanged),
                (holders, false) if holders.is_empty() => {
                    Err(failure("none of its holders answers (start them, or remove those that are lost)".into()))
                }
                (holders, false) => self.store(&pin, holders, Vec::new(), true, content).await,
            }
        };
        let outcome = match outcome.await {
            Ok(Outcome::Lacking(_)) if content == Content::Awaited => {
                self.job.note(format!("the holders of {} have got the versions that it replaces", pin.cid)).await;
                Ok(Outcome::Unchanged)
            }
            outcome => outcome,
        };
        let is_unsent = outcome.is_err() || matches!(outcome, Ok(Outcome::Lacking(_))) && self.job.has_met_unreadable();
        self.report(pin, outcome).await.map(|()| is_unsent)
    }

    async fn report(&self, pin: Pin, outcome: Result<Outcome>) -> Result<()> {
        match outcome {
            Ok(Outcome::Unchanged) => self.job.count(|totals| totals.pins_unchanged += 1),
            Ok(Outcome::Restored) => {
                self.job.count(|totals| totals.pins += 1);
                self.job.report(BackupReport::Pin { cid: pin.cid, name: pin.options.name, error: String::new() }).await;
            }
            Ok(Outcome::Unchecked) => self.job.pin_failed(&pin, UNCHECKED.into()).await,
            Ok(Outcome::Lacking(lack)) => self.job.pin_failed(&pin, format!("its content is incomplete: {lack}")).await,
            Err(Error::Cluster(_)) if !self.is_named && pin.is_expired(self.job.clock.now().wall) => {
                self.job.count(|totals| totals.pins_expired += 1);
            }
            Err(Error::Cluster(error)) => self.job.pin_failed(&pin, error.message).await,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Such a pin is as it was also without its content.
    async fn restore_awaited(&self, pin: &Pin, saved: Requests) -> Result<Outcome> {
        if !self.is_dry_run {
            self.rpc.call::<Cluster::RecordAwaited>(Target::Local, pin.clone()).await?;
        }
        let outcome = self.restore_requests(saved, Content::Awaited).await?;
        let Outcome::Lacking(lack) = &outcome else { return Ok(outcome) };
        // It can have arrived after the backup.
        if self.rpc.call::<Cluster::WasComplete>(Target::Local, pin.clone()).await? {
            return Ok(outcome);
        }
        self.job.note(format!("the content of {} had never arrived: {lack}", pin.cid)).await;
        Ok(Outcome::Restored)
    }

    /// Without the list or the node of a shard, no shard keeps the blocks below it. As in an import, an ordinary pin of the root does
    /// then. But it keeps nothing below a missing block, and a Kubo nothing at all. `None`: shards keep more, or the cluster has them.
    async fn restore_unsharded(
        &self,
        saved: &Requests,
        root: &Pin,
        list: Cid,
        content: Content,
    ) -> Result<Option<Outcome>> {
        let existing = self.rpc.call::<Cluster::Requests>(Target::Local, root.cid).await?;
        if existing.pin().is_some_and(|pin| pin.kind == PinType::Meta) {
            return Ok(None);
        }
        let cause = match self.catalog.get(list)?.and_then(|placed| placed.entry.linked()) {
            None => format!("the list of its shards, {list}, is not in the backup"),
            Some(shards) if self.has_nodes(&shards)? => return Ok(None),
            Some(_) if !self.can_restore(&sharded::as_whole(root), existing.cid().is_some()).await? => return Ok(None),
            Some(_) => "a shard of it is damaged".into(),
        };
        if content == Content::Whole {
            self.job.met_damage(format!("{}: {cause}", root.cid));
        }
        let mut whole = saved.clone();
        whole
            .by_owner
            .values_mut()
            .filter(|pin| pin.kind == PinType::Meta)
            .for_each(|pin| *pin = sharded::as_whole(pin));
        let outcome = self.restore_requests(whole, content).await?;
        self.job.note(format!("{} is pinned as a whole, because {cause}", root.cid)).await;
        Ok(Some(outcome))
    }

    /// Whether the backups have all content of a pin, and the cluster has room for it unless it `exists`. A dry run reads none.
    async fn can_restore(&self, pin: &Pin, exists: bool) -> Result<bool> {
        let mut walk = Walk::new(self.catalog, pin);
        let mut bytes = 0;
        while let Some(block) = walk.next_placed().await? {
            bytes += u64::from(block.entry.length);
        }
        let mut unplaced = pin.clone();
        unplaced.options.user_allocations = None;
        if walk.lack().is_some()
            || !exists && !self.rpc.call::<Cluster::HasRoom>(Target::Local, (unplaced, bytes)).await?
        {
            return Ok(false);
        }
        let mut reader = Reader::new(self.job, self.catalog, pin).uncounted();
        while !self.is_dry_run && reader.lack().is_none() && reader.next().await?.is_some() {}
        Ok(reader.lack().is_none())
    }

    /// Whether the catalog has the node of each shard. Then it can rebuild one that is damaged.
    fn has_nodes(&self, shards: &[Cid]) -> Result<bool> {
        shards.iter().try_fold(true, |has_all, shard| Ok(has_all && self.catalog.get(*shard)?.is_some()))
    }

    /// As in an upload, the parts are held until the root is pinned.
    async fn restore_sharded(&self, saved: Pin, list: Cid) -> Result<Outcome> {
        let existing = self.unexpired(self.existing(&saved).await?).pin();
        let root = existing.clone().unwrap_or(saved);
        let Some(shards) = self.catalog.get(list)?.and_then(|placed| placed.entry.linked()) else {
            return Err(failure(format!("the list of its shards, {list}, is not in the backup")));
        };
        let mut parts: Vec<Pin> = sharded::parts(Whole { root: root.cid, list }, &shards, &root.options).collect();
        if existing.is_some() && self.are_stored(list, &parts).await? {
            return Ok(Outcome::Unchanged);
        }
        let hold = self.rpc.call::<Cluster::HoldParts>(Target::Local, ()).await?;
        let mut outcome = Outcome::Restored;
        for part in &mut parts {
            if part.kind == PinType::Shard {
                part.options.shard_size = self.size_of(part.cid)?;
            }
            let held = Requests { by_owner: [(hold.owner.clone(), part.clone())].into(), allocations: Vec::new() };
            outcome = outcome.max(self.restore_requests(held, Content::Whole).await?);
        }
        if matches!(outcome, Outcome::Lacking(_)) && !self.has_nodes(&shards)? {
            let advice = "keep them. Once they have all of its content, and a peer has room for that, unpin it and restore it again";
            self.job.note(format!("the backups can have blocks of {} whose shard is lost: {advice}", root.cid)).await;
        }
        if !self.is_dry_run {
            let order = ShardedOrder {
                root,
                parts: Default::default(),
                hold: Some(hold.owner.clone()),
                uploader: None,
                purpose: Purpose::Missing,
            };
            self.rpc.call::<Cluster::PinSharded>(Target::Local, order).await?;
        }
        Ok(outcome)
    }

    /// Whether all of these parts are pinned, and a peer has each.
    async fn are_stored(&self, list: Cid, parts: &[Pin]) -> Result<bool> {
        for part in parts {
            let existing = self.existing(part).await?;
            let is_covered = existing.by_owner.values().any(|pin| sharded::keeps_part(&list, pin));
            if !is_covered || !self.holders(&existing, part).await?.1 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The size of the blocks of a shard.
    fn size_of(&self, shard: Cid) -> Result<u64> {
        let blocks = self.catalog.get(shard)?.and_then(|placed| placed.entry.linked()).unwrap_or_default();
        blocks
            .into_iter()
            .map(|cid| Ok(self.catalog.get(cid)?.map_or(0, |placed| u64::from(placed.entry.length))))
            .sum()
    }

    async fn restore_requests(&self, saved: Requests, content: Content) -> Result<Outcome> {
        let Some(combined) = saved.pin() else { return Ok(Outcome::Unchanged) };
        let existing = self.existing(&combined).await?;
        let mut staying = self.unexpired(existing.clone()).by_owner;
        let mut to_log = Vec::new();
        for (owner, pin) in saved.by_owner {
            let request = self.lasting(staying.contains_key(&owner), owner, pin).await?;
            to_log.extend(Some(request).filter(|(owner, _)| !staying.contains_key(owner)));
        }
        let mut all = Requests { allocations: saved.allocations, by_owner: staying.clone() };
        all.by_owner.extend(to_log.iter().cloned());
        let needs_more = combined.max_depth != 0;
        let pin = all.pin().unwrap_or(combined);
        if needs_more && pin.max_depth == 0 {
            return Err(failure("it is already pinned, but only its root block (unpin it first)".into()));
        }
        let (holders, is_stored) = self.holders(&existing, &pin).await?;
        if is_stored {
            return self.log_stored(to_log, &existing.allocations).await;
        }
        if holders.is_empty() && pin.kind == PinType::Data {
            // If the pin exists, none of its holders is left. Logging a request again moves it.
            to_log.extend(staying.pop_first());
        }
        self.store(&pin, holders, to_log, existing.cid().is_some(), content).await
    }

    /// A later lookup removes a version that `exists`, or whose name the cluster begins to follow. So one that must stay becomes an
    /// ordinary pin. For the others, the peer decides that.
    async fn lasting(&self, exists: bool, owner: Owner, pin: Pin) -> Result<(Owner, Pin)> {
        let can_be_version = self.is_named && (owner.is_followed() || owner == Owner::SHARED);
        let paths = Vec::from_iter(Followed::all(&pin.options).map(|(path, _)| path.to_owned()));
        for path in paths.iter().filter(|_| can_be_version) {
            let records = || self.rpc.call::<Accounts::Records>(Target::Local, Following::prefix(path));
            if exists || Following::new(path, records().await?).is_inherited() {
                self.job.note(format!("{} stays as an ordinary pin, whatever {path} leads to", pin.cid)).await;
                return Ok(follow::as_ordinary(pin, path, self.job.clock.now().wall));
            }
        }
        Ok((owner, pin))
    }

    /// Logs requests for content that these peers have already.
    async fn log_stored(&self, requests: Vec<(Owner, Pin)>, allocations: &[PeerId]) -> Result<Outcome> {
        let outcome = if requests.is_empty() { Outcome::Unchanged } else { Outcome::Restored };
        for (owner, pin) in in_order(requests).into_iter().filter(|_| !self.is_dry_run) {
            let pin = Pin { allocations: allocations.to_vec(), ..pin };
            self.rpc.call::<Cluster::Request>(Target::Local, (owner, pin, Purpose::Missing)).await?;
        }
        Ok(outcome)
    }

    async fn allocate(&self, pin: &Pin, bytes: u64) -> Result<Vec<PeerId>> {
        let peers = self.rpc.call::<Cluster::AllocateBytes>(Target::Local, (pin.clone(), bytes)).await;
        peers.map_err(|error| failure(format!("{error} (if the cluster has too few peers, use --replication)")))
    }

    /// Without `holders`, peers are allocated.
    async fn store(
        &self,
        pin: &Pin,
        holders: Vec<PeerId>,
        to_log: Vec<(Owner, Pin)>,
        existed: bool,
        content: Content,
    ) -> Result<Outcome> {
        let claim = self.claims.claim(self.catalog, pin).await?;
        let placed = preferring_former_holders(pin.clone());
        let holders = if holders.is_empty() { self.allocate(&placed, claim.bytes).await? } else { holders };
        let mut ingest = self.adder.ingest(placed, holders).await?;
        let mut reader = Reader::new(self.job, self.catalog, pin).with_claim(&claim).allowed_by(self.adder);
        if self.is_dry_run {
            reader.skip_all().await?;
            return Ok(reader.lack().map_or(Outcome::Restored, Outcome::Lacking));
        }
        send(&mut reader, &mut *ingest).await?;
        let lack = reader.lack();
        if let (Some(damage), Content::Whole) = (reader.damage(), content) {
            self.job.met_damage(damage);
        }
        drop(claim);
        let replaced = if lack.is_some() { self.send_replaced(pin, &mut *ingest).await? } else { Vec::new() };
        // If the backup does not say which it is, a pin that exists has its own history.
        if lack.is_some() && (content == Content::Whole || content == Content::Lacking && !existed) {
            self.record_loss(pin).await?;
        }
        ingest.pin(pin.cid, in_order(to_log), lack.is_none()).await?;
        if existed && lack.is_none() {
            self.rpc.call::<Cluster::Recover>(Target::Local, pin.cid).await?;
        }
        let mut loss = None;
        for (old, lack) in replaced {
            match lack {
                None => ingest.keep_replaced(&old).await?,
                Some(lack) if self.was_complete(&old).await? => {
                    self.record_loss(&old).await?;
                    loss = Some(failure(lacks_both(&old, &lack)));
                }
                Some(_) => {}
            }
        }
        match (loss, lack) {
            (Some(loss), _) => Err(loss),
            (None, Some(lack)) => Ok(Outcome::Lacking(lack)),
            (None, None) if ingest.is_unchecked() => Ok(Outcome::Unchecked),
            (None, None) => Ok(Outcome::Restored),
        }
    }

    /// Without the record, the cluster would take the content for one that has never arrived, and its next backup for complete.
    async fn record_loss(&self, pin: &Pin) -> Result<()> {
        Ok(self.rpc.call::<Cluster::RecordComplete>(Target::Local, pin.clone()).await?)
    }

    async fn was_complete(&self, version: &Pin) -> Result<bool> {
        let is_whole = self.versions.whole.contains(&version.cid);
        Ok(is_whole || self.rpc.call::<Cluster::WasComplete>(Target::Local, version.clone()).await?)
    }

    /// The versions that a pin replaces, and of which the backups have or had something.
    pub(super) fn saved_versions(&self, pin: &Pin) -> Result<Vec<Pin>> {
        let mut saved = Vec::new();
        for old in self.versions.before(pin) {
            saved.extend(
                (self.catalog.get(old.cid)?.is_some() || self.versions.whole.contains(&old.cid)).then_some(old),
            );
        }
        Ok(saved)
    }

    /// Sends these versions, and has the cluster keep them. Returns them, each with what it lacks.
    async fn send_replaced(&self, pin: &Pin, ingest: &mut dyn Ingest) -> Result<Vec<(Pin, Option<String>)>> {
        let mut sent = Vec::new();
        for old in self.saved_versions(pin)? {
            let record = versions::record(&old, self.job.started_at).map(|(key, value)| (key, Some(value)));
            self.rpc.call::<Accounts::EditRecords>(Target::Local, Vec::from_iter(record)).await?;
            let mut reader = Reader::new(self.job, self.catalog, &old).allowed_by(self.adder);
            send(&mut reader, ingest).await?;
            sent.push((Pin { reference: None, ..old }, reader.lack()));
        }
        Ok(sent)
    }

    /// The requests that the cluster has for the CID of a saved pin.
    async fn existing(&self, saved: &Pin) -> Result<Requests> {
        let requests = self.rpc.call::<Cluster::Requests>(Target::Local, saved.cid).await?;
        self.has_met_existing.update(|has_met| has_met || requests.cid().is_some());
        if requests.cid().is_some()
            && let Some(peer) = self.go_peers.without_pin(self.rpc, saved.cid).await
        {
            return Err(failure(format!(
                "the Go peer {peer} does not show its pin, and can have removed it (repeat the restore when all have the same pinset)"
            )));
        }
        let differs = |pin: &Pin| match pin.kind {
            // A client's pin stays next to the request of a root.
            PinType::Data if saved.kind.is_part() => false,
            kind => kind != saved.kind || (kind == PinType::Meta && pin.reference != saved.reference),
        };
        if requests.by_owner.values().any(differs) {
            return Err(failure("it is already pinned, as a whole or in other shards (unpin it first)".into()));
        }
        Ok(requests)
    }

    /// An expired request stays in the pinset until the members have agreed on its end.
    fn unexpired(&self, mut requests: Requests) -> Requests {
        requests.by_owner.retain(|_, pin| !pin.is_expired(self.job.clock.now().wall));
        requests
    }

    /// The peers that should hold an existing pin and that answer, and whether one of them has all that `pin` needs.
    async fn holders(&self, existing: &Requests, pin: &Pin) -> Result<(Vec<PeerId>, bool)> {
        let Some(existing) = existing.pin() else { return Ok((Vec::new(), false)) };
        let mut copies = PeerCopy::all(&self.rpc.call::<Cluster::CountedStatus>(Target::Local, pin.cid).await?);
        copies.retain(|copy| {
            !copy.state.is_kept() && !matches!(copy.state, CopyState::Elsewhere | CopyState::Unknown(_))
        });
        let holders = copies.iter().map(|copy| copy.peer).collect();
        for copy in
            copies.iter().filter(|copy| copy.state.counts(Counting::Staying) && existing.max_depth == pin.max_depth)
        {
            if self.reads_whole(copy.peer, pin.cid).await {
                return Ok((holders, true));
            }
        }
        Ok((holders, false))
    }

    /// Has a peer read and hash its copy. One of the reference cannot.
    async fn reads_whole(&self, peer: PeerId, cid: Cid) -> bool {
        let mut pages = self.rpc.stream::<PinTracker::Verify>(Target::Peer(peer), vec![cid]);
        while let Some(page) = pages.next().await {
            match page.map(|reports| reports.into_iter().find(|report| report.result != CheckResult::Progress)) {
                Ok(Some(report)) => return report.result == CheckResult::Whole,
                Ok(None) => {}
                Err(_) => break,
            }
        }
        false
    }
}

/// Sends all blocks that can be read. The reader must stay on the job's thread, so a channel takes them to the adder, while the
/// next window is read.
pub(super) async fn send(reader: &mut Reader<'_>, ingest: &mut dyn Ingest) -> Result<()> {
    let (tx, mut rx) = mpsc::channel::<Vec<Block>>(1);
    let blocks = stream::poll_fn(move |cx| rx.poll_recv(cx)).flat_map(stream::iter).map(Ok).boxed();
    let read = async move {
        while let Some(window) = reader.next().await? {
            if tx.send(window).await.is_err() {
                // The adder returns the reason.
                break;
            }
        }
        Ok::<_, Error>(())
    };
    try_join(read, ingest.send(blocks).err_into()).await.map(drop)
}

/// The allocator prefers them if they are members.
fn preferring_former_holders(mut pin: Pin) -> Pin {
    pin.options.user_allocations = Some(std::mem::take(&mut pin.allocations));
    pin
}

/// The request with the most copies comes first, so that no holder loses the pin in between.
fn in_order(mut requests: Vec<(Owner, Pin)>) -> Vec<(Owner, Pin)> {
    requests.sort_by_key(|(_, pin)| std::cmp::Reverse(pin.options.replication_factor_max.cast_unsigned()));
    requests
}

fn failure(text: String) -> Error {
    RpcError::new(RpcErrorKind::Failed, text).into()
}
