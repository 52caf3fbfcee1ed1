//! Routes about the settings of the cluster.

use super::answer::{self, Answer};
use super::service::{ApiRequest, RestApi};
use super::users;
use cluster_component::rpc::{Cluster, Target};
use cluster_http::access::Refused;
use cluster_http::server::RequestBody;
use cluster_types::settings::SettingsChange;
use http::StatusCode;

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
