//! Shared tools for the tests of several crates: a clock that is moved by hand, fake IPFS daemons, a simulation of many
//! peers and their network on one thread, which a seed controls, fuzzing with inputs that are almost valid, and
//! contract suites, which test what every implementation of an interface must do. For tests only.
//!
//! It depends on the interfaces, not on their implementations. So every implementation can use it in its own tests.

pub mod chance;
pub mod clock;
pub mod consensus;
pub mod contract;
mod control_group;
pub mod disk;
pub mod history;
pub mod invariant;
pub mod ipfs;
pub mod kubo;
pub mod mutate;
pub mod net;
mod program;
pub mod real_kubo;
pub mod scheduler;
mod skip;
pub mod tasks;
pub mod tls;

pub use chance::Chance;
pub use clock::{ManualClock, TokioClock};
pub use consensus::FakeConsensus;
pub use control_group::ControlGroup;
pub use ipfs::FakeConnector;
pub use net::Net;
pub use program::OutputInTime;
pub use real_kubo::RealKubo;
pub use scheduler::Scheduler;
pub use skip::skip;
pub use tasks::{TokioSpawn, eventually, until_idle};
