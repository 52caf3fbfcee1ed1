//! Parses requests: method, path, query and headers say which content is requested, and in which form. Nothing is
//! looked up here.

use super::answer::{Refusal, component_escaped, path_escaped};
use super::site::{Site, key_name};
use cluster_component::content::{CarScope, Duplicates, EntityBytes};
use cluster_types::IpfsPath;
use cluster_types::pin_query::parse_query;
use http::{HeaderMap, Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use std::ops::Range;
use std::str::FromStr;
use std::time::SystemTime;

/// The requested form of the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Form {
    /// Files as they are, and directories as HTML pages.
    Files,
    /// The block of the CID.
    Raw,
    /// A CAR file: its scope, the word for the order of its blocks, and whether a block can be in it more than once.
    Car(CarScope, &'static str, Duplicates),
    /// Data in this codec.
    Data(&'static str),
    /// A tar file.
    Tar,
    /// The record of an IPNS name.
    NameRecord,
}

/// A range of bytes, as in the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// From the first position to the second, both included. `None`: to the end.
    From(u64, Option<u64>),
    /// This number of bytes at the end.
    Last(u64),
}

impl Wanted {
    /// Returns the range within content of this size, or `None` if it is empty.
    pub(super) fn of(self, size: u64) -> Option<Range<u64>> {
        let range = match self {
            Self::From(from, to) => from..to.map_or(size, |to| to.saturating_add(1).min(size)),
            Self::Last(count) => size.saturating_sub(count)..size,
        };
        (range.start < range.end).then_some(range)
    }
}

/// A request for content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ask {
    pub(super) site: Site,
    /// Whether the response has no body.
    pub(super) head: bool,
    /// The decoded path of the content. At a website, it includes the root.
    pub(super) path: String,
    pub(super) parsed: IpfsPath,
    /// The escaped path at this host. It never begins with two slashes, which would lead to another host.
    pub(super) url_path: String,
    /// The query with its question mark, or an empty text.
    pub(super) query: String,
    pub(super) form: Form,
    /// If the form was requested in a header: the path with a query that requests the same form.
    pub(super) location: Option<String>,
    pub(super) range: Option<Wanted>,
    pub(super) if_range: Option<String>,
    pub(super) if_none_match: Option<String>,
    pub(super) if_modified_since: Option<SystemTime>,
    pub(super) only_if_cached: bool,
    /// Whether the client is a browser that opens a page.
    pub(super) wants_page: bool,
    pub(super) filename: Option<String>,
    pub(super) download: bool,
}

impl Ask {
    /// The names below the root.
    pub(super) fn names(&self) -> Vec<&str> {
        self.parsed.segments().skip(2).collect()
    }
}

/// The result of parsing a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reading {
    /// It is answered with content.
    Ask(Box<Ask>),
    /// It is redirected to this address.
    Elsewhere(String),
    /// It is redirected to this address, which has the usual form of its IPNS name.
    Respelled(String),
    /// It is a CORS preflight, and the response has no content.
    Preflight,
    /// It is for the gateway's own start page, as HTML or as text.
    Welcome { as_page: bool },
}

fn bad(text: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, text)
}

/// Parses a request.
pub(super) fn read(
    method: &Method,
    site: Site,
    raw_path: &str,
    query: &str,
    headers: &HeaderMap,
) -> Result<Reading, Refusal> {
    let is_content = site != Site::Paths || raw_path.starts_with("/ipfs/") || raw_path.starts_with("/ipns/");
    let wants_page = text(headers, "accept").is_some_and(|kinds| kinds.contains("text/html"));
    match *method {
        Method::GET | Method::HEAD if !is_content && raw_path == "/" => {
            return Ok(Reading::Welcome { as_page: wants_page });
        }
        _ if !is_content => return Err(Refusal::new(StatusCode::NOT_FOUND, "404 page not found")),
        Method::GET | Method::HEAD => {}
        Method::OPTIONS => return Ok(Reading::Preflight),
        _ => {
            let text = format!("Method {method} not allowed: read only access");
            return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, text));
        }
    }
    let pairs = parse_query(query);
    let get = |name: &str| pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
    let query = if query.is_empty() { String::new() } else { format!("?{query}") };
    if site == Site::Paths {
        if let Some(reading) =
            elsewhere(raw_path, get("uri").as_deref()).map(Reading::Elsewhere).or_else(|| respelled(raw_path, &query))
        {
            return Ok(reading);
        }
        // The scope of such a worker would be all of `/ipfs/`.
        if text(headers, "service-worker") == Some("script") && raw_path.matches('/').count() == 2 {
            return Err(bad("navigator.serviceWorker: registration is not allowed for this scope"));
        }
    }
    let (path, url_path) = paths(&site, raw_path)?;
    let parsed = IpfsPath::from_str(&path).map_err(|e| bad(e.to_string()))?;
    let (form, location) = form(&pairs, headers).map_err(|refusal| refusal.of(&path))?;
    if form == Form::NameRecord && parsed.root().is_some() {
        return Err(bad(format!("{path} is not an IPNS link")).of(&path));
    }
    Ok(Reading::Ask(Box::new(Ask {
        site,
        head: method == Method::HEAD,
        parsed,
        query,
        location: location.map(|with| format!("{url_path}?{with}")),
        url_path,
        form,
        range: range(headers).map_err(|refusal| refusal.of(&path))?,
        if_range: text(headers, "if-range").map(str::to_owned),
        if_none_match: text(headers, "if-none-match").map(str::to_owned),
        if_modified_since: text(headers, "if-modified-since").and_then(|date| httpdate::parse_http_date(date).ok()),
        only_if_cached: text(headers, "cache-control").is_some_and(|value| value.contains("only-if-cached")),
        wants_page,
        filename: get("filename").filter(|name| !name.is_empty()).map(file_name),
        download: get("download").is_some_and(|value| value == "true"),
        path,
    })))
}

/// Returns the decoded path of the content, and the escaped path at this host.
fn paths(site: &Site, raw_path: &str) -> Result<(String, String), Refusal> {
    let decoded = percent_decode_str(raw_path).decode_utf8().map_err(|_| bad("the path is not valid UTF-8"))?;
    let Some(root) = site.root() else { return Ok((decoded.into_owned(), raw_path.to_owned())) };
    let names = below_root(&decoded);
    let slash = if decoded.ends_with('/') && !names.is_empty() { "/" } else { "" };
    let path = format!("/{}{slash}", names.join("/"));
    Ok((format!("{root}{path}"), path_escaped(&path)))
}

/// Splits a path into its names. `..` removes the name before it, but cannot leave the root.
pub(super) fn below_root(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    names
}

/// The links in directory pages, Kubo's and ours, escape characters outside ASCII twice. This removes the second
/// escape.
fn file_name(name: String) -> String {
    match percent_decode_str(&name).decode_utf8() {
        Ok(decoded) if name.is_ascii() && !decoded.is_ascii() => decoded.into_owned(),
        _ => name,
    }
}

/// Redirects an IPNS name in base58 to its usual form, which does not depend on upper and lower case.
fn respelled(path: &str, query: &str) -> Option<Reading> {
    let rest = path.strip_prefix("/ipns/")?;
    let (name, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let usual = key_name(name).filter(|_| name.starts_with("Qm") || name.starts_with('1'))?;
    Some(Reading::Respelled(format!("/ipns/{usual}{rest}{query}")))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Returns where to redirect a path whose namespace is doubled (`/ipfs/ipfs/…`), or an address in the parameter `uri`.
fn elsewhere(path: &str, uri: Option<&str>) -> Option<String> {
    if let Some(rest) = path.strip_prefix("/ipfs/ipfs/").or_else(|| path.strip_prefix("/ipfs/ipns/")) {
        return Some(format!("{}{rest}", &path[5..11]));
    }
    let (scheme, rest) = uri?.split_once("://")?;
    matches!(scheme, "ipfs" | "ipns").then(|| format!("/{scheme}/{rest}"))
}

/// The names of forms in a query, and their types in the header `Accept`.
const FORMS: &[(&str, &str)] = &[
    ("raw", "application/vnd.ipld.raw"),
    ("car", "application/vnd.ipld.car"),
    ("tar", "application/x-tar"),
    ("dag-json", "application/vnd.ipld.dag-json"),
    ("dag-cbor", "application/vnd.ipld.dag-cbor"),
    ("json", "application/json"),
    ("cbor", "application/cbor"),
    ("ipns-record", "application/vnd.ipfs.ipns-record"),
];

/// Returns the requested form. If it comes from a header, it also returns a query that requests the same. The query has
/// priority over the header.
fn form(pairs: &[(String, String)], headers: &HeaderMap) -> Result<(Form, Option<String>), Refusal> {
    let get = |name: &str| pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
    let asked = get("format").and_then(|word| FORMS.iter().find(|(known, _)| *known == word));
    if let Some((word, _)) = asked {
        // The query has priority over the header here, too.
        let of_header = accepted(headers).find(|(known, _)| *known == "car").map(|(_, parameters)| parameters);
        let parameter = |name: &str| match get(&format!("car-{name}")) {
            Some(value) => Some(value.to_owned()),
            None => of_header.as_deref().and_then(|parameters| parameter_of(parameters, name)),
        };
        return Ok((form_of(word, &parameter, get("dag-scope"), get("entity-bytes"))?, None));
    }
    if let Some((word, parameters)) = accepted(headers).next() {
        let parameter =
            |name: &str| get(&format!("car-{name}")).map(str::to_owned).or_else(|| parameter_of(&parameters, name));
        let mut location: Vec<(String, String)> = pairs.iter().filter(|(key, _)| key != "format").cloned().collect();
        for name in ["version", "order", "dups"].into_iter().filter(|_| word == "car") {
            let key = format!("car-{name}");
            location.extend(parameter(name).filter(|_| get(&key).is_none()).map(|value| (key, value)));
        }
        location.push(("format".to_owned(), word.to_owned()));
        location.sort();
        let written =
            |(key, value): &(String, String)| format!("{}={}", component_escaped(key), component_escaped(value));
        let location = location.iter().map(written).collect::<Vec<_>>().join("&");
        let form = form_of(word, &parameter, get("dag-scope"), get("entity-bytes"));
        return Ok((form.map_err(|refusal| refusal.located(&location))?, Some(location)));
    }
    Ok((Form::Files, None))
}

/// The forms in the header `Accept`, in its order, each with its parameters.
fn accepted(headers: &HeaderMap) -> impl Iterator<Item = (&'static str, Vec<(&str, &str)>)> {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).filter_map(|kind| {
        let mut parts = kind.split(';').map(str::trim);
        let media = parts.next().unwrap_or_default();
        let (word, _) = FORMS.iter().find(|(_, known)| *known == media)?;
        Some((*word, parts.filter_map(|part| part.split_once('=')).collect()))
    })
}

fn parameter_of(parameters: &[(&str, &str)], name: &str) -> Option<String> {
    parameters.iter().find(|(key, _)| *key == name).map(|(_, value)| value.trim_matches('"').to_owned())
}

fn form_of(
    word: &str,
    parameter: &dyn Fn(&str) -> Option<String>,
    scope: Option<&str>,
    bytes: Option<&str>,
) -> Result<Form, Refusal> {
    Ok(match word {
        "raw" => Form::Raw,
        "car" => {
            if parameter("version").is_some_and(|version| version != "1") {
                return Err(bad("unsupported application/vnd.ipld.car version: only version=1 is supported"));
            }
            let order = if parameter("order").as_deref() == Some("unk") { "unk" } else { "dfs" };
            let sent = parameter("dups").as_deref() == Some("y");
            let duplicates = if sent { Duplicates::Sent } else { Duplicates::LeftOut };
            Form::Car(car_scope(scope, bytes)?, order, duplicates)
        }
        "dag-json" => Form::Data("dag-json"),
        "dag-cbor" => Form::Data("dag-cbor"),
        "json" => Form::Data("json"),
        "cbor" => Form::Data("cbor"),
        "tar" => Form::Tar,
        _ => Form::NameRecord,
    })
}

fn car_scope(scope: Option<&str>, bytes: Option<&str>) -> Result<CarScope, Refusal> {
    match scope {
        // A range only makes sense for a file, so the scope is the entity.
        None | Some("") if bytes.is_some() => Ok(CarScope::Entity(bytes.map(entity_bytes).transpose()?)),
        None | Some("" | "all") => Ok(CarScope::All),
        Some("block") => Ok(CarScope::Block),
        Some("entity") => Ok(CarScope::Entity(bytes.map(entity_bytes).transpose()?)),
        Some(_) => Err(bad("unsupported application/vnd.ipld.car scope parameter")),
    }
}

/// Parses `from:to`. Both positions are included, negative ones count from the end, and `*` is the end.
fn entity_bytes(text: &str) -> Result<EntityBytes, Refusal> {
    let read = || {
        let (from, to) = text.split_once(':')?;
        let to = if to == "*" { None } else { Some(to.parse().ok()?) };
        let bytes = EntityBytes { from: from.parse().ok()?, to };
        // If both positions count from the same end, a wrong order is visible without knowing the size.
        let backwards = bytes.to.is_some_and(|to| (bytes.from < 0) == (to < 0) && to < bytes.from);
        (!backwards).then_some(bytes)
    };
    read().ok_or_else(|| bad("unsupported entity-bytes parameter: use from:to or from:*, with -N for N from the end"))
}

/// Returns the first range of the request.
fn range(headers: &HeaderMap) -> Result<Option<Wanted>, Refusal> {
    let Some(value) = text(headers, "range") else { return Ok(None) };
    let read = || {
        let first = value.strip_prefix("bytes=")?.split(',').next()?.trim();
        let (from, to) = first.split_once('-')?;
        Some(match (from.trim(), to.trim()) {
            ("", count) => Wanted::Last(count.parse().ok()?),
            (from, "") => Wanted::From(from.parse().ok()?, None),
            (from, to) => {
                let from = from.parse().ok()?;
                let to = to.parse().ok()?;
                if to < from {
                    return None;
                }
                Wanted::From(from, Some(to))
            }
        })
    };
    read().map(Some).ok_or_else(|| bad("invalid range request: invalid range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_to_the_content_size() {
        assert_eq!(Wanted::From(0, Some(4)).of(10), Some(0..5));
        assert_eq!(Wanted::From(9, Some(u64::MAX)).of(10), Some(9..10));
        assert_eq!(Wanted::From(10, None).of(10), None);
        assert_eq!(
            (Wanted::Last(3).of(10), Wanted::Last(30).of(10), Wanted::Last(0).of(10)),
            (Some(7..10), Some(0..10), None)
        );
    }
}
