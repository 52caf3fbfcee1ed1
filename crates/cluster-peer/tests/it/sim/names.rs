//! A name that clients follow and stop while it changes, and what `docs/guides/names.md` promises about it.

use super::Kind;
use super::cluster::cid;
use super::oracle::Rules;
use super::peer::Peer;
use cluster_component::component::Pins as _;
use cluster_testkit::{Chance, Scheduler};
use cluster_types::follow::Followed;
use cluster_types::{Cid, Pin, PinOptions};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const PATH: &str = "/ipns/example.test";

/// The name resolves to one of a few CIDs, so it also returns to earlier ones.
const VERSIONS: u64 = 4;

#[derive(Default)]
pub(super) struct Name {
    target: u8,
    calls: Arc<Mutex<Vec<Call>>>,
}

#[derive(Debug, Clone, Copy)]
struct Call {
    peer: usize,
    follows: bool,
    /// How many calls had begun when it was acknowledged.
    done_before: Option<usize>,
}

impl Name {
    pub(super) fn point(&mut self, peers: &[Peer], chance: &Chance) {
        self.target = chance.below(VERSIONS) as u8;
        for peer in peers {
            peer.daemon.world().paths.insert(PATH.into(), cid(self.target));
        }
    }

    /// A client follows the name, or stops that.
    pub(super) fn call(&self, scheduler: &Scheduler, peers: &[Peer], at: usize, chance: &Chance) {
        let Some(cluster) = peers[at].cluster() else { return };
        let calls = Arc::clone(&self.calls);
        let position = calls.lock().len();
        let follows = position == 0 || chance.one_in(3);
        calls.lock().push(Call { peer: at, follows, done_before: None });
        let mut options = PinOptions::default();
        Followed { keep: 1, ..Followed::default() }.set(&mut options, PATH);
        let log = scheduler.clone();
        peers[at].serve(scheduler, async move {
            log.note(|| format!("peer {at} follows the name: {follows}"));
            let result = if follows { cluster.pin_path(PATH, options).await } else { cluster.unpin_path(PATH).await };
            log.note(|| format!("peer {at}, call {position} for the name: {:?}", result.as_ref().map(|pin| pin.cid)));
            let mut calls = calls.lock();
            calls[position].done_before = result.is_ok().then_some(calls.len());
        });
    }

    /// Checks the versions in a cluster that has had time to look the name up.
    pub(super) fn check(&self, rules: Rules, pins: &BTreeMap<Cid, Pin>) -> Result<(), String> {
        let versions = pins.values().filter(|pin| Followed::of(&pin.options, PATH).is_some());
        let versions: Vec<Cid> = versions.map(|pin| pin.cid).collect();
        let calls = self.calls.lock();
        // With crdt, a stop need not affect what a client of another peer has asked.
        let overrides = |(position, call): (usize, &Call), other: &Call| {
            let has_seen = call.follows || rules.kind == Kind::Raft || call.peer == other.peer;
            call.follows == other.follows || has_seen && other.done_before.is_some_and(|next| next <= position)
        };
        let mut durable =
            calls.iter().enumerate().filter(|(_, call)| call.done_before.is_some() && rules.lost != Some(call.peer));
        let decisive = durable.find(|call| calls.iter().all(|other| overrides(*call, other)));
        let is_right = match decisive.map(|(_, call)| call.follows) {
            Some(true) => versions == [cid(self.target)],
            Some(false) => versions.is_empty(),
            None => true,
        };
        if is_right { Ok(()) } else { Err(format!("the name has the versions {versions:?} after {calls:?}")) }
    }
}
