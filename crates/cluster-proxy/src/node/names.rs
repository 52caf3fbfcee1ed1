//! Keys and IPNS names: `key`, `name publish`, and `routing get` and `routing put` for their records.

use super::blocks::data_of;
use super::{Node, Refused, arguments, duration, exactly, first_part, interfaces, locate, number};
use crate::pins;
use crate::request::{Answer, ProxyRequest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster_component::ipfs_node::{NewKey, OWN_KEY, Publication};
use cluster_http::server::RequestBody;
use cluster_types::{PeerId, peer_id};
use multibase::Base;
use serde_json::{Value, json};
use std::time::Duration;

/// Kubo's number for an event of the kind "value" in a routing query.
const VALUE_EVENT: u8 = 5;

/// The default format of `ipfs key export`.
const KEY_FORMAT: &str = "libp2p-protobuf-cleartext";

/// The defaults of a record. As in Kubo.
const LIFETIME: Duration = Duration::from_secs(48 * 3_600);
const TTL: Duration = Duration::from_secs(300);

pub(super) async fn key(
    node: &Node,
    command: &str,
    request: &ProxyRequest,
    body: RequestBody,
) -> Result<Answer, Refused> {
    let (keys, written) = (interfaces(node)?, writer(request, "ipns-base", "base36")?);
    let entry = |name: &str, id: PeerId| json!({ "Name": name, "Id": written(id) });
    let answer = match command {
        "key/gen" | "key/import" => {
            let [name] = exactly(request, ["name"])?;
            let key = match command {
                "key/gen" => {
                    // Go's client sends -1 for the default.
                    let bits = if request.value("size") == "-1" { None } else { number(request, "size")? };
                    NewKey::Generated { kind: request.value("type").into(), bits }
                }
                _ if !["", KEY_FORMAT].contains(&request.value("format")) => {
                    let text = format!("option format: only {KEY_FORMAT} is supported: export the key in that format");
                    return Err(Refused::unsupported(text));
                }
                _ => NewKey::Imported(data(request, body, "key").await?),
            };
            entry(&name, keys.add_key(name.clone(), key).await?)
        }
        "key/rm" => {
            let mut removed = Vec::new();
            for name in arguments(request, "name")? {
                removed.push(entry(&name, keys.remove_key(name.clone()).await?));
            }
            json!({ "Keys": removed })
        }
        "key/rename" => {
            let [from, to] = exactly(request, ["name", "newName"])?;
            let (id, replaced) = keys.rename_key(from.clone(), to.clone(), request.flag("force", false)).await?;
            json!({ "Was": from, "Now": to, "Id": written(id), "Overwrite": replaced })
        }
        "key/sign" => {
            let (id, signature) = keys.sign(key_of(request), data(request, body, "data").await?).await?;
            json!({ "Key": entry(&key_of(request), id), "Signature": multibase::encode(Base::Base64Url, signature) })
        }
        "key/verify" => {
            let signature = multibase::decode(request.value("signature"));
            let (_, signature) = signature.map_err(|error| Refused::wrong(format!("option signature: {error}")))?;
            let (id, is_valid) = keys.verify(key_of(request), data(request, body, "data").await?, signature).await?;
            let name = keys.keys().await?.into_iter().find(|(_, own)| *own == id).map(|(name, _)| name);
            json!({ "Key": entry(&name.unwrap_or_default(), id), "SignatureValid": is_valid })
        }
        _ => json!({ "Keys": keys.keys().await?.iter().map(|(name, id)| entry(name, *id)).collect::<Vec<Value>>() }),
    };
    Ok(request.object(&answer))
}

pub(super) async fn publish(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let ([text], keys, written) =
        (exactly(request, ["ipfs-path"])?, interfaces(node)?, writer(request, "ipns-base", "base36")?);
    refuse_offline(node, request, "publish")?;
    let path = pins::path(&text).map_err(Refused::failed)?;
    let (lifetime, sequence) = (duration(request, "lifetime")?.unwrap_or(LIFETIME), number(request, "sequence")?);
    let publication = Publication {
        key: key_of(request),
        path: path.clone(),
        lifetime,
        ttl: duration(request, "ttl")?.unwrap_or(TTL),
        sequence,
        with_version_1: request.flag("v1compat", true),
    };
    if request.flag("resolve", true) {
        node.block(&locate(node, &text).await?.0).await?;
    }
    Ok(request.object(&json!({ "Name": written(keys.publish(publication).await?), "Value": path.as_str() })))
}

/// Stores a record that was signed elsewhere.
pub(super) async fn put_record(node: &Node, request: &ProxyRequest, body: RequestBody) -> Result<Answer, Refused> {
    refuse_offline(node, request, "put")?;
    let name = name_of(request)?;
    node.put_record(name, data(request, body, "value-file").await?).await?;
    Ok(request.object(&json!({ "Extra": "", "ID": name.to_string(), "Responses": null, "Type": VALUE_EVENT })))
}

pub(super) async fn get_record(node: &Node, request: &ProxyRequest) -> Result<Answer, Refused> {
    let record = STANDARD.encode(node.lookup(name_of(request)?.to_string()).await?.record.unwrap_or_default());
    Ok(request.object(&json!({ "Extra": record, "ID": "", "Responses": null, "Type": VALUE_EVENT })))
}

fn refuse_offline(node: &Node, request: &ProxyRequest, verb: &str) -> Result<(), Refused> {
    if request.flag("allow-offline", false) || interfaces(node)?.is_online() {
        return Ok(());
    }
    Err(Refused::failed(format!(
        "can't {verb} while offline: pass `--allow-offline` to store the record only at this peer"
    )))
}

fn name_of(request: &ProxyRequest) -> Result<PeerId, Refused> {
    let key = arguments(request, "key")?.swap_remove(0);
    let name = key.strip_prefix("/ipns/").and_then(|name| peer_id::parse(name).ok());
    name.ok_or_else(|| Refused::wrong(format!("invalid key {key:?}: use /ipns/<name>")))
}

fn key_of(request: &ProxyRequest) -> String {
    Some(request.value("key")).filter(|key| !key.is_empty()).unwrap_or(OWN_KEY).to_owned()
}

async fn data(request: &ProxyRequest, body: RequestBody, name: &str) -> Result<Bytes, Refused> {
    data_of(first_part(request, body, name).await?, dag::BLOCK_MAX).await.map_err(Refused::failed)
}

/// Returns a function that writes IDs and IPNS names in the base that this option names.
pub(super) fn writer(
    request: &ProxyRequest,
    option: &str,
    default: &str,
) -> Result<impl Fn(PeerId) -> String + Send + Sync + use<>, Refused> {
    let base = match Some(request.value(option)).filter(|base| !base.is_empty()).unwrap_or(default) {
        "base36" | "k" => Some(Base::Base36Lower),
        "base32" | "b" => Some(Base::Base32Lower),
        "b58mh" | "v0" => None,
        other => return Err(Refused::wrong(format!("option {option}: use base36, base32 or b58mh, not {other:?}"))),
    };
    Ok(move |id: PeerId| {
        base.map_or_else(
            || id.to_string(),
            |base| multibase::encode(base, cid::Cid::new_v1(peer_id::LIBP2P_KEY, *id.as_ref()).to_bytes()),
        )
    })
}
