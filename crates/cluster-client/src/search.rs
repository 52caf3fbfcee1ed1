//! Searches of the pinset. `parameters` are those of `GET /allocations` and `GET /pins`, such as `("sort", "name")`.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::stream::{Values, values_of};
use cluster_types::health::PinsetState;
use cluster_types::space::{SizedPin, SpaceReport};
use cluster_types::{GlobalPinInfo, Pin};
use futures::TryStreamExt;
use http::Response;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

/// The results of a search.
#[allow(missing_debug_implementations)] // A stream has no `Debug`.
pub struct Page<T> {
    /// The results. If there is an error, it is the last one.
    pub results: Values<T>,
    /// The `cursor` of the next page, if there is one.
    pub next_cursor: Option<String>,
}

impl Client {
    /// Returns the pins that match.
    ///
    /// # Errors
    /// See [`ClientError`]. A peer that cannot search is an error, too: it would return all pins.
    pub async fn search(&self, parameters: &[(String, String)]) -> Result<Page<Pin>, ClientError> {
        self.page("/allocations?count=false", parameters).await
    }

    /// As [`search`](Self::search), among all changes that most members have at this moment.
    ///
    /// # Errors
    /// As there. If the peer can have missed changes, the code is 500 or more, or the error is [`ClientError::Unsupported`].
    pub async fn search_current(&self, parameters: &[(String, String)]) -> Result<Page<Pin>, ClientError> {
        let response = self.ask_for_page("/allocations?count=false&current=true", parameters).await?;
        if !response.status().is_success() || response.headers().contains_key("x-current") {
            return page_of(response).await;
        }
        drop(response);
        // An earlier version cannot wait for changes, but it can compare its pinset with those of the others.
        let members = self.cluster_health().await.map(|health| health.peers).unwrap_or_default();
        if 2 * members.iter().filter(|member| member.pinset == PinsetState::Same).count() <= members.len() {
            let text = "the peer runs an earlier version, and has not shown that most members have its pinset: repeat the \
                        command at an upgraded peer, or when the members are up and the pinset rests";
            return Err(ClientError::Unsupported(text.into()));
        }
        self.search(parameters).await
    }

    /// As [`search`](Self::search), with the sizes. A peer of an earlier version knows none.
    ///
    /// # Errors
    /// As there.
    pub async fn search_sized(&self, parameters: &[(String, String)]) -> Result<Page<SizedPin>, ClientError> {
        self.page("/allocations?sizes=true&count=false", parameters).await
    }

    /// As [`allocations_named`](Self::allocations_named), with the sizes. `name` is the name and how it is compared. Peers of
    /// the reference and of earlier versions know no sizes.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn allocations_sized(
        &self,
        filter: &str,
        name: Option<(&str, &str)>,
    ) -> Result<Values<SizedPin>, ClientError> {
        let name = name.map(|(name, how)| format!("&name={}&match={}", escape(name), escape(how))).unwrap_or_default();
        self.list(Ask::get(format!("/allocations?filter={}{name}&sizes=true", escape(filter)))).await
    }

    /// Returns what uses the space of the members.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn space_report(&self) -> Result<SpaceReport, ClientError> {
        self.object(Ask::get("/du")).await
    }

    /// Returns the statuses of the pins that match.
    ///
    /// # Errors
    /// As [`search`](Self::search).
    pub async fn search_status(&self, parameters: &[(String, String)]) -> Result<Page<GlobalPinInfo>, ClientError> {
        self.page("/pins?count=false", parameters).await
    }

    /// Returns the number of pins that [`search`](Self::search) finds.
    ///
    /// # Errors
    /// As there.
    pub async fn count(&self, parameters: &[(String, String)]) -> Result<u64, ClientError> {
        let answer =
            self.page::<serde_json::Value>("/allocations?count=true", parameters).await?.results.try_next().await?;
        answer.and_then(|answer| answer["count"].as_u64()).ok_or_else(|| ClientError::Answer("it has no count".into()))
    }

    async fn page<T: DeserializeOwned + Send + 'static>(
        &self,
        start: &str,
        parameters: &[(String, String)],
    ) -> Result<Page<T>, ClientError> {
        page_of(self.ask_for_page(start, parameters).await?).await
    }

    async fn ask_for_page(
        &self,
        start: &str,
        parameters: &[(String, String)],
    ) -> Result<Response<Incoming>, ClientError> {
        let target = parameters
            .iter()
            .fold(start.to_owned(), |all, (name, value)| format!("{all}&{}={}", escape(name), escape(value)));
        self.send_whole(&Ask::get(target)).await
    }
}

async fn page_of<T: DeserializeOwned + Send + 'static>(response: Response<Incoming>) -> Result<Page<T>, ClientError> {
    let cursor = response.headers().get("x-next-cursor").and_then(|cursor| cursor.to_str().ok()).map(str::to_owned);
    let results = values_of(response).await?;
    let cannot =
        || ClientError::Local("this peer cannot search: it runs an earlier version, or Go IPFS Cluster".into());
    Ok(Page { results, next_cursor: Some(cursor.ok_or_else(cannot)?).filter(|cursor| !cursor.is_empty()) })
}
