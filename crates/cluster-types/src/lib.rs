//! The types of the domain, which peers, clients and stores share, and the forms in which they are written: JSON,
//! msgpack, protocol buffers and query strings.
//!
//! Everything here is a plain value: no async, no I/O, no clock. Any crate can use it, also the command-line tools.
//!
//! Reading order: identifiers ([`Cid`], [`PeerId`]), the pin ([`Pin`], [`PinOptions`]), its status ([`TrackerStatus`],
//! [`PinInfo`], [`GlobalPinInfo`]), metrics of peers ([`Metric`]), answers of the API, and finally the two things that
//! every layer needs: [`time`] and the traits of the datastore ([`store`]).

pub mod access;
pub mod account;
pub mod add;
pub mod address;
pub mod admission;
pub mod backup;
pub mod block;
pub mod bulk;
pub mod cid;
pub mod copies;
pub mod denylist;
pub mod digest;
pub mod drain;
pub mod duration;
pub mod entry;
pub mod error;
pub mod event;
pub mod explain;
pub mod follow;
pub mod graph_svg;
pub mod health;
pub mod integrity;
pub mod ipfs;
pub mod job;
pub mod json;
pub mod metric;
pub mod minimum;
pub mod msgpack;
pub mod name_filter;
pub mod network;
pub mod path;
pub mod peer;
pub mod peer_id;
pub mod pin;
pub mod pin_change;
mod pin_json;
pub mod pin_proto;
pub mod pin_query;
pub mod placement;
pub mod problem;
pub mod protobuf;
pub mod purge;
pub mod rebalance;
pub mod request;
pub mod search;
pub mod settings;
pub mod space;
pub mod state;
pub mod status;
pub mod store;
mod text_map;
pub mod time;
pub mod trash;
pub mod user;

pub use self::add::{AddBeyond, AddFormat, AddLayout, AddParams, Added};
pub use self::block::Block;
pub use self::cid::Cid;
pub use self::digest::{PinsetDigest, StateDigest};
pub use self::drain::{DrainOrder, DrainProgress, DrainRequest, DrainState, Holding, Surplus, Waiting};
pub use self::duration::GoDuration;
pub use self::entry::StateEntry;
pub use self::error::ErrorBody;
pub use self::explain::Explanation;
pub use self::health::{ClusterHealth, Condition, PinsetReport};
pub use self::integrity::ScrubProgress;
pub use self::ipfs::{IpfsId, IpfsPin, IpfsPinStatus, RepoGcKey, RepoStat};
pub use self::metric::{Alert, Metric, MetricName, PingNotes, PingValue};
pub use self::name_filter::NameFilter;
pub use self::network::Networks;
pub use self::path::IpfsPath;
pub use self::peer::{
    BandwidthByProtocol, ConnectGraph, GlobalRepoGc, PeerInfo, PeerIpfs, ProtocolBandwidth, RepoGc, Version,
};
pub use self::pin::{Pin, PinMode, PinOptions, PinType};
pub use self::placement::Placement;
pub use self::request::{Edit, Owner, Purpose, Requests};
pub use self::state::{CompactionStage, CompactionWait, HistoryInfo, StateInfo, WaitReason};
pub use self::status::{GlobalPinInfo, PinInfo, PinInfoShort, PinProgress, TrackerStatus};
pub use self::time::{Time, Timestamp};
pub use libp2p_identity::PeerId;
pub use multiaddr::Multiaddr;
