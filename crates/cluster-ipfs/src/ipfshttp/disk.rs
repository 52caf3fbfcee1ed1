//! Tries the disk of the daemon for a health report, and before a block counts as absent. Kubo keeps its pins and its blocks apart, starts without the latter, and answers all other
//! questions while their disk hangs or is not mounted.
//!
//! A disk that is empty, or in an older state, lacks the roots that were pinned last. So these are read, and one is replaced
//! only after it was found next to its successors. `roots` looks for all the others.

use super::IpfsHttp;
use super::pins::cid_of_pin;
use super::shards::is_shard;
use cluster_component::errors::ConnectorError;
use cluster_component::refusal::RefusalCause;
use cluster_types::{Cid, IpfsPinStatus, Pin};
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

/// How many pins of each type are listed for a sample.
const LISTED_MAX: usize = 100;

/// How many roots are kept, and how many new ones are read. Some were stored long before.
const ROOTS_MAX: usize = 8;

/// How many new roots are remembered. The earlier ones take the places of those that are unpinned.
const NEW_MAX: usize = 1_024;

/// How many missing roots are remembered. After so many, the disk is known to be bad, and further ones start no check.
const REPORTED_MAX: usize = 1_024;

/// A pin of the daemon. That of a shard is listed under another CID than that of its node.
#[derive(Clone, PartialEq)]
struct Root {
    cid: Cid,
    listed: String,
    is_direct: bool,
}

#[derive(Default)]
pub(super) struct Probe {
    roots: Mutex<Roots>,
    /// How many attempts have begun.
    attempts: AtomicU64,
    /// Held during an attempt.
    last: tokio::sync::Mutex<Attempt>,
}

#[derive(Default)]
struct Attempt {
    number: u64,
    /// The roots that could be read.
    found: Vec<Root>,
    /// Those that could not, although they are still pinned.
    lacking: Vec<Cid>,
    /// Those that it or earlier ones have missed, since the last that missed none.
    reported: BTreeSet<Cid>,
}

impl Attempt {
    fn disk(&self) -> Disk {
        match self.lacking.first() {
            Some(root) => Disk::Lacks(*root),
            None if self.found.is_empty() => Disk::Untried,
            None => Disk::Present,
        }
    }
}

/// What an attempt has shown.
#[derive(Clone, Copy)]
pub(super) enum Disk {
    /// Nothing: the daemon has no pin whose root this peer can read.
    Untried,
    Present,
    /// It cannot read the root of this pin.
    Lacks(Cid),
}

/// The oldest first.
#[derive(Default)]
struct Roots {
    found: Vec<Root>,
    new: VecDeque<Root>,
    /// Those that were found while others were missing. They show a further loss.
    spared: Vec<Root>,
}

impl Probe {
    fn note_pinned(&self, pin: &Pin, listed: String) {
        if shows_disk(&pin.cid) {
            let mut roots = self.roots.lock();
            roots.new.push_back(Root { cid: pin.cid, listed, is_direct: pin.max_depth == 0 });
            if roots.new.len() > NEW_MAX {
                roots.new.pop_front();
            }
        }
    }

    /// Takes a root that was missing. New pins do not displace it.
    pub(super) fn note_suspect(&self, cid: Cid, is_direct: bool) {
        let mut roots = self.roots.lock();
        roots.found.push(Root { cid, listed: cid.to_string(), is_direct });
        keep_latest(&mut roots.found);
    }

    /// Call this before a pin is removed: one that goes in another way shows that the daemon has lost pins.
    pub(super) fn forget(&self, cid: &Cid) {
        let mut roots = self.roots.lock();
        roots.new.retain(|root| root.cid != *cid);
        roots.found.retain(|root| root.cid != *cid);
        roots.spared.retain(|root| root.cid != *cid);
    }

    fn replace_roots(&self, tried: &[Root], found: Vec<Root>) {
        let mut roots = self.roots.lock();
        roots.spared.clear();
        roots.found.retain(|root| !tried.contains(root));
        roots.found.splice(..0, found);
    }

    fn all(&self) -> Vec<Root> {
        let roots = self.roots.lock();
        let new = Vec::from_iter(roots.new.range(roots.new.len().saturating_sub(ROOTS_MAX)..).cloned());
        let earlier = roots.spared.iter().chain(&roots.found).filter(|root| !new.contains(root));
        earlier.chain(&new).cloned().collect()
    }
}

impl IpfsHttp {
    /// Has the next attempts read the root of a new pin. The check of the copy reports a shard that cannot be read now.
    pub(super) async fn probe_with(&self, pin: &Pin) {
        let cover = if is_shard(&pin.cid, pin.max_depth) { self.cover_here(&pin.cid).await } else { Ok(None) };
        if let Ok(cover) = cover {
            self.probe.note_pinned(pin, cover.map_or_else(|| pin.cid.to_string(), |cover| cover.root));
        }
    }

    pub(super) async fn disk_warning(&self) -> Result<Option<String>, ConnectorError> {
        let Disk::Lacks(root) = self.try_disk().await? else { return Ok(None) };
        Ok(Some(format!(
            "the IPFS daemon cannot read the root of its pin {root}: before you unpin anything, check that its disk is \
             mounted, and restart it, because it remembers missing blocks"
        )))
    }

    /// Reads the roots, and has all copies checked when a further one is missing. It does not return while the disk hangs. Callers
    /// share an attempt that has begun after their calls.
    pub(super) async fn try_disk(&self) -> Result<Disk, ConnectorError> {
        let begun_before = self.probe.attempts.load(Ordering::SeqCst);
        let mut last = self.probe.last.lock().await;
        if last.number > begun_before {
            return Ok(last.disk());
        }
        let mut attempt =
            Attempt { number: self.probe.attempts.fetch_add(1, Ordering::SeqCst) + 1, ..Attempt::default() };
        let tried = self.probe.all();
        self.read_roots(&tried, &mut attempt).await?;
        if attempt.found.is_empty() {
            self.read_roots(&self.sample().await?, &mut attempt).await?;
        }
        keep_latest(&mut attempt.found);
        if attempt.lacking.is_empty() {
            self.probe.replace_roots(&tried, attempt.found.clone());
        } else {
            self.probe.roots.lock().spared.clone_from(&attempt.found);
            attempt.reported = std::mem::take(&mut last.reported);
            attempt.reported.retain(|cid| attempt.found.iter().all(|root| root.cid != *cid));
        }
        if attempt.reported.len() < REPORTED_MAX && attempt.lacking.iter().any(|root| !attempt.reported.contains(root))
        {
            attempt.reported.extend(&attempt.lacking);
            self.report_damaged_blocks();
        }
        *last = attempt;
        Ok(last.disk())
    }

    /// A denied one shows nothing.
    async fn read_roots(&self, roots: &[Root], attempt: &mut Attempt) -> Result<(), ConnectorError> {
        for root in roots {
            let stored = match self.stored(root.cid).await {
                Err(error) if error.refusal() == Some(RefusalCause::Blocked) => continue,
                stored => stored?,
            };
            if !stored.is_damage() {
                attempt.found.retain(|other| other != root);
                attempt.found.push(root.clone());
            } else if self.held_as(&root.listed, kind(root.is_direct)).await? != IpfsPinStatus::Unpinned {
                attempt.lacking.push(root.cid);
            } else {
                self.probe.forget(&root.cid);
                // Behind a proxy, nothing else shows that it has returned empty, or in an older state.
                self.note_restart();
            }
        }
        Ok(())
    }

    async fn sample(&self) -> Result<Vec<Root>, ConnectorError> {
        let mut roots = Vec::new();
        for is_direct in [false, true] {
            let mut lines =
                self.daemon.lines(&format!("pin/ls?stream=true&type={}", kind(is_direct)), self.timeout()).await?;
            for _ in 0..LISTED_MAX {
                let Some(row) = self.next_row(&mut lines).await? else { break };
                roots.extend(cid_of_pin(&row.cid).ok().filter(shows_disk).map(|cid| Root {
                    cid,
                    listed: row.cid,
                    is_direct,
                }));
                if roots.len() == ROOTS_MAX {
                    return Ok(roots);
                }
            }
        }
        Ok(roots)
    }
}

fn kind(is_direct: bool) -> &'static str {
    if is_direct { "direct" } else { "recursive" }
}

fn keep_latest(roots: &mut Vec<Root>) {
    roots.drain(..roots.len().saturating_sub(ROOTS_MAX));
}

/// Kubo writes the empty directory by itself.
fn shows_disk(root: &Cid) -> bool {
    !dag::is_inline(root) && !dag::hash::verify(root, b"\x0a\x02\x08\x01")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PinOptions;

    #[test]
    fn earlier_roots_take_the_places_of_those_that_are_unpinned() {
        let probe = Probe::default();
        let cids = Vec::from_iter((0..40).map(|byte| Cid(dag::hash::Naming::default().cid(dag::RAW, &[byte]))));
        for cid in &cids {
            probe.note_pinned(&Pin::new(*cid, PinOptions::default()), cid.to_string());
            probe.replace_roots(&probe.all(), Vec::new());
        }
        cids[20..].iter().for_each(|cid| probe.forget(cid));

        assert_eq!(Vec::from_iter(probe.all().iter().map(|root| root.cid)), cids[12..20]);
    }
}
