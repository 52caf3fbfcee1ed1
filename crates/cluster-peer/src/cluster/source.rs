//! The status stream of one member, brought into the listing order, which the merge needs.
//!
//! A peer that runs this program answers in that order. A peer of the reference may not: the pins that it is working
//! on come in the random order of a Go map. The protocol does not reveal which of the two a peer is. Therefore the
//! beginning of each stream is read ahead: if it is out of order, the whole list is sorted, up to a limit.

use cluster_component::ports::{Clock, in_time};
use cluster_component::rpc::{RpcError, RpcErrorKind};
use cluster_component::{PAGE_MAX, PageStream};
use cluster_types::{PeerId, PinInfo};
use futures::{StreamExt, stream};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The number of items that are read ahead to see whether they are in order. A list that is not longer is always
/// sorted. It is practically impossible that a longer, unsorted list begins with so many items in order by chance.
const PROBE: usize = PAGE_MAX;

/// How long another peer can send nothing before this peer gives up on its list. All other lists wait meanwhile. A peer
/// of the reference sends nothing until its daemon has listed all pins, which may take five minutes.
const SILENCE_MAX: Duration = Duration::from_secs(330);

/// The stream of one member, with the items that were read but not yet merged.
pub(super) struct Source {
    pub(super) peer: PeerId,
    pages: PageStream<PinInfo, RpcError>,
    ahead: VecDeque<(Vec<u8>, PinInfo)>,
    /// The largest key that was read so far.
    last: Option<Vec<u8>>,
    stage: Stage,
    /// The number of items that can be held in memory to sort an unsorted list.
    sorted_max: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is not yet known whether the stream is in order.
    Unknown,
    /// The stream is in order. Read the next page when no items are left in `ahead`.
    Ordered,
    /// All remaining items are in `ahead`.
    Ended,
}

impl Source {
    /// A stream that is in order for certain, such as this peer's own.
    pub(super) fn ordered(peer: PeerId, pages: PageStream<PinInfo, RpcError>) -> Self {
        Self { peer, pages, ahead: VecDeque::new(), last: None, stage: Stage::Ordered, sorted_max: 0 }
    }

    /// The stream of another peer, which may be out of order. If the peer sends nothing for [`SILENCE_MAX`], it counts
    /// as unreachable. An unsorted list can have at most `sorted_max` items.
    pub(super) fn unknown(
        peer: PeerId,
        pages: PageStream<PinInfo, RpcError>,
        sorted_max: usize,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { stage: Stage::Unknown, sorted_max, ..Self::ordered(peer, unless_silent(pages, clock)) }
    }

    /// Returns the remaining pages as they come from the peer.
    pub(super) fn into_pages(self) -> PageStream<PinInfo, RpcError> {
        self.pages
    }

    /// Reads the next items if none are left in `ahead`. After an error the stream has ended.
    pub(super) async fn fill(&mut self) -> (PeerId, Result<(), RpcError>) {
        let filled = match self.stage {
            Stage::Unknown => self.probe().await,
            _ => self.read_in_order().await,
        };
        if filled.is_err() {
            self.stage = Stage::Ended;
            self.ahead.clear();
        }
        (self.peer, filled)
    }

    /// The key of the next item.
    pub(super) fn key(&self) -> Option<&[u8]> {
        self.ahead.front().map(|(key, _)| key.as_slice())
    }

    /// The next item, if it has this key.
    pub(super) fn take(&mut self, key: &[u8]) -> Option<PinInfo> {
        if self.key() == Some(key) { self.ahead.pop_front().map(|(_, info)| info) } else { None }
    }

    async fn probe(&mut self) -> Result<(), RpcError> {
        let mut in_order = true;
        while self.ahead.len() < PROBE || !in_order {
            let Some(page) = self.pages.next().await else {
                self.stage = Stage::Ended;
                break;
            };
            for info in page? {
                let key = info.cid.sort_key();
                in_order &= self.ahead.back().is_none_or(|(last, _)| *last <= key);
                self.ahead.push_back((key, info));
            }
            if !in_order && self.ahead.len() > self.sorted_max {
                return Err(self.out_of_order());
            }
        }
        if self.stage == Stage::Unknown {
            self.stage = Stage::Ordered;
        }
        // The sort is stable: if two items have the same key, the first one is kept.
        self.ahead.make_contiguous().sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut last = None;
        self.ahead.retain(|(key, _)| last.replace(key.clone()).as_ref() != Some(key));
        self.last = last;
        Ok(())
    }

    async fn read_in_order(&mut self) -> Result<(), RpcError> {
        while self.ahead.is_empty() && self.stage == Stage::Ordered {
            let Some(page) = self.pages.next().await else {
                self.stage = Stage::Ended;
                break;
            };
            for info in page? {
                let key = info.cid.sort_key();
                match self.last.as_ref().map(|last| last.cmp(&key)) {
                    // The same item again.
                    Some(std::cmp::Ordering::Equal) => continue,
                    Some(std::cmp::Ordering::Greater) => return Err(self.out_of_order()),
                    _ => {}
                }
                self.last = Some(key.clone());
                self.ahead.push_back((key, info));
            }
        }
        Ok(())
    }

    fn out_of_order(&self) -> RpcError {
        let text = format!(
            "the peer's pin list is unsorted and too long to sort here ({} or more pins). Query that peer \
             directly (local=true), or request fewer pins with a filter or by CID",
            self.sorted_max.max(self.ahead.len())
        );
        RpcError::new(RpcErrorKind::Failed, text)
    }
}

/// Passes the pages on. If none arrives for [`SILENCE_MAX`], the stream ends with an error.
fn unless_silent(pages: PageStream<PinInfo, RpcError>, clock: Arc<dyn Clock>) -> PageStream<PinInfo, RpcError> {
    let pages = stream::unfold((Some(pages), clock), |(pages, clock)| async move {
        let mut pages = pages?;
        match in_time(&*clock, SILENCE_MAX, pages.next()).await {
            Some(page) => Some((page?, (Some(pages), clock))),
            None => {
                let text =
                    format!("the peer does not answer: its pin list has stalled for {} s", SILENCE_MAX.as_secs());
                Some((Err(RpcError::new(RpcErrorKind::Unreachable, text)), (None, clock)))
            }
        }
    });
    pages.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::ManualClock;
    use cluster_testkit::contract::cid;
    use cluster_types::{PinInfoShort, Timestamp, TrackerStatus};
    use futures::FutureExt;

    fn info(number: u64, name: &str) -> PinInfo {
        PinInfo {
            cid: cid(number),
            name: name.into(),
            peer: PeerId::random(),
            allocations: None,
            origins: None,
            created: Timestamp::ZERO,
            metadata: None,
            status: PinInfoShort { status: TrackerStatus::PINNED, ..PinInfoShort::default() },
        }
    }

    /// The items in pages, as a peer sends them.
    fn pages(infos: Vec<PinInfo>) -> PageStream<PinInfo, RpcError> {
        let pages: Vec<_> = infos.chunks(PAGE_MAX).map(|page| Ok(page.to_vec())).collect();
        stream::iter(pages).boxed()
    }

    /// Reads a source to its end. Returns the keys, and the error if there was one.
    fn read(mut source: Source) -> (Vec<Vec<u8>>, Option<String>) {
        let mut keys = Vec::new();
        loop {
            if let Err(error) = source.fill().now_or_never().expect("nothing is waited for").1 {
                return (keys, Some(error.message));
            }
            let Some(key) = source.key().map(<[u8]>::to_vec) else { return (keys, None) };
            source.take(&key).expect("it is the next");
            keys.push(key);
        }
    }

    fn sorted(infos: &[PinInfo]) -> Vec<Vec<u8>> {
        let mut keys: Vec<_> = infos.iter().map(|info| info.cid.sort_key()).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    fn other(infos: Vec<PinInfo>, sorted_max: usize) -> Source {
        Source::unknown(PeerId::random(), pages(infos), sorted_max, Arc::new(ManualClock::default()))
    }

    /// A peer that accepts the request and sends nothing must not block the whole list for ten minutes.
    #[test]
    fn a_peer_whose_list_stalls_counts_as_unreachable() {
        let mut infos: Vec<_> = (0..PROBE as u64).map(|n| info(n, "")).collect();
        infos.sort_by_key(|info| info.cid.sort_key());
        for told in [Vec::new(), infos] {
            let (clock, keys) = (Arc::new(ManualClock::default()), sorted(&told));
            let silent = pages(told).chain(stream::pending()).boxed();
            let mut source = Source::unknown(PeerId::random(), silent, 0, Arc::clone(&clock) as _);
            for key in keys {
                source.fill().now_or_never().expect("it is here").1.expect("no error");
                source.take(&key).expect("it is the next");
            }

            assert!(source.fill().now_or_never().is_none());
            clock.advance(SILENCE_MAX - Duration::from_secs(1));
            assert!(source.fill().now_or_never().is_none(), "a large one may need as long");
            clock.advance(Duration::from_secs(1));
            let given_up = source.fill().now_or_never().expect("an answer").1.expect_err("nothing came");
            assert_eq!(given_up.kind, RpcErrorKind::Unreachable);
        }
    }

    /// The items come in the order of their numbers, which is not that of their hashes.
    #[test]
    fn an_unsorted_list_is_sorted_and_deduplicated() {
        let mut infos: Vec<_> = (0..4_500).map(|n| info(n, "first")).collect();
        infos.extend((0..100).map(|n| info(n, "second")));
        let expected = sorted(&infos);

        assert_eq!(read(other(infos, 5_000)), (expected, None));
    }

    #[test]
    fn a_sorted_list_of_any_length_is_passed_through() {
        let mut infos: Vec<_> = (0..9_000).map(|n| info(n, "")).collect();
        infos.sort_by_key(|info| info.cid.sort_key());
        infos.insert(4_000, infos[3_999].clone());
        let expected = sorted(&infos);

        assert_eq!(read(other(infos.clone(), 0)), (expected.clone(), None));
        assert_eq!(read(Source::ordered(PeerId::random(), pages(infos))), (expected, None));
    }

    #[test]
    fn a_list_too_long_to_sort_is_an_error_with_advice() {
        let (keys, error) = read(other((0..4_500).map(|n| info(n, "")).collect(), 3_000));

        assert!(keys.is_empty());
        assert!(error.is_some_and(|text| text.contains("unsorted") && text.contains("local=true")));
    }

    /// What was merged already stays correct: after an item, none can follow that belongs before it.
    #[test]
    fn a_list_ends_at_a_late_out_of_order_entry() {
        let mut infos: Vec<_> = (0..3_000).map(|n| info(n, "")).collect();
        infos.sort_by_key(|info| info.cid.sort_key());
        // The page with the misplaced item is not passed on.
        let expected = sorted(&infos[..2_000 / PAGE_MAX * PAGE_MAX]);
        infos.swap(2_000, 2_999);
        let (keys, error) = read(other(infos, 10_000));

        assert!(keys.starts_with(&expected) && keys.is_sorted());
        assert!(error.is_some());
    }
}
