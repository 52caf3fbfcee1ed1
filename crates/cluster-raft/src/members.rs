//! Adds and removes members, at the leader.
//!
//! Before anything changes, the leader asks a new member who it is. Then it adds the peer as a learner: one that
//! receives the log, but has no vote. The peer gets its vote once it has caught up. So a peer that cannot be reached
//! does no harm to the cluster.

use crate::identity::ClusterId;
use crate::machine::Machine;
use crate::proposer::Patience;
use crate::runtime::{Instant, in_time, sleep};
use crate::types::{Engine, Member};
use crate::wire::{Answer, AskError, Courier, Hello, Message, ask};
use cluster_component::component::StateRead;
use cluster_component::tasks::blocking;
use cluster_types::PeerId;
use cluster_types::admission::RecordedTrust;
use openraft::ChangeMembers;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// A learner that is at most this many entries behind has caught up.
const IN_STEP: u64 = 128;

/// How often the progress of a learner is checked.
const LOOK: Duration = Duration::from_millis(100);

/// Why the members were not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("cannot add {0}: it cannot be reached: {1}")]
    Unreachable(Member, Box<AskError>),
    #[error(
        "cannot add {peer}: it is a member of another cluster ({members}). To move it here: run \
         ipfs-cluster-service state cleanup on that peer, then start it with daemon --bootstrap and the address \
         of a member"
    )]
    Foreign { peer: Member, members: String },
    #[error("cannot add the peer: {0}")]
    Other(AskError),
    #[error(
        "member {0} has lost its raft state and must be removed before it is added again, but the removal \
         failed: {1}. Start more of the other members and retry"
    )]
    Lost(Member, Box<MemberError>),
    #[error("cannot add {0}: it stopped making progress while catching up")]
    Stuck(Member),
    #[error("cannot add {0}: its version cannot read format 2 of the raft log, which this cluster uses: upgrade it")]
    Outdated(Member),
    #[error("{}", RecordedTrust::refusal(*.0))]
    Expelled(PeerId),
    #[error("cannot remove {0}: it is the last member of the cluster")]
    Last(Member),
    #[error("cannot change the membership: {0}")]
    Engine(String),
    #[error("no majority of the members confirmed the membership change in time; it may still take effect")]
    NoMajority,
}

/// A membership change.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MemberChange {
    Add(Member),
    Remove(Member),
}

/// A membership change, and where to send its result.
pub(crate) type ChangeOfMembers = (MemberChange, oneshot::Sender<Answer>);

/// The most membership changes that can wait while another one is made.
pub(crate) const CHANGES_OF_MEMBERS_MAX: usize = 64;

/// Changes members, one change at a time.
pub(crate) struct Members {
    pub(crate) me: Member,
    pub(crate) engine: Engine,
    pub(crate) courier: Arc<dyn Courier>,
    pub(crate) patience: Patience,
    pub(crate) machine: Arc<Machine>,
    pub(crate) state: Arc<dyn StateRead>,
    pub(crate) one_at_a_time: tokio::sync::Mutex<()>,
}

impl Members {
    fn voters(&self) -> BTreeSet<Member> {
        self.engine.metrics().borrow().membership_config.voter_ids().collect()
    }

    fn nodes(&self) -> BTreeSet<Member> {
        self.engine.metrics().borrow().membership_config.nodes().map(|(member, ())| *member).collect()
    }

    pub(crate) async fn add(&self, member: Member) -> Result<(), MemberError> {
        let _alone = self.one_at_a_time.lock().await;
        if let Some(peer) = member.peer() {
            let ended = blocking(|| self.state.record(&RecordedTrust::key_of_end(peer)));
            if ended.map_err(|error| MemberError::Engine(error.to_string()))?.is_some() {
                return Err(MemberError::Expelled(peer));
            }
        }
        let hello = self.hello(member).await;
        if self.voters().contains(&member) {
            // A member that does not answer is a member anyway.
            return match hello {
                Ok(hello) if hello.members.is_empty() => self.replace(member, &hello).await,
                Ok(hello) if self.is_elsewhere(&hello) => Err(foreign(member, &hello)),
                _ => Ok(()),
            };
        }
        let (hello, ours) = (hello?, self.nodes());
        if self.is_elsewhere(&hello) || (!hello.members.is_empty() && hello.members.is_disjoint(&ours)) {
            return Err(foreign(member, &hello));
        }
        self.admit(member, &hello).await
    }

    fn is_elsewhere(&self, hello: &Hello) -> bool {
        ClusterId::differ(hello.cluster, self.machine.cluster())
    }

    /// Adds a member again that has lost its data, and with it the entries that it had confirmed and its votes.
    /// Therefore a majority that does not include it must remove it first. In a cluster of two this is not needed: the
    /// other member has everything that was ever confirmed.
    async fn replace(&self, member: Member, hello: &Hello) -> Result<(), MemberError> {
        tracing::warn!(%member, "a member has lost its raft state: adding it again");
        if self.voters().len() > 2 {
            let removed = self.change(ChangeMembers::RemoveVoters([member].into()), false).await;
            removed.map_err(|error| MemberError::Lost(member, Box::new(error)))?;
            return self.admit(member, hello).await;
        }
        self.welcome(member, hello).await?;
        self.until_in_step(member).await
    }

    async fn welcome(&self, member: Member, hello: &Hello) -> Result<(), MemberError> {
        if self.machine.has_edits() && !hello.reads_edits {
            return Err(MemberError::Outdated(member));
        }
        let cluster = if hello.reads_welcome_to { self.identity().await } else { None };
        let welcome = cluster.map_or(Message::Welcome, Message::WelcomeTo);
        match ask(&*self.courier, member, &welcome, self.patience.network).await {
            Ok(Answer::Done) => Ok(()),
            Ok(Answer::Refused(reason)) => Err(MemberError::Engine(format!("{member}: {reason}"))),
            Ok(_) => Err(MemberError::Engine(format!("{member} sent an unexpected response"))),
            Err(error) => Err(MemberError::Unreachable(member, Box::new(error))),
        }
    }

    /// The identity of this cluster. One that was just founded gets it in a moment.
    async fn identity(&self) -> Option<ClusterId> {
        let mut metrics = self.engine.metrics();
        let named = metrics.wait_for(|_| self.machine.cluster().is_some());
        drop(in_time(self.patience.network / 2, named).await);
        self.machine.cluster()
    }

    async fn admit(&self, member: Member, hello: &Hello) -> Result<(), MemberError> {
        self.welcome(member, hello).await?;
        let learner = ChangeMembers::AddNodes([(member, ())].into());
        self.change(learner, true).await?;
        if let Err(error) = self.until_in_step(member).await {
            // If this fails too, the peer stays a learner: that costs messages, but it has no vote.
            let removed = self.change(ChangeMembers::RemoveNodes([member].into()), true).await;
            if let Err(error) = removed {
                tracing::warn!(%member, %error, "cannot remove a learner that did not catch up; it remains a learner");
            }
            return Err(error);
        }
        self.change(ChangeMembers::AddVoterIds([member].into()), true).await
    }

    async fn hello(&self, member: Member) -> Result<Hello, MemberError> {
        match ask(&*self.courier, member, &Message::Hello, self.patience.network).await {
            Ok(Answer::Hello(hello)) => Ok(hello),
            Ok(Answer::Refused(reason)) => Err(MemberError::Engine(format!("{member}: {reason}"))),
            Ok(_) => Err(MemberError::Engine(format!("{member} sent an unexpected response"))),
            Err(error @ AskError::Other { .. }) => Err(MemberError::Other(error)),
            Err(error) => Err(MemberError::Unreachable(member, Box::new(error))),
        }
    }

    /// Waits until a learner has caught up, as long as it makes progress, by what the leader knows or by what the
    /// learner itself reports.
    async fn until_in_step(&self, member: Member) -> Result<(), MemberError> {
        let mut last = (None, 0);
        let mut moved = Instant::now();
        loop {
            let metrics = self.engine.metrics().borrow().clone();
            let matched = metrics.replication.as_ref().and_then(|to| to.get(&member).copied()).flatten();
            let target = metrics.last_log_index.unwrap_or(0);
            if matched.is_some_and(|id| id.index + IN_STEP >= target) {
                return Ok(());
            }
            if metrics.current_leader != Some(self.me) {
                return Err(MemberError::Engine("this peer is no longer the leader".into()));
            }
            let progress = self.hello(member).await.map_or(last.1, |hello| hello.progress);
            if (matched, progress) != last {
                last = (matched, progress);
                moved = Instant::now();
            } else if Instant::now() - moved > self.patience.network {
                return Err(MemberError::Stuck(member));
            }
            sleep(LOOK).await;
        }
    }

    pub(crate) async fn remove(&self, member: Member) -> Result<(), MemberError> {
        let _alone = self.one_at_a_time.lock().await;
        let voters = self.voters();
        if !self.nodes().contains(&member) {
            return Ok(());
        }
        if voters.len() == 1 && voters.contains(&member) {
            return Err(MemberError::Last(member));
        }
        if voters.contains(&member) {
            self.change(ChangeMembers::RemoveVoters([member].into()), false).await?;
        } else {
            self.change(ChangeMembers::RemoveNodes([member].into()), true).await?;
        }
        if member != self.me {
            self.notify_removed(member).await;
        }
        Ok(())
    }

    /// Without this, a member may never learn that it was removed, since nobody sends it entries any more. A peer that
    /// is in another cluster by now stays there.
    async fn notify_removed(&self, member: Member) {
        if !self.hello(member).await.is_ok_and(|hello| !self.is_elsewhere(&hello)) {
            return;
        }
        let _best_effort = ask(&*self.courier, member, &Message::Removed, self.patience.network).await;
    }

    /// Finishes a membership change that was interrupted. A change has two steps; when the leader dies between them,
    /// both the old and the new set of members stay in force.
    pub(crate) async fn finish_joint(&self) {
        let metrics = self.engine.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        if metrics.current_leader != Some(self.me) || membership.get_joint_config().len() < 2 {
            return;
        }
        let Ok(_alone) = self.one_at_a_time.try_lock() else { return };
        let Some(goal) = membership.get_joint_config().last().cloned() else { return };
        let out: Vec<Member> = membership.voter_ids().filter(|member| !goal.contains(member)).collect();
        match self.change(ChangeMembers::ReplaceAllVoters(goal), false).await {
            Ok(()) => {
                tracing::info!("completed an interrupted membership change");
                for member in out.into_iter().filter(|member| *member != self.me) {
                    self.notify_removed(member).await;
                }
            }
            Err(error) => tracing::warn!(%error, "cannot complete an interrupted membership change yet"),
        }
    }

    async fn change(&self, change: ChangeMembers<Member, ()>, retain: bool) -> Result<(), MemberError> {
        // A leader that has removed itself steps down a moment later. The library asserts that it gets no change until then.
        if self.engine.metrics().borrow().membership_config.membership().get_node(&self.me).is_none() {
            return Err(MemberError::Engine("the leader has just left the cluster (try again)".into()));
        }
        match in_time(self.patience.network, self.engine.change_membership(change, retain)).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(MemberError::Engine(error.to_string())),
            None => Err(MemberError::NoMajority),
        }
    }
}

fn foreign(peer: Member, hello: &Hello) -> MemberError {
    let members = hello.members.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    MemberError::Foreign { peer, members }
}

/// Makes the requested membership changes, one after the other.
pub(crate) async fn make_changes(members: Arc<Members>, mut waiting: mpsc::Receiver<ChangeOfMembers>) {
    while let Some((change, answer)) = waiting.recv().await {
        let changed = match change {
            MemberChange::Add(member) => members.add(member).await,
            MemberChange::Remove(member) => members.remove(member).await,
        };
        let made = changed.map_or_else(|error| Answer::Refused(error.to_string()), |()| Answer::Done);
        let _nobody_waits = answer.send(made);
    }
}
