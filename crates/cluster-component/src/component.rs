//! The interfaces of the components that a peer is made of.
//!
//! Methods are async only where they wait for the network, the disk or the daemon. All traits can be used as `dyn`,
//! since the configuration chooses which implementation runs.

mod accounts;
mod adder;
mod backups;
mod cluster;
mod connector;
mod consensus;
mod decision;
mod gc_roots;
mod invitations;
mod jobs;
mod pins;
mod placement;
mod settings;
mod state;
mod takedown;
mod tracker;
mod verify;

pub use self::accounts::{Accounts, Quota};
pub use self::adder::{AddTurn, Adder, DirectorySharding, Ingest, Part, PartKind};
pub use self::backups::Backups;
pub use self::cluster::{Copies, Members, PartsHold, Reports, ShardedOrder};
pub use self::connector::{BlockLease, Blocks, IpfsConnector, PinProgress, ProgressSink};
pub use self::consensus::{CatchUp, Consensus, Leadership, PinsetChange};
pub use self::decision::{Basis, Decision, Draft, Subject, Verdict, versions_of};
pub use self::gc_roots::{GcRoots, GcRootsPort};
pub use self::invitations::Invitations;
pub use self::jobs::{JobReader, Jobs, Started};
pub use self::pins::{ChooseOwners, ChooseSuccessor, Pins, Replacement, Successor, Upload, check_traits};
pub use self::placement::{AllocationRequest, Informer, PeerMonitor, PinAllocator};
pub use self::settings::SharedSettings;
pub use self::state::{State, StateRead, VisitEntry, VisitPin, WantedPlacement, count_placements, edited};
pub use self::takedown::Takedown;
pub use self::tracker::PinTracker;
pub(crate) use self::tracker::recovered_pins;
pub use self::verify::{CheckPass, Damage, Pace, Verified};

use crate::errors::StartError;
use crate::tasks::TaskScope;
use async_trait::async_trait;
use cluster_types::Multiaddr;
use std::sync::Arc;

/// A part of a peer that can be started and stopped.
///
/// Constructors take everything they need and spawn nothing; `start` spawns into `tasks`.
#[async_trait]
pub trait Component: Send + Sync + 'static {
    /// Starts its work.
    ///
    /// # Errors
    /// When it cannot start; then the peer does not start either.
    async fn start(self: Arc<Self>, tasks: &TaskScope) -> Result<(), StartError>;

    /// Stops its work in order: what was acknowledged is kept, and callers that wait get an error.
    async fn shutdown(&self);
}

/// An API for clients. It uses the components of the peer only through an [`Rpc`](crate::rpc::Rpc) and the [`Adder`],
/// or the [`Content`](crate::content::Content) of the embedded node.
pub trait Api: Component {
    /// The addresses that it listens on, with their actual ports.
    fn listen_addrs(&self) -> Vec<Multiaddr>;
}
