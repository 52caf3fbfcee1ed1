//! Routes about the settings and the denylist of the cluster.

use super::answer::{self, Answer};
use super::service::{ApiRequest, RestApi};
use super::users;
use cluster_component::rpc::{Cluster, Target};
use cluster_http::access::Refused;
use cluster_http::server::RequestBody;
use cluster_types::denylist::Denylist;
use cluster_types::settings::SettingsChange;
use http::{Method, StatusCode};

/// The largest body. It has room for several values of the greatest length.
const BODY_MAX: usize = 256 << 10;

pub(super) async fn list(api: &RestApi, key: Option<&str>) -> Answer {
    answer::object(api.rpc.call::<Cluster::Settings>(Target::Local, key.map(str::to_owned)).await)
}

pub(super) async fn change(api: &RestApi, request: &ApiRequest, body: RequestBody) -> Result<Answer, Refused> {
    let change: SettingsChange = users::read(request, body, BODY_MAX).await?;
    if change.is_empty() {
        return Err(Refused::new(StatusCode::BAD_REQUEST, "the body must be a JSON object with keys and their values"));
    }
    let changed = api.rpc.call::<Cluster::ChangeSettings>(Target::Local, change).await;
    let by = request.user.as_ref().map(|user| &user.name);
    for it in changed.iter().flat_map(|report| &report.settings) {
        tracing::info!(target: "restapi", key = it.key, value = %it.value, origin = ?it.origin, by, "a setting was changed");
    }
    Ok(answer::object(changed))
}

/// Lists the denylist with `GET`, adds entries with `POST`, and removes them with `DELETE`.
pub(super) async fn denylist(api: &RestApi, request: &ApiRequest, body: RequestBody) -> Result<Answer, Refused> {
    let changes = request.method != Method::GET;
    let entries = if changes { users::read(request, body, BODY_MAX).await? } else { Denylist::default() };
    if changes && entries == Denylist::default() {
        return Err(Refused::new(
            StatusCode::BAD_REQUEST,
            "the body must be a JSON object with `rules` or `subscriptions`",
        ));
    }
    let count = entries.entries().count();
    let report =
        api.rpc.call::<Cluster::ChangeDenylist>(Target::Local, (entries, request.method == Method::POST)).await;
    if changes && report.is_ok() {
        let by = request.user.as_ref().map(|user| &user.name);
        tracing::info!(target: "restapi", method = %request.method, entries = count, by, "the denylist was changed");
    }
    Ok(answer::object(report))
}
