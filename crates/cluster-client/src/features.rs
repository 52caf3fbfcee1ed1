//! Peers ignore parameters that they do not know. Where that would do harm, a host gets a request only after it has
//! shown, in a harmless one, that it supports the parameter.

use crate::client::{Ask, Client, api_error, body_of, whole};
use crate::error::ClientError;
use crate::host::Host;
use http::{HeaderMap, Method, StatusCode};
use std::collections::HashSet;
use std::sync::{Arc, Mutex};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Feature {
    /// Users of the cluster, the parameters `owner` and `user`, the trash, and changes of single options.
    Accounts,
    /// The parameter `dry-run` of `DELETE /pins`.
    DryRun,
    /// The parameter `extend` of `POST /pins`.
    Extend,
}

/// The URLs of the probes that have succeeded.
pub(crate) type Confirmed = Arc<Mutex<HashSet<String>>>;

pub(crate) fn is_dry_run(headers: &HeaderMap) -> bool {
    headers.get("x-dry-run").is_some_and(|value| value == "true")
}

impl Client {
    pub(crate) async fn check_features(
        &self,
        host: &Host,
        prefix: &str,
        features: &[Feature],
    ) -> Result<(), ClientError> {
        for feature in features {
            let (method, target, body, name) = match feature {
                Feature::Accounts => (Method::GET, "/trash?limit=0", "", "users, owners, the trash or `pin set`"),
                // Peers refuse an empty list. This one names no pin.
                Feature::DryRun => (Method::DELETE, "/pins?dry-run=true", r#"{"cid":"-"}"#, "this dry run"),
                Feature::Extend => (Method::POST, "/pins?extend=true", r#"{"cid":"-"}"#, "lists that only extend pins"),
            };
            let url = format!("{host}{prefix}{target}");
            if self.confirmed.lock().is_ok_and(|confirmed| confirmed.contains(&url)) {
                continue;
            }
            let response =
                self.exchange(host, &Ask::new(method, format!("{prefix}{target}")), body_of(body.into())).await?;
            let is_supported = match (response.status(), feature) {
                (StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, _) => false,
                (status, _) if !status.is_success() => {
                    return Err(api_error(status, &whole(response).await?));
                }
                (status, Feature::Accounts) => status == StatusCode::NO_CONTENT,
                (_, Feature::DryRun) => is_dry_run(response.headers()),
                (_, Feature::Extend) => response.headers().contains_key("x-extend"),
            };
            if !is_supported {
                return Err(ClientError::Unsupported(format!(
                    "{host} does not support {name}: upgrade the peer, or use another one"
                )));
            }
            if let Ok(mut confirmed) = self.confirmed.lock() {
                confirmed.insert(url);
            }
        }
        Ok(())
    }
}
