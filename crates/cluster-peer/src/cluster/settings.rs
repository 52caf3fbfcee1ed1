//! Loads the records of the [`Settings`], changes them, and compares the values that the members use.

use super::MainCluster;
use crate::pinlog::Change;
use async_trait::async_trait;
use cluster_component::backoff::Backoff;
use cluster_component::component::{Basis, Leadership, SharedSettings};
use cluster_component::config::{ConfigError, Settings};
use cluster_component::errors::ClusterError;
use cluster_component::ports::{in_time, sleep};
use cluster_component::rpc::{Cluster as ClusterRpc, Target};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_component::worker::{Step, Worker};
use cluster_types::admission::RecordedTrust;
use cluster_types::denylist::{Denylist, DenylistReport};
use cluster_types::settings::{MemberValue, Origin, Setting, SettingsChange, SettingsReport, UsedValues};
use cluster_types::{Edit, PeerId, Requests};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often the records are read. A peer that changes them also has the others read them at once.
const LOADED_EVERY: Duration = Duration::from_secs(1);

/// How long a member waits for the changes of the one that asks, and how long that waits for the answer.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(3);
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

const NOT_IN_FORCE: &str = "the change is not in force: another one has replaced it, or not all raft members are upgraded (see \
                            `ipfs-cluster-ctl config ls`)";

/// The settings that begin so decide what a peer keeps, so they matter at followers too.
const OF_CONNECTOR: &str = "ipfs_connector.";

/// A published cluster can have thousands.
const FOLLOWERS_NAMED_MAX: usize = 3;

const FOLLOWS: &str =
    "it is a follower that holds pins, and followers use only the published configuration: change that too";

/// Why a member does not say which settings it uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unanswered {
    Silent,
    Unable,
}

impl Unanswered {
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Silent => {
                "it does not answer, and takes the settings when it is back, unless it has other changes of them that win"
            }
            Self::Unable => {
                "it uses only its service.json: it is a Go peer or an earlier build, or does not trust this peer"
            }
        }
    }
}

type Answers = Vec<(PeerId, Result<UsedValues, Unanswered>)>;

#[async_trait]
impl SharedSettings for MainCluster {
    async fn settings(&self, key: Option<String>) -> Result<SettingsReport, ClusterError> {
        let key = key.map(|typed| self.parts.settings.find(&typed)).transpose().map_err(invalid)?;
        let mut report = self.compare_settings().await?;
        report.settings.retain(|setting| key.as_ref().is_none_or(|key| setting.key == *key));
        Ok(report)
    }

    async fn change_settings(&self, change: SettingsChange) -> Result<SettingsReport, ClusterError> {
        // With crdt, a change that has not seen the earlier ones can lose against them.
        self.wait_while(Self::awaits_pinset).await?;
        self.check_first_pinset()?;
        self.parts.consensus.wait_for_sync().await?;
        self.check_replaces_no_group(&change).await?;
        let decide = async |[]: [Requests; 0]| {
            let records = blocking(|| self.state.records(Settings::PREFIX))?;
            let (edits, keys) = self.parts.settings.edits(&change, &records).map_err(invalid)?;
            let mut decided = Change::none((keys, edits.clone()));
            decided.add_records(edits.into_iter().map(|(key, value)| Edit::Record(key, value)).collect());
            decided.add_basis(Basis::of_records(Settings::PREFIX, &records));
            Ok(decided)
        };
        let (keys, edits) = self.pin_log.change_all([], &["the settings"], decide).await?;
        self.parts.consensus.wait_for_sync().await?;
        let mut report = self.compare_settings().await?;
        let records = blocking(|| self.state.records(Settings::PREFIX))?;
        if edits.iter().any(|(key, value)| records.get(key) != value.as_ref()) {
            return Err(ClusterError::Invalid(NOT_IN_FORCE.into()));
        }
        report.settings.retain(|setting| keys.contains(&setting.key));
        if keys.iter().any(|key| key.starts_with(OF_CONNECTOR)) {
            report.unanswered.extend(self.followers_with_pins()?);
        }
        Ok(report)
    }

    async fn change_denylist(&self, entries: Denylist, adds: bool) -> Result<DenylistReport, ClusterError> {
        if entries != Denylist::default() {
            self.log_denials(&entries, adds).await?;
        }
        self.report_denylist().await
    }

    async fn used_settings(&self, asker: PeerId) -> Result<UsedValues, ClusterError> {
        let consensus = &self.parts.consensus;
        let catching_up = async { (consensus.wait_for_sync().await, consensus.catch_up_with(asker).await) };
        let _the_values_show_it = in_time(&*self.parts.clock, CAUGHT_UP_WITHIN, catching_up).await;
        self.load_settings()?;
        Ok(self.used_values())
    }
}

impl MainCluster {
    /// Makes the components use the settings and the trust that this peer has received. A follower decides for itself.
    pub(super) fn load_settings(&self) -> Result<(), ClusterError> {
        blocking(|| {
            let _in_the_order_of_reading = self.loading_settings.lock();
            let trust = self.recorded_trust()?;
            let ended = &trust.ended | &self.removed_without_record();
            self.parts.consensus.set_recorded_trust(RecordedTrust { given: trust.given.clone(), ended });
            let is_crdt = self.parts.consensus.leadership() == Leadership::EveryPeer;
            self.parts.network.change_notes(&|notes| {
                notes.members.extend(&trust.given);
                notes.removed.extend(trust.ended.iter().filter(|peer| is_crdt && **peer != self.parts.rpc.me()));
                notes.members.retain(|peer| *peer != self.parts.rpc.me() && !trust.ended.contains(peer));
            });
            if !self.config.follower_mode && self.parts.settings.load(self.state.records(Settings::PREFIX)?) {
                tracing::info!(
                    "loaded the settings of the cluster, which win over service.json: see `ipfs-cluster-ctl config ls`"
                );
            }
            Ok(())
        })
    }

    pub(super) fn start_loading_settings(self: &Arc<Self>, tasks: &TaskScope) {
        let _the_worker_reports_it = self.load_settings();
        let retries = Backoff::new(LOADED_EVERY, 30 * LOADED_EVERY);
        tasks.spawn_worker("cluster-settings", &self.parts.clock, retries, Box::new(Loading(Arc::clone(self))));
    }

    /// A change takes the other keys of a group from this peer. That must not replace a change that it has missed, or what only another
    /// member has configured, such as the schedule and the retention of its backups.
    async fn check_replaces_no_group(&self, change: &SettingsChange) -> Result<(), ClusterError> {
        self.load_settings()?;
        let given = change.iter().filter(|(_, value)| !value.is_null());
        let named = BTreeSet::from_iter(given.filter_map(|(typed, _)| self.parts.settings.find(typed).ok()));
        let own = self.parts.settings.list();
        let groups = BTreeSet::from_iter(own.iter().filter(|it| named.contains(&it.key)).map(|it| &it.group));
        let is_implied = |setting: &&Setting| groups.contains(&setting.group) && !named.contains(&setting.key);
        let implied_from = |origin: Origin| {
            let is_from = |it: &&Setting| own.iter().any(|first| first.key == it.group && first.origin == origin);
            Vec::from_iter(own.iter().filter(is_implied).filter(is_from).map(|it| it.key.as_str())).join(", ")
        };
        if !own.iter().any(|it| is_implied(&it)) {
            return Ok(());
        }
        if let keys = implied_from(Origin::Cluster)
            && !keys.is_empty()
            && let Err(error) = self.await_missed_changes().await
        {
            let text = format!(
                "this would replace a change of {keys} that this peer can have missed, unless you set these keys too"
            );
            return Err(ClusterError::Invalid(format!("{text}: {error}")));
        }
        let answers = self.settings_of_others().await?;
        if let keys = implied_from(Origin::Default)
            && !keys.is_empty()
            && let Some((member, _)) = answers.iter().find(|(_, answer)| matches!(answer, Err(Unanswered::Silent)))
        {
            return Err(ClusterError::Invalid(format!(
                "the member {} does not answer, and can have its own values of {keys}, which this would replace: start it, or set \
                 these keys too",
                self.roster.name_of(member),
            )));
        }
        let all = self.report_settings(answers).settings;
        for first in all.iter().filter(|it| groups.contains(&it.key) && it.origin != Origin::Cluster) {
            for setting in all.iter().filter(is_implied).filter(|it| it.group == first.key) {
                // Of members that have configured the group in different ways, the operator has chosen this one.
                let is_chosen =
                    |peer| first.origin != Origin::Default && first.differs.iter().any(|at| at.peer == peer);
                if let Some(member) = setting.differs.iter().find(|member| !is_chosen(member.peer)) {
                    return Err(ClusterError::Invalid(format!(
                        "this would replace {} of the member {}, which has its own value: set that key too (`ipfs-cluster-ctl \
                         config ls` shows all that differ)",
                        setting.key, member.peername
                    )));
                }
            }
        }
        Ok(())
    }

    /// A machine that joins has the defaults for all that is only in the files of the others.
    pub(super) async fn warn_of_other_settings(&self) {
        if self.config.follower_mode || self.wait_while(Self::awaits_pinset).await.is_err() {
            return;
        }
        let Ok(report) = self.compare_settings().await else { return };
        let keys = Vec::from_iter(report.settings.iter().filter(|it| !it.differs.is_empty()).map(|it| it.key.as_str()));
        if !keys.is_empty() {
            tracing::warn!(
                "this peer has other settings than some members, for {}: compare them with `ipfs-cluster-ctl config ls`, and \
                 set them for all with `config set`",
                keys.join(", ")
            );
        }
    }

    /// Returns when the members that answer have the changes of this peer and use its records, and the other way round.
    pub(super) async fn exchange_changes(&self) -> Result<(), ClusterError> {
        self.settings_of_others().await.map(drop)
    }

    /// The same, with what each uses then.
    pub(super) async fn settings_of_others(&self) -> Result<Answers, ClusterError> {
        let mut members = self.roster.voters().await?;
        members.extend(self.awaited_and_away());
        members.remove(&self.parts.rpc.me());
        let answers = join_all(members.iter().map(|peer| self.settings_at(*peer))).await;
        self.load_settings()?;
        Ok(members.into_iter().zip(answers).collect())
    }

    fn followers_with_pins(&self) -> Result<Vec<MemberValue>, ClusterError> {
        let holders = self.roster.allocated()?;
        let followers = holders.into_iter().filter(|peer| self.roster.is_follower(peer)).take(FOLLOWERS_NAMED_MAX);
        Ok(followers.map(|peer| MemberValue::new(peer, self.roster.name_of(&peer), FOLLOWS.into())).collect())
    }

    async fn compare_settings(&self) -> Result<SettingsReport, ClusterError> {
        Ok(self.report_settings(self.settings_of_others().await?))
    }

    fn report_settings(&self, answers: Answers) -> SettingsReport {
        let mut report = SettingsReport::default();
        report.settings = self.parts.settings.list();
        for (peer, answer) in answers {
            let with = |value| MemberValue::new(peer, self.roster.name_of(&peer), value);
            let used = answer.inspect_err(|why| report.unanswered.push(with(why.reason().into()))).unwrap_or_default();
            for setting in &mut report.settings {
                let value = used.values.get(&setting.key).and_then(|json| serde_json::from_str(json).ok());
                setting.differs.extend(value.filter(|value| *value != setting.value).map(with));
            }
        }
        report
    }

    async fn settings_at(&self, peer: PeerId) -> Result<UsedValues, Unanswered> {
        let asking = self.parts.rpc.call::<ClusterRpc::UsedSettings>(Target::Peer(peer), self.parts.rpc.me());
        let both = async { futures::join!(asking, self.parts.consensus.catch_up_with(peer)).0 };
        let answer = in_time(&*self.parts.clock, ANSWERED_WITHIN, both).await.ok_or(Unanswered::Silent)?;
        answer.map_err(|error| if error.is_unknown_call() { Unanswered::Unable } else { Unanswered::Silent })
    }
}

fn invalid(error: ConfigError) -> ClusterError {
    ClusterError::Invalid(error.message)
}

struct Loading(Arc<MainCluster>);

#[async_trait]
impl Worker for Loading {
    async fn wait(&mut self) {
        sleep(&*self.0.parts.clock, LOADED_EVERY).await;
    }

    async fn step(&mut self) -> Result<Step, ClusterError> {
        self.0.load_settings().map(|()| Step::Done)
    }

    fn log(&self, error: &ClusterError) {
        tracing::warn!(%error, "cannot read the settings of the cluster, retrying");
    }
}
