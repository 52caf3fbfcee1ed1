//! Starts the engine, and the tasks around it.

use super::beginning::found;
use super::{RaftConsensus, Running, UPKEEP};
use crate::log::LogStore;
use crate::machine::{Machine, SharedMachine};
use crate::members::{CHANGES_OF_MEMBERS_MAX, Members, make_changes};
use crate::network::Network;
use crate::offline;
use crate::proposer::{Proposer, QUEUE_MAX};
use crate::runtime::{Runtime, sleep, spawn};
use crate::trimming::keep_trimming;
use crate::types::{Engine, Member};
use cluster_component::burst::log_changes;
use cluster_component::errors::StartError;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;

impl RaftConsensus {
    /// Opens the log and the pinset, and starts the engine and the tasks around it.
    pub(super) async fn start_engine(self: Arc<Self>, runtime: Arc<Runtime>) -> Result<(), StartError> {
        let failed = |reason: String| StartError { component: "raft", reason };
        let damaged = |reason: &dyn fmt::Display| failed(format!("{reason}. Nothing was changed. {}", offline::ADVICE));
        let log = LogStore::new(Arc::clone(&self.parts.store));
        let state = Arc::clone(&self.parts.state);
        let machine = Machine::open(&self.parts.store, state, self.changes.clone()).map_err(|e| damaged(&e))?;
        let machine = Arc::new(machine);
        log.check(machine.mark().applied).map_err(|e| damaged(&e))?;
        let courier = Arc::clone(&self.parts.courier);
        let now = u64::try_from(self.parts.clock.now().wall.unix_nanos() / 1_000).unwrap_or(0);
        let number = log.first_number(now).map_err(|e| damaged(&e))?;
        let restored = log.state().map_err(|e| damaged(&e))?.last_log_id;
        if restored.is_none() && machine.mark().applied.is_none() && log.replays().map_err(|e| damaged(&e))? {
            log.set_replays(false).map_err(|e| failed(e.to_string()))?;
        }
        let replays = log.replays().map_err(|e| damaged(&e))?;
        self.replays.store(replays, Ordering::SeqCst);
        let import = log.import().map_err(|e| damaged(&e))?;
        let importers = self.others(machine.mark().membership.voter_ids());
        let unconfirmed = import.filter(|_| machine.cluster().is_none() && !importers.is_empty());
        *self.importers.lock() = unconfirmed.map(|_| BTreeSet::new());
        let former = log.former().map_err(|e| damaged(&e))?;
        let shared = SharedMachine::new(Arc::clone(&machine), Arc::clone(&log.disk));
        let engine = Engine::new(
            self.me(),
            Arc::new(openraft::Config { enable_elect: !replays && unconfirmed.is_none(), ..self.config.engine() }),
            Network {
                courier: Arc::clone(&courier),
                machine: Arc::clone(&machine),
                logged: Arc::default(),
                timeout: self.config.network_timeout.get(),
                heartbeat: self.config.heartbeat_timeout.get() / 2,
            },
            log.backed_by(shared.backing()),
            shared,
        );
        let engine = engine.await.map_err(|e| damaged(&e))?;
        let mut founded = engine.is_initialized().await.map_err(|e| failed(e.to_string()))?;
        let joins = log.joins().map_err(|e| damaged(&e))?;
        if founded {
            *self.joins.lock() = joins;
        } else if joins.is_some() {
            // Nothing came of that welcome.
            log.set_joins(None).map_err(|e| failed(e.to_string()))?;
        }
        let (me, founds) = (self.me(), self.parts.join.is_empty());
        let others = self.config.init_peers().into_iter().map(Member::new).filter(|other| *other != me);
        let others: BTreeSet<Member> = others.collect();
        if !founded && founds && others.is_empty() {
            found(&engine, [me].into_iter()).await.map_err(failed)?;
            founded = true;
        }
        self.waits.store(!founded, Ordering::SeqCst);
        let (orders, waiting) = mpsc::channel(QUEUE_MAX);
        let patience = self.patience();
        let proposer = Proposer {
            has_abandoned: false,
            judge: crate::judge::Judge::default(),
            judging_leader: Arc::clone(&self.judging_leader),
            me,
            engine: engine.clone(),
            courier: Arc::clone(&courier),
            patience,
            machine: Arc::clone(&machine),
            number,
        };
        spawn("raft-proposer", proposer.run(waiting));
        let members = Members {
            me,
            engine: engine.clone(),
            courier,
            patience,
            machine: Arc::clone(&machine),
            state: Arc::clone(&self.parts.state) as _,
            one_at_a_time: tokio::sync::Mutex::default(),
        };
        let members = Arc::new(members);
        let upkeep = Arc::clone(&members);
        spawn("raft-upkeep", async move {
            loop {
                sleep(UPKEEP).await;
                upkeep.finish_joint().await;
            }
        });
        let (changes_of_members, waiting) = mpsc::channel(CHANGES_OF_MEMBERS_MAX);
        spawn("raft-members", make_changes(members, waiting));
        spawn("raft-trimming", keep_trimming(engine.clone(), log.clone(), Arc::clone(&machine)));
        spawn("raft-leader", log_leaders(engine.clone()));
        let words = ["pin committed to global state", "unpin committed to global state"];
        let write = |line: fmt::Arguments<'_>| tracing::info!("{line}");
        let logged = log_changes(Arc::clone(&self.parts.clock), self.changes.subscribe(), words, write);
        spawn("raft-log", logged);
        let running = Running { runtime, engine, log, machine, orders, changes_of_members, restored, import };
        *self.running.lock() = Some(running);
        spawn("raft-put-out", Arc::clone(&self).notify_if_removed());
        spawn("raft-format", Arc::clone(&self).switch_format());
        spawn("raft-identity", Arc::clone(&self).give_identity());
        if let Some(import) = unconfirmed {
            spawn("raft-founding", self.compare_import(import, former, importers));
        } else if !founded && founds {
            spawn("raft-founding", self.found_with(others.into_iter().collect()));
        } else if !founded {
            let members = self.parts.join.iter().copied().map(Member::new).collect();
            spawn("raft-founding", self.listen_to_partner(members));
        }
        Ok(())
    }
}

/// Logs who leads, whenever that changes.
async fn log_leaders(engine: Engine) {
    let (mut metrics, mut last) = (engine.metrics(), None);
    loop {
        let (leader, term) = {
            let now = metrics.borrow_and_update();
            (now.current_leader, now.current_term)
        };
        if leader != last {
            match leader {
                Some(leader) => tracing::info!(%leader, term, "raft has a leader"),
                None => tracing::warn!(term, "raft has no leader: changes are not possible until one is elected"),
            }
            last = leader;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
