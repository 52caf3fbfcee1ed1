//! The implementations of the datastore interface in [`cluster_types::store`]: [`FjallStore`] on disk, and
//! [`MemoryStore`] for `mapstate` and tests.
//!
//! Only this crate uses the storage engine (fjall). It knows folders, tables and bytes; the crates that use a store
//! decide what the rows mean.
//!
//! Both stores pass the test suite in [`contract`], and every new one must pass it too.

pub mod contract;
mod fjall_store;
mod memory;
mod watched;

pub use self::fjall_store::{FjallOptions, FjallStore, read_any_journal, read_any_listing};
pub use self::memory::MemoryStore;
pub use self::watched::{Access, WatchedStore};
