//! Decides whom to ask for what. A *source* is a trusted peer whose progress this one has heard.
//!
//! Missing updates are fetched from its log. Its state is merged if the log lacks them, or if the states differ
//! although both have the same updates: one of them has a part of an abandoned merge, for example.

use super::merge::Merge;
use super::message::{LogQuestion, Message, Progress, Question, Reply, Request, Tip, Update};
use super::{Author, Set, Step};
use crate::crdt::{Effect, Halt, ReplicaError};
use cluster_types::PeerId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most authors in a request. Untrusted peers can send 4 KiB.
pub(super) const TIPS_ASKED_MAX: usize = 64;
/// The most sources. All peers of a public cluster can be trusted.
const SOURCES_MAX: usize = 10_000;
/// Sources have mostly the same updates, so one is asked at a time, unless it takes longer than this.
const PATIENCE: Duration = Duration::from_millis(500);
/// The wait before a merge. Meanwhile, the log of another source may make it unnecessary.
const BEFORE_MERGE: Duration = Duration::from_secs(1);
/// The wait after a failed request. It doubles with each failure; after the last, the source is forgotten until it is
/// heard again.
const RETRY: Duration = Duration::from_millis(250);
const FAILURES_MAX: u32 = 9;
/// A merge is abandoned if its source has not answered for this long.
const MERGE_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How many other sources are asked for their progress when one fails. They may reach it.
const ASKED_INSTEAD: usize = 3;

/// What is known of another peer. Times are monotonic.
#[derive(Debug, Clone, Default)]
pub(super) struct Source {
    run: Author,
    /// All its tips up to this change were heard, and the latest change that it has mentioned.
    heard: u64,
    latest: u64,
    /// Its tips that this peer lacks.
    ahead: BTreeMap<Author, Lead>,
    /// When to ask for its progress in any case.
    poll_at: Option<Duration>,
    /// By how much the checksums of the states differed although the tips were equal, and since when.
    difference: Option<(u64, Duration)>,
    /// Whether that difference has lasted, and the one that was last merged. It stays if the source does not trust
    /// this peer.
    is_confirmed: bool,
    merged: Option<u64>,
    /// The last request, when it was sent, and whether it is still unanswered.
    request: Request,
    latest_when_asked: u64,
    asked_at: Duration,
    is_asked: bool,
    failures: u32,
    failing_since: Duration,
    retry_at: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Lead {
    tip: Tip,
    /// The number that the tip had when this peer fell behind, and that time.
    goal: u64,
    since: Duration,
    /// When the source said that its log lacks the next update.
    trimmed_at: Option<Duration>,
}

impl Source {
    pub(super) fn unknown() -> Self {
        Self { poll_at: Some(Duration::ZERO), ..Self::default() }
    }
}

impl Set {
    /// Since when this peer lacks updates that it has heard of.
    pub(in crate::crdt) fn behind_since(&self) -> Option<Duration> {
        let unheard = self.sources.values().filter(|source| source.heard < source.latest).filter_map(|s| s.poll_at);
        self.sources.values().flat_map(|source| source.ahead.values()).map(|lead| lead.since).chain(unheard).min()
    }

    pub(in crate::crdt) fn is_merging(&self) -> bool {
        self.merge.is_some()
    }

    /// When there is something to do.
    pub(in crate::crdt) fn due_at(&self) -> Option<Duration> {
        let has_work = self.is_trimming
            || self.unsettled_after.is_some()
            || self.merge.as_ref().is_some_and(|merge| merge.source().is_none());
        if has_work { Some(Duration::ZERO) } else { self.next_source().map(|(at, _)| at) }
    }

    /// Forgets the sources that are absent and have nothing for this peer.
    pub(in crate::crdt) fn forget_absent_sources(&mut self, present: &BTreeSet<PeerId>) {
        let merging = self.merge_source();
        self.sources.retain(|peer, source| {
            let is_busy =
                source.is_asked || source.is_confirmed || source.poll_at.is_some() || !source.ahead.is_empty();
            is_busy || present.contains(peer) || merging == Some(*peer)
        });
    }

    /// Takes over the sources and the authors of the set that was loaded before this one.
    pub(in crate::crdt) fn succeed(&mut self, earlier: &Self) {
        self.sources.extend(earlier.sources.keys().map(|peer| (*peer, Source::unknown())));
        self.own.clone_from(&earlier.own);
    }

    /// The source that has waited the longest, and when it can be asked. One that fails delays no other.
    fn next_source(&self) -> Option<(Duration, PeerId)> {
        let busy = self.sources.values().filter(|source| source.is_asked && source.failures == 0);
        let (free_at, merging) = (busy.map(|source| source.asked_at + PATIENCE).max(), self.merge_source());
        let due = self.sources.iter().filter(|(_, source)| !source.is_asked).filter_map(|(peer, source)| {
            let at_once = (merging == Some(*peer) || self.wanted(source).next().is_some()).then_some(Duration::ZERO);
            let at = [at_once, source.poll_at, self.merges_at(source)].into_iter().flatten().min()?;
            Some((at.max(source.retry_at).max(source.asked_at), *peer))
        });
        due.min().map(|(at, peer)| (at.max(free_at.unwrap_or_default()), peer))
    }

    fn merge_source(&self) -> Option<PeerId> {
        self.merge.as_ref().and_then(Merge::source)
    }

    /// The own tips after which the source's log is needed. A new peer does not replay the history: it merges.
    fn wanted(&self, source: &Source) -> impl Iterator<Item = Tip> {
        let is_merged =
            |author| self.merge.as_ref().and_then(|m| m.tips.get(author)).is_some_and(|tip| self.lacks(tip));
        let is_wanted = move |(author, lead): &(_, &Lead)| {
            !self.tips.is_empty() && lead.trimmed_at.is_none() && !is_merged(*author)
        };
        source.ahead.iter().filter(is_wanted).map(|(author, _)| self.tip(*author))
    }

    fn merges_at(&self, source: &Source) -> Option<Duration> {
        if self.merge.is_some() || source.failures > 0 || source.heard < source.latest {
            return None;
        }
        let at_once = source.is_confirmed || self.tips.is_empty() && !source.ahead.is_empty();
        let trimmed_at = source.ahead.values().filter_map(|lead| lead.trimmed_at).min();
        at_once.then_some(Duration::ZERO).or(trimmed_at.map(|at| at + BEFORE_MERGE))
    }
}

impl Step<'_> {
    /// Takes note of a peer's progress. Returns false if its history contradicts the own one.
    pub(in crate::crdt) fn hear(&mut self, peer: PeerId, progress: &Progress) -> Result<bool, ReplicaError> {
        for tip in &progress.tips {
            if !self.accepts(peer, tip)? {
                return Ok(false);
            }
        }
        let (set, now) = (&mut *self.set, self.now.mono);
        let lacking: Vec<Tip> = progress.tips.iter().copied().filter(|tip| set.lacks(tip)).collect();
        if lacking.iter().any(|tip| tip.author == set.next.author) {
            // This process was resumed from a snapshot of its memory, and its next dots are in use.
            set.use_author(Author::of([&progress.encode_to_vec()[..], &self.now.wall.unix_nanos().to_be_bytes()]));
        }
        if set.sources.len() >= SOURCES_MAX && !set.sources.contains_key(&peer) {
            return Ok(true);
        }
        let (is_level, difference) =
            (progress.tips_sum == set.tips_sum, progress.state_sum.wrapping_sub(set.state_sum()));
        let source = set.sources.entry(peer).or_default();
        if source.run != progress.run {
            (source.run, source.heard, source.latest, source.retry_at) = (progress.run, 0, 0, now);
            (source.ahead, source.latest_when_asked) = (BTreeMap::new(), 0);
        }
        source.retry_at = source.retry_at.min(now + BEFORE_MERGE);
        source.latest = source.latest.max(progress.latest);
        if is_level || progress.since <= source.heard {
            source.heard = source.heard.max(if is_level { progress.latest } else { progress.until });
        }
        for tip in lacking {
            let lead =
                source.ahead.entry(tip.author).or_insert(Lead { tip, goal: tip.number, since: now, trimmed_at: None });
            lead.tip = std::cmp::max_by_key(lead.tip, tip, |tip| tip.number);
        }
        if is_level && set.merge.is_none() {
            source.compare(difference, now);
        }
        if source.heard < source.latest {
            source.poll_at = source.poll_at.into_iter().chain([now]).min();
        }
        Ok(true)
    }

    /// Handles the reply to a request; `None` if it has failed.
    pub(in crate::crdt) fn replied(
        &mut self,
        peer: PeerId,
        request: &Request,
        reply: Option<Reply>,
    ) -> Result<(), ReplicaError> {
        let Some(source) =
            self.set.sources.get_mut(&peer).filter(|source| source.is_asked && source.request == *request)
        else {
            return Ok(());
        };
        source.is_asked = false;
        let is_valid = match (reply, &request.question) {
            (None, _) => false,
            // It was set back to a snapshot of its memory, so it can lack what it had.
            (Some(Reply { progress, .. }), _)
                if progress.run == source.run && progress.latest < source.latest_when_asked =>
            {
                *source = Source::unknown();
                self.give_up_merge_with(peer);
                true
            }
            (Some(reply), Some(Question::Log(_))) => {
                source.poll_at.take_if(|at| *at <= self.now.mono);
                self.read_log(peer, reply)?
            }
            (Some(reply), _) => self.read_page(peer, request, reply)?,
        };
        match self.set.sources.get_mut(&peer) {
            Some(source) if is_valid => source.failures = 0,
            _ => self.failed(peer),
        }
        Ok(())
    }

    /// Sends the requests that are due.
    pub(in crate::crdt) fn ask(&mut self) {
        self.note_arrivals();
        let now = self.now.mono;
        while let Some((_, peer)) = self.set.next_source().filter(|(at, _)| *at <= now)
            && let Some(mut source) = self.set.sources.remove(&peer)
        {
            if self.set.merges_at(&source).is_some_and(|at| at <= now) {
                self.begin_merge(peer, source.run, source.ahead.values().map(|lead| lead.tip).collect());
                (source.merged, source.is_confirmed) = (source.difference.take().map(|(by, _)| by), false);
            }
            let after: Vec<Tip> = self.set.wanted(&source).take(TIPS_ASKED_MAX).collect();
            // Pages and updates take turns.
            let is_turn_of_log = !after.is_empty() && !matches!(source.request.question, Some(Question::Log(_)));
            source.request = match &self.set.merge {
                Some(merge) if merge.source() == Some(peer) && !is_turn_of_log => merge.request(),
                _ => Request {
                    run: source.run,
                    question: Some(Question::Log(LogQuestion { since: source.heard, after })),
                    ..Request::default()
                },
            };
            self.set.last_request = self.set.last_request.wrapping_add(1);
            source.request.id = self.set.last_request;
            source.request.wants_durable = self.set.settings.is_follower;
            (source.is_asked, source.asked_at, source.latest_when_asked) = (true, now, source.latest);
            self.effects.push(Effect::Ask(peer, self.set.space, source.request.clone()));
            self.set.sources.insert(peer, source);
        }
    }

    /// Forgets the tips that this peer has reached.
    fn note_arrivals(&mut self) {
        let (Set { sources, tips, .. }, now) = (&mut *self.set, self.now.mono);
        for source in sources.values_mut() {
            source.ahead.retain(|author, lead| {
                let own = tips.get(author).map_or(0, |(tip, _)| tip.number);
                if own >= lead.goal {
                    self.effects.push(Effect::CaughtUp(now.saturating_sub(lead.since)));
                    (lead.goal, lead.since, lead.trimmed_at) = (lead.tip.number, now, None);
                }
                own < lead.tip.number
            });
        }
    }

    fn read_log(&mut self, peer: PeerId, reply: Reply) -> Result<bool, ReplicaError> {
        for bytes in reply.updates {
            let Ok(update) = Update::decode(bytes.clone()) else { return Ok(false) };
            if !self.accepts(peer, &update.previous)? || !self.receive(update, bytes)? {
                return Ok(false);
            }
        }
        // Others have updates of this very process, and nothing shows whether it has written different ones.
        if reply.trimmed.iter().any(|author| self.set.own.contains(author)) {
            return Err(Halt::Forked.into());
        }
        self.write_context();
        let is_valid = self.hear(peer, &reply.progress)?;
        for author in reply.trimmed {
            if let Some(lead) = self.set.sources.get_mut(&peer).and_then(|source| source.ahead.get_mut(&author)) {
                lead.trimmed_at.get_or_insert(self.now.mono);
            }
        }
        Ok(is_valid)
    }

    fn read_page(&mut self, peer: PeerId, request: &Request, reply: Reply) -> Result<bool, ReplicaError> {
        if !self.hear(peer, &reply.progress)? {
            return Ok(false);
        }
        match reply.page {
            _ if self.set.merge_source() != Some(peer) => {}
            _ if reply.progress.run != request.run => self.give_up_merge_with(peer),
            Some(page) => return Ok(self.merge_page(page)?),
            None => {}
        }
        Ok(true)
    }

    fn give_up_merge_with(&mut self, peer: PeerId) {
        if self.set.merge_source() == Some(peer) {
            self.set.sources.entry(peer).and_modify(|source| source.merged = None);
            self.abandon_merge();
        }
    }

    /// Checks a tip of another peer against the own history.
    fn accepts(&mut self, peer: PeerId, tip: &Tip) -> Result<bool, ReplicaError> {
        if !self.set.contradicts(self.draft.store, tip)? {
            return Ok(true);
        }
        if self.set.own.contains(&tip.author) {
            return Err(Halt::Forked.into());
        }
        self.give_up_merge_with(peer);
        self.set.sources.remove(&peer);
        self.effects.push(Effect::Forked(peer));
        Ok(false)
    }

    fn failed(&mut self, peer: PeerId) {
        let now = self.now.mono;
        let Some(source) = self.set.sources.get_mut(&peer) else { return };
        if source.failures == 0 {
            source.failing_since = source.asked_at;
        }
        source.retry_at = now + RETRY * (1 << source.failures);
        source.failures += 1;
        source.poll_at.get_or_insert(now);
        let (is_lost, has_news) = (source.failures > FAILURES_MAX, !source.ahead.is_empty());
        if is_lost || now >= source.failing_since + MERGE_SILENCE_MAX {
            self.give_up_merge_with(peer);
        }
        if is_lost {
            self.set.sources.remove(&peer);
        }
        let mut others: Vec<_> =
            self.set.sources.values_mut().filter(|other| has_news && other.failures == 0).collect();
        others.sort_by_key(|other| other.asked_at);
        others.into_iter().take(ASKED_INSTEAD).for_each(|other| other.poll_at = Some(now));
    }
}

impl Source {
    /// Most differences pass by themselves, because an update is on its way.
    fn compare(&mut self, difference: u64, now: Duration) {
        let since = self.difference.filter(|(by, _)| *by == difference).map_or(now, |(_, since)| since);
        self.merged.take_if(|merged| *merged != difference);
        self.difference = (difference != 0 && self.merged.is_none()).then_some((difference, since));
        self.is_confirmed = self.difference.is_some() && now >= since + BEFORE_MERGE;
        if self.difference.is_some() && !self.is_confirmed {
            self.poll_at.get_or_insert(since + BEFORE_MERGE);
        }
    }
}
