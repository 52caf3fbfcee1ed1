//! Handles messages from other members, and answers them.

use super::asking::{change_members, read_index_here};
use super::{RaftConsensus, Running};
use crate::founding;
use crate::identity::ClusterId;
use crate::imports::Imported;
use crate::judge::Proposed;
use crate::members::MemberChange;
use crate::proposer::{Order, leader};
use crate::runtime::Instant;
use crate::snapshot::SnapshotFile;
use crate::types::{Group, LogId, Member};
use crate::wire::{Answer, Hello, Message};
use cluster_component::errors::ConsensusError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// A snapshot that is being received. A new one replaces it, because only the leader sends snapshots, one at a time.
pub(super) struct Receiving {
    snapshot: u64,
    next: u32,
    file: Box<SnapshotFile>,
}

impl RaftConsensus {
    pub(super) async fn answer(&self, message: Message) -> Result<Answer, ConsensusError> {
        let running = self.running()?;
        let refused = |error: &dyn fmt::Display| Answer::Refused(error.to_string());
        let (sender, cluster) = message.sender();
        // A peer that got nothing from the cluster that welcomed it can still join another one.
        let is_free = matches!(message, Message::WelcomeTo(_)) && is_empty(&running);
        if !is_free && ClusterId::differ(cluster, self.cluster(&running)) {
            if let Some(peer) = sender.and_then(|sender| sender.peer()) {
                *self.claim.lock() = Some((peer, self.parts.clock.now().mono));
            }
            self.log_unknown_peer(sender);
            return Ok(Answer::OtherCluster);
        }
        if let Some(reason) = self.objection(&running, &message) {
            return Ok(Answer::Refused(reason));
        }
        Ok(match message {
            Message::Hello => Answer::Hello(hello(&running)),
            Message::Welcome | Message::WelcomeTo(_) => match self.open_to(&running, cluster) {
                Ok(()) => {
                    self.removed.store(false, Ordering::SeqCst);
                    Answer::Done
                }
                Err(error) => refused(&error),
            },
            Message::Append { vote, prev_log_id, entries, leader_commit, .. } => {
                // The engine does not check this, and would store a log with a hole.
                let first = prev_log_id.map_or(0, |id| id.index.saturating_add(1));
                let is_at = |(place, index): (u64, u64)| index.checked_sub(first) == Some(place);
                if !(0..).zip(entries.iter().map(|entry| entry.log_id.index)).all(is_at) {
                    return Ok(refused(&"entries of the raft log are missing in the message"));
                }
                let last = entries.last().map(|entry| entry.log_id).or(prev_log_id);
                let rpc = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
                let answer = running.engine.append_entries(rpc).await;
                if matches!(answer, Ok(AppendEntriesResponse::Success))
                    && leader_commit.is_some()
                    && last >= leader_commit
                    && let Err(error) = self.set_replays(&running, false)
                {
                    return Ok(refused(&error));
                }
                Answer::Append(answer)
            }
            Message::Vote { vote, last_log_id, .. } => {
                Answer::Vote(running.engine.vote(VoteRequest { vote, last_log_id }).await)
            }
            Message::Piece { snapshot, piece, data, .. } => self.take_piece(&running, snapshot, piece, &data).await,
            Message::Install { snapshot, pieces, vote, meta, .. } => {
                let received = self.receiving.lock().await.take_if(|receiving| receiving.snapshot == snapshot);
                // The snapshot of an empty pinset has no pieces.
                let file = match received {
                    Some(receiving) => receiving.file,
                    None => Box::new(running.machine.snapshots().begin()),
                };
                if file.pieces != pieces {
                    // This peer was restarted in between, or another leader sends a snapshot too.
                    give_up(&file);
                    return Ok(refused(&format!(
                        "snapshot {snapshot} is incomplete: received {} of {pieces} pieces",
                        file.pieces
                    )));
                }
                Answer::Installed(
                    running.engine.install_full_snapshot(vote, openraft::Snapshot { meta, snapshot: file }).await,
                )
            }
            Message::Propose { from, number, changes, bases, record_bases, seen, cluster } => {
                // Either this peer has just been elected and has not applied the identity yet, or it has lost its data
                // and founded another cluster, which has none yet. There the changes would be lost.
                if cluster.is_some() && cluster != running.machine.cluster() {
                    return Ok(Answer::NotLeader(None));
                }
                let Some(group) = Proposed::read(Group { from, number, changes }, &bases, &record_bases, seen) else {
                    return Ok(refused(&"the basis of a change is invalid"));
                };
                let (answer, answered) = oneshot::channel();
                match running.orders.try_send(Order::Forwarded(group, answer)) {
                    Ok(()) => answered.await.unwrap_or(Answer::NotLeader(None)),
                    Err(_) => refused(&"too many changes are queued at the leader"),
                }
            }
            Message::AddPeer(member) if leader(&running.engine) == Some(self.me()) => {
                change_members(&running, MemberChange::Add(member)).await
            }
            Message::RemovePeer(member) if leader(&running.engine) == Some(self.me()) => {
                change_members(&running, MemberChange::Remove(member)).await
            }
            Message::ReadIndex(member) if leader(&running.engine) == Some(self.me()) => {
                // A former member can know this leader, but gets no entries. So it never sees new changes.
                if !is_member(&running, member) {
                    return Ok(Answer::Refused(founding::without(&member.to_string())));
                }
                read_index_here(&running, self.config.network_timeout.get()).await
            }
            Message::AddPeer(_) | Message::RemovePeer(_) | Message::ReadIndex(_) => {
                Answer::NotLeader(leader(&running.engine))
            }
            Message::Removed => {
                self.removed.store(true, Ordering::SeqCst);
                Answer::Done
            }
        })
    }

    async fn take_piece(&self, running: &Running, snapshot: u64, piece: u32, data: &[u8]) -> Answer {
        let mut receiving = self.receiving.lock().await;
        if piece == 0 {
            // Remove the previous, incomplete snapshot. Otherwise a connection that breaks again and again would leave
            // one on the disk each time.
            receiving.take().iter().for_each(|before| give_up(&before.file));
            *receiving = Some(Receiving { snapshot, next: 0, file: Box::new(running.machine.snapshots().begin()) });
        }
        match receiving.as_mut().filter(|receiving| receiving.snapshot == snapshot) {
            Some(receiving) if receiving.next == piece => match receiving.file.append(data) {
                Ok(()) => {
                    receiving.next += 1;
                    Answer::Done
                }
                Err(error) => Answer::Refused(error.to_string()),
            },
            // The piece was sent again, because our answer was lost.
            Some(receiving) if receiving.next > piece => Answer::Done,
            _ => Answer::Refused(format!("piece {piece} of snapshot {snapshot} is out of order")),
        }
    }

    /// Logs once that a peer of another cluster treats this peer as a member.
    fn log_unknown_peer(&self, sender: Option<Member>) {
        // A piece of a snapshot does not name its sender. The leader sends other messages too.
        if let Some(sender) = sender.filter(|sender| self.logged.is_first(*sender)) {
            tracing::error!(
                "{sender} treats this peer as a member of its cluster, but this peer belongs to another cluster, \
                 which is unaffected. To move this peer there: run state export, state cleanup and daemon \
                 --bootstrap with the address of {sender}, then add the exported pins. To keep it here: run \
                 ipfs-cluster-ctl peers rm {} on {sender}",
                self.parts.me
            );
        }
    }

    /// Returns why this peer refuses a message from a leader or a candidate, though the identities of the clusters do
    /// not differ; `None` if it accepts the message.
    fn objection(&self, running: &Running, message: &Message) -> Option<String> {
        let is_alone = || {
            !self.replays.load(Ordering::SeqCst)
                && running.engine.metrics().borrow().membership_config.voter_ids().eq([self.me()])
        };
        match message {
            // The last member of a cluster cannot be removed.
            Message::Removed => return is_alone().then(|| "this peer is the only member of another cluster".into()),
            Message::Append { .. } | Message::Vote { .. } | Message::Install { .. } | Message::Piece { .. } => {}
            _ => return None,
        }
        if self.waits.load(Ordering::SeqCst) {
            return Some("this peer has no raft state and is waiting to be added".into());
        }
        // A piece does not name its sender, and has no effect without the rest.
        let is_from = |members: &BTreeSet<Member>| message.sender().0.is_none_or(|sender| members.contains(&sender));
        if self.importers.lock().as_ref().is_some_and(|importers| !is_from(importers)) {
            return Some("this peer has imported a pinset, and waits for a majority that has imported the same".into());
        }
        if matches!(message, Message::Vote { .. }) && running.import.is_some() && self.replays.load(Ordering::SeqCst) {
            return Some("this peer has only imported a pinset, and votes when it has caught up with a leader".into());
        }
        let contradicts = || match message {
            Message::Append { prev_log_id, entries, .. } => {
                let ids = prev_log_id.iter().chain(entries.iter().map(|entry| &entry.log_id));
                contradicts(running, ids.copied())
            }
            _ => false,
        };
        if !is_alone() && !contradicts() {
            return None;
        }
        let sender = message.sender().0.map_or_else(|| "a peer".to_owned(), |sender| sender.to_string());
        let mut reason = format!(
            "{sender} treats this peer as a member of its cluster, but this peer belongs to another cluster and \
             keeps that cluster's pins"
        );
        // A candidate may have been removed from this cluster, and may not lead any cluster.
        if !matches!(message, Message::Vote { .. }) {
            reason.push_str(
                ". To move this peer there: run state export, state cleanup and daemon --bootstrap with the \
                 address of a member, then add the exported pins",
            );
        }
        if self.foreign.lock().should_log(Instant::now()) {
            tracing::error!("{reason}");
        }
        Some(reason)
    }
}

/// When peers of other clusters treated this peer as a member.
#[derive(Debug, Default)]
pub(super) struct Foreign {
    /// The first and the last time, without a longer pause in between.
    seen: Option<(Instant, Instant)>,
    is_logged: bool,
}

impl Foreign {
    /// Records an occurrence. Returns whether to log it: once, and only if it goes on. A member that is
    /// leaving does this for a moment.
    fn should_log(&mut self, now: Instant) -> bool {
        const PAUSE: Duration = Duration::from_secs(10);
        let first = self.seen.filter(|(_, last)| now - *last < PAUSE).map_or(now, |(first, _)| first);
        self.seen = Some((first, now));
        !self.is_logged && now - first >= PAUSE && !std::mem::replace(&mut self.is_logged, true)
    }
}

/// Whether one of these entries differs from the one that was applied here at the same index. The leader of our own
/// cluster never sends such an entry, since committed entries do not change. It is enough to compare the last entry
/// that both logs have: if that is the same, so are all before it.
fn contradicts(running: &Running, ids: impl Iterator<Item = LogId>) -> bool {
    let Some(applied) = running.engine.metrics().borrow().last_applied else { return false };
    let Some(last) = ids.take_while(|id| id.index <= applied.index).last() else { return false };
    let here = if last.index == applied.index { Some(applied) } else { running.log.id_at(last.index).ok().flatten() };
    // `None`: the entry is no longer in the log, so there is nothing to compare.
    here.is_some_and(|here| here != last)
}

/// Removes the received pieces of a snapshot that will not be installed.
fn give_up(file: &SnapshotFile) {
    if let Err(error) = file.remove() {
        tracing::warn!(%error, "cannot remove an abandoned snapshot; it stays on disk until the next start");
    }
}

fn is_empty(running: &Running) -> bool {
    running.log.state().is_ok_and(|state| state.last_log_id.is_none())
}

fn is_member(running: &Running, member: Member) -> bool {
    running.engine.metrics().borrow().membership_config.nodes().any(|(node, ())| *node == member)
}

fn hello(running: &Running) -> Hello {
    let metrics = running.engine.metrics().borrow().clone();
    let members = metrics.membership_config.nodes().map(|(member, ())| *member).collect();
    let begun = metrics.last_log_index.is_some_and(|last| last > 0);
    Hello {
        members,
        progress: running.progress(),
        begun,
        cluster: running.machine.cluster(),
        reads_welcome_to: true,
        reads_edits: running.machine.reads_edits(),
        vote: (metrics.vote.leader_id().term, metrics.vote.leader_id().node_id),
        imported: running.import.map_or(Imported::Nothing, Imported::This),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RaftConfig;
    use crate::consensus::Parts;
    use crate::types::{decode, encode};
    use crate::wire::Courier;
    use async_trait::async_trait;
    use bytes::Bytes;
    use cluster_component::component::{Component, Consensus, PinsetChange};
    use cluster_component::errors::NetError;
    use cluster_component::tasks::TaskScope;
    use cluster_datastore::MemoryStore;
    use cluster_peer::state::dsstate::DsState;
    use cluster_testkit::contract::{cid, pin};
    use cluster_testkit::{Chance, TokioClock, TokioSpawn};
    use cluster_types::PeerId;
    use cluster_types::store::{DatastoreReadExt, Table};
    use openraft::{CommittedLeaderId, Entry, EntryPayload, SnapshotMeta, Vote};
    use std::ops::ControlFlow;
    use std::sync::Arc;
    use std::time::Duration;

    /// The other member. It has no data yet, and answers `Hello` only.
    struct Other;

    #[async_trait]
    impl Courier for Other {
        async fn ask(&self, peer: &PeerId, message: Bytes) -> Result<Bytes, NetError> {
            match decode(&message) {
                Ok(Message::Hello) => Ok(encode(&Answer::Hello(Hello::default())).expect("written")),
                _ => Err(NetError::Unreachable { peer: *peer, reason: "it has nothing to say".into() }),
            }
        }
    }

    /// Starts the component, and waits until it has founded its cluster.
    async fn start(consensus: &Arc<RaftConsensus>, tasks: &TaskScope) {
        Arc::clone(consensus).start(tasks).await.expect("started");
        while consensus.waits.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// A member of a cluster of two.
    fn member() -> Arc<RaftConsensus> {
        peer(Arc::new(MemoryStore::new()), Vec::new())
    }

    fn peer(store: Arc<MemoryStore>, join: Vec<PeerId>) -> Arc<RaftConsensus> {
        let parts = Parts {
            me: Member::from(1).peer().expect("a peer"),
            store,
            state: Arc::new(DsState::empty(MemoryStore::volatile())),
            courier: Arc::new(Other),
            clock: Arc::new(TokioClock::default()),
            entropy: Arc::new(Chance::new(1)),
            join,
            backups: None,
        };
        let other = Member::from(2).to_string();
        let config = RaftConfig { init_peerset: vec![other], ..RaftConfig::default() };
        Arc::new(RaftConsensus::new(config, parts))
    }

    /// The message that another leader sends after the last piece of a snapshot.
    fn install(snapshot: u64, pieces: u32) -> Message {
        let leader = CommittedLeaderId::new(9, Member::from(2));
        let meta = SnapshotMeta {
            last_log_id: Some(LogId::new(leader, 50)),
            snapshot_id: r#"{"number":1,"groups":{}}"#.into(),
            ..SnapshotMeta::default()
        };
        Message::Install { snapshot, pieces, vote: Vote::new_committed(9, Member::from(2)), meta, cluster: None }
    }

    /// This peer was restarted after it had received the last piece, and before it was asked to install the snapshot.
    /// It must not replace all pins with an empty snapshot.
    #[tokio::test(start_paused = true)]
    async fn a_snapshot_with_missing_pieces_is_not_installed() {
        let consensus = member();
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        let mark = encode(&crate::machine::Mark::default()).expect("written");
        consensus.parts.state.apply(&[PinsetChange::Pinned(Arc::new(pin(1, "p")))], mark).expect("pinned");
        start(&consensus, &tasks).await;

        let answer = consensus.answer(install(7, 3)).await.expect("answered");

        assert!(matches!(&answer, Answer::Refused(text) if text.contains("snapshot 7 is incomplete: received 0 of 3")));
        assert_eq!(consensus.state().contains(&cid(1)), Ok(true));
        consensus.shutdown().await;
        tasks.stop().await;
    }

    /// A connection that breaks repeatedly must not leave the pieces of each attempt on the disk.
    #[tokio::test(start_paused = true)]
    async fn an_abandoned_snapshot_leaves_nothing_on_the_disk() {
        let consensus = member();
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        start(&consensus, &tasks).await;
        let pieces = || {
            let mut count = 0;
            let scanned = consensus.parts.store.scan_prefix(Table::RaftMeta, b"s", &mut |key, _| {
                count += usize::from(key.len() == 13);
                ControlFlow::Continue(())
            });
            scanned.map(|()| count)
        };
        for snapshot in 1..=3 {
            for piece in 0..2 {
                let sent = Message::Piece { snapshot, piece, data: Bytes::from_static(b""), cluster: None };
                assert!(matches!(consensus.answer(sent).await, Ok(Answer::Done)));
            }
            assert_eq!(pieces(), Ok(2), "of snapshot {snapshot}");
        }

        let answer = consensus.answer(install(3, 9)).await.expect("answered");

        assert!(matches!(answer, Answer::Refused(_)));
        assert_eq!(pieces(), Ok(0));
        consensus.shutdown().await;
        tasks.stop().await;
    }

    fn identity(number: u64) -> ClusterId {
        decode(&encode(&number).expect("written")).expect("an identity")
    }

    /// The first entry of the log of the cluster with this number, from its leader.
    fn first_entry(number: u64) -> Message {
        let leader = Member::from(number);
        let entry = Entry { log_id: LogId::default(), payload: EntryPayload::Blank };
        let (vote, cluster) = (Vote::new_committed(number, leader), Some(identity(number)));
        Message::Append { vote, prev_log_id: None, entries: vec![entry], leader_commit: None, cluster }
    }

    async fn is_accepted(consensus: &RaftConsensus, message: Message) -> bool {
        let answer = consensus.message(encode(&message).expect("written")).await.expect("answered");
        match decode(&answer).expect("read") {
            Answer::Done | Answer::Append(Ok(_)) => true,
            Answer::OtherCluster => false,
            _ => panic!("an unexpected answer"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_founder_that_has_lost_its_data_leads_only_after_it_has_reached_its_leader() {
        let (store, tasks) = (Arc::new(MemoryStore::new()), TaskScope::new(Arc::new(TokioSpawn)));
        let founding = |committed| {
            let alone = openraft::Membership::new(vec![[Member::from(1)].into()], None);
            let mut message = first_entry(2);
            let Message::Append { entries, leader_commit, .. } = &mut message else { unreachable!() };
            (entries[0].payload, *leader_commit) = (EntryPayload::Membership(alone), Some(committed));
            message
        };
        let later = LogId::new(CommittedLeaderId::new(2, Member::from(2)), 500);
        for (start, committed) in [later, later, LogId::default()].into_iter().enumerate() {
            let consensus = peer(Arc::clone(&store), Member::from(2).peer().into_iter().collect());
            Arc::clone(&consensus).start(&tasks).await.expect("started");
            assert!(start > 0 || is_accepted(&consensus, Message::WelcomeTo(identity(2))).await);
            tokio::time::sleep(Duration::from_secs(10)).await;

            assert!(is_accepted(&consensus, founding(committed)).await);

            tokio::time::sleep(Duration::from_secs(10)).await;
            let leads = leader(&consensus.running().expect("started").engine) == Some(consensus.me());
            assert_eq!(leads, committed != later, "start {start}");
            assert_eq!(consensus.is_catching_up(), !leads);
            consensus.shutdown().await;
        }
        tasks.stop().await;
    }

    /// The leader of the cluster that a cleaned peer once belonged to still sends it entries.
    #[tokio::test(start_paused = true)]
    async fn a_joining_peer_accepts_only_the_cluster_that_welcomed_it_also_after_a_restart() {
        let (store, tasks) = (Arc::new(MemoryStore::new()), TaskScope::new(Arc::new(TokioSpawn)));
        let joining = || peer(Arc::clone(&store), Member::from(2).peer().into_iter().collect());
        let consensus = joining();
        Arc::clone(&consensus).start(&tasks).await.expect("started");

        assert!(is_accepted(&consensus, Message::WelcomeTo(identity(4))).await);
        assert!(is_accepted(&consensus, Message::WelcomeTo(identity(2))).await, "the first one has sent nothing");
        assert!(!is_accepted(&consensus, first_entry(3)).await);
        assert!(is_accepted(&consensus, first_entry(2)).await);
        assert!(!is_accepted(&consensus, Message::WelcomeTo(identity(4))).await);
        consensus.shutdown().await;

        let consensus = joining();
        Arc::clone(&consensus).start(&tasks).await.expect("started");
        assert!(!is_accepted(&consensus, first_entry(3)).await);
        assert!(is_accepted(&consensus, first_entry(2)).await);
        consensus.shutdown().await;
        tasks.stop().await;
    }
}
