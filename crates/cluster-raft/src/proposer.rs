//! Proposes changes in batches. All changes that wait at a peer become one group, all groups that wait at the leader
//! become one log entry, and each member needs only one sync for that entry. While one group is being committed, the
//! next one collects changes.
//!
//! A follower sends its next group as soon as the leader has confirmed the previous one. It does not wait until the
//! previous one is applied here too, which takes another message from the leader; only the callers of that group wait
//! for this. It never sends two groups at once: they could arrive in the wrong order, and the one with the lower number
//! would then be taken for a duplicate, and ignored.

use crate::judge::{Judge, Proposed};
use crate::machine::Machine;
use crate::runtime::{Instant, in_time, sleep, spawn};
use crate::types::{Change, Engine, Group, LogId, Member, Proposal};
use crate::wire::{Answer, Courier, Message, ask};
use bytes::BytesMut;
use cluster_component::component::{Basis, Verdict};
use cluster_component::errors::ConsensusError;
use cluster_component::tasks::blocking;
use openraft::error::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The most orders that are committed together.
const GROUP_MAX: usize = 2_000;

/// About how many bytes of changes one log entry can have: a few hundred pins. An entry is sent as a whole, and must
/// arrive within `network_timeout`, over slow links too.
const GROUP_BYTES: usize = 64 << 10;

/// The most orders that can wait in the queue.
pub(crate) const QUEUE_MAX: usize = 50_000;

/// The most groups that can be confirmed by the leader and not yet applied here. When there are so many, the next one
/// waits.
const UNSEEN_MAX: usize = 8;

type Caller = oneshot::Sender<Result<Verdict, ConsensusError>>;

/// A request to the proposer.
pub(crate) enum Order {
    /// A change that was requested at this peer, when it had applied this many entries.
    Own(Change, Vec<Basis>, u64, Caller),
    /// A group from another peer, which takes this one for the leader.
    Forwarded(Proposed, oneshot::Sender<Answer>),
}

/// The timeouts and retries from the configuration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    pub(crate) leader: Duration,
    pub(crate) network: Duration,
    pub(crate) retries: u32,
    pub(crate) retry_delay: Duration,
}

pub(crate) struct Proposer {
    pub(crate) me: Member,
    pub(crate) engine: Engine,
    pub(crate) courier: Arc<dyn Courier>,
    pub(crate) patience: Patience,
    pub(crate) machine: Arc<Machine>,
    /// The number of this peer's last group. It is higher than the number of any group of this peer that a log may
    /// already have.
    pub(crate) number: u64,
    pub(crate) judge: Judge,
    /// Whether the engine may still be working on an entry for which this peer has stopped waiting.
    pub(crate) has_abandoned: bool,
    /// The last leader that has judged changes of this peer. An earlier version does not.
    pub(crate) judging_leader: Arc<Mutex<Option<Member>>>,
}

/// The orders that are committed together.
#[derive(Default)]
struct Gathered {
    own: Vec<Own>,
    forwarded: Vec<(Proposed, oneshot::Sender<Answer>)>,
    bytes: usize,
}

/// A change that was requested at this peer.
struct Own {
    encoded: BytesMut,
    bases: Vec<Basis>,
    seen: u64,
    caller: Caller,
}

impl Gathered {
    fn take(&mut self, order: Order) {
        match order {
            Order::Own(change, bases, seen, caller) => {
                let mut encoded = BytesMut::new();
                Group::write(&mut encoded, &change);
                self.bytes += encoded.len();
                self.own.push(Own { encoded, bases, seen, caller });
            }
            Order::Forwarded(proposed, answer) => {
                self.bytes += proposed.group.changes.len();
                self.forwarded.push((proposed, answer));
            }
        }
    }

    fn is_full(&self) -> bool {
        self.own.len() + self.forwarded.len() >= GROUP_MAX || self.bytes >= GROUP_BYTES
    }
}

impl Proposer {
    /// Runs until all senders of orders are dropped.
    pub(crate) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let unseen = Arc::new(Semaphore::new(UNSEEN_MAX));
        while let Some(first) = orders.recv().await {
            let mut gathered = Gathered::default();
            gathered.take(first);
            while !gathered.is_full()
                && let Ok(order) = orders.try_recv()
            {
                gathered.take(order);
            }
            self.commit(gathered, &unseen).await;
        }
    }

    /// If some changes of this peer are outdated, the others are proposed again, as a new group.
    async fn commit(&mut self, gathered: Gathered, unseen: &Arc<Semaphore>) {
        let Gathered { mut own, forwarded, .. } = gathered;
        let mut proposed = self.next_group(&own);
        let mut done = self.commit_as_leader(proposed.as_ref(), forwarded).await;
        while let Some(group) = proposed {
            let result = match done.take() {
                Some(judged) => Ok(judged),
                None => self.keep_trying(&group).await,
            };
            let Judged { elsewhere, outdated } = match result {
                Ok(judged) => judged,
                Err(error) => return own.into_iter().for_each(|own| drop(own.caller.send(Err(error.clone())))),
            };
            let verdict = if outdated.is_empty() { Verdict::Applied } else { Verdict::Outdated };
            let mut positions = 0..;
            let is_answered =
                |_: &mut Own| outdated.is_empty() || positions.next().is_some_and(|at| outdated.contains(&at));
            let callers = own.extract_if(.., is_answered).map(|own| own.caller).collect();
            match elsewhere {
                Some(index) => self.answer_once_seen(index, callers, verdict, unseen).await,
                None => answer(callers, verdict),
            }
            proposed = self.next_group(&own);
        }
    }

    /// `None` without changes.
    fn next_group(&mut self, own: &[Own]) -> Option<Proposed> {
        own.first()?;
        self.number = self.number.max(self.machine.last_group(self.me)) + 1;
        let changes = own.iter().map(|own| &own.encoded[..]).collect::<Vec<_>>().concat().into();
        let has_bases = own.iter().any(|own| !own.bases.is_empty());
        let bases = own.iter().filter(|_| has_bases).map(|own| own.bases.clone()).collect();
        let seen = own.iter().filter(|_| has_bases).map(|own| own.seen).collect();
        Some(Proposed { group: Group { from: self.me, number: self.number, changes }, bases, seen })
    }

    /// Answers the forwarded groups. Returns what has become of the own one, unless it must be retried.
    async fn commit_as_leader(
        &mut self,
        own: Option<&Proposed>,
        forwarded: Vec<(Proposed, oneshot::Sender<Answer>)>,
    ) -> Option<Judged> {
        let groups: Vec<&Proposed> = forwarded.iter().map(|(proposed, _)| proposed).chain(own).collect();
        let is_leader = leader(&self.engine) == Some(self.me);
        let written = if is_leader { self.write(&groups).await } else { Err(Failed::NotLeader) };
        for (at, (proposed, answer)) in forwarded.into_iter().enumerate() {
            let said = match &written {
                Ok((index, _)) if proposed.bases.is_empty() => Answer::Index(*index),
                Ok((index, outdated)) => Answer::Judged(*index, outdated[at].clone()),
                Err(Failed::NotLeader) => Answer::NotLeader(leader(&self.engine).filter(|leader| *leader != self.me)),
                Err(other) => Answer::Refused(other.to_string()),
            };
            let _gave_up = answer.send(said); // The caller may be gone.
        }
        written.ok()?.1.pop().map(|outdated| Judged { elsewhere: None, outdated })
    }

    /// Answers the callers once the log is applied here too. That happens in a task of its own, so that the next group
    /// can be sent meanwhile.
    async fn answer_once_seen(&self, index: LogId, callers: Vec<Caller>, verdict: Verdict, unseen: &Arc<Semaphore>) {
        let place = Arc::clone(unseen).acquire_owned().await;
        let (engine, within) = (self.engine.clone(), self.patience.network);
        spawn("raft-unseen", async move {
            see(&engine, Some(index), within).await;
            answer(callers, verdict);
            drop(place);
        });
    }

    /// Proposes a group of this peer to the leader, whichever peer that is, until it is judged. Gives up when both the
    /// time to wait for a leader is over and the configured number of retries is used up.
    async fn keep_trying(&mut self, proposed: &Proposed) -> Result<Judged, ConsensusError> {
        let until = Instant::now() + self.patience.leader;
        let mut tries = 0;
        loop {
            let Some(leader) = wait_for_leader(&self.engine, self.patience.leader).await? else {
                return Err(ConsensusError::NoLeader("context deadline exceeded".into()));
            };
            let failed = if leader == self.me {
                match self.write(&[proposed]).await {
                    Ok((_, outdated)) => return Ok(Judged { elsewhere: None, outdated: outdated.concat() }),
                    Err(Failed::Stopped) => return Err(ConsensusError::NotRunning),
                    Err(other) => other,
                }
            } else {
                match self.forward(leader, proposed).await {
                    Ok(judged) => return Ok(judged),
                    Err(failed) => failed,
                }
            };
            tries += 1;
            if tries > self.patience.retries && Instant::now() >= until {
                return Err(ConsensusError::Busy(failed.to_string()));
            }
            tracing::debug!(error = %failed, %leader, "a change was not confirmed; trying again");
            sleep(self.patience.retry_delay).await;
        }
    }

    /// Writes the groups without outdated changes to the log, at the leader, and waits until they are committed.
    /// Returns the end of the log, and the positions of the outdated changes of each group.
    async fn write(&mut self, groups: &[&Proposed]) -> Result<(Option<LogId>, Vec<Vec<u32>>), Failed> {
        let engine = self.engine.clone();
        let me = self.me;
        let within = self.patience.network;
        // Order: first an answer, then the loss of leadership, then the timeout.
        tokio::select! {
            biased;
            written = self.judge_and_write(groups) => written,
            () = until_led_by_other(&engine, me) => Err(Failed::NotLeader),
            () = sleep(within) => Err(Failed::NoMajority),
        }
    }

    async fn judge_and_write(&mut self, groups: &[&Proposed]) -> Result<(Option<LogId>, Vec<Vec<u32>>), Failed> {
        let mut end = None;
        let mut outdated = vec![Vec::new(); groups.len()];
        if groups.iter().any(|proposed| !proposed.bases.is_empty()) {
            // The engine reports no metrics while it waits for the disk. An empty entry is applied after all others.
            if self.has_abandoned {
                self.append(Vec::new()).await?;
            }
            let applied = self.until_all_is_applied().await?;
            // A group that is in the log already was valid, and is not applied again.
            let is_new = |at: &usize| groups[*at].group.number > self.machine.last_group(groups[*at].group.from);
            // A peer that has timed out sends its group again, and waits only for the answer to that copy.
            let name = |at: usize| (groups[at].group.from, groups[at].group.number);
            let original = |at: usize| (0..at).find(|earlier| name(*earlier) == name(at)).unwrap_or(at);
            let new: Vec<usize> = (0..groups.len()).filter(|at| is_new(at) && original(*at) == *at).collect();
            let unjudged: Vec<&Proposed> = new.iter().map(|at| groups[*at]).collect();
            let verdicts = blocking(|| self.judge.judge(&self.machine, &unjudged));
            for (at, positions) in new.into_iter().zip(verdicts.map_err(|error| Failed::Other(error.to_string()))?) {
                outdated[at] = positions;
            }
            outdated = (0..groups.len()).map(|at| outdated[original(at)].clone()).collect();
            // While the disk was read, another peer can have led the cluster.
            if self.engine.metrics().borrow().current_term != applied.leader_id.term {
                return Err(Failed::NotLeader);
            }
            end = Some(applied);
        }
        let valid = groups.iter().zip(&outdated).filter(|(_, positions)| positions.is_empty());
        let groups: Vec<Group> = valid.map(|(proposed, _)| proposed.group.clone()).collect();
        if groups.is_empty() {
            return Ok((end, outdated));
        }
        Ok((Some(self.append(groups).await?), outdated))
    }

    /// Writes one entry, and waits until it is applied.
    async fn append(&mut self, groups: Vec<Group>) -> Result<LogId, Failed> {
        self.has_abandoned = true;
        match self.engine.client_write(Proposal { groups }).await {
            Ok(response) => {
                self.has_abandoned = false;
                Ok(response.log_id)
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(Failed::NotLeader),
            Err(RaftError::Fatal(openraft::error::Fatal::Stopped)) => Err(Failed::Stopped),
            Err(other) => Err(Failed::Other(other.to_string())),
        }
    }

    /// Waits until this peer leads, and has applied the entries of earlier leaders. Only the proposer adds changes after
    /// that.
    async fn until_all_is_applied(&self) -> Result<LogId, Failed> {
        let mut metrics = self.engine.metrics();
        let whole = metrics.wait_for(|now| {
            let is_last = |id: LogId| id.leader_id.term == now.current_term && Some(id.index) == now.last_log_index;
            now.current_leader == Some(self.me) && now.last_applied.is_some_and(is_last)
        });
        whole.await.ok().and_then(|now| now.last_applied).ok_or(Failed::Stopped)
    }

    async fn forward(&self, leader: Member, proposed: &Proposed) -> Result<Judged, Failed> {
        let Group { from, number, changes } = proposed.group.clone();
        let (bases, record_bases) = proposed.written_bases();
        let seen = proposed.seen.clone();
        let message =
            Message::Propose { from, number, changes, bases, record_bases, seen, cluster: self.machine.cluster() };
        // Order: an answer goes before a change of leader.
        let answer = tokio::select! {
            biased;
            answer = ask(&*self.courier, leader, &message, self.patience.network) => answer,
            () = until_led_by_other(&self.engine, leader) => return Err(Failed::NotLeader),
        };
        match answer {
            Ok(Answer::Index(index)) => {
                self.judging_leader.lock().take_if(|_| !proposed.bases.is_empty());
                Ok(Judged { elsewhere: index, outdated: Vec::new() })
            }
            Ok(Answer::Judged(index, outdated)) if outdated.iter().all(|at| (*at as usize) < proposed.bases.len()) => {
                *self.judging_leader.lock() = Some(leader);
                Ok(Judged { elsewhere: index, outdated })
            }
            Ok(Answer::NotLeader(_)) => Err(Failed::NotLeader),
            Ok(Answer::Refused(reason)) => Err(Failed::Other(reason)),
            Ok(_) => Err(Failed::Other(format!("{leader} sent an unexpected response"))),
            Err(error) => Err(Failed::Other(error.to_string())),
        }
    }
}

/// What has become of a group.
struct Judged {
    /// If another peer is the leader: the entry up to which this one must apply the log to see the result.
    elsewhere: Option<LogId>,
    /// The positions of its outdated changes. It is committed if there are none.
    outdated: Vec<u32>,
}

fn answer(callers: Vec<Caller>, verdict: Verdict) {
    callers.into_iter().for_each(|caller| drop(caller.send(Ok(verdict))));
}

/// Waits until a committed entry is applied here too. A timeout is only logged, since the change is committed in any
/// case.
async fn see(engine: &Engine, index: Option<LogId>, within: Duration) {
    let index = index.map(|id| id.index);
    if let Err(error) = engine.wait(Some(within)).applied_index_at_least(index, "its own change").await {
        tracing::warn!(%error, "a change is committed but not yet applied on this peer");
    }
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error("the leader changed")]
    NotLeader,
    #[error("no majority of the members confirmed the change in time; it may still take effect")]
    NoMajority,
    #[error("raft is stopped")]
    Stopped,
    #[error("{0}")]
    Other(String),
}

/// The leader that this peer knows.
pub(crate) fn leader(engine: &Engine) -> Option<Member> {
    engine.metrics().borrow().current_leader
}

/// Returns once this peer knows a leader other than `than`.
pub(crate) async fn until_led_by_other(engine: &Engine, than: Member) {
    let mut metrics = engine.metrics();
    // An error means that the engine has ended. Then the other branch of the `select!` returns that.
    let ended = metrics.wait_for(|now| now.current_leader.is_some_and(|leader| leader != than)).await.is_err();
    if ended {
        std::future::pending::<()>().await;
    }
}

/// Waits for a leader. Returns `None` if there is none in time.
pub(crate) async fn wait_for_leader(engine: &Engine, within: Duration) -> Result<Option<Member>, ConsensusError> {
    let mut metrics = engine.metrics();
    match in_time(within, metrics.wait_for(|now| now.current_leader.is_some())).await {
        Some(Ok(metrics)) => Ok(metrics.current_leader),
        Some(Err(_)) => Err(ConsensusError::NotRunning),
        None => Ok(None),
    }
}
