//! Searches of the pinset. The result is the same with and without indexes; they only make it faster.
//!
//! Reading order: [`index`] (the rows of a pin), `source` (the rows that a query needs), [`Search`] and [`Count`]
//! (reading them, in steps of a few milliseconds), [`Build`] (indexing pins that exist already).

mod build;
mod count;
mod find;
pub mod index;
mod placed;
mod source;

pub use self::build::Build;
pub use self::count::Count;
pub use self::find::Search;
pub use self::placed::PinsOfPeer;

use cluster_types::store::{DatastoreRead, StoreError};
use cluster_types::{Cid, Pin, Requests};

/// The pinset, as a search reads it.
pub trait Pins {
    /// Why it cannot be read.
    type Error: From<StoreError>;

    /// The pin of a CID.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    fn get(&self, cid: &Cid) -> Result<Option<Pin>, Self::Error>;

    /// Up to `limit` pins after this one, in the listing order. Only an empty page is the end.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>, Self::Error>;

    /// As [`get`](Self::get), with the requests.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    fn requests(&self, cid: &Cid) -> Result<Requests, Self::Error> {
        Ok(self.get(cid)?.map(Requests::shared).unwrap_or_default())
    }

    /// As [`page`](Self::page), with the requests.
    ///
    /// # Errors
    /// When the pinset cannot be read.
    fn requests_page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Requests>, Self::Error> {
        Ok(self.page(after, limit)?.into_iter().map(Requests::shared).collect())
    }

    /// The store with the indexes, if they are complete.
    fn indexes(&self) -> Option<&dyn DatastoreRead>;
}
