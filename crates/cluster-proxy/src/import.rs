//! The section `Import` of a daemon's configuration, as the defaults of `add`.

use super::forward::Upstream;
use cluster_component::component::DirectorySharding;
use cluster_http::query::{self, Pairs};
use http::HeaderMap;
use serde_json::{Map, Value};

/// The keys that stand for an option of `add`, with its name.
const OPTIONS: [(&str, &str); 7] = [
    ("CidVersion", "cid-version"),
    ("UnixFSRawLeaves", "raw-leaves"),
    ("UnixFSChunker", "chunker"),
    ("HashFunction", "hash"),
    ("UnixFSFileMaxLinks", "max-file-links"),
    ("UnixFSDirectoryMaxLinks", "max-directory-links"),
    ("UnixFSHAMTDirectoryMaxFanout", "max-hamt-fanout"),
];

/// The key for the size above which a directory is sharded, and the earlier one that Kubo still reads.
const THRESHOLD: &str = "UnixFSHAMTDirectorySizeThreshold";
const OLD_THRESHOLD: &str = "Internal.UnixFSShardingSizeThreshold";

/// Reads the section. `headers` are those of the client.
pub(super) async fn section(daemon: &Upstream, headers: &HeaderMap) -> Result<Value, String> {
    let value = async |key: &str| {
        let response = daemon.call(&format!("config?arg={key}"), headers).await?;
        let mut response: Map<_, _> = serde_json::from_slice(&response).map_err(|error| error.to_string())?;
        Ok::<_, String>(response.remove("Value").unwrap_or_default())
    };
    let mut section = value("Import").await?;
    // Kubo returns an error for a key that is not set.
    if section[THRESHOLD].is_null()
        && let (Some(keys), Ok(old)) = (section.as_object_mut(), value(OLD_THRESHOLD).await)
    {
        keys.insert(THRESHOLD.into(), old);
    }
    Ok(section)
}

/// Adds the options that the client has not set. Returns what no option can express.
pub(super) fn apply(section: &Value, options: &mut Pairs) -> Result<DirectorySharding, String> {
    let text = |key: &str| match &section[key] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let layout = text("UnixFSDAGLayout").filter(|_| query::first(options, "trickle").is_empty());
    let defaults = OPTIONS.into_iter().map(|(key, name)| (name, text(key))).chain([("layout", layout)]);
    for (name, value) in defaults {
        if let Some(value) = value.filter(|_| query::first(options, name).is_empty()) {
            options.retain(|(other, _)| other != name);
            options.push((name.to_owned(), value));
        }
    }
    let read = |size: String| bytes(&size).ok_or_else(|| format!("invalid size {size:?}"));
    let above_bytes = text(THRESHOLD).map(read).transpose()?;
    let estimation = text("UnixFSHAMTDirectorySizeEstimation").unwrap_or_default();
    let is_off = estimation == "disabled" || above_bytes == Some(0);
    let above_bytes = if is_off { Some(usize::MAX) } else { above_bytes };
    Ok(DirectorySharding { above_bytes, counts_whole_block: is_off || estimation == "block" })
}

/// Reads a size such as `262144`, `256KiB` or `0.5 MB`.
fn bytes(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit.trim().trim_end_matches('b') {
        "" => 1.0,
        "k" => 1e3,
        "ki" => 1_024.0,
        "m" => 1e6,
        "mi" => 1_048_576.0,
        _ => return None,
    };
    number.trim().parse::<f64>().ok().filter(|number| *number >= 0.0).map(|number| (number * factor) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn applied(section: &Value, options: &str) -> Result<(Pairs, DirectorySharding), String> {
        let mut options = query::parse(options);
        let sharding = apply(section, &mut options)?;
        Ok((options, sharding))
    }

    #[test]
    fn the_options_of_the_client_come_before_the_settings_of_the_daemon() {
        let section = json!({
            "CidVersion": 1, "UnixFSRawLeaves": true, "UnixFSChunker": "size-9", "HashFunction": null,
            "UnixFSDAGLayout": "trickle",
        });
        let options = |given: &str| applied(&section, given).expect("valid").0;

        assert_eq!(options(""), query::parse("cid-version=1&raw-leaves=true&chunker=size-9&layout=trickle"));
        let given = "raw-leaves=false&trickle=false";
        assert_eq!(
            options(&format!("{given}&chunker=")),
            query::parse(&format!("{given}&cid-version=1&chunker=size-9"))
        );
    }

    #[test]
    fn the_size_of_sharded_directories_is_read_with_its_unit() {
        let read = |size: Value, estimation: Value| {
            let section =
                json!({ "UnixFSHAMTDirectorySizeThreshold": size, "UnixFSHAMTDirectorySizeEstimation": estimation });
            applied(&section, "").map(|(_, sharding)| (sharding.above_bytes, sharding.counts_whole_block))
        };

        assert_eq!(read(Value::Null, Value::Null), Ok((None, false)));
        assert_eq!(read(json!("256KiB"), json!("block")), Ok((Some(256 << 10), true)));
        assert_eq!(read(json!("0.5 MB"), json!("links")), Ok((Some(500_000), false)));
        assert_eq!(read(json!(7), json!("disabled")), Ok((Some(usize::MAX), true)));
        assert_eq!(read(json!("much"), Value::Null), Err("invalid size \"much\"".into()));
    }
}
