//! Plays calls that were recorded from the reference to our server. The components behind it return what the
//! reference's components returned.

use super::{RecordedCall, Recording, among_recordings, recordings};
use crate::PageStream;
use crate::component::{self, Blocks, Leadership, PinsetChange, ProgressSink, StateRead};
use crate::component::{JobReader, Started};
use crate::errors::{ClusterError, ConnectorError, ConsensusError, NetError, StartError, TrackerError};
use crate::ports::Block;
use crate::rpc::codec::{HEAD_MAX, Response, VALUE_MAX, Values};
use crate::rpc::{Components, RpcError};
use crate::tasks::TaskScope;
use bytes::Bytes;
use cluster_types::account::{Fact, RecordEdits, Records, Size};
use cluster_types::admission::Standing;
use cluster_types::denylist::{Denylist, DenylistReport};
use cluster_types::event::{FeedRequest, UserEvent};
use cluster_types::health::BelowMinimum;
use cluster_types::integrity::CopyCheck;
use cluster_types::job::{Job, JobsReport};
use cluster_types::msgpack::Unpack;
use cluster_types::pin_change::{PinChange, Traits};
use cluster_types::problem::{Diagnosis, Problem};
use cluster_types::purge::{Part, PurgeOrder, Purged};
use cluster_types::rebalance::{Rebalance, RebalanceOrder};
use cluster_types::search::{IndexProgress, PinQuery};
use cluster_types::settings::{SettingsChange, SettingsReport, UsedValues};
use cluster_types::trash::{Removed, Restored, TrashQuery};
use cluster_types::user::Usage;
use cluster_types::{
    Alert, BandwidthByProtocol, Cid, ConnectGraph, DrainOrder, DrainProgress, Explanation, GlobalPinInfo, GlobalRepoGc,
    IpfsId, IpfsPin, IpfsPinStatus, Metric, MetricName, Multiaddr, Owner, PeerId, PeerInfo, Pin, PinInfo, PinOptions,
    Purpose, RepoGc, RepoGcKey, RepoStat, Requests, StateEntry, TrackerStatus, Version,
};
use futures::executor::block_on;
use futures::io::Cursor;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

/// All components of a peer. They return the values of one recorded answer.
#[derive(Default)]
struct Played {
    /// The values of the answer, as bytes of the reference.
    values: Vec<Bytes>,
    /// The error at the end of the answer, if there is one.
    error: Option<RpcError>,
    /// Whether the caller is not trusted.
    distrusts: bool,
    /// What the caller asks for.
    filter: TrackerStatus,
    /// The blocks that it was asked to store.
    stored: Mutex<Vec<Block>>,
}

impl Played {
    /// The components of the peer that answered this call.
    fn at(call: &RecordedCall) -> Self {
        let filter = call.note.split_once("filter=").map_or("", |(_, filter)| filter.trim_end_matches(')'));
        let distrusts = call.note == "not trusted";
        Self { distrusts, filter: TrackerStatus::parse_filter(filter), ..Self::of(&call.answer) }
    }

    /// Splits an answer into its parts.
    fn of(answer: &[u8]) -> Self {
        let (mut played, mut parts) = (Self::default(), Values::new(Cursor::new(answer)));
        while let Some(head) = block_on(parts.next(HEAD_MAX)).expect("a head") {
            let value = block_on(parts.next(VALUE_MAX)).expect("readable").expect("a value behind each head");
            match Response::from_msgpack(&head).expect("a head").into_result() {
                Ok(()) => played.values.push(value),
                Err(error) => played.error = Some(error),
            }
        }
        played
    }

    fn all<T: Unpack>(&self) -> Vec<T> {
        self.values.iter().map(|value| T::from_msgpack(value).expect("readable")).collect()
    }

    fn one<T: Unpack>(&self) -> T {
        self.all().remove(0)
    }

    fn page<T: Unpack + Send + 'static, E: Send + 'static>(&self) -> PageStream<T, E> {
        stream::once(ready(Ok(self.all()))).boxed()
    }

    /// Returns our server's answer to a recorded call, with these components.
    fn answer(self: &Arc<Self>, call: &RecordedCall) -> Vec<u8> {
        let (rpc, sent) = among_recordings(Vec::new());
        rpc.bind(Components {
            backups: None,
            pins: Arc::clone(self) as _,
            members: Arc::clone(self) as _,
            copies: Arc::clone(self) as _,
            reports: Arc::clone(self) as _,
            invitations: Arc::clone(self) as _,
            jobs: Arc::clone(self) as _,
            takedown: Arc::clone(self) as _,
            settings: Arc::clone(self) as _,
            accounts: Arc::clone(self) as _,
            consensus: Arc::clone(self) as _,
            tracker: Arc::clone(self) as _,
            connector: Arc::clone(self) as _,
            monitor: Arc::clone(self) as _,
        });
        let said = Cursor::new(call.question.clone());
        let caller = Recording { said, sent: Arc::clone(&sent), stays: !call.is_ended };
        block_on(rpc.serve(PeerId::random(), Box::new(caller)));
        sent.lock().clone()
    }
}

/// Three answers have different bytes. After an error we always write `nil`; the reference may write an empty value
/// instead, which is read in the same way. And some errors have our own texts.
#[test]
fn recorded_requests_get_the_same_responses_as_from_the_reference() {
    let calls = recordings();
    let mut others = Vec::new();
    for call in &calls {
        let answer = Arc::new(Played::at(call)).answer(call);
        if answer != call.answer {
            let error = |answer: &[u8]| Played::of(answer).error.expect("values are the same");
            let (ours, theirs) = (error(&answer), error(&call.answer));
            assert_eq!(ours.kind, theirs.kind, "{}: {ours}", call.method);
            others.push((call.method.as_str(), ours.message == theirs.message));
        }
    }

    let expected = [("Cluster.PeerRemove", true), ("PinTracker.Status", false), ("Cluster.RecoverAllLocal", false)];
    assert_eq!((calls.len(), others), (49, expected.to_vec()));
}

#[test]
fn recorded_blocks_are_stored() {
    for (note, blocks) in
        [("two blocks", [&b""[..], b"abc"]), ("POST /add", [b"hello wire vectors\n", b"\n\x02\x08\x01"])]
    {
        let is_meant = |call: &RecordedCall| call.method == "IPFSConnector.BlockStream" && call.note.contains(note);
        let call = recordings().into_iter().find(is_meant).expect("it was recorded");

        let daemon = Arc::new(Played::default());
        assert_eq!(daemon.answer(&call), call.answer);
        let stored = daemon.stored.lock();
        assert_eq!(stored.iter().take(2).map(|block| &block.data[..]).collect::<Vec<_>>(), blocks);
    }
}

fn not_recorded<T>() -> T {
    panic!("no recording asks for this")
}

/// Implements a component: the methods that the recordings call, and all others.
macro_rules! component {
    (
        $component:ident { $($asked:tt)* }
        $(later $later:ident($($of:ty),*) -> $answer:ty;)*
        $(now $now:ident($($with:ty),*) -> $value:ty;)*
        $(pages $pages:ident($($by:ty),*) -> $item:ty, $error:ty;)*
    ) => {
        #[async_trait::async_trait]
        impl component::$component for Played {
            $($asked)*
            $(async fn $later(&self, $(_: $of),*) -> $answer { not_recorded() })*
            $(fn $now(&self, $(_: $with),*) -> $value { not_recorded() })*
            $(fn $pages(self: Arc<Self>, $(_: $by),*) -> PageStream<$item, $error> { not_recorded() })*
        }
    };
}

component! {
    Component {
        async fn start(self: Arc<Self>, _: &TaskScope) -> Result<(), StartError> { not_recorded() }
    }
    later shutdown() -> ();
}

component! {
    Members {
        async fn id(&self) -> PeerInfo { self.one() }
        fn version(&self) -> String { self.one::<Version>().version }
        fn receiving(&self) -> component::BlockLease { Box::new(()) }
        fn peers(self: Arc<Self>) -> PageStream<PeerInfo, ClusterError> { self.page() }
        async fn peer_add(&self, _: PeerId) -> Result<PeerInfo, ClusterError> { Ok(self.one()) }
        async fn peer_remove(&self, _: PeerId) -> Result<(), ClusterError> {
            Err(self.error.clone().expect("it was refused").into())
        }
    }
    later join(&Multiaddr) -> Answer<()>;
    later drain(Option<DrainOrder>) -> Answer<DrainProgress>;
    later peer_drain(PeerId, Option<DrainOrder>) -> Answer<DrainProgress>;
    later send_metrics() -> ();
}

type Answer<T> = Result<T, ClusterError>;

component! {
    Copies {
        async fn repo_gc_local(&self) -> Answer<RepoGc> { Ok(self.one()) }
        async fn rebalance(self: Arc<Self>, _: RebalanceOrder) -> Answer<Rebalance> { not_recorded() }
    }
    later block_allocate(Pin) -> Answer<Vec<PeerId>>;
    later pin_sharded(component::ShardedOrder) -> Answer<Vec<Pin>>;
    later recover_local(&Cid) -> Answer<PinInfo>;
    later repo_gc() -> Answer<GlobalRepoGc>;
    now hold_parts() -> component::PartsHold;
    pages recover_all() -> GlobalPinInfo, ClusterError;
    pages verify(Option<Cid>) -> CopyCheck, ClusterError;
}

component! {
    Reports {
        async fn diagnosis(self: Arc<Self>) -> Answer<Diagnosis> { not_recorded() }
    }
    later own_problems() -> Answer<Vec<Problem>>;
    later copies() -> Answer<BelowMinimum>;
    later connect_graph() -> Answer<ConnectGraph>;
    now check_ready() -> Answer<()>;
    now indexes() -> Answer<IndexProgress>;
    now bandwidth() -> BandwidthByProtocol;
    now alerts() -> Vec<Alert>;
}

component! {
    Accounts {
        fn tenant(self: Arc<Self>, _: Owner) -> Arc<dyn component::Pins> { not_recorded() }
    }
    later records(String) -> Answer<Records>;
    later edit_records(RecordEdits) -> Answer<Vec<PeerId>>;
    later has(Fact) -> Answer<bool>;
    later others_have(Fact, Vec<Multiaddr>) -> Answer<bool>;
    later await_changes() -> ();
    later await_records(Vec<Multiaddr>) -> Standing;
    later standing_of(PeerId) -> Answer<Standing>;
    later sizes(Vec<Cid>) -> Answer<Vec<Size>>;
    later removed_terms(Vec<(Cid, Owner)>) -> Answer<Vec<Option<Removed>>>;
}

component! {
    Jobs {
        async fn begin_check(self: Arc<Self>, _: Option<Cid>) -> Answer<Started<CopyCheck>> {
            unreachable!()
        }
    }
    later jobs() -> Answer<JobsReport>;
    later own_jobs() -> Answer<JobsReport>;
    later cancel_job(String) -> Answer<Option<Job>>;
    later cancel_own_job(String) -> Answer<()>;
    later detach(JobReader) -> Answer<()>;
}

component! {
    Takedown {}
    later purge(Cid) -> Answer<Vec<Purged>>;
    later purge_here(PurgeOrder) -> Answer<Purged>;
    later purged_parts(Cid) -> Answer<Vec<Part>>;
    later add_purged_parts(Cid, Vec<Part>) -> Answer<()>;
    later take_over_block(Cid) -> Option<Bytes>;
    later hand_over_block(Cid) -> Answer<Bytes>;
    now whole_trash() -> PageStream<Pin, ClusterError>;
}

component! {
    Invitations {}
    later invite(PeerId, std::time::Duration) -> Answer<()>;
    later end_invitations(String) -> ();
    later expects_guests() -> bool;
    later admit(PeerId, PeerId, Vec<PeerId>) -> Answer<bool>;
}

component! {
    SharedSettings {}
    later settings(Option<String>) -> Answer<SettingsReport>;
    later change_settings(SettingsChange) -> Answer<SettingsReport>;
    later change_denylist(Denylist, bool) -> Answer<DenylistReport>;
    later used_settings(PeerId) -> Answer<UsedValues>;
}

component! {
    Pins {
        async fn overlaps(self: Arc<Self>, _: Owner) -> Answer<Vec<Cid>> { not_recorded() }
    }
    later pin(Pin) -> Answer<Pin>;
    later replace(component::Replacement) -> Answer<Pin>;
    later pin_path(&str, PinOptions) -> Answer<Pin>;
    later note_pinned_path(&str, Cid) -> Answer<()>;
    later pin_set(Cid, PinChange) -> Answer<Pin>;
    later request(Owner, Pin, Purpose) -> Answer<Pin>;
    later unpin(&Cid) -> Answer<Pin>;
    later unpin_path(&str) -> Answer<Pin>;
    later withdraw(Cid, component::ChooseOwners) -> Answer<()>;
    later unpin_direct(Cid) -> Answer<Pin>;
    later unpin_found(Cid, Traits) -> Answer<Pin>;
    later pin_get(&Cid) -> Answer<Pin>;
    later requests(Cid) -> Answer<Requests>;
    later shards(Cid) -> Answer<Vec<Pin>>;
    later count(PinQuery) -> Answer<u64>;
    later status(&Cid) -> Answer<GlobalPinInfo>;
    later status_local(&Cid) -> Answer<PinInfo>;
    later explain(Cid) -> Answer<Explanation>;
    later recover(&Cid) -> Answer<GlobalPinInfo>;
    later usage() -> Answer<Vec<Usage>>;
    later check_unpin(Cid) -> Answer<()>;
    later check_pin_set(Cid, PinChange) -> Answer<()>;
    later restore_among(TrashQuery, Removed, bool) -> Answer<Restored>;
    now changes(FeedRequest) -> PageStream<UserEvent, ClusterError>;
    now status_all_local(TrackerStatus) -> PageStream<PinInfo, ClusterError>;
    now trash(TrashQuery) -> PageStream<Removed, ClusterError>;
    now upload() -> Answer<Option<Arc<dyn component::Upload>>>;
    pages pins() -> Pin, ClusterError;
    pages export() -> StateEntry, ClusterError;
    pages search(PinQuery) -> Pin, ClusterError;
    pages status_all(TrackerStatus) -> GlobalPinInfo, ClusterError;
}

component! {
    Consensus {
        fn trusts(&self, _: &PeerId) -> bool { !self.distrusts }
    }
    later ready() -> Result<(), ConsensusError>;
    later log_pin(Pin) -> Result<(), ConsensusError>;
    later log_unpin(&Cid) -> Result<(), ConsensusError>;
    later peers() -> Result<BTreeSet<PeerId>, ConsensusError>;
    later add_peer(PeerId) -> Result<(), ConsensusError>;
    later remove_peer(&PeerId) -> Result<(), ConsensusError>;
    later wait_for_sync() -> Result<(), ConsensusError>;
    later clean() -> Result<(), ConsensusError>;
    now key() -> &'static str;
    now state() -> Arc<dyn StateRead>;
    now changes() -> BoxStream<'static, PinsetChange>;
    now leadership() -> Leadership;
}

component! {
    PinTracker {
        async fn status(&self, cid: &Cid) -> PinInfo {
            let info: PinInfo = self.one();
            assert_eq!(info.cid, *cid);
            info
        }
        fn status_all(self: Arc<Self>, filter: TrackerStatus) -> PageStream<PinInfo, TrackerError> {
            assert_eq!(filter, self.filter);
            self.page()
        }
        async fn recover(&self, cid: &Cid) -> Result<PinInfo, TrackerError> { Ok(self.status(cid).await) }
        fn recover_all(self: Arc<Self>) -> PageStream<PinInfo, TrackerError> {
            if self.error.is_none() {
                return self.page();
            }
            stream::once(ready(Err(TrackerError::Store(cluster_types::store::StoreError::Io("failed".into()))))).boxed()
        }
    }
    later track(Pin) -> Result<(), TrackerError>;
    later untrack(&Cid) -> Result<(), TrackerError>;
    now pin_queue_len() -> u64;
}

component! {
    IpfsConnector {
        async fn repo_stat(&self) -> Result<RepoStat, ConnectorError> { Ok(self.one()) }
        async fn swarm_peers(&self) -> Result<Vec<PeerId>, ConnectorError> {
            self.error.as_ref().map_or_else(|| Ok(self.one()), |error| Err(ConnectorError::Refused(error.message.clone())))
        }
        async fn block_put(&self, blocks: Blocks) -> Result<(), ConnectorError> {
            let blocks: Vec<Block> = blocks.try_collect().await.expect("all came");
            self.stored.lock().extend(blocks);
            Ok(())
        }
    }
    later ready() -> Result<(), ConnectorError>;
    later id() -> Result<IpfsId, ConnectorError>;
    later pin(&Pin, Option<ProgressSink>) -> Result<(), ConnectorError>;
    later unpin(&Cid) -> Result<(), ConnectorError>;
    later pin_ls_cid(&Pin) -> Result<IpfsPinStatus, ConnectorError>;
    later resolve(&str) -> Result<Cid, ConnectorError>;
    later repo_gc() -> Result<Vec<RepoGcKey>, ConnectorError>;
    later connect_swarms(&[Multiaddr]) -> Result<(), ConnectorError>;
    later block_get(&Cid) -> Result<Bytes, ConnectorError>;
    pages pin_ls(&[IpfsPinStatus]) -> IpfsPin, ConnectorError;
}

component! {
    PeerMonitor {}
    later publish(Metric) -> Result<(), NetError>;
    now log_metric(Metric) -> ();
    now latest(&str) -> BTreeMap<PeerId, Metric>;
    now latest_for(&str, &PeerId) -> Option<Metric>;
    now names() -> BTreeSet<MetricName>;
    now alerts() -> BoxStream<'static, Alert>;
}
