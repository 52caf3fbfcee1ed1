//! Decides whether the calls of clients for one CID explain its requests. The rules are those of
//! `docs/guides/requests.md` and `docs/design/replication.md`; no code of the product is used.
//!
//! It searches for an order of the calls in which no call comes before one that was answered before it began. With
//! raft, each call sees all earlier ones. With crdt, it sees those of its own peer and any of the others, and replaces
//! only the versions that it sees.

use super::Kind;
use std::collections::BTreeMap;

/// The owners, as indexes of [`Requests`].
pub(super) const SHARED: usize = 0;
pub(super) const UPLOADER: usize = 1;
pub(super) const USER: usize = 2;
const OWNERS: usize = 3;

/// When a request ends, in seconds since 1970. A longer life is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Life {
    /// During the simulation. Clocks are wrong, so the request can be gone at any time.
    Short(i64),
    /// After the simulation.
    Long(i64),
    Forever,
}

/// More copies are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Copies {
    Between(i32, i32),
    Everywhere,
}

impl Copies {
    /// What satisfies both.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Between(min, max), Self::Between(other_min, other_max)) => {
                Self::Between(min.max(other_min), max.max(other_max))
            }
            _ => Self::Everywhere,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Request {
    pub(super) life: Life,
    pub(super) copies: Copies,
    /// A bit for each key of its metadata.
    pub(super) labels: u8,
}

impl Request {
    /// This one with the life and the copies that satisfy both.
    fn and(self, other: Self) -> Self {
        Self { life: self.life.max(other.life), copies: self.copies.and(other.copies), ..self }
    }
}

pub(super) type Requests = [Option<Request>; OWNERS];

/// The options of a call. Those that it does not name are `None`, or no bits.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options {
    pub(super) life: Option<Life>,
    pub(super) copies: Option<Copies>,
    pub(super) labels: u8,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// `pin add`.
    Pin(Options),
    /// `pin add --extend`.
    Extend(Options),
    /// `add`, for this owner.
    Upload(usize, Options),
    /// `pin restore`, for this owner.
    Restore(usize, Request),
    /// A pin of the tenant.
    UserPin(Options),
    /// Its removal.
    UserUnpin,
    /// A replacement of this owner's request, for the same CID, by one with these labels.
    Relabel(usize, u8),
    /// A replacement of this owner's request by one for another CID. It has the request once the peer has decided.
    MoveAway(usize, Option<Request>),
    /// The same call, as the other CID sees it.
    MoveHere(usize, Option<Request>),
    /// `pin update` from this CID, by this owner.
    CopyAway(usize),
    /// The same call, as the other CID sees it. [`explains_update`] finds the request that was copied.
    CopyHere(usize, Option<Request>),
    /// `pin set`.
    Set(Options),
    /// `pin rm`.
    Unpin,
    Read,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    NotPinned,
    Read(Requests),
    /// The request was invalid, so it has no effect.
    Refused,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) peer: usize,
    pub(super) action: Action,
    /// The moments of all calls are numbered in their order.
    pub(super) begun: u64,
    /// `None`: there is no answer, or an error of the peer. The call can take effect at any later time, or never.
    pub(super) answer: Option<(u64, Answer)>,
    /// Whether its client gives up before the next call begins. It then changes no pin that later calls have made.
    pub(super) is_impatient: bool,
}

/// What is fixed in a cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) kind: Kind,
    pub(super) default_copies: Copies,
    /// A peer that never returns. With crdt, the others may lack its changes.
    pub(super) lost: Option<usize>,
}

/// The calls for a CID, and the requests that it has once all peers have exchanged their changes.
#[derive(Debug, Clone)]
pub(super) struct History {
    pub(super) calls: Vec<Call>,
    pub(super) requests: Requests,
}

/// Whether these calls can leave these requests, once all peers have exchanged their changes.
pub(super) fn explains(rules: Rules, calls: &[Call], requests: &Requests) -> bool {
    search(rules, calls, requests, &mut |_| true)
}

/// The same for the two CIDs of one `pin update`: the target must get a request that the source had during the call.
pub(super) fn explains_update(rules: Rules, source: &History, target: &History) -> bool {
    let explains_target = |copied| {
        let mut calls = target.calls.clone();
        for call in &mut calls {
            if let Action::CopyHere(_, request) = &mut call.action {
                *request = copied;
            }
        }
        explains(rules, &calls, &target.requests)
    };
    if explains_target(None) {
        return explains(rules, &source.calls, &source.requests);
    }
    // The update has taken effect, so it has read its source also if its client has no answer.
    let mut calls = source.calls.clone();
    for call in calls.iter_mut().filter(|call| matches!(call.action, Action::CopyAway(_))) {
        call.answer = call.answer.or(Some((u64::MAX, Answer::Done)));
    }
    let mut known = BTreeMap::new();
    search(rules, &calls, &source.requests, &mut |copied| {
        *known.entry(copied).or_insert_with(|| explains_target(Some(copied)))
    })
}

fn search(rules: Rules, calls: &[Call], requests: &Requests, is_copied: &mut dyn FnMut(Request) -> bool) -> bool {
    let calls = calls.iter().filter(|call| !matches!(call.answer, Some((_, Answer::Refused))));
    Search { rules, calls: calls.copied().collect(), requests: *requests, is_copied, made: Vec::new() }.succeeds()
}

/// Whether the content of a CID must be there: an upload was acknowledged, and nothing can have ended its pin since.
pub(super) fn owes_content(calls: &[Call]) -> bool {
    let is_short = |options: Options| matches!(options.life, Some(Life::Short(_)));
    let is_safe_from = |upload: &Call, call: &Call| match call.action {
        _ if matches!(call.answer, Some((_, Answer::Refused))) => true,
        Action::Pin(options)
        | Action::Extend(options)
        | Action::Upload(_, options)
        | Action::UserPin(options)
        | Action::Set(options) => !is_short(options),
        Action::MoveHere(_, request) => !request.is_some_and(|request| matches!(request.life, Life::Short(_))),
        Action::Unpin | Action::MoveAway(SHARED, _) => call.answer.is_some_and(|(moment, _)| moment < upload.begun),
        Action::Restore(..) | Action::Relabel(..) | Action::MoveAway(..) | Action::UserUnpin | Action::Read => true,
        Action::CopyAway(_) | Action::CopyHere(..) => true,
    };
    let is_upload = |call: &&Call| matches!((call.action, call.answer), (Action::Upload(..), Some((_, Answer::Done))));
    calls.iter().filter(is_upload).any(|upload| calls.iter().all(|call| is_safe_from(upload, call)))
}

/// A bit for each call, by its position in the order.
type View = u32;

/// For each owner: `None` if a call leaves their request alone, and otherwise what takes its place.
type Writes = [Option<Option<Request>>; OWNERS];

/// A call that has its position in the order.
struct Made {
    call: usize,
    view: View,
    writes: Writes,
}

struct Search<'a> {
    rules: Rules,
    calls: Vec<Call>,
    requests: Requests,
    /// Whether the target of an update can have got this request.
    is_copied: &'a mut dyn FnMut(Request) -> bool,
    made: Vec<Made>,
}

impl Search<'_> {
    /// Whether the order so far can be completed.
    fn succeeds(&mut self) -> bool {
        let open: Vec<usize> = (0..self.calls.len()).filter(|at| self.made.iter().all(|m| m.call != *at)).collect();
        let first_answer = open.iter().filter_map(|at| self.calls[*at].answer).map(|(moment, _)| moment).min();
        if first_answer.is_none() && self.ends_right() {
            return true;
        }
        open.into_iter()
            .any(|at| first_answer.is_none_or(|moment| self.calls[at].begun < moment) && self.succeeds_with(at))
    }

    fn succeeds_with(&mut self, at: usize) -> bool {
        let call = self.calls[at];
        for view in self.views(self.known_at(call.peer)) {
            for before in self.states(view) {
                let can_write = !call.is_impatient || self.existed_before(&call, view, &before);
                for (answer, writes) in effects(call.action, before, self.rules.default_copies) {
                    let has_effect = writes.iter().any(Option::is_some);
                    if !call.answer.map_or(has_effect, |(_, given)| given == answer) || has_effect && !can_write {
                        continue;
                    }
                    if let (Action::CopyAway(owner), Answer::Done) = (call.action, answer)
                        && !to_copy(before, owner).into_iter().any(&mut *self.is_copied)
                    {
                        continue;
                    }
                    self.made.push(Made { call: at, view, writes });
                    if self.succeeds() {
                        return true;
                    }
                    self.made.pop();
                }
            }
        }
        false
    }

    /// Whether the changes in a view can give these requests without the calls that began after this one.
    fn existed_before(&self, call: &Call, view: View, requests: &Requests) -> bool {
        let earlier = view & self.view_of(|made| self.calls[made.call].begun <= call.begun);
        (0..=earlier).any(|part| part & earlier == part && self.states(part).contains(requests))
    }

    fn ends_right(&self) -> bool {
        let is_durable = |call: &Call| call.answer.is_some() && self.rules.lost != Some(call.peer);
        let durable = self.view_of(|made| is_durable(&self.calls[made.call]));
        self.views(durable).any(|view| self.states(view).contains(&self.requests))
    }

    fn view_of(&self, includes: impl Fn(&Made) -> bool) -> View {
        self.made.iter().enumerate().filter(|(_, made)| includes(made)).map(|(at, _)| 1 << at).sum()
    }

    /// The changes that a peer has acknowledged, and all that these have seen.
    fn known_at(&self, peer: usize) -> View {
        let is_own = |made: &Made| {
            let call = &self.calls[made.call];
            call.peer == peer && call.answer.is_some() && made.writes.iter().any(Option::is_some)
        };
        self.made.iter().filter(|made| is_own(made)).fold(self.view_of(is_own), |view, made| view | made.view)
    }

    /// The views of the changes so far that include these, beginning with the largest.
    fn views(&self, known: View) -> impl Iterator<Item = View> + use<> {
        let all = self.view_of(|made| made.writes.iter().any(Option::is_some));
        let known = if self.rules.kind == Kind::Raft { all } else { known & all };
        (0..=all).rev().filter(move |view| view & all == *view && view & known == known)
    }

    /// What a peer with this view can show.
    fn states(&self, view: View) -> Vec<Requests> {
        let mut states = Vec::new();
        for shared in self.versions(view, SHARED) {
            for uploader in self.versions(view, UPLOADER) {
                states.extend(self.versions(view, USER).into_iter().map(|user| [shared, uploader, user]));
            }
        }
        states
    }

    /// What the request of an owner can be. Concurrent versions have the longest life and the most copies of all, and the
    /// metadata of one. Only those that expire can be gone.
    fn versions(&self, view: View, owner: usize) -> Vec<Option<Request>> {
        let seen = (0..self.made.len()).filter(|at| view & 1 << at != 0 && self.made[*at].writes[owner].is_some());
        let is_replaced = |at: &usize| seen.clone().any(|later| self.made[later].view & 1 << at != 0);
        let living = seen.clone().filter(|at| !is_replaced(at)).filter_map(|at| self.made[at].writes[owner].flatten());
        let (short, long): (Vec<Request>, _) = living.partition(|version| matches!(version.life, Life::Short(_)));
        let mut versions = Vec::new();
        for kept in 0..1 << short.len() {
            let short = short.iter().enumerate().filter(|(at, _)| kept & 1 << at != 0).map(|(_, version)| version);
            let left: Vec<Request> = long.iter().chain(short).copied().collect();
            let combined = |named: &Request| Some(left.iter().copied().fold(*named, Request::and));
            for version in left.iter().map(combined).chain(left.is_empty().then_some(None)) {
                if !versions.contains(&version) {
                    versions.push(version);
                }
            }
        }
        versions
    }
}

/// The answers that a call can get, each with what it writes.
fn effects(action: Action, before: Requests, default_copies: Copies) -> Vec<(Answer, Writes)> {
    let new = |options: Options| Request {
        life: options.life.unwrap_or(Life::Forever),
        copies: options.copies.unwrap_or(default_copies),
        labels: options.labels,
    };
    let mut writes = Writes::default();
    match action {
        Action::Read => return vec![(Answer::Read(before), writes)],
        Action::UserUnpin if before[USER].is_none() => return vec![(Answer::NotPinned, writes)],
        Action::CopyAway(owner) if to_copy(before, owner).is_empty() => return vec![(Answer::NotPinned, writes)],
        Action::CopyAway(_) => {}
        Action::Unpin | Action::Set(_) if before == [None; OWNERS] => {
            return vec![(Answer::NotPinned, writes)];
        }
        Action::Relabel(owner, _) | Action::MoveAway(owner, _) if before[owner].is_none() => {
            return vec![(Answer::NotPinned, writes)];
        }
        Action::Relabel(owner, labels) => writes[owner] = Some(before[owner].map(|old| Request { labels, ..old })),
        Action::MoveAway(owner, moved) if before[owner] == moved => writes[owner] = Some(None),
        Action::MoveAway(..) | Action::MoveHere(_, None) | Action::CopyHere(_, None) => return Vec::new(),
        Action::Unpin => writes = [Some(None); OWNERS],
        Action::UserUnpin => writes[USER] = Some(None),
        Action::Restore(owner, request) => writes[owner] = Some(before[owner].or(Some(request))),
        Action::MoveHere(owner, Some(request)) | Action::CopyHere(owner, Some(request)) => {
            let life = before[owner].map_or(request.life, |earlier| earlier.life.max(request.life));
            writes[owner] = Some(Some(Request { life, ..request }));
        }
        Action::UserPin(options) => writes[USER] = Some(Some(new(options))),
        Action::Pin(options) => {
            writes[SHARED] = Some(Some(new(options)));
            writes[UPLOADER] = before[UPLOADER].map(|_| None);
        }
        Action::Extend(options) => {
            let extended = |earlier: Request| Request {
                life: earlier.life.max(new(options).life),
                copies: options.copies.map_or(earlier.copies, |copies| copies.and(earlier.copies)),
                ..earlier
            };
            writes[SHARED] = Some(Some(before[SHARED].or(before[UPLOADER]).map_or(new(options), extended)));
        }
        Action::Upload(owner, options) => {
            let asked = new(options);
            let extended = |earlier: Request| Request {
                life: earlier.life.max(asked.life),
                copies: options.copies.unwrap_or(earlier.copies.and(default_copies)),
                labels: earlier.labels | asked.labels,
            };
            writes[owner] = Some(Some(before[owner].map_or(asked, extended)));
        }
        // Without a shared request, the oldest gets the metadata. Wrong clocks can make either one the oldest.
        Action::Set(options) => {
            let can_be_named =
                |owner: &usize| before[*owner].is_some() && (*owner == SHARED || before[SHARED].is_none());
            let set = |named: usize| {
                let write = |owner: usize| match before[owner]? {
                    request if owner == named => Some(Some(changed(request, options))),
                    _ if options.life.is_none() && options.copies.is_none() => None,
                    request => Some(Some(changed(request, Options { labels: 0, ..options }))),
                };
                (Answer::Done, std::array::from_fn(write))
            };
            return (0..OWNERS).filter(can_be_named).map(set).collect();
        }
    }
    vec![(Answer::Done, writes)]
}

/// What an update can copy: the tenant's own request, or else the life and the copies of the combined pin. The metadata is
/// that of the shared request, or else of the oldest, which can be any.
fn to_copy(before: Requests, owner: usize) -> Vec<Request> {
    if owner == USER {
        return Vec::from_iter(before[USER]);
    }
    let named = before[SHARED].map_or_else(|| before.into_iter().flatten().collect(), |shared| vec![shared]);
    named.into_iter().map(|named| before.into_iter().flatten().fold(named, Request::and)).collect()
}

fn changed(request: Request, options: Options) -> Request {
    Request {
        life: options.life.unwrap_or(request.life),
        copies: options.copies.unwrap_or(request.copies),
        labels: request.labels | options.labels,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Options = Options { life: None, copies: None, labels: 0 };

    fn call(peer: usize, action: Action, begun: u64, answered: u64) -> Call {
        Call { peer, action, begun, answer: Some((answered, Answer::Done)), is_impatient: false }
    }

    fn living(life: Life) -> Options {
        Options { life: Some(life), ..PLAIN }
    }

    /// Whether the calls can leave this shared request, with crdt and with raft.
    fn can_leave(calls: &[Call], shared: Option<(Life, u8)>) -> [bool; 2] {
        let shared = shared.map(|(life, labels)| Request { life, copies: Copies::Everywhere, labels });
        let rules = |kind| Rules { kind, default_copies: Copies::Everywhere, lost: None };
        [Kind::Crdt, Kind::Raft].map(|kind| explains(rules(kind), calls, &[shared, None, None]))
    }

    #[test]
    fn an_expiry_does_not_explain_the_loss_of_a_renewed_pin() {
        let calls = [call(0, Action::Pin(living(Life::Short(9))), 0, 1), call(0, Action::Pin(PLAIN), 2, 3)];

        assert_eq!(can_leave(&calls[..1], None), [true; 2]);
        assert_eq!(can_leave(&calls, None), [false; 2]);
    }

    #[test]
    fn of_two_changes_at_once_both_count_unless_two_crdt_peers_make_them() {
        let calls = |other_peer| {
            [
                call(0, Action::Pin(living(Life::Long(9))), 0, 1),
                call(0, Action::Set(living(Life::Forever)), 2, 5),
                call(other_peer, Action::Set(Options { labels: 1, ..PLAIN }), 3, 4),
            ]
        };

        assert_eq!(can_leave(&calls(0), Some((Life::Forever, 1))), [true; 2]);
        assert_eq!(can_leave(&calls(0), Some((Life::Forever, 0))), [false; 2]);
        assert_eq!(can_leave(&calls(1), Some((Life::Forever, 0))), [true, false]);
    }

    #[test]
    fn a_concurrent_rename_does_not_explain_the_expiry_of_a_permanent_pin() {
        let calls = [
            call(0, Action::Pin(living(Life::Long(9))), 0, 1),
            call(0, Action::Set(Options { labels: 1, ..PLAIN }), 2, 3),
            call(1, Action::Set(living(Life::Forever)), 4, 5),
        ];

        assert_eq!(can_leave(&calls, Some((Life::Forever, 1))), [true; 2]);
        assert_eq!(can_leave(&calls, Some((Life::Long(9), 1))), [false; 2]);
    }

    #[test]
    fn overlapping_calls_can_have_either_order_and_others_only_one() {
        let calls = |unpin_begun| {
            [
                call(0, Action::Pin(PLAIN), 0, 1),
                call(0, Action::Pin(PLAIN), 2, 4),
                call(0, Action::Unpin, unpin_begun, 6),
            ]
        };

        assert_eq!([3, 5].map(|begun| can_leave(&calls(begun), None)), [[true; 2]; 2]);
        assert_eq!([3, 5].map(|begun| can_leave(&calls(begun), Some((Life::Forever, 0)))), [[true; 2], [false; 2]]);
    }

    #[test]
    fn a_replacement_keeps_a_renewal_that_overlaps_it() {
        let old = Request { life: Life::Long(9), copies: Copies::Everywhere, labels: 0 };
        let calls = |replacement| {
            [
                call(0, Action::Pin(living(old.life)), 0, 1),
                call(0, Action::Set(living(Life::Forever)), 2, 5),
                call(0, replacement, 3, 4),
            ]
        };

        assert_eq!(can_leave(&calls(Action::Relabel(SHARED, 1)), Some((Life::Forever, 1))), [true; 2]);
        assert_eq!(can_leave(&calls(Action::Relabel(SHARED, 1)), Some((old.life, 1))), [false; 2]);
        assert_eq!(
            can_leave(&calls(Action::MoveAway(SHARED, Some(Request { life: Life::Forever, ..old }))), None),
            [true; 2]
        );
        assert_eq!(can_leave(&calls(Action::MoveAway(SHARED, Some(old))), None), [false; 2]);
    }

    #[test]
    fn an_update_copies_no_life_that_its_source_had_only_before_the_call() {
        let rules = Rules { kind: Kind::Raft, default_copies: Copies::Everywhere, lost: None };
        let with = |life| [Some(Request { life, copies: Copies::Everywhere, labels: 0 }), None, None];
        let can_copy = |life, begun, answer| {
            let update = |action| Call { answer, ..call(1, action, begun, 0) };
            let renewal = call(0, Action::Set(living(Life::Forever)), 2, 4);
            let calls =
                vec![call(0, Action::Pin(living(Life::Long(9))), 0, 1), renewal, update(Action::CopyAway(SHARED))];
            let target = History { calls: vec![update(Action::CopyHere(SHARED, None))], requests: with(life) };
            explains_update(rules, &History { calls, requests: with(Life::Forever) }, &target)
        };

        for answer in [Some((6, Answer::Done)), None] {
            assert_eq!([3, 5].map(|begun| can_copy(Life::Long(9), begun, answer)), [true, false]);
            assert_eq!([3, 5].map(|begun| can_copy(Life::Forever, begun, answer)), [true; 2]);
        }
    }

    #[test]
    fn a_call_without_an_answer_can_take_effect_or_not() {
        let calls = [call(0, Action::Pin(PLAIN), 0, 1), Call { answer: None, ..call(1, Action::Unpin, 2, 3) }];

        assert_eq!([None, Some((Life::Forever, 0))].map(|shared| can_leave(&calls, shared)), [[true; 2]; 2]);
    }

    #[test]
    fn a_removal_whose_client_has_given_up_does_not_explain_the_loss_of_a_later_pin() {
        let rules = Rules { kind: Kind::Raft, default_copies: Copies::Everywhere, lost: None };
        for is_impatient in [false, true] {
            let removal = Call { answer: None, is_impatient, ..call(1, Action::Unpin, 0, 1) };

            assert_eq!(explains(rules, &[removal, call(0, Action::Pin(PLAIN), 2, 3)], &[None; OWNERS]), !is_impatient);
        }
    }
}
