//! Merges the status streams of many members into one. Each stream is in the listing order (`source` makes sure of
//! that), so the merge needs only constant memory.
//!
//! If the list of a member fails, each later pin has the error as the status at that member. If no pin follows, the
//! merged list itself ends with the error: otherwise it would look complete.

use super::MainCluster;
use super::source::Source;
use cluster_component::PageStream;
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_types::{Cid, GlobalPinInfo, PeerId, Pin, PinInfo, TrackerStatus};
use futures::future::join_all;
use futures::{Stream, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of pins that one listing can hold in memory, over all members, to sort lists that come unsorted. They
/// take about 100 MB until the listing ends.
const SORTED_MAX: usize = 131_072;

/// The streams of several members, to be merged into one.
pub(super) struct Merge {
    cluster: Arc<MainCluster>,
    sources: Vec<Source>,
    /// How many of the sources are lists of members.
    members: usize,
    failed: BTreeMap<PeerId, RpcError>,
    /// The latest error that no pin has reported yet.
    unreported: Option<RpcError>,
    /// The pinset, listed instead if no member can report the status of its pins.
    pinset: Option<PageStream<PinInfo, RpcError>>,
    /// Whether the pins of a member that does not answer are listed. With a filter, no other member may list them.
    lists_unanswered: bool,
    /// The key of the last pin that was listed.
    last: Vec<u8>,
}

impl Merge {
    /// Takes one stream for each member. The names and daemons of the members come from `cluster`.
    pub(super) fn new(cluster: Arc<MainCluster>, streams: Vec<(PeerId, PageStream<PinInfo, RpcError>)>) -> Self {
        let (me, sorted_max) = (cluster.parts.rpc.me(), SORTED_MAX / streams.len().max(1));
        let clock = &cluster.parts.clock;
        let source = |(peer, pages)| match peer == me {
            true => Source::ordered(peer, pages),
            false => Source::unknown(peer, pages, sorted_max, Arc::clone(clock)),
        };
        let sources: Vec<Source> = streams.into_iter().map(source).collect();
        let members = sources.len();
        Self {
            cluster,
            sources,
            members,
            failed: BTreeMap::new(),
            unreported: None,
            pinset: None,
            lists_unanswered: false,
            last: Vec::new(),
        }
    }

    /// Adds lists that this peer has made for peers which are not asked.
    pub(super) fn with(mut self, streams: Vec<(PeerId, PageStream<PinInfo, RpcError>)>) -> Self {
        self.sources.extend(streams.into_iter().map(|(peer, pages)| Source::ordered(peer, pages)));
        self
    }

    /// For a list of statuses, in which silence must not look like a pin without an error. It lists the pinset, with the
    /// errors of all members, if no member can report any status: an empty list would mean that nothing is pinned.
    pub(super) fn of_statuses(self, filter: TrackerStatus) -> Self {
        let cluster = Arc::clone(&self.cluster);
        let (me, now) = (cluster.parts.rpc.me(), cluster.parts.clock.now().wall);
        let pins = Arc::clone(&cluster.state).list();
        let entry = move |pin: Pin| cluster.entry(&pin, me, TrackerStatus::CLUSTER_ERROR, now, "");
        let pages = pins.map(move |page| Ok(page?.into_iter().map(&entry).collect()));
        let lists_unanswered = filter.intersects(TrackerStatus::CLUSTER_ERROR);
        Self { pinset: Some(pages.boxed()), lists_unanswered, ..self }
    }

    pub(super) async fn pages(mut self) -> PageStream<GlobalPinInfo, ClusterError> {
        // With a single member, its pages are passed on as they are.
        if self.sources.len() == 1 {
            let only = self.sources.remove(0);
            let (peer, mut pages) = (only.peer, only.into_pages().fuse());
            match pages.next().await {
                Some(Err(error)) if self.pinset.is_some() => drop(self.failed.insert(peer, error)),
                first => return single(futures::stream::iter(first).chain(pages)),
            }
        }
        let pages = futures::stream::unfold(Some(self), |merge| async move {
            let mut merge = merge?;
            let page = merge.page().await;
            if !page.is_empty() {
                return Some((Ok(page), Some(merge)));
            }
            merge.check_complete().err().map(|error| (Err(error), None))
        });
        pages.boxed()
    }

    /// Checks at the end of the list that all errors were reported. If there are no pins, nothing can be missing.
    fn check_complete(self) -> Result<(), ClusterError> {
        match self.unreported {
            Some(error) if !self.cluster.state.is_empty()? => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn page(&mut self) -> Vec<GlobalPinInfo> {
        let mut page = Vec::new();
        while page.len() < cluster_component::PAGE_MAX {
            let sources = self.sources.len();
            for (peer, filled) in join_all(self.sources.iter_mut().map(Source::fill)).await {
                if let Err(error) = filled
                    && error.kind != RpcErrorKind::Unauthorized
                {
                    self.note_failure(peer, error);
                }
            }
            if self.sources.len() > sources {
                continue;
            }
            let key = self.sources.iter().filter_map(Source::key).min().map(<[u8]>::to_vec);
            // This is decided before the first pin: later, some members have reported what they could.
            let pinset = self.pinset.take().filter(|_| self.failed.len() >= self.members);
            match (key, pinset) {
                (_, Some(pins)) => self.sources.push(Source::ordered(self.cluster.parts.rpc.me(), pins)),
                (Some(key), None) => {
                    page.push(self.item(&key));
                    self.unreported = None;
                    self.last = key;
                }
                (None, None) => break,
            }
        }
        page
    }

    /// Remembers that the list of a member has failed. A list does not fail because a member is not running or not
    /// reachable: that is common, and other answers report it.
    fn note_failure(&mut self, peer: PeerId, error: RpcError) {
        if !matches!(error.kind, RpcErrorKind::Unreachable | RpcErrorKind::NotReady) {
            let text = format!("peer {peer} cannot list its pins: {error}");
            self.unreported = Some(RpcError::new(error.kind, text));
        } else if self.lists_unanswered && !self.failed.contains_key(&peer) {
            let last = self.last.clone();
            let rest = move |page: Vec<PinInfo>| page.into_iter().filter(|info| info.cid.sort_key() > last).collect();
            self.sources.push(Source::ordered(peer, self.cluster.held_by_missing(peer).map_ok(rest).boxed()));
        }
        self.failed.insert(peer, error);
    }

    /// Builds the status of the pin with this key: the status from each member, and an error for each member that could
    /// not be asked.
    fn item(&mut self, key: &[u8]) -> GlobalPinInfo {
        let mut global = GlobalPinInfo::default();
        for source in &mut self.sources {
            source.take(key).into_iter().for_each(|info| global.add(info));
        }
        let now = self.cluster.parts.clock.now().wall;
        let cid = global.cid.unwrap_or_else(|| Cid::from_sort_key(key).unwrap_or_else(|_| Cid(Default::default())));
        let pin = Pin::new(cid, Default::default());
        for (peer, error) in &self.failed {
            let entry = self.cluster.entry(&pin, *peer, TrackerStatus::CLUSTER_ERROR, now, &error.message);
            global.peer_map.insert(*peer, entry.status);
        }
        global
    }
}

/// Passes on the pages of a single member.
fn single(
    pages: impl Stream<Item = Result<Vec<PinInfo>, RpcError>> + Send + 'static,
) -> PageStream<GlobalPinInfo, ClusterError> {
    let global = |info: PinInfo| {
        let mut global = GlobalPinInfo::default();
        global.add(info);
        global
    };
    pages.map(move |page| Ok(page?.into_iter().map(global).collect())).boxed()
}
