//! Requests that only the leader can carry out. The other members forward them to the leader.

use super::{RaftConsensus, Running};
use crate::members::MemberChange;
use crate::proposer::{leader, until_led_by_other, wait_for_leader};
use crate::runtime::{Instant, in_time, sleep};
use crate::types::{LogId, Member};
use crate::wire::{Answer, AskError, Message, ask};
use cluster_component::errors::ConsensusError;
use cluster_types::PeerId;
use std::time::Duration;
use tokio::sync::oneshot;

/// The longest time that adding a member can take.
const MEMBERS_MAX: Duration = Duration::from_secs(3_600);

impl RaftConsensus {
    /// Sends a membership change to the leader, and waits until it is made. A peer that is not a member yet does not
    /// know the leader: it asks the members in `outside`, who do.
    pub(super) async fn at_leader(&self, change: MemberChange, outside: &[PeerId]) -> Result<(), ConsensusError> {
        let running = self.running()?;
        let patience = self.patience();
        let mut said = "context deadline exceeded".to_owned();
        let (mut named, mut others) = (None, 0);
        let until = Instant::now() + patience.leader;
        for attempt in 0.. {
            if attempt > usize::try_from(patience.retries).unwrap_or(usize::MAX) && Instant::now() >= until {
                break;
            }
            let next = outside.get(attempt % outside.len().max(1)).copied().map(Member::new);
            let known = named.take().or_else(|| leader(&running.engine)).or(next);
            let asked = match known {
                Some(member) => member,
                None => match wait_for_leader(&running.engine, patience.leader).await? {
                    Some(leader) => leader,
                    None => return Err(ConsensusError::NoLeader(said)),
                },
            };
            let answer = if asked == self.me() {
                change_members(&running, change).await
            } else {
                let message = match change {
                    MemberChange::Add(member) => Message::AddPeer(member),
                    MemberChange::Remove(member) => Message::RemovePeer(member),
                };
                // The leader waits for a new member as long as that makes progress.
                match ask(&*self.parts.courier, asked, &message, MEMBERS_MAX).await {
                    Ok(answer) => answer,
                    Err(error @ AskError::Other { .. }) if others + 1 >= outside.len() => {
                        return Err(ConsensusError::OtherConsensus(error.to_string()));
                    }
                    Err(error) => {
                        others += usize::from(matches!(error, AskError::Other { .. }));
                        // The known leader may be gone, and the others about to elect a new one.
                        said = error.to_string();
                        sleep(patience.retry_delay).await;
                        continue;
                    }
                }
            };
            match answer {
                Answer::Done => return Ok(()),
                Answer::NotLeader(leader) => {
                    said = format!("{asked} is not the leader");
                    // Until their next election, the members still name a leader that was removed and now joins again.
                    named = leader.filter(|leader| *leader != self.me());
                }
                Answer::Refused(reason) => return Err(ConsensusError::Busy(reason)),
                _ => said = format!("{asked} sent an unexpected response"),
            }
            sleep(patience.retry_delay).await;
        }
        Err(ConsensusError::NoLeader(said))
    }

    /// Returns the log entry up to which this peer must have applied the log, to have everything that was acknowledged
    /// anywhere before this call.
    pub(super) async fn read_index(&self, running: &Running) -> Result<Option<LogId>, ConsensusError> {
        let (patience, question) = (self.patience(), Message::ReadIndex(self.me()));
        let until = Instant::now() + patience.leader;
        loop {
            let left = until - Instant::now();
            let Some(leader) = wait_for_leader(&running.engine, left).await? else {
                return Err(ConsensusError::NoLeader("context deadline exceeded".into()));
            };
            let answer = if leader == self.me() {
                read_index_here(running, patience.network).await
            } else {
                // Order: an answer goes before a change of leader. That change is watched because the leader that is
                // known after a start may be long gone.
                tokio::select! {
                    biased;
                    answer = ask(&*self.parts.courier, leader, &question, patience.network) => {
                        answer.unwrap_or_else(|error| Answer::Refused(error.to_string()))
                    }
                    () = until_led_by_other(&running.engine, leader) => Answer::NotLeader(None),
                }
            };
            let said = match answer {
                Answer::Index(index) => return Ok(index),
                Answer::Refused(reason) => reason,
                _ => format!("{leader} is no longer the leader"),
            };
            if Instant::now() >= until {
                return Err(ConsensusError::NoLeader(said));
            }
            sleep(patience.retry_delay).await;
        }
    }
}

/// Makes a membership change, at the leader, and waits for it. The change is completed even if the caller stops
/// waiting.
pub(super) async fn change_members(running: &Running, change: MemberChange) -> Answer {
    let (answer, answered) = oneshot::channel();
    match running.changes_of_members.try_send((change, answer)) {
        Ok(()) => answered.await.unwrap_or(Answer::NotLeader(None)),
        Err(_) => Answer::Refused("too many membership changes are queued: retry later".into()),
    }
}

/// Returns the entry up to which the log must be applied, to have everything that was acknowledged. The leader first
/// confirms with a majority that it still leads.
///
/// After a restart, openraft may go on as the leader of the same term. It then returns the commit index that was stored
/// last. Entries that were acknowledged after that lie behind this index, but not behind the end that the log had at
/// the start; so the later of the two is returned.
pub(super) async fn read_index_here(running: &Running, within: Duration) -> Answer {
    match in_time(within, running.engine.get_read_log_id()).await {
        Some(Ok((index, _))) => Answer::Index(index.max(running.restored)),
        Some(Err(error)) => Answer::Refused(error.to_string()),
        None => Answer::Refused("no majority of the members answered the leader in time".into()),
    }
}
