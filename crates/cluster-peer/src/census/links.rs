//! Walks over the content of pins through the blocks of several peers. Only links travel, and nothing is fetched.

use super::{Asked, CALL_TIMEOUT, Census, Question};
use crate::usage::known;
use cluster_component::PageStream;
use cluster_component::component::StateRead;
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{IPFSConnector, Target};
use cluster_component::tasks::blocking;
use cluster_types::integrity::{LinksRequest, StoredLinks};
use cluster_types::{Cid, PeerId, Pin};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;

/// How many blocks one call asks about.
pub(crate) const BLOCKS_AT_ONCE: usize = 256;

/// How many links can wait to be followed, or be in the answers about one step. They take about 200 MB.
const LINKS_MAX: usize = 1 << 20;

/// Some peers that are asked about blocks. One that leaves a call without an answer gets no more.
pub(crate) struct Stores {
    census: Census,
    /// Each with whether it answers.
    peers: Vec<(PeerId, bool)>,
    reads_leaves: bool,
}

/// Why a walk can have missed blocks that a pin needs. The greater doubt counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doubt {
    /// It can need removed content. Its blocks have been together before, or a peer can have one that will never say so.
    Trash(Cid),
    /// It can need any block, and a peer has not said for now whether it has one that leads there.
    Anything(Cid),
}

impl Stores {
    pub(crate) fn new(census: &Census, peers: impl IntoIterator<Item = PeerId>) -> Self {
        let peers = peers.into_iter().map(|peer| (peer, !census.rpc.is_silent(&peer))).collect();
        Self { census: census.clone(), peers, reads_leaves: false }
    }

    /// Lets no block count as stored before it was read.
    pub(crate) fn reading_leaves(self) -> Self {
        Self { reads_leaves: true, ..self }
    }

    /// Returns an answer for each block. One is absent only if all peers say so.
    pub(crate) async fn ask(&mut self, cids: &[Cid]) -> Vec<StoredLinks> {
        let mut found = vec![StoredLinks::Absent; cids.len()];
        self.complete(cids, &mut found).await;
        found
    }

    /// Asks one peer after the other about the blocks that are not found yet.
    async fn complete(&mut self, cids: &[Cid], found: &mut [StoredLinks]) {
        let mut room = LINKS_MAX;
        for (peer, answers) in &mut self.peers {
            let open = Vec::from_iter((0..cids.len()).filter(|at| !is_stored(&found[*at])));
            let mut said = Vec::new();
            if *answers && !open.is_empty() {
                let request =
                    LinksRequest { cids: open.iter().map(|at| cids[*at]).collect(), reads_leaves: self.reads_leaves };
                said = self.census.links_at(*peer, request, &mut room).await;
                *answers = said.len() == open.len();
            }
            said.resize(open.len(), StoredLinks::Unknown);
            for (at, links) in open.into_iter().zip(said) {
                if !matches!(
                    (&found[at], &links),
                    (_, StoredLinks::Absent) | (StoredLinks::Unknown, StoredLinks::Unproven)
                ) {
                    found[at] = links;
                }
            }
        }
    }
}

pub(crate) fn is_stored(links: &StoredLinks) -> bool {
    matches!(links, StoredLinks::Stored(_))
}

impl Census {
    /// Whether a peer refuses the question for links: one of the reference, or an earlier build.
    pub(crate) async fn withholds_links(&self, peer: PeerId) -> bool {
        let request = LinksRequest { cids: Vec::new(), reads_leaves: false };
        let mut pages = self.rpc.stream::<IPFSConnector::Links>(Target::Peer(peer), request);
        matches!(in_time(&*self.clock, CALL_TIMEOUT, pages.next()).await, Some(Some(Err(error))) if error.is_unknown_call())
    }

    /// Leaves out the pins whose roots a peer fails to read now, and has it check these copies. Its statuses do not show a disk
    /// that has just gone back to an older state. One that withholds links is taken at its word.
    pub(crate) async fn with_stored_roots(&self, asked: Asked) -> Asked {
        let occasion = self.clock.now().wall.unix_nanos().cast_unsigned();
        let read = async |(peer, cids): (PeerId, Vec<Cid>)| {
            if self.withholds_links(peer).await {
                return (peer, cids);
            }
            let mut store = Stores::new(self, [peer]).reading_leaves();
            let (mut stored, mut lacking) = (Vec::new(), Vec::new());
            for group in cids.chunks(BLOCKS_AT_ONCE) {
                for (cid, links) in group.iter().zip(store.ask(group).await) {
                    if is_stored(&links) { &mut stored } else { &mut lacking }.push(*cid);
                }
            }
            self.take(Question::Confirm(occasion), [(peer, lacking)].into()).await;
            (peer, stored)
        };
        join_all(asked.into_iter().map(read)).await.into_iter().collect()
    }

    /// The answers up to the first failure. Links beyond `room` are unknown.
    async fn links_at(&self, peer: PeerId, request: LinksRequest, room: &mut usize) -> Vec<StoredLinks> {
        let count = request.cids.len();
        let mut pages = self.rpc.stream::<IPFSConnector::Links>(Target::Peer(peer), request);
        let mut said = Vec::new();
        while said.len() <= count
            && let Some(Some(page)) = in_time(&*self.clock, CALL_TIMEOUT, pages.next()).await
        {
            let page = match page {
                Ok(page) => page,
                Err(error) if error.is_unknown_call() => return vec![StoredLinks::Unproven; count],
                Err(_) => break,
            };
            said.extend(page.into_iter().map(|answer| match answer {
                StoredLinks::Stored(links) if links.len() > *room => StoredLinks::Unknown,
                StoredLinks::Stored(links) => {
                    *room -= links.len();
                    StoredLinks::Stored(links)
                }
                other => other,
            }));
        }
        said
    }
}

/// A block that a pin needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Needed {
    pub(crate) cid: Cid,
    pub(crate) pin: Cid,
    /// Whether this peer lacks the block that links to it.
    pub(crate) lacks_parent: bool,
    /// How many levels below it the pin needs. `None`: all.
    depth: Option<u32>,
    was_complete: bool,
}

/// All of a needed block that decides what a walk finds below it.
type Visit = (Cid, Option<u32>, bool);

impl Needed {
    fn root(pin: &Pin, state: &dyn StateRead) -> Self {
        let was_complete = matches!(known::record(state, pin), Ok(Some(_)));
        Self { cid: pin.cid, pin: pin.cid, lacks_parent: false, depth: u32::try_from(pin.max_depth).ok(), was_complete }
    }

    fn visit(&self) -> Visit {
        (self.cid, self.depth, self.was_complete)
    }

    fn can_have_links(&self) -> bool {
        self.cid.codec() != dag::RAW && self.depth != Some(0)
    }

    fn is_root(&self) -> bool {
        self.cid == self.pin
    }
}

/// A walk, depth first. It remembers the blocks that have links.
pub(crate) struct SharedWalk {
    pins: PageStream<Pin, ClusterError>,
    own: Stores,
    others: Stores,
    waiting: Vec<Needed>,
    followed: BTreeSet<Visit>,
    doubt: Option<Doubt>,
}

impl SharedWalk {
    pub(crate) fn new(census: &Census, others: BTreeSet<PeerId>, pins: PageStream<Pin, ClusterError>) -> Self {
        Self {
            pins: pins.fuse().boxed(),
            own: Stores::new(census, [census.rpc.me()]),
            others: Stores::new(census, others),
            waiting: Vec::new(),
            followed: BTreeSet::new(),
            doubt: None,
        }
    }

    /// The next blocks below the roots. They can be none, and one can come twice.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Needed>>, ClusterError> {
        if self.waiting.is_empty() {
            let Some(pins) = self.pins.try_next().await? else { return Ok(None) };
            blocking(|| self.waiting.extend(pins.iter().map(|pin| Needed::root(pin, &*self.own.census.state))));
        }
        let mut step = self.waiting.split_off(self.waiting.len().saturating_sub(BLOCKS_AT_ONCE));
        let can_lead_on = |block: &&Needed| block.is_root() || block.can_have_links();
        let is_new = |block: &&Needed| !self.followed.contains(&block.visit());
        let asked = Vec::from_iter(step.iter().filter(can_lead_on).filter(is_new).copied());
        let cids = Vec::from_iter(asked.iter().map(|block| block.cid));
        let mut found = self.own.ask(&cids).await;
        let are_here = Vec::from_iter(found.iter().map(is_stored));
        self.others.complete(&cids, &mut found).await;
        for ((block, links), is_here) in asked.into_iter().zip(found).zip(are_here) {
            let doubt = match links {
                StoredLinks::Stored(links) if self.waiting.len() + links.len() <= LINKS_MAX => {
                    self.follow(block, links, is_here);
                    None
                }
                StoredLinks::Absent => None,
                StoredLinks::Unproven => Some(Doubt::Trash(block.pin)),
                _ if block.was_complete || !block.can_have_links() => Some(Doubt::Trash(block.pin)),
                _ => Some(Doubt::Anything(block.pin)),
            };
            self.doubt = self.doubt.max(doubt);
        }
        step.retain(|block| !block.is_root());
        tokio::task::yield_now().await;
        Ok(Some(step))
    }

    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }

    fn follow(&mut self, parent: Needed, links: Vec<Cid>, is_here: bool) {
        if links.is_empty() || parent.depth == Some(0) || !self.followed.insert(parent.visit()) {
            return;
        }
        // To keep too much does no harm.
        let is_a_level = parent.depth != Some(1)
            || !dag::shard::can_be_indirect(&parent.cid, &Vec::from_iter(links.iter().map(|link| **link)));
        let depth = parent.depth.map(|depth| depth - u32::from(is_a_level));
        let below = |cid| Needed { cid, lacks_parent: !is_here, depth, ..parent };
        self.waiting.extend(BTreeSet::from_iter(links).into_iter().map(below));
    }
}
