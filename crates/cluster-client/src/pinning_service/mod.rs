//! Lists all pins of a service with the IPFS Pinning Service API 1.0.0.
//!
//! `fetching` gets one page, with retries; `rows` reads it; `paging` decides which page is next, and counts what is
//! missing.

mod fetching;
mod paging;
mod rows;
#[cfg(test)]
mod tests;

pub use rows::{InvalidPin, RemotePin};

use fetching::Fetcher;
use paging::Paging;
use std::time::Duration;

/// Why a list cannot be read. The texts never contain the token, but can contain control characters from the service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// The service wants a token, or another one.
    #[error("{0}")]
    Unauthorized(String),
    /// The service cannot be reached, or has failed or been busy for too long. A later attempt can succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The URL or the token is malformed, or the answer is not a list of pins.
    #[error("{0}")]
    Invalid(String),
}

/// The pins of a service, page by page. It remembers the request ID of each.
pub struct Listing {
    fetcher: Fetcher,
    paging: Paging,
}

impl std::fmt::Debug for Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listing").finish_non_exhaustive()
    }
}

impl Listing {
    /// Prepares the list of the pins with one of these statuses. `url` is the endpoint, with or without `/pins`.
    ///
    /// # Errors
    /// When the URL or the token is malformed.
    pub fn new(url: &str, token: Option<&str>, statuses: &[String]) -> Result<Self, ServiceError> {
        Ok(Self { fetcher: Fetcher::new(url, token, statuses)?, paging: Paging::default() })
    }

    /// Returns the pins of the next page that no earlier page had, or `None` at the end. `on_retry` gets the reason and
    /// the length of each pause.
    ///
    /// # Errors
    /// When a page cannot be read, even after retries.
    pub async fn next_page(
        &mut self,
        on_retry: impl Fn(&str, Duration),
    ) -> Result<Option<Vec<Result<RemotePin, InvalidPin>>>, ServiceError> {
        let Some(window) = self.paging.next_window() else { return Ok(None) };
        let page = rows::read_page(&self.fetcher.fetch(window, on_retry).await?).ok_or_else(|| {
            ServiceError::Invalid("the answer is not a list of pins: use the URL of the Pinning Service API".into())
        })?;
        Ok(Some(self.paging.take(page).into_iter().map(|row| row.pin).collect()))
    }

    /// The number of pins that the service has reported with its first page.
    #[must_use]
    pub fn expected(&self) -> u64 {
        self.paging.expected()
    }

    /// How many of them have not been returned. If this is above 0 at the end, the list is incomplete.
    #[must_use]
    pub fn missing(&self) -> u64 {
        self.paging.missing()
    }
}
