//! Decides when the history may be compacted, and by whom. Each peer keeps a roster of the peers that it has seen, and
//! publishes a report at regular intervals. A peer that is present without reports does not compact: the reference, or
//! an earlier version.
//!
//! ```text
//! report: 1 validity in milliseconds │ 2 cut │ 3 coordinator │ 4 waits
//! "r" + peer ID → when it was last seen, in seconds since 1970, 8 bytes big-endian; its kind, 1 byte
//! "r"           → the same about this peer: when its roster began, and whether its history is older
//! ```

use super::keys::{KEY_NEXT, PREFIX_ROSTER};
use super::replica::{Decision, Lead, Progress};
use super::stamp::{Cut, Generation};
use cluster_types::protobuf::Malformed;
use cluster_types::store::{Batch, DatastoreRead, DatastoreReadExt, StoreError, Table};
use cluster_types::{CompactionWait, PeerId, Time, Timestamp, WaitReason};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

/// How many reports a peer publishes in each [`Settings::patience`].
pub const REPORTS: u32 = 4;

/// The most peers in the roster. A public cluster has many followers; trusted peers are added even beyond this.
const ROSTER_MAX: usize = 10_000;

/// The time at which a peer was last seen is stored in steps of this part of the retention.
const STORED_STEPS: u32 = 100;

/// How long a peer whose history is older than its roster waits for members that it has not seen yet.
const GETTING_TO_KNOW: Duration = Duration::from_secs(24 * 3_600);

/// The wait before another generation is opened doubles with each one that was not sealed, this many times.
const DOUBLED_MAX: u32 = 12;

/// If the cuts differ, and do not change for this many times [`Settings::patience`], no node is on its way.
const DISAGREEMENT: u32 = 30;

/// The settings of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Compaction waits this long for an absent member.
    pub retention: Duration,
    /// How long a report is valid, and how long it takes until a new peer is known to all.
    pub patience: Duration,
    /// No compaction begins for fewer superfluous entries than this. 0: none begins at all.
    pub entries_min: u64,
}

/// What this peer knows about others from elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// Those whose pings arrive.
    pub present: BTreeSet<PeerId>,
    /// Those whose changes are accepted. `None`: all.
    pub trusted: Option<BTreeSet<PeerId>>,
    /// Those that were removed from the cluster, or have left it.
    pub removed: BTreeSet<PeerId>,
}

/// What a peer reports to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Report {
    valid: Duration,
    cut: Option<Cut>,
    coordinator: Option<PeerId>,
    waits: bool,
}

/// The result of [`Agreement::decide`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// For the replica.
    pub decision: Decision,
    /// For the other peers. It may be published once the replica is durable.
    pub report: Report,
    /// For the operator: the one that was seen the longest ago comes first.
    pub waits_for: Vec<CompactionWait>,
}

/// This peer's view of the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreement {
    me: PeerId,
    settings: Settings,
    roster: BTreeMap<PeerId, Member>,
    /// When the roster began.
    begun: Option<Timestamp>,
    /// Whether the history is older than the roster.
    is_upgraded: bool,
    /// When this run made its first decision.
    started: Option<Duration>,
    /// The cuts of the members.
    cuts: Steady<BTreeSet<Cut>>,
    /// The cut that all members have.
    agreed: Steady<Cut>,
    /// When they last had the same one. After a start, that may have been just before.
    last_agreed: Option<Duration>,
    /// The generation that is written.
    generation: Steady<Generation>,
}

/// A value, and since when it is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Steady<T>(Option<(T, Duration)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Member {
    seen: Timestamp,
    kind: Kind,
    /// What its row says.
    stored: Option<(Timestamp, Kind)>,
    /// Its last report, and when that expires.
    report: Option<(Report, Duration)>,
    is_present: bool,
    /// When it appeared, if no report has come since.
    silent_since: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Unknown = 0,
    Compacts = 1,
    Earlier = 2,
}

impl Agreement {
    /// Loads the roster.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn DatastoreRead, me: PeerId, settings: Settings) -> Result<Self, StoreError> {
        let (mut roster, mut begun) = (BTreeMap::new(), None);
        let mut is_upgraded = store.get(Table::CrdtMeta, KEY_NEXT)?.is_some();
        store.scan_prefix(Table::CrdtMeta, PREFIX_ROSTER, &mut |key, row| {
            let Some((seconds, kind)) = row.split_first_chunk() else { return ControlFlow::Continue(()) };
            let seen = Timestamp::from_unix(i64::from_be_bytes(*seconds), 0);
            let kind = [Kind::Compacts, Kind::Earlier]
                .into_iter()
                .find(|known| kind == [*known as u8])
                .unwrap_or(Kind::Unknown);
            match &key[PREFIX_ROSTER.len()..] {
                [] => (begun, is_upgraded) = (Some(seen), kind == Kind::Earlier),
                peer => {
                    let member = Member { kind, stored: Some((seen, kind)), ..Member::new(seen) };
                    roster.extend(PeerId::from_bytes(peer).map(|peer| (peer, member)));
                }
            }
            ControlFlow::Continue(())
        })?;
        Ok(Self {
            me,
            settings,
            roster,
            begun,
            started: None,
            is_upgraded,
            cuts: Steady::default(),
            agreed: Steady::default(),
            last_agreed: None,
            generation: Steady::default(),
        })
    }

    /// Takes note of the report of another peer. Returns whether it differs from the last one.
    pub fn hear(&mut self, from: PeerId, report: Report, now: Time) -> bool {
        if from == self.me || self.roster.len() >= ROSTER_MAX && !self.roster.contains_key(&from) {
            return false;
        }
        let member = self.roster.entry(from).or_insert_with(|| Member::new(now.wall));
        let is_new = member.report_at(now) != Some(report);
        (member.seen, member.kind, member.silent_since) = (now.wall, Kind::Compacts, None);
        member.report = Some((report, now.mono.saturating_add(report.valid)));
        is_new
    }

    /// Decides what the replica may do. The changes of the roster are added to `rows`; if these cannot be written, the
    /// agreement must be loaded again.
    pub fn decide(&mut self, peers: &Peers, own: &Progress, now: Time, rows: &mut Batch) -> Outcome {
        self.update_roster(peers, now, rows);
        let counts = |peer: &PeerId| peers.trusts(peer) && !peers.removed.contains(peer);
        let all: BTreeSet<PeerId> = self.roster.keys().copied().filter(counts).chain([self.me]).collect();
        // The members whose agreement is needed, with their reports.
        let voters = self.roster.iter().filter(|(peer, member)| counts(peer) && !self.is_overdue(member, now));
        let voters: BTreeMap<PeerId, Option<Report>> =
            voters.map(|(peer, member)| (*peer, member.report_at(now))).collect();
        let me = Some(self.me).filter(|me| !peers.removed.contains(me));
        let coordinator = voters.keys().copied().chain(me).min();

        let mut waits_for = self.own_waits(&all, &voters, now);
        let waits = !waits_for.is_empty();
        let waiting = voters.iter().filter(|(_, report)| !waits && report.is_some_and(|report| report.waits));
        waits_for.extend(waiting.map(|(peer, _)| self.wait(*peer, WaitReason::Waits, now)));
        if 2 * (voters.values().flatten().count() + 1) <= all.len() {
            // Those that are here are no majority, so time alone ends no wait for the others.
            waits_for.iter_mut().filter(|wait| wait.reason == WaitReason::Absent).for_each(|wait| wait.until = None);
        }
        waits_for.sort_by_key(|wait| wait.last_seen);

        let (is_free, mut reports) = (waits_for.is_empty(), voters.values().flatten());
        let cuts = reports.clone().map(|report| report.cut).chain([own.cut]).collect::<Option<BTreeSet<Cut>>>();
        let is_final = self.are_final(cuts.filter(|_| is_free), now);
        let agreed = own.cut.filter(|_| is_final);
        let may_open = self.may_open(own, now);
        let lead = match coordinator == Some(self.me) {
            false => Lead::Other,
            true if !is_free || reports.any(|report| report.coordinator != coordinator) => Lead::Waiting,
            true if may_open => Lead::Opening,
            true => Lead::Continuing,
        };
        let Settings { patience, entries_min, .. } = self.settings;
        let is_settled = self.agreed.note(agreed, now).is_some_and(|unchanged| unchanged >= patience);
        let last_agreed = *self.last_agreed.insert(self.last_agreed.filter(|_| agreed.is_none()).unwrap_or(now.mono));
        let shows_earlier_heads = now.mono >= last_agreed + patience;
        let has_earlier =
            self.roster.values().any(|m| m.kind == Kind::Earlier || m.kind == Kind::Unknown && m.is_present);
        Outcome {
            decision: Decision { is_free, lead, agreed, is_settled, shows_earlier_heads, has_earlier, entries_min },
            report: Report { valid: patience, cut: own.cut, coordinator, waits },
            waits_for,
        }
    }

    fn update_roster(&mut self, peers: &Peers, now: Time, rows: &mut Batch) {
        if self.begun.is_none() {
            self.begun = Some(now.wall.trunc_secs());
            let kind = if self.is_upgraded { Kind::Earlier } else { Kind::Compacts };
            rows.put(Table::CrdtMeta, PREFIX_ROSTER, row(now.wall, kind));
        }
        // Peers that the configuration lists are members before they were seen.
        for peer in peers.present.iter().chain(peers.trusted.iter().flatten()).filter(|peer| **peer != self.me) {
            let is_gone = peers.removed.contains(peer) && !peers.present.contains(peer);
            if !is_gone && (self.roster.len() < ROSTER_MAX || peers.trusts(peer)) {
                self.roster.entry(*peer).or_insert_with(|| Member::new(now.wall));
            }
        }
        let Settings { retention, patience, .. } = self.settings;
        self.roster.retain(|peer, member| {
            member.update(peers.present.contains(peer), patience, now);
            let is_needed = member.kind == Kind::Earlier && age(member.seen, now) < retention;
            let stays = member.is_present
                || member.report_at(now).is_some()
                || !peers.removed.contains(peer) && (peers.trusts(peer) || is_needed);
            let key = [PREFIX_ROSTER, &peer.to_bytes()].concat();
            let is_stored =
                |(seen, kind)| kind == member.kind && member.seen.saturating_since(seen) <= retention / STORED_STEPS;
            if stays && !member.stored.is_some_and(is_stored) {
                member.stored = Some((member.seen, member.kind));
                rows.put(Table::CrdtMeta, key, row(member.seen, member.kind));
            } else if !stays && member.stored.is_some() {
                rows.delete(Table::CrdtMeta, key);
            }
            stays
        });
    }

    /// Whether a member is absent for longer than the retention.
    fn is_overdue(&self, member: &Member, now: Time) -> bool {
        !member.is_present && member.report_at(now).is_none() && age(member.seen, now) >= self.settings.retention
    }

    /// The reasons for which this peer holds compaction back.
    fn own_waits(
        &self,
        all: &BTreeSet<PeerId>,
        voters: &BTreeMap<PeerId, Option<Report>>,
        now: Time,
    ) -> Vec<CompactionWait> {
        // Two parts of a cluster must not compact on their own: the copies of one would undo the removals of the other.
        let is_here = |peer: &PeerId| *peer == self.me || voters.contains_key(peer);
        let has_majority = 2 * (voters.len() + 1) > all.len();
        let reason = |(peer, member): (&PeerId, &Member)| match member.kind {
            Kind::Earlier => Some((*peer, WaitReason::EarlierVersion)),
            Kind::Unknown if member.is_present => Some((*peer, WaitReason::NoReport)),
            _ if voters.get(peer) == Some(&None) && member.is_present => Some((*peer, WaitReason::NoReport)),
            _ if voters.get(peer) == Some(&None) => Some((*peer, WaitReason::Absent)),
            _ => (!has_majority && all.contains(peer) && !is_here(peer)).then_some((*peer, WaitReason::NoMajority)),
        };
        let own = match self.settings.entries_min {
            0 => Some(WaitReason::SwitchedOff),
            _ => self.knows_members_at().filter(|at| now.wall < *at).map(|_| WaitReason::Upgraded),
        };
        let reasons = self.roster.iter().filter_map(reason).chain(own.map(|reason| (self.me, reason)));
        reasons.map(|(peer, reason)| self.wait(peer, reason, now)).collect()
    }

    /// When a peer whose history is older than its roster has had time to see the members.
    fn knows_members_at(&self) -> Option<Timestamp> {
        let begun = self.begun.filter(|_| self.is_upgraded)?;
        Some(begun.saturating_add(GETTING_TO_KNOW.min(self.settings.retention)))
    }

    fn wait(&self, peer: PeerId, reason: WaitReason, now: Time) -> CompactionWait {
        let last_seen = self.roster.get(&peer).map_or(now.wall, |member| member.seen);
        let until = match reason {
            WaitReason::Absent => Some(last_seen.saturating_add(self.settings.retention)),
            WaitReason::Upgraded => self.knows_members_at(),
            _ => None,
        };
        CompactionWait { peer, reason, last_seen, until }
    }

    /// Whether the cuts of the members are equal, or will never be. Parts of a cluster that have compacted on their own
    /// can disagree for good about what is forgotten. A member with another cut than the coordinator is then treated as
    /// if it had been absent.
    fn are_final(&mut self, cuts: Option<BTreeSet<Cut>>, now: Time) -> bool {
        let are_equal = cuts.as_ref().is_some_and(|cuts| cuts.len() == 1);
        self.cuts
            .note(cuts, now)
            .is_some_and(|unchanged| are_equal || unchanged >= self.settings.patience * DISAGREEMENT)
    }

    /// Each generation that is given up leaves its copies on the disk until another one is sealed. Just after a start,
    /// a member that would be the coordinator may not be known yet.
    fn may_open(&mut self, own: &Progress, now: Time) -> bool {
        let unchanged = self.generation.note(Some(own.generation), now).unwrap_or_default();
        let unsealed = (own.generation - own.floor).min(DOUBLED_MAX);
        let (started, patience) = (*self.started.get_or_insert(now.mono), self.settings.patience);
        now.mono >= started + patience && unchanged >= patience * ((1 << unsealed) - 1)
    }
}

impl<T: PartialEq> Steady<T> {
    /// Takes the current value, and returns for how long it has been the same.
    fn note(&mut self, value: Option<T>, now: Time) -> Option<Duration> {
        let same = self.0.take().filter(|(before, _)| Some(before) == value.as_ref());
        self.0 = same.or(value.map(|value| (value, now.mono)));
        self.0.as_ref().map(|(_, since)| now.mono.saturating_sub(*since))
    }
}

impl Peers {
    /// Whether the changes of this peer are accepted.
    #[must_use]
    pub fn trusts(&self, peer: &PeerId) -> bool {
        self.trusted.as_ref().is_none_or(|trusted| trusted.contains(peer))
    }
}

impl Member {
    fn new(seen: Timestamp) -> Self {
        Self { seen, kind: Kind::Unknown, stored: None, report: None, is_present: false, silent_since: None }
    }

    fn report_at(&self, now: Time) -> Option<Report> {
        self.report.filter(|(_, until)| now.mono < *until).map(|(report, _)| report)
    }

    /// The last ping of a peer can outlast its last report. So only one that has never reported since it appeared is
    /// earlier.
    fn update(&mut self, is_present: bool, patience: Duration, now: Time) {
        if is_present != std::mem::replace(&mut self.is_present, is_present) {
            self.silent_since = (is_present && self.report_at(now).is_none()).then_some(now.mono);
        }
        if is_present {
            self.seen = now.wall;
        }
        if self.silent_since.is_some_and(|since| now.mono >= since + patience) {
            self.kind = Kind::Earlier;
        }
    }
}

impl Report {
    /// The message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let valid_ms = self.valid.as_millis().try_into().unwrap_or(u64::MAX);
        let coordinator = self.coordinator.map(|peer| peer.to_bytes());
        ReportProto { valid_ms, cut: self.cut, coordinator, waits: self.waits }.encode_to_vec()
    }

    /// Reads a message.
    ///
    /// # Errors
    /// When it is not a report.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let ReportProto { valid_ms, cut, coordinator, waits } = ReportProto::decode(bytes).map_err(|_| Malformed)?;
        let coordinator = coordinator.map(|peer| PeerId::from_bytes(&peer)).transpose().map_err(|_| Malformed)?;
        Ok(Self { valid: Duration::from_millis(valid_ms), cut, coordinator, waits })
    }
}

fn age(time: Timestamp, now: Time) -> Duration {
    now.wall.saturating_since(time)
}

fn row(time: Timestamp, kind: Kind) -> Vec<u8> {
    [&time.unix_secs().to_be_bytes()[..], &[kind as u8]].concat()
}

/// A report on the wire.
#[derive(Message)]
struct ReportProto {
    #[prost(uint64, tag = "1")]
    valid_ms: u64,
    #[prost(uint64, optional, tag = "2")]
    cut: Option<u64>,
    #[prost(bytes, optional, tag = "3")]
    coordinator: Option<Vec<u8>>,
    #[prost(bool, tag = "4")]
    waits: bool,
}

#[cfg(test)]
mod tests;
