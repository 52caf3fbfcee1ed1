//! Usage and quotas. Each peer counts for itself: `Ledger` follows the pinset, and reserves room for what is under
//! way. [`Sizes`] finds out how large content is, and stops a pin at the quota (`fetching`).

mod fetching;
mod ledger;
mod sizes;

pub(crate) use self::ledger::{Hold, Ledger, has_quota};
pub use self::sizes::{Parts, Sizes};
