//! Converts data that is not part of a file system: dag-cbor is how it is stored, dag-json is how users read and write
//! it (<https://ipld.io/specs/codecs/>).

use ipld_core::ipld::Ipld;

/// Data that cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DataError(String);

fn wrong(codec: &str, error: impl std::fmt::Display) -> DataError {
    DataError(format!("invalid {codec} data: {error}"))
}

/// Converts dag-json to dag-cbor.
///
/// # Errors
/// When the input is not valid dag-json.
pub fn cbor_of_json(json: &[u8]) -> Result<Vec<u8>, DataError> {
    let value: Ipld = serde_ipld_dagjson::from_slice(json).map_err(|e| wrong("dag-json", e))?;
    serde_ipld_dagcbor::to_vec(&value).map_err(|e| wrong("dag-cbor", e))
}

/// Converts dag-cbor to dag-json.
///
/// # Errors
/// When the input is not valid dag-cbor.
pub fn json_of_cbor(cbor: &[u8]) -> Result<Vec<u8>, DataError> {
    let value: Ipld = serde_ipld_dagcbor::from_slice(cbor).map_err(|e| wrong("dag-cbor", e))?;
    serde_ipld_dagjson::to_vec(&value).map_err(|e| wrong("dag-json", e))
}

/// Returns the value that these keys and list indexes lead to in dag-cbor data, as dag-cbor.
///
/// # Errors
/// When the input is not valid dag-cbor, or has no such value.
pub fn value_at(cbor: &[u8], names: &[String]) -> Result<Vec<u8>, DataError> {
    let mut value: Ipld = serde_ipld_dagcbor::from_slice(cbor).map_err(|e| wrong("dag-cbor", e))?;
    for name in names {
        value = child(value, name).ok_or_else(|| DataError(format!("no value named {name:?}")))?;
    }
    serde_ipld_dagcbor::to_vec(&value).map_err(|e| wrong("dag-cbor", e))
}

/// Returns the bytes of a value that consists of nothing else.
///
/// # Errors
/// When it is another kind of value.
pub fn raw_of_cbor(cbor: &[u8]) -> Result<Vec<u8>, DataError> {
    match serde_ipld_dagcbor::from_slice(cbor).map_err(|e| wrong("dag-cbor", e))? {
        Ipld::Bytes(bytes) => Ok(bytes),
        _ => Err(DataError("only bytes can be stored as a raw block".into())),
    }
}

/// Writes a value with the keys `Data` and `Links` as dag-pb.
///
/// # Errors
/// When it has another form.
pub fn pb_of_cbor(cbor: &[u8]) -> Result<Vec<u8>, DataError> {
    let link = |link: &Ipld| {
        let field = |name| link.get(name).ok().flatten();
        let Ipld::Link(cid) = field("Hash")? else { return None };
        let name = field("Name").map_or(Some(String::new()), |name| name.clone().try_into().ok())?;
        Some(crate::pb::Link {
            cid: *cid,
            name,
            tsize: field("Tsize").map_or(Some(0), |size| size.clone().try_into().ok())?,
        })
    };
    let node = |value: Ipld| {
        let Ipld::Map(mut map) = value else { return None };
        let Ipld::List(links) = map.remove("Links")? else { return None };
        let data: Vec<u8> = map.remove("Data").map_or(Some(Vec::new()), |data| data.try_into().ok())?;
        let links = links.iter().map(link).collect::<Option<_>>()?;
        map.is_empty().then(|| crate::pb::Node { links, data: data.into() })
    };
    let node = node(serde_ipld_dagcbor::from_slice(cbor).map_err(|e| wrong("dag-cbor", e))?);
    node.map(|node| node.encode().into())
        .ok_or_else(|| DataError("dag-pb needs a list `Links`, and can have bytes in `Data`".into()))
}

/// Returns the value of a key in a map, or of an index in a list.
pub(crate) fn child(value: Ipld, name: &str) -> Option<Ipld> {
    match value {
        Ipld::Map(mut map) => map.remove(name),
        Ipld::List(mut list) => name.parse().ok().filter(|at| *at < list.len()).map(|at| list.swap_remove(at)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::Naming;

    /// The output of `ipfs dag put` of Kubo 0.44.
    const CID_OF_KUBO: &str = "bafyreih5xlofm75sa3ux26ujwh4prjs7zztagi4vnqdco6tmiayyoagqpm";

    #[test]
    fn keys_in_any_order_and_numbers_that_are_longer_than_needed_are_read() {
        let sloppy = [0xa2, 0x61, b'b', 0x19, 0, 1, 0x78, 1, b'a', 0x18, 2];
        assert_eq!(json_of_cbor(&sloppy), Ok(br#"{"a":2,"b":1}"#.to_vec()));
    }

    #[test]
    fn converted_data_matches_kubo() {
        let json = br#"{"to":{"/":"bafkreicqr267qanuuq4klr2am4ejgaecopfx4244u4kwiyukz2bemffrby"},"a":[1,null,"x"]}"#;
        let cbor = cbor_of_json(json).expect("dag-json");
        let naming = Naming { version_1: true, ..Naming::default() };
        assert_eq!(naming.cid(crate::links::DAG_CBOR, &cbor).to_string(), CID_OF_KUBO);
        let back = json_of_cbor(&cbor).expect("dag-cbor");
        assert_eq!(cbor_of_json(&back), Ok(cbor));
        assert!(cbor_of_json(b"{").expect_err("cut").to_string().starts_with("invalid dag-json data: "));
        assert!(json_of_cbor(b"\xff").is_err());
        let deep = "[".repeat(100_000);
        assert!(cbor_of_json(deep.as_bytes()).is_err());
    }
}
