//! The route that invites a machine.

use super::answer::{self, Answer};
use super::parameters::peer::LIFETIME;
use super::service::{ApiRequest, RestApi};
use cluster_component::reachable;
use cluster_component::rpc::{Cluster, Target};
use cluster_http::access::Refused;
use cluster_types::GoDuration;
use cluster_types::admission::Invitation;
use http::StatusCode;
use libp2p_identity::{PublicKey, ed25519};
use std::time::Duration;

/// The command stays in the history of a shell, so it must not be valid for long.
const LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

pub(super) async fn create(api: &RestApi, request: &ApiRequest) -> Result<Answer, Refused> {
    let invalid = |text| Refused::new(StatusCode::BAD_REQUEST, text);
    let lifetime = LIFETIME.given(&request.query).unwrap_or("1h").parse().ok().filter(|span: &GoDuration| span.0 > 0);
    let lifetime = lifetime.map(GoDuration::get).filter(|lifetime| *lifetime <= LIFETIME_MAX);
    let lifetime = lifetime.ok_or_else(|| invalid("invalid lifetime: use a duration such as 30m, up to 168h"))?;
    let login_left = request.user.as_ref().and_then(|user| user.time_left(api.clock.now().wall));
    let lifetime = login_left.map_or(lifetime, |left| left.min(lifetime));
    let mut addresses = api.rpc.call::<Cluster::ID>(Target::Local, ()).await?.addresses.unwrap_or_default();
    // A host, its TCP port, and the peer ID.
    addresses.retain(|address| address.iter().count() == 3);
    let address = reachable::best(&addresses).or_else(|| addresses.first().map(ToString::to_string));
    let address = address.ok_or_else(|| invalid("this peer has no TCP address: see cluster.listen_multiaddress"))?;
    let key = ed25519::Keypair::generate();
    api.rpc.call::<Cluster::Invite>(Target::Local, (PublicKey::from(key.public()).to_peer_id(), lifetime)).await?;
    tracing::info!(target: "restapi", ?lifetime, by = request.user.as_ref().map(|user| &user.name), "a machine was invited");
    let mut invitation = Invitation::default();
    invitation.code = hex::encode(key.secret());
    invitation.command = format!("ipfs-cluster-service up --join {address} --invitation {}", invitation.code);
    invitation.address = address;
    invitation.expires_at = api.clock.now().wall.saturating_add(lifetime).trunc_secs();
    Ok(answer::object(Ok(invitation)))
}
