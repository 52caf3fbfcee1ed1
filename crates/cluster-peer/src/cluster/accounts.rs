//! Implements [`Accounts`]: the records of users, and the questions by which a client behind a load balancer finds its
//! own changes at the next peer.

use super::MainCluster;
use super::readiness::ASKED_MAX;
use super::tenant::TenantView;
use async_trait::async_trait;
use cluster_component::component::{Accounts, Pins};
use cluster_component::errors::ClusterError;
use cluster_component::ports::in_time;
use cluster_component::rpc::{Accounts as AccountsRpc, RpcError, RpcErrorKind, Target};
use cluster_component::tasks::blocking;
use cluster_core::feed::usage::Used;
use cluster_types::account::{Account, Fact, HAS_USERS, RecordEdits, Records, Size, TOKENS, USERS};
use cluster_types::admission::Standing;
use cluster_types::space::SIZE_RECORDS;
use cluster_types::trash::Removed;
use cluster_types::user::{Rights, Usage};
use cluster_types::{Cid, Edit, Multiaddr, Owner, PeerId};
use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for other peers. A change usually reaches them within milliseconds.
const PATIENCE: Duration = Duration::from_secs(2);

const USERS_UNKNOWN: &str = "this peer began without pins, and does not reach the members, which can have users: start them, or \
                             remove those that are gone with `ipfs-cluster-ctl peers rm`";

#[async_trait]
impl Accounts for MainCluster {
    async fn records(&self, prefix: String) -> Result<Records, ClusterError> {
        let state = Arc::clone(&self.state);
        let read = move || if prefix.is_empty() { state.records_before(SIZE_RECORDS) } else { state.records(&prefix) };
        let mut records = self.reads.run(read).await.ok_or(ClusterError::Shutdown)??;
        // A former member still has them, and learns of no revocation.
        if self.config.follower_mode {
            records.retain(|key, _| !key.starts_with(USERS) && !key.starts_with(TOKENS));
        }
        Ok(records)
    }

    async fn edit_records(&self, edits: RecordEdits) -> Result<Vec<PeerId>, ClusterError> {
        self.pin_log.check_writable()?;
        if edits.is_empty() {
            return Ok(Vec::new());
        }
        self.pin_log
            .log_asked_records(edits.into_iter().map(|(key, value)| Edit::Record(key, value)).collect())
            .await?;
        self.share_records().await
    }

    async fn take_records(&self, member: PeerId) -> Result<bool, ClusterError> {
        self.catch_up_with_records(member).await
    }

    async fn has(&self, fact: Fact) -> Result<bool, ClusterError> {
        match fact {
            Fact::Record(key) => {
                self.pin_log.refuse_if_follower()?;
                Ok(self.records(key.clone()).await?.contains_key(&key))
            }
            Fact::Request(cid, owner) => Ok(self.stored_requests(cid).await?.by_owner.contains_key(&owner)),
            Fact::Block(cid) => Ok(self.parts.connector.has_block(&cid).await?),
        }
    }

    async fn others_have(&self, fact: Fact, addresses: Vec<Multiaddr>) -> Result<bool, ClusterError> {
        if self.config.follower_mode {
            return Ok(false);
        }
        let network = &self.parts.network;
        in_time(&*self.parts.clock, PATIENCE, join_all(addresses.iter().map(|address| network.connect(address)))).await;
        Ok(self.any_has(network.connected().into_iter().chain(network.remembered()).collect(), &fact).await)
    }

    async fn check_can_know_users(&self) -> Result<(), ClusterError> {
        let network = &self.parts.network;
        let connected = network.connected();
        let mut known = network.remembered();
        known.retain(|peer| !self.parts.consensus.has_left(peer));
        let is_cut_off = !known.is_empty() && !known.iter().any(|peer| connected.contains(peer));
        // A peer that it reaches can have begun without pins too.
        let mut away = self.awaited_and_away();
        away.extend(known.into_iter().filter(|_| is_cut_off));
        if !self.awaits_first_pinset() || away.is_empty() {
            return Ok(());
        }
        let named = Vec::from_iter(away.iter().take(ASKED_MAX).map(PeerId::to_string)).join(", ");
        Err(RpcError::new(RpcErrorKind::NotReady, format!("{USERS_UNKNOWN} ({named})")).into())
    }

    async fn note_users(&self) {
        blocking(|| self.parts.network.change_notes(&|notes| notes.has_users = true));
    }

    fn removed_peers(&self) -> Result<Vec<PeerId>, ClusterError> {
        Ok(Vec::from_iter(&self.recorded_trust()?.ended | &self.noted_removals()))
    }

    fn lacks_users(&self) -> Result<bool, ClusterError> {
        Ok(self.parts.network.notes().has_users
            && (self.config.follower_mode || blocking(|| self.state.record(HAS_USERS))?.is_none()))
    }

    async fn await_changes(&self) {
        self.pass_barrier().await;
    }

    async fn await_records(&self, addresses: Vec<Multiaddr>) -> Standing {
        self.check_standing(&addresses).await
    }

    async fn standing_of(&self, peer: PeerId) -> Result<Standing, ClusterError> {
        self.pin_log.refuse_if_follower()?;
        self.load_settings()?;
        let mut standing = Standing::default();
        let trust = self.recorded_trust()?;
        standing.is_expelled = trust.ended.contains(&peer);
        // A peer that the members refuse cannot speak for them.
        if self.pin_log.check_trusted().is_ok() {
            standing.is_invited = trust.given.contains(&self.parts.rpc.me());
            standing.proof = self.proof_for(peer, self.parts.rpc.me()).unwrap_or_default();
        }
        standing.is_untrusted = standing.is_expelled || !self.parts.consensus.trusts(&peer);
        standing.has_users = self.has(Fact::Record(HAS_USERS.into())).await?;
        standing.lacks_records = self.awaits_first_pinset() && trust.given.is_empty() && !standing.has_users;
        Ok(standing)
    }

    async fn sizes(&self, cids: Vec<Cid>) -> Result<Vec<Size>, ClusterError> {
        blocking(|| cids.iter().map(|cid| Ok(self.ledger.size(cid)?)).collect())
    }

    async fn removed_terms(&self, requests: Vec<(Cid, Owner)>) -> Result<Vec<Option<Removed>>, ClusterError> {
        self.feed.removed_terms(requests).await
    }

    fn tenant(self: Arc<Self>, owner: Owner) -> Arc<dyn Pins> {
        Arc::new(TenantView { cluster: self, owner })
    }
}

impl MainCluster {
    pub(super) async fn usage_of_all(&self) -> Result<Vec<Usage>, ClusterError> {
        self.feed.catch_up().await?;
        let (used, records) = (self.ledger.all()?, self.records(USERS.into()).await?);
        let mut users: BTreeMap<String, Option<Rights>> =
            used.keys().filter_map(|owner| Some((owner.user_name()?.into(), None))).collect();
        users.extend(Account::all(&records).map(|account| (account.name, Some(account.rights))));
        let of = |(name, rights): (String, Option<Rights>)| {
            // What a tenant has uploaded before becoming one belongs to the cluster.
            let uploads = used.get(&Owner::uploader(&name)).filter(|_| !rights.is_some_and(|rights| rights.tenant));
            usage(&name, rights, used.get(&Owner::user(&name)).into_iter().chain(uploads))
        };
        Ok(users.into_iter().map(of).collect())
    }

    /// Whether a peer has something. `None` if it does not say.
    pub(super) async fn ask_for(&self, peer: PeerId, fact: Fact) -> Option<bool> {
        in_time(&*self.parts.clock, PATIENCE, self.parts.rpc.call::<AccountsRpc::Has>(Target::Peer(peer), fact))
            .await?
            .ok()
    }

    async fn any_has(&self, peers: BTreeSet<PeerId>, fact: &Fact) -> bool {
        let answers: FuturesUnordered<_> =
            self.trusted(peers).into_iter().map(|peer| self.ask_for(peer, fact.clone())).collect();
        answers.any(|has| ready(has == Some(true))).await
    }

    pub(super) fn trusted(&self, mut peers: BTreeSet<PeerId>) -> BTreeSet<PeerId> {
        peers.retain(|peer| *peer != self.parts.rpc.me() && self.parts.consensus.trusts(peer));
        peers
    }
}

pub(super) fn usage<'a>(name: &str, rights: Option<Rights>, parts: impl IntoIterator<Item = &'a Used>) -> Usage {
    let mut usage = Usage::default();
    usage.user = name.into();
    (usage.quota_bytes, usage.quota_pins) =
        rights.map(|rights| (rights.quota_bytes, rights.quota_pins)).unwrap_or_default();
    for used in parts {
        usage.pins += used.pins;
        usage.bytes = usage.bytes.saturating_add(used.bytes);
        usage.pins_without_size += used.pins_without_size;
    }
    usage
}
