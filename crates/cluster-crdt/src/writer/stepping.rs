//! How the writer runs the replica: it writes the batch of each step, carries out the effects, and loads the replica
//! again after a failure.

use super::Writer;
use crate::fetching::Want;
use crate::open_batch::OpenBatch;
use cluster_component::component::PinsetChange;
use cluster_component::ports::{Clock, Entropy};
use cluster_core::crdt::bridge::delta::encode_heads;
use cluster_core::crdt::set::message::{Message, Reply, Request};
use cluster_core::crdt::set::{Author, Space};
use cluster_core::crdt::{Effect, Event, ReplicaError};
use cluster_types::store::StoreError;
use cluster_types::{Cid, Pin};
use std::sync::Arc;
use std::time::Duration;

/// The most peers whose announcements are remembered. All peers of a public cluster can be trusted.
const HEARD_MAX: usize = 10_000;

/// If the time of day jumps by more than this, the machine may have been resumed from a snapshot of its memory.
const JUMP_MAX: Duration = Duration::from_secs(5);

impl Writer {
    /// Passes an event from another peer or from the clock to the replica.
    pub(super) fn apply(&mut self, event: Event) {
        // The other peers will still have their changes later, so a failed store is not retried for each of them.
        if self.retry_at.is_some_and(|retry_at| retry_at > self.now()) {
            return;
        }
        let announcer = match event {
            // Records say nothing about the pins that a peer has.
            Event::Announced(_, ref announcement) if !announcement.has_pins() => None,
            Event::Announced(peer, _) | Event::Heads(peer, _) => Some(peer),
            _ => None,
        };
        let is_delivery = matches!(event, Event::Replied(.., Some(_)) | Event::Blocks(_));
        let is_report = matches!(event, Event::Report(..));
        match self.step(event) {
            // Readers must know of a peer of the reference before they see the changes that follow.
            Ok(()) if is_report => self.shared.set_history(self.replica.history(self.clock.now().wall)),
            Ok(()) if announcer.is_some() => {
                self.following.heard(self.replica.behind_since(), self.now());
                let mut heard = self.shared.heard.lock();
                let has_room = heard.len() < HEARD_MAX;
                heard.extend(announcer.filter(|_| has_room));
            }
            Ok(()) if is_delivery => self.following.received(self.now()),
            Ok(()) => {}
            Err(error) => tracing::error!(%error, "cannot merge a change from another peer"),
        }
    }

    /// Passes an event to the replica, and does what follows from it. Edits are durable when this returns.
    pub(super) fn step(&mut self, event: Event) -> Result<(), StoreError> {
        let done = self.reload_after_failure().and_then(|()| self.try_step(event));
        if done.is_err() {
            self.note_failure();
        }
        done
    }

    /// Answers another peer. That needs no sync unless the peer asks for one, because no author is used again after a
    /// crash. So a peer whose disk is full still passes on what it has.
    pub(super) fn answer(&mut self, space: Space, request: Request) -> Result<Reply, StoreError> {
        if request.wants_durable && !self.unsynced_changes.is_empty() {
            if self.retry_at.is_some() {
                return Err(StoreError::Io("the latest changes of the pinset are not durable".into()));
            }
            self.sync().inspect_err(|_| self.note_failure())?;
        }
        self.refresh()?;
        self.replica.answer(space, request, &*self.store).map_err(|error| self.store_error(error))
    }

    /// Announces what this peer has. A greeting is repeated after a moment, like news.
    pub(super) fn announce(&mut self, is_greeting: bool) {
        if self.refresh().is_ok() {
            self.announce_progress(is_greeting);
            // If a power cut removed a head, no peer could ever fetch it.
            if !self.replica.walks().heads().is_empty() && self.sync().is_ok() {
                self.announce_heads(is_greeting);
            }
        }
    }

    /// Notes that the store failed, and when to retry it.
    pub(super) fn note_failure(&mut self) {
        self.retry_at = Some(self.now() + self.retries.next_pause());
        self.is_stale = true;
    }

    /// After a failure of the store: loads the replica again, and requests all blocks again that it wants, since some
    /// may have arrived and been lost.
    pub(super) fn reload_after_failure(&mut self) -> Result<(), StoreError> {
        if self.retry_at.is_none() {
            return Ok(());
        }
        self.note_unsynced(); // Forces a sync, which reopens a closed store.
        self.sync()?;
        self.refresh()?;
        self.retry_at = None;
        for wanted in self.replica.walks().wanted() {
            let _peer_is_alone = self.outbound.fetch.send(Want::again(wanted));
        }
        self.announce(false);
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<(), StoreError> {
        if self.unsynced_since.is_some() {
            self.store.sync()?;
            self.unsynced_since = None;
        }
        for change in self.unsynced_changes.drain(..).filter_map(pinset_change) {
            let _nobody_listens = self.changes.send(change); // Changes are hints; the state is the truth.
        }
        Ok(())
    }

    /// Loads the replica again, with a new author, if its next dots may be in use.
    fn refresh(&mut self) -> Result<(), StoreError> {
        if let Some(reason) = self.shared.halted.borrow().clone() {
            return Err(StoreError::Corrupt(reason));
        }
        let now = self.clock.now();
        let before = std::mem::replace(&mut self.last_used, now);
        self.is_stale |= now.wall.saturating_since(before.wall) > now.mono.saturating_sub(before.mono) + JUMP_MAX;
        if self.is_stale {
            let author = new_author(&*self.entropy, &*self.clock);
            self.replica.reload(&*self.store, author, now).map_err(|error| self.store_error(error))?;
            self.is_stale = false;
            self.dirty = false; // The repair was interrupted: the mark stays for the next start.
        }
        Ok(())
    }

    fn try_step(&mut self, event: Event) -> Result<(), StoreError> {
        self.refresh()?;
        let is_ours = matches!(event, Event::Local(_));
        let stepped = self.replica.step(event, self.clock.now(), &*self.store);
        let (mut batch, mut effects) = stepped.map_err(|error| self.store_error(error))?;
        if is_ours {
            self.open_batch.remove(&mut batch);
        }
        if !batch.is_empty() {
            self.note_unsynced();
            self.store.write(batch)?;
        }
        if is_ours {
            self.open_batch = OpenBatch::default();
        }
        let is_announcement = |effect: &mut Effect| matches!(effect, Effect::Announce | Effect::AnnounceHeads);
        let announcements: Vec<_> = effects.extract_if(.., is_announcement).collect();
        effects.into_iter().for_each(|effect| self.carry_out(effect));
        if is_ours || !announcements.is_empty() {
            self.sync()?;
        }
        announcements.into_iter().for_each(|effect| self.carry_out(effect));
        Ok(())
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            // A disk that is nearly full may take small writes and refuse large ones. So only pins reset the wait.
            Effect::Changed(mut changes) => {
                self.unsynced_changes.append(&mut changes);
                self.retries.reset();
            }
            Effect::Announce => self.announce_progress(true),
            Effect::AnnounceHeads => self.announce_heads(true),
            Effect::Ask(peer, space, request) => drop(self.outbound.calls.send((peer, space, request))),
            Effect::Fetch(wanted) => {
                let known = self.replica.walks().heads().keys().copied().collect();
                let _peer_is_alone = self.outbound.fetch.send(Want::new(wanted, known));
            }
            Effect::CaughtUp(after) => self.following.metrics().convergence.observe(after.as_secs_f64()),
            Effect::Refused(cid, reason) if self.complaint.may_log() => {
                tracing::warn!(%cid, reason, "ignoring a pinset block");
            }
            Effect::Forked(peer) if self.complaint.may_log() => tracing::error!(
                %peer,
                "ignoring a peer whose history contradicts that of this one, because a process was resumed from a snapshot \
                 of its memory: at the one that differs from the other members, run `state export` and `state cleanup`"
            ),
            Effect::Refused(..) | Effect::Forked(_) => {}
            Effect::Reclaim(tables) => self.shared.reclaim(tables),
        }
    }

    fn announce_progress(&self, is_news: bool) {
        if let Some(announcement) = self.replica.announcement() {
            self.outbound.progress.set(announcement.encode_to_vec().into(), is_news);
        }
    }

    fn announce_heads(&self, is_news: bool) {
        let heads = self.replica.heads_to_announce();
        if !heads.is_empty() {
            self.outbound.heads.set(encode_heads(&heads).into(), is_news);
        }
    }

    /// Also stops the replica, if the error calls for that.
    fn store_error(&self, error: ReplicaError) -> StoreError {
        if let ReplicaError::Halted(halt) = error {
            if let Err(error) = self.store.write(halt.batch()).and_then(|()| self.store.sync()) {
                tracing::error!(%error, "cannot record that this pinset must not be used");
            }
            self.shared.halted.send_replace(Some(error.to_string()));
        }
        match error {
            ReplicaError::Store(error) => error,
            other => StoreError::Corrupt(other.to_string()),
        }
    }
}

/// An author that no other run has. The time is a part of it, because a snapshot of the memory includes the generator of the random numbers.
#[must_use]
pub fn new_author(entropy: &dyn Entropy, clock: &dyn Clock) -> Author {
    let numbers = [entropy.next_u64(), entropy.next_u64(), clock.now().wall.unix_nanos().cast_unsigned()];
    Author::of([numbers.map(u64::to_be_bytes).as_flattened()])
}

fn pinset_change((cid, stored): (Cid, Option<Vec<u8>>)) -> Option<PinsetChange> {
    let Some(stored) = stored else { return Some(PinsetChange::Unpinned(cid)) };
    let pin = Pin::from_proto(&stored, Some(cid))
        .inspect_err(|error| tracing::warn!(%cid, %error, "skipping an invalid pin"));
    Some(PinsetChange::Pinned(Arc::new(pin.ok()?)))
}
