//! Reads a page of pins. Each field is parsed by itself, so that an invalid one costs neither the page nor its pin.

use cluster_types::{Cid, IpfsPath, Multiaddr, Timestamp, address, follow};
use multiaddr::Protocol;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The most origins of a pin, as in the specification.
const ORIGINS_MAX: usize = 20;

/// A pin of a service. As JSON, it is a line for [`Client::pin_list`](crate::Client::pin_list).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemotePin {
    /// Its CID.
    pub cid: Cid,
    /// Its name, or the empty text.
    pub name: String,
    /// Its metadata. A value that is not a string is kept as its JSON.
    pub metadata: BTreeMap<String, String>,
    /// Where the content is: the service's `delegates`, and then the pin's own `origins`, without invalid ones.
    pub origins: Vec<Multiaddr>,
    /// Why some metadata is left out, if it is.
    #[serde(skip)]
    pub warning: Option<&'static str>,
}

/// A row of a service that has no valid CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidPin {
    /// What it has instead.
    pub cid: String,
    /// Its name, or the empty text.
    pub name: String,
    /// Its request ID, or the empty text.
    pub request_id: String,
}

pub(super) struct Page {
    /// The number of all pins that match the request.
    pub(super) count: u64,
    pub(super) rows: Vec<Row>,
}

pub(super) struct Row {
    /// The hash of the request ID, or of the whole row if there is none.
    pub(super) id: blake3::Hash,
    pub(super) created: Option<Timestamp>,
    pub(super) pin: Result<RemotePin, InvalidPin>,
}

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// `None` if this is not a list of pins.
pub(super) fn read_page(body: &[u8]) -> Option<Page> {
    let body = String::from_utf8_lossy(body);
    let page: Fields<'_> = serde_json::from_str(&body).ok()?;
    // Services in Go write an empty list as `null`.
    let results: Option<Vec<&RawValue>> = parse(&page, "results").or((!page.contains_key("results")).then_some(None))?;
    Some(Page { count: parse(&page, "count")?, rows: results.into_iter().flatten().map(read_row).collect() })
}

fn read_row(row: &RawValue) -> Row {
    let status: Fields<'_> = serde_json::from_str(row.get()).unwrap_or_default();
    let pin: Fields<'_> = parse(&status, "pin").unwrap_or_default();
    let (request_id, cid, name) = (text(&status, "requestid"), text(&pin, "cid"), text(&pin, "name"));
    let id = blake3::hash(if request_id.is_empty() { row.get() } else { &request_id }.as_bytes());
    let pin = match IpfsPath::parse_lenient(cid.trim()).ok().and_then(|path| path.bare_cid()) {
        Some(cid) => {
            let (metadata, warning) = metadata(&pin);
            Ok(RemotePin { cid, name, metadata, origins: origins(&status, &pin), warning })
        }
        None => Err(InvalidPin { cid, name, request_id }),
    };
    Row { id, created: parse(&status, "created"), pin }
}

fn parse<'a, T: Deserialize<'a>>(fields: &Fields<'a>, name: &str) -> Option<T> {
    serde_json::from_str(fields.get(name)?.get()).ok()
}

/// A field as text. Anything but a valid string or `null` stays JSON.
fn text(fields: &Fields<'_>, name: &str) -> String {
    let as_text = |json: &str| serde_json::from_str(json).unwrap_or_else(|_| Some(json.to_owned()));
    fields.get(name).and_then(|value| as_text(value.get())).unwrap_or_default()
}

fn metadata(pin: &Fields<'_>) -> (BTreeMap<String, String>, Option<&'static str>) {
    let Some(meta) = parse::<Fields<'_>>(pin, "meta") else {
        let is_empty = ["", "[]"].contains(&text(pin, "meta").as_str());
        return (BTreeMap::new(), (!is_empty).then_some("its metadata is invalid, and was left out"));
    };
    // With these keys, the cluster would follow a name that the service has chosen, and later remove the pin, or take its copies from the service.
    let is_reserved = |key: &str| {
        key.starts_with(follow::KEY_PREFIX) || [follow::KEY_PINNED_BEFORE, cluster_types::minimum::KEY].contains(&key)
    };
    let kept = meta.keys().filter(|key| !key.is_empty() && !is_reserved(key));
    let kept: BTreeMap<_, _> = kept.map(|key| (key.clone(), text(&meta, key))).collect();
    let warning = (kept.len() < meta.len())
        .then_some("metadata with an empty key, or with one that the cluster uses itself, was left out");
    (kept, warning)
}

/// Connectors try only the first origins, so the delegates take turns with their addresses.
fn origins(status: &Fields<'_>, pin: &Fields<'_>) -> Vec<Multiaddr> {
    let (mut origins, mut turns) = (Vec::new(), BTreeMap::new());
    for (is_own, list) in [(false, parse(status, "delegates")), (true, parse::<Vec<&RawValue>>(pin, "origins"))] {
        for item in list.into_iter().flatten().take(ORIGINS_MAX) {
            // A peer refuses a pin with an origin that lacks a peer ID, and splits origins at commas.
            let item = serde_json::from_str::<String>(item.get()).ok().filter(|item| !item.contains(','));
            if let Some(address) = item.and_then(|item| address::parse(&item).ok())
                && let Some(Protocol::P2p(peer)) = address.iter().last()
                && origins.iter().all(|(_, known)| *known != address)
            {
                origins.push(((is_own, *turns.entry(peer).and_modify(|turn| *turn += 1).or_insert(0)), address));
            }
        }
    }
    origins.sort_by_key(|(rank, _)| *rank);
    origins.into_iter().map(|(_, address)| address).take(ORIGINS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::PeerId;
    use serde_json::json;

    fn pin(row: &str) -> Result<RemotePin, InvalidPin> {
        read_page(format!(r#"{{"count":1,"results":[{row}]}}"#).as_bytes()).expect("a page").rows.remove(0).pin
    }

    #[test]
    fn only_an_object_with_a_count_is_a_page() {
        for empty in [r#"{"count":0,"results":[]}"#, r#"{"count":0,"results":null}"#, r#"{"count":0}"#] {
            assert!(read_page(empty.as_bytes()).is_some_and(|page| page.rows.is_empty()), "{empty}");
        }
        for other in ["", "<html>", "[]", "{}", r#"{"results":[]}"#, r#"{"count":0,"results":7}"#] {
            assert!(read_page(other.as_bytes()).is_none(), "{other}");
        }
    }

    #[test]
    fn a_row_without_a_valid_cid_is_named() {
        let invalid = InvalidPin { cid: "Qm1".into(), name: "n".into(), request_id: "7".into() };
        assert_eq!(pin(r#"{"requestid":7,"pin":{"cid":"Qm1","name":"n"}}"#), Err(invalid));
        assert!(pin("null").is_err() && pin(r#"{"pin":{"cid":"/ipns/example.org"}}"#).is_err());
    }

    #[test]
    fn invalid_names_and_metadata_do_not_cost_the_pin() {
        let read =
            pin(r#"{"pin":{"cid":"/ipfs/bafkqaaa","name":"a\ud83d","meta":{"n":1,"o":{"a":[2]},"s":"é"}}}"#).unwrap();
        let labels = json!([r#""a\ud83d""#, {"n": "1", "o": r#"{"a":[2]}"#, "s": "é"}, null]);
        assert_eq!(json!([read.name, read.metadata, read.warning]), labels);

        let read = pin(r#"{"pin":{"cid":"bafkqaaa","meta":"text"}}"#).unwrap();
        assert!(read.metadata.is_empty() && read.warning.is_some());
    }

    #[test]
    fn a_service_cannot_make_the_cluster_follow_a_name() {
        let read = pin(r#"{"pin":{"cid":"bafkqaaa","meta":{"follow:/ipns/a.invalid":"keep=1","k":"v"}}}"#).unwrap();
        assert_eq!((json!(read.metadata), read.warning.is_some()), (json!({"k": "v"}), true));
    }

    #[test]
    fn valid_delegates_take_turns_before_the_origins() {
        let [a, b, c] = [(); 3].map(|()| PeerId::random());
        let at = |port: u16, peer| format!("/ip4/192.0.2.1/tcp/{port}/p2p/{peer}");
        let delegates = json!([at(1, a), at(2, a), at(1, a), 7, "/ip4/192.0.2.1/tcp/9", "nonsense", at(3, b)]);
        let row = json!({"delegates": delegates, "pin": {"cid": "bafkqaaa", "origins": [at(4, c)]}});

        assert_eq!(json!(pin(&row.to_string()).unwrap().origins), json!([at(1, a), at(3, b), at(2, a), at(4, c)]));
    }

    #[test]
    fn fuzz_pages() {
        let origin = "/dns4/a.invalid/tcp/1/p2p/QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
        let pin = json!({"cid": "bafkqaaa", "name": "n", "meta": {"k": "v", "n": 1}, "origins": [origin]});
        let row = |created| json!({"requestid": created, "created": created, "pin": pin, "delegates": [origin]});
        let page = json!({"count": 3, "results": [row("2030-01-01T00:00:01.5+02:00"), row("2030-01-01T00:00:00Z")]});
        cluster_testkit::mutate::fuzz("pages of a pinning service", &[page.to_string()], |bytes| {
            let (mut paging, mut requests) = (super::super::Paging::default(), 0);
            while let Some(page) = paging.next_window().and_then(|_| read_page(bytes)) {
                for pin in paging.take(page).into_iter().flat_map(|row| row.pin) {
                    serde_json::to_string(&pin).expect("a line");
                }
                requests += 1;
                assert!(requests < 100, "paging does not end");
            }
        });
    }
}
