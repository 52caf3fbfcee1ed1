//! Pins CIDs, unpins them, and lists what the daemon has pinned.

use super::shards::{is_shard, may_be_shard};
use super::{IpfsHttp, escape};
use crate::daemon::Lines;
use cluster_component::component::{PinProgress, ProgressSink};
use cluster_component::errors::ConnectorError;
use cluster_component::ports::in_time;
use cluster_component::refusal::RefusalCause;
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::cid::CidError;
use cluster_types::{Cid, IpfsPin, IpfsPinStatus, Multiaddr, Pin};
use futures::stream;
use futures::{FutureExt, StreamExt};
use serde::Deserialize;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The number of origins to which the daemon is asked to connect for a pin.
const ORIGINS_MAX: usize = 10;

#[derive(Deserialize)]
pub(super) struct PinRow {
    #[serde(rename = "Cid")]
    pub(super) cid: String,
    #[serde(rename = "Type", default)]
    pub(super) kind: String,
}

#[derive(Deserialize)]
struct Progress {
    #[serde(rename = "Progress", default)]
    blocks: u64,
    #[serde(rename = "Bytes", default)]
    bytes: u64,
}

/// The daemon's name for a kind of pin.
fn word(kind: IpfsPinStatus) -> Option<&'static str> {
    match kind {
        IpfsPinStatus::Direct => Some("direct"),
        IpfsPinStatus::Recursive => Some("recursive"),
        IpfsPinStatus::Indirect => Some("indirect"),
        IpfsPinStatus::Unknown | IpfsPinStatus::Unpinned => None,
    }
}

impl IpfsHttp {
    /// Whether, and how, the daemon has pinned a CID that should be pinned to this depth.
    pub(super) async fn held_how(&self, cid: &Cid, max_depth: i32) -> Result<IpfsPinStatus, ConnectorError> {
        if max_depth == 0 {
            let held = self.held_as(cid, "direct").await?;
            if held != IpfsPinStatus::Unpinned {
                return Ok(held);
            }
        }
        let held = self.held_as(cid, "recursive").await?;
        if held == IpfsPinStatus::Unpinned
            && is_shard(cid, max_depth)
            && let Some(cover) = self.cover_here(cid).await?
        {
            return self.held_as(cover.root, "recursive").await;
        }
        Ok(held)
    }

    /// Asks the daemon for one type of pin. Kubo has an index of each type. Without a type, or for indirect pins, it
    /// walks over all pinned DAGs.
    pub(super) async fn held_as(&self, cid: impl fmt::Display, kind: &str) -> Result<IpfsPinStatus, ConnectorError> {
        let call = format!("pin/ls?stream=true&arg={cid}&type={kind}");
        let row = async { self.next_row(&mut self.daemon.lines(&call, self.timeout()).await?).await };
        match row.await {
            Ok(Some(row)) => Ok(IpfsPinStatus::from_daemon(&row.kind)),
            Ok(None) => Ok(IpfsPinStatus::Unpinned),
            Err(error) if error.refusal() == Some(RefusalCause::NotPinned) => Ok(IpfsPinStatus::Unpinned),
            Err(error) => Err(error),
        }
    }

    /// Reads the next row of a list, with the timeout of a request: if the daemon vanishes, the connection stays open.
    pub(super) async fn next_row(&self, lines: &mut Lines) -> Result<Option<PinRow>, ConnectorError> {
        let timeout = self.timeout();
        let limit = (!timeout.is_zero()).then_some(timeout);
        in_time(&*self.clock, limit, lines.next()).await.unwrap_or_else(|| {
            let text = format!("the daemon sent nothing for {} s while it listed its pins", timeout.as_secs());
            Err(ConnectorError::Stalled(text))
        })
    }

    /// Pins a CID whose blocks the daemon may have to fetch. After an upload of it, the request begins again.
    pub(super) async fn fetch_and_pin(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        let turn = self.turns.of(pin.cid);
        loop {
            // A request that has ended needs no repetition.
            tokio::select! {
                biased;
                pinned = self.pin_cid(pin, progress.clone()) => return pinned,
                () = turn.uploaded.notified() => {}
            }
        }
    }

    /// Pins a CID, if it is not pinned already as it should be.
    ///
    /// This always checks for an existing pin first, because pinning a CID again can lose the pin. Kubo 0.26 and later
    /// then removes the recursive pin and its name, walks over the whole DAG, and only after that adds a new pin
    /// without a name (`doPinRecursive` of its pinner). If the walk is cut, nothing is pinned. A direct pin loses its
    /// name.
    ///
    /// A direct pin is safe if the CID must be pinned recursively: Kubo replaces it at the end of the walk. So it must
    /// not be removed before.
    pub(super) async fn pin_cid(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        let turn = self.turns.of(pin.cid);
        let _alone = turn.lock.lock().await;
        if self.damaged.contains(&pin.cid) {
            self.with_origins(pin, self.repair(pin)).await?;
        }
        let held = match pin.max_depth {
            // If the CID is pinned recursively, Kubo refuses, which is handled below. So one question is enough.
            0 => self.held_as(pin.cid, "direct").await?,
            depth => self.held_how(&pin.cid, depth).await?,
        };
        if held.satisfies(pin.max_depth) {
            return Ok(());
        }
        self.count_trigger();
        let work = async {
            match pin.options.pin_update {
                Some(from) if self.updatable(&from, pin).await => self.update(&from, pin, progress).await,
                _ => self.add(pin, progress).await,
            }
        };
        let done = self.with_origins(pin, work).await;
        self.count_trigger();
        match done {
            // Kubo refuses to pin directly what it has pinned recursively, which includes the direct pin.
            Err(ConnectorError::Daemon(_))
                if pin.max_depth == 0 && self.held_how(&pin.cid, 0).await?.satisfies(pin.max_depth) =>
            {
                Ok(())
            }
            Ok(()) => {
                self.metrics.ipfs_pins.add(1);
                Ok(())
            }
            failed => failed,
        }
    }

    /// Asks the daemon to connect to the origins of a pin during some work, and no longer than that.
    async fn with_origins<T>(&self, pin: &Pin, work: impl Future<Output = T>) -> T {
        let origins = pin.options.origins.iter().flatten().take(ORIGINS_MAX);
        let origins: Vec<_> = origins.filter(|origin| self.may_lead_to(origin)).cloned().collect();
        let connect = async {
            self.connect(&origins).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            done = work => done,
            () = connect => unreachable!("it waits for ever"),
        }
    }

    /// Whether the daemon may be asked to connect to this origin, which a client has chosen. The daemon resolves domain
    /// names itself, and they could lead it to any address. So names are allowed only if every network is allowed.
    fn may_lead_to(&self, origin: &Multiaddr) -> bool {
        let may = self.origins.is_everywhere() || self.origins.allow(origin);
        if !may {
            tracing::debug!(%origin, "skipping an origin that ipfshttp.origin_networks does not allow");
        }
        may
    }

    /// Whether the daemon has pinned the CID that this pin replaces, so that its pin can be updated.
    async fn updatable(&self, from: &Cid, pin: &Pin) -> bool {
        // An update pins the whole DAG, and does not look at the blocks that the old pin has too.
        pin.max_depth < 0
            && !self.damaged.contains(from)
            && matches!(self.held_how(from, pin.max_depth).await, Ok(IpfsPinStatus::Recursive))
    }

    /// Asks the daemon to update a pin. It reports no progress for that, and blocks garbage collection meanwhile. So
    /// after `pin_timeout`, this goes on as an ordinary pin, which finds the blocks that were fetched so far.
    async fn update(&self, from: &Cid, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        let call = format!("pin/update?arg={from}&arg={}&unpin=false", pin.cid);
        match in_time(&*self.clock, self.config.pin_timeout.get(), self.daemon.call(&call, Duration::ZERO)).await {
            // Clients remove the old pin right after an update, so the daemon can have unpinned it meanwhile.
            Some(Err(ConnectorError::Daemon(_))) if !self.updatable(from, pin).await => self.add(pin, progress).await,
            Some(updated) => updated.map(drop),
            // The update can have ended just now, and a second pin could lose the first.
            None if self.held_how(&pin.cid, pin.max_depth).await?.satisfies(pin.max_depth) => Ok(()),
            None => self.add(pin, progress).await,
        }
    }

    async fn add(&self, pin: &Pin, progress: Option<ProgressSink>) -> Result<(), ConnectorError> {
        let cid = &pin.cid;
        let stall = self.config.pin_timeout.get();
        let stalled = |blocks: u64| {
            let text = format!("the daemon made no progress on {cid} for {} s, at block {blocks}", stall.as_secs());
            ConnectorError::Stalled(text)
        };
        let (item, options) = match is_shard(cid, pin.max_depth) {
            // The CID of a cover is too long for the DHT, so the daemon need not announce it.
            true => {
                let cover = self.unless_stalled(stall, self.store_cover(cid), || stalled(0)).await?;
                (cover, "&fast-provide-root=false")
            }
            false => (cid.to_string(), ""),
        };
        let call = format!("pin/add?arg={item}&recursive={}&progress=true{options}", pin.max_depth != 0);
        let mut blocks = 0;
        let mut lines = self.unless_stalled(stall, self.daemon.lines(&call, Duration::ZERO), || stalled(0)).await?;
        // Progress must be made within the timeout. Lines without progress do not count.
        loop {
            let advance = Self::advance(&mut lines, &mut blocks, progress.as_ref());
            match self.unless_stalled(stall, advance, || stalled(0)).await {
                Ok(true) => {}
                Ok(false) => {
                    if let (0, Some(sink)) = (pin.max_depth, &progress) {
                        // Kubo reports no progress for a direct pin, which is a single block.
                        sink(PinProgress { blocks: 1, bytes: 0 });
                    }
                    let write = |line: fmt::Arguments<'_>| tracing::info!("{line}");
                    self.pinned.log(self.clock.now(), write, format_args!("IPFS Pin request succeeded: {cid}"));
                    return Ok(());
                }
                Err(ConnectorError::Stalled(_)) => return Err(stalled(blocks)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads lines until the daemon has made progress. Returns `false` at the end.
    async fn advance(lines: &mut Lines, blocks: &mut u64, sink: Option<&ProgressSink>) -> Result<bool, ConnectorError> {
        while let Some(row) = lines.next::<Progress>().await? {
            if row.blocks > *blocks {
                *blocks = row.blocks;
                if let Some(sink) = sink {
                    sink(PinProgress { blocks: row.blocks, bytes: row.bytes });
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn unless_stalled<'a, T>(
        &'a self,
        stall: Duration,
        work: impl Future<Output = Result<T, ConnectorError>> + 'a,
        error: impl FnOnce() -> ConnectorError + 'a,
    ) -> impl Future<Output = Result<T, ConnectorError>> + 'a {
        in_time(&*self.clock, stall, work).map(|done| done.unwrap_or_else(|| Err(error())))
    }

    pub(super) async fn unpin_cid(&self, cid: &Cid) -> Result<(), ConnectorError> {
        if self.config.unpin_disable {
            let text = "ipfs unpinning is disallowed by configuration on this peer";
            return Err(ConnectorError::Forbidden(text.into()));
        }
        // The node of a shard is read first, since garbage collection can remove it as soon as it is not pinned.
        let cover = if may_be_shard(cid) { self.cover_here(cid).await } else { Ok(None) };
        self.probe.forget(cid);
        let was_pinned = self.remove_pin(&cid.to_string()).await?;
        self.damaged.remove(cid);
        match cover {
            Ok(Some(cover)) => self.remove_pin(&cover.root).await.map(drop),
            // It was pinned itself, so it needed no cover.
            Err(_) if was_pinned => Ok(()),
            cover => cover.map(drop),
        }
    }

    /// Removes a pin. Returns `false` if there was none.
    async fn remove_pin(&self, item: &str) -> Result<bool, ConnectorError> {
        match self.daemon.call(&format!("pin/rm?arg={item}"), self.config.unpin_timeout.get()).await {
            Ok(_) => {
                self.metrics.ipfs_pins.add(-1);
                Ok(true)
            }
            Err(error) if error.refusal() == Some(RefusalCause::NotPinned) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Lists the pins of these kinds, one kind after the other. Damaged copies are left out.
    pub(super) fn list_pins(self: Arc<Self>, kinds: Vec<IpfsPinStatus>) -> PageStream<IpfsPin, ConnectorError> {
        let words: VecDeque<&'static str> = kinds.into_iter().filter_map(word).collect();
        if words.is_empty() {
            let error = ConnectorError::Invalid("no pinType provided for pin/ls".into());
            return stream::iter([Err(error)]).boxed();
        }
        let reading = Reading { connector: self, words, lines: None };
        stream::unfold(Some(reading), |reading| async move {
            let mut reading = reading?;
            match reading.page().await {
                Ok(page) if page.is_empty() => None,
                Ok(page) => Some((Ok(page), Some(reading))),
                Err(error) => Some((Err(error), None)),
            }
        })
        .boxed()
    }
}

/// Reads the CID in a list of pins. The cover of a shard stands for the shard.
///
/// # Errors
/// If it is too long, such as a file of 90 bytes that is in its own CID. Kubo can pin such CIDs, but no pinset has
/// them.
pub(super) fn cid_of_pin(text: &str) -> Result<Cid, CidError> {
    text.parse().or_else(|error| dag::cover::shard_of(text).map(Cid).ok_or(error))
}

/// A list of pins that is being read.
struct Reading {
    connector: Arc<IpfsHttp>,
    words: VecDeque<&'static str>,
    lines: Option<Lines>,
}

impl Reading {
    async fn page(&mut self) -> Result<Vec<IpfsPin>, ConnectorError> {
        let mut page = Vec::new();
        while page.len() < PAGE_MAX {
            let Some(lines) = &mut self.lines else {
                let Some(word) = self.words.pop_front() else { break };
                let call = format!("pin/ls?stream=true&type={}", escape(word));
                self.lines = Some(self.connector.daemon.lines(&call, self.connector.timeout()).await?);
                continue;
            };
            match self.connector.next_row(lines).await? {
                None => self.lines = None,
                Some(row) => {
                    let status = IpfsPinStatus::from_daemon(&row.kind);
                    match cid_of_pin(&row.cid) {
                        Ok(cid) if self.connector.damaged.contains(&cid) => {}
                        Ok(cid) => page.push(IpfsPin { cid, status }),
                        Err(error) => tracing::debug!(cid = row.cid, %error, "a pin of the IPFS daemon is ignored"),
                    }
                }
            }
        }
        Ok(page)
    }
}
