//! The field `expected` of a request body: a change takes effect only while a pin is as its client has found it.

use super::answer::Answer;
use super::query::bad_request;
use cluster_component::component::{Replacement, Successor, check_traits};
use cluster_component::errors::ClusterError;
use cluster_component::rpc::{Cluster, Rpc, RpcError, Target};
use cluster_http::server::RequestBody;
use cluster_types::pin_change::Traits;
use cluster_types::{Cid, Owner, Pin, PinOptions, Requests};
use http_body_util::{BodyExt, Limited};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// It has room for the name and the metadata of the largest pin, with each byte escaped.
const BYTES_MAX: usize = 4 << 20;

/// Any other body has no meaning here.
pub(super) async fn read(body: RequestBody) -> Result<Option<Traits>, Answer> {
    let wrong = |error: &dyn std::fmt::Display| bad_request(format!("error decoding request body: {error}"));
    let body = Limited::new(body, BYTES_MAX).collect().await.map_err(|error| wrong(&error))?.to_bytes();
    let fields: Option<BTreeMap<String, Box<RawValue>>> = serde_json::from_slice(&body).ok();
    let expected = fields.and_then(|mut fields| fields.remove("expected"));
    expected.map_or(Ok(None), |json| serde_json::from_str(json.get()).map_err(|error| wrong(&error)))
}

/// The pin that an update copies, as its client has found it.
pub(super) struct Source {
    cid: Cid,
    expected: Traits,
}

impl Source {
    pub(super) async fn read(options: &PinOptions, body: RequestBody) -> Result<Option<Self>, Answer> {
        match (read(body).await?, options.pin_update) {
            (None, _) => Ok(None),
            (Some(expected), Some(cid)) => Ok(Some(Self { cid, expected })),
            (Some(_), None) => Err(bad_request("expected is about the pin that an update copies: add pin-update")),
        }
    }

    pub(super) async fn update(self, rpc: &Rpc, pin: Pin) -> Result<Pin, RpcError> {
        let Self { cid: old, expected } = self;
        let new = pin.cid;
        let choose = move |of_old: &Requests, _: &Requests| {
            check_traits(&of_old.pin().ok_or(ClusterError::NotPinned)?, &expected)?;
            Ok(Successor { owner: Owner::SHARED, pin: pin.clone(), ends: Vec::new() })
        };
        rpc.call::<Cluster::Replace>(Target::Local, Replacement { old, new, choose: Arc::new(choose) }).await
    }
}
