//! Single values of a list, in the spellings of people and spreadsheets.

use super::fields::is_peer;
use super::{Content, shortened};
use cluster_types::{Cid, Timestamp};
use percent_encoding::percent_decode_str;

/// The longest path or URL.
const PATH_BYTES_MAX: usize = 8 << 10;

/// Reads a CID, a path, or a URL of IPFS or of a gateway. The host of a URL is never contacted.
pub(super) fn content(text: &str) -> Result<Content, String> {
    let text = text.trim().trim_matches('"');
    let parsed = match text.split_once("://") {
        _ if text.len() > PATH_BYTES_MAX => None,
        Some((scheme, rest)) => path_of_url(&scheme.to_ascii_lowercase(), rest).and_then(|path| from_path(&path)),
        // People paste links without their scheme.
        None => from_path(text)
            .or_else(|| from_path(&path_of_url("https", text).filter(|_| !text.contains([' ', ',', ';', '\t', '|']))?)),
    };
    parsed.ok_or_else(|| format!("{:?} is not a CID", shortened(text)))
}

/// Returns the value as the parameter of this name needs it. Unlike in a query, no invalid value is ignored.
pub(super) fn option(name: &str, value: String) -> Result<String, String> {
    let invalid = |advice: &str| format!("invalid {name} {:?}: {advice}", shortened(&value));
    let items = || value.split([',', ';', ' ', '\n']).filter(|item| !item.is_empty());
    match name {
        "mode" => Some(value.to_ascii_lowercase())
            .filter(|mode| mode == "direct" || mode == "recursive")
            .ok_or_else(|| invalid("use recursive or direct")),
        "expire-at" => moment(&value).ok_or_else(|| invalid("write it as 2031-12-31 or 2031-12-31T18:00:00Z")),
        "replication" | "replication-min" | "replication-max" => {
            let whole = [".00E+00", "E+00", ".0", ".00", ",0", ",00"]
                .iter()
                .find_map(|zeros| value.strip_suffix(zeros))
                .unwrap_or(&value);
            whole
                .replace('−', "-")
                .parse::<i64>()
                .map(|number| number.to_string())
                .map_err(|_| invalid("use a whole number"))
        }
        "user-allocations" if !items().all(is_peer) => Err(invalid("use peer IDs, separated by commas")),
        "user-allocations" => Ok(items().collect::<Vec<_>>().join(",")),
        _ => Ok(value),
    }
}

fn path_of_url(scheme: &str, rest: &str) -> Option<String> {
    let rest = percent_decode_str(rest.split(['?', '#']).next()?).decode_utf8().ok()?;
    let (host, below) = rest.split_once('/').unwrap_or((&rest, ""));
    match (scheme, &host.splitn(3, '.').collect::<Vec<_>>()[..]) {
        ("ipfs", ["ipfs"]) => Some(format!("/{rest}")),
        ("ipfs" | "ipns", _) => Some(format!("/{scheme}/{rest}")),
        ("http" | "https", [root, space @ ("ipfs" | "ipns"), _]) if root.parse::<Cid>().is_ok() => {
            Some(format!("/{space}/{root}/{below}"))
        }
        ("http" | "https", _) => {
            ["/ipfs/", "/ipns/"].iter().filter_map(|space| rest.find(space)).min().map(|at| rest[at..].to_owned())
        }
        _ => None,
    }
}

fn from_path(path: &str) -> Option<Content> {
    let path = path.trim_end_matches('/');
    if path.starts_with("/ipns/") {
        return Some(Content::Path(path.to_owned()));
    }
    let bare = path.strip_prefix("/ipfs/").unwrap_or(path);
    let root = bare.split('/').next()?.parse().ok()?;
    Some(if bare.contains('/') { Content::Path(format!("/ipfs/{bare}")) } else { Content::Cid(root) })
}

/// A date with an optional time, in RFC 3339. Without an offset it is in UTC. Dates such as `01/02/2031` are ambiguous.
fn moment(text: &str) -> Option<String> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "0:00"));
    let [year, month, day] = match date.splitn(3, ['-', '/', '.']).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 => [year, month, day],
        [day, month, year] if date.contains('.') => [year, month, day],
        _ => return None,
    };
    let time = time.trim_end_matches(" UTC");
    let (clock, offset) = time.find(['Z', 'z', '+', '-']).map_or((time, "Z"), |at| time.split_at(at));
    let offset = offset
        .split_at_checked(3)
        .filter(|(_, minutes)| !minutes.contains(':'))
        .map_or_else(|| offset.to_owned(), |(hours, minutes)| format!("{hours}:{minutes:0<2}"));
    let (hour, rest) = clock.trim().split_once(':')?;
    let seconds = if rest.contains(':') { "" } else { ":00" };
    Some(format!("{year}-{month:0>2}-{day:0>2}T{hour:0>2}:{rest}{seconds}{offset}"))
        .filter(|text| text.parse::<Timestamp>().is_ok())
}
