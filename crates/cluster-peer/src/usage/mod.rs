//! Usage and quotas. Each peer counts for itself: `Ledger` follows the pinset, and reserves room for what is under
//! way. [`Sizes`] sees each copy become complete, and stops a pin at the quota (`fetching`) or if it cannot fit (`unfit`).
//! `known` reads the sizes that the cluster has recorded.

mod fetching;
pub(crate) mod known;
mod ledger;
mod queue;
mod sizes;
mod unfit;

pub(crate) use self::ledger::{Hold, Ledger, has_quota};
pub(crate) use self::queue::{QUEUED_MAX, Queue};
pub(crate) use self::sizes::Completion;
pub use self::sizes::{Parts, Sizes};
