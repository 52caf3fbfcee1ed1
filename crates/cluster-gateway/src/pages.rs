//! The pages that the gateway makes itself: directories, previews of data, and the start page. They have no scripts,
//! and load nothing. The links in directories have the form of Kubo's, because programs read them.

use super::answer::{Answer, component_escaped, html, path_escaped, set};
use super::ask::Ask;
use super::site::Site;
use bytes::Bytes;
use cluster_component::PageStream;
use cluster_component::content::ContentEntry;
use cluster_component::errors::ConnectorError;
use cluster_http::server::buffered;
use cluster_types::Cid;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http::{Response, header};
use serde_json::Value;

/// The version of the pages in their tags. Raise it when they change.
pub(super) const VERSION: u32 = 2;

/// Larger blocks get a page without their data, because the page is made on an async thread.
const PREVIEW_MAX: usize = 256 << 10;

const STYLE: &str = "body{font:16px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:64rem;padding:0 1rem}\
:root{color-scheme:light dark}table{border-collapse:collapse;width:100%}td,th{padding:.25rem .5rem;text-align:left;\
border-bottom:1px solid #8884;overflow-wrap:anywhere}.s{text-align:right;white-space:nowrap}.ipfs-hash{font:.8rem monospace}\
a{text-decoration:none}a:hover{text-decoration:underline}h1{font-size:1.2rem;overflow-wrap:anywhere}\
pre{white-space:pre-wrap;overflow-wrap:anywhere}ul{list-style:none;margin:0;padding-left:1.5rem}";

const END: &str = "</body>\n</html>\n";

/// The page up to its heading. Both texts are HTML.
fn begin(title: &str, heading: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n<style>{STYLE}</style>\n\
         </head>\n<body>\n<h1>{heading}</h1>\n"
    )
}

const WELCOME: &str = "\
This address serves content from IPFS, read-only:

  /ipfs/<CID>          a file or a directory
  /ipfs/<CID>/<path>   a file in a directory
  /ipns/<name>         what an IPNS name or a domain with a DNSLink record points to

To add content, use the dashboard of the cluster, or: ipfs-cluster-ctl add <file>
";

/// Says what this address is for.
pub(super) fn welcome(as_page: bool) -> Answer {
    const TITLE: &str = "IPFS Cluster gateway";
    let (body, media) = match as_page {
        true => (format!("{}<pre>{}</pre>\n{END}", begin(TITLE, TITLE), html(WELCOME)), "text/html; charset=utf-8"),
        false => (format!("{TITLE}\n\n{WELCOME}"), "text/plain; charset=utf-8"),
    };
    let mut response = Response::new(buffered(body));
    set(response.headers_mut(), header::CONTENT_TYPE, media);
    // The host name can get a DNSLink record at any time.
    set(response.headers_mut(), header::CACHE_CONTROL, "no-store");
    response
}

/// Escapes the text of a user. Controls of the text direction become `�`, because they can show `fdp.exe` as `exe.pdf`.
fn visible(text: &str) -> String {
    html(text).replace(
        |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'),
        "\u{fffd}",
    )
}

/// The path of a request, with a link for each name.
fn breadcrumbs(ask: &Ask) -> String {
    let mut segments = ask.parsed.segments();
    let namespace = segments.next().unwrap_or_default();
    let root = segments.next().unwrap_or_default();
    let at_gateway = format!("/{namespace}/{}", component_escaped(root));
    let (mut href, slash) = match &ask.site {
        Site::Paths => (at_gateway, ""),
        Site::Subdomain { gateway, .. } => (format!("//{gateway}{at_gateway}"), ""),
        Site::DnsLink { host, .. } => (format!("//{host}"), "/"),
    };
    let mut out = format!("/{namespace}/<a href=\"{href}{slash}\">{}</a>", visible(root));
    for name in segments {
        href = format!("{href}/{}", component_escaped(name));
        out.push_str(&format!("/<a href=\"{href}\">{}</a>", visible(name)));
    }
    out
}

/// A link to a CID, which is saved under this name if it has one.
fn cid_link(site: &Site, cid: &Cid, name: &str) -> String {
    // See `file_name` in `ask.rs`.
    let name = percent_encoding::utf8_percent_encode(name, percent_encoding::CONTROLS).to_string();
    let query = if name.is_empty() { String::new() } else { format!("?filename={}", component_escaped(&name)) };
    let target = match site {
        Site::Paths => format!("href=\"/ipfs/{cid}{query}\""),
        Site::Subdomain { gateway, .. } => format!("href=\"//{gateway}/ipfs/{cid}{query}\""),
        // This host serves no other roots, so the link leads to a page that explains the CID.
        Site::DnsLink { .. } => {
            format!("href=\"https://cid.ipfs.tech/#{cid}\" target=\"_blank\" rel=\"noreferrer noopener\"")
        }
    };
    format!("<a class=\"ipfs-hash\" translate=\"no\" {target}>{cid}</a>")
}

/// The page of a directory. It is written while the directory is read, so the total comes last.
pub(super) fn listing(
    ask: &Ask,
    cid: Cid,
    pages: PageStream<ContentEntry, ConnectorError>,
) -> impl Stream<Item = Result<Bytes, ConnectorError>> + use<> {
    let here = if ask.site == Site::Paths { path_escaped(ask.parsed.as_str()) } else { ask.url_path.clone() };
    let here = format!("{}/", here.trim_end_matches('/'));
    let mut head = begin(&format!("Index of {}", visible(&ask.path)), &format!("Index of {}", breadcrumbs(ask)));
    head.push_str(&format!(
        "<p><code>{cid}</code></p>\n<table>\n<tr><th>Name</th><th>CID</th><th class=\"s\">Size</th></tr>\n"
    ));
    if !ask.names().is_empty() {
        head.push_str(&format!("<tr><td colspan=\"3\"><a href=\"{here}..\">..</a></td></tr>\n"));
    }
    let rows = Rows { site: ask.site.clone(), here, count: 0, bytes: 0 };
    let rest = stream::try_unfold(Some((pages, rows)), |state| async move {
        let Some((mut pages, mut rows)) = state else { return Ok(None) };
        Ok(Some(match pages.try_next().await? {
            Some(entries) => (entries.iter().map(|entry| rows.row(entry)).collect(), Some((pages, rows))),
            None => (rows.end(), None),
        }))
    });
    stream::iter([Ok(head)]).chain(rest).map_ok(Bytes::from)
}

/// Writes the rows of a directory, and counts them.
struct Rows {
    site: Site,
    /// The escaped path of the directory, with a slash at its end.
    here: String,
    count: u64,
    bytes: u64,
}

impl Rows {
    fn row(&mut self, ContentEntry { name, cid, size, raw_name }: &ContentEntry) -> String {
        (self.count, self.bytes) = (self.count + 1, self.bytes.saturating_add(*size));
        let href = format!("{}{}", self.here, component_escaped(name));
        let link = cid_link(&self.site, cid, name);
        // No path leads to a name that is not UTF-8.
        let name = if raw_name.is_some() { visible(name) } else { format!("<a href=\"{href}\">{}</a>", visible(name)) };
        format!("<tr><td>{name}</td><td>{link}</td><td class=\"s\">{}</td></tr>\n", human(*size))
    }

    fn end(&self) -> String {
        let count = self.count;
        let total = human(self.bytes);
        let noun = if self.count == 1 { "entry" } else { "entries" };
        format!("<tr><th colspan=\"2\">{count} {noun}</th><th class=\"s\">{total}</th></tr>\n</table>\n{END}")
    }
}

fn human(bytes: u64) -> String {
    let units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let mut size = bytes as f64;
    let mut unit = 0;
    while size >= 1000.0 && unit + 1 < units.len() {
        size /= 1000.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{size:.1} {}", units[unit]) }
}

/// The page of a block of dag-json or dag-cbor.
pub(super) fn preview(ask: &Ask, cid: Cid, block: &[u8]) -> String {
    let codec = if cid.codec() == dag::links::DAG_JSON { "dag-json" } else { "dag-cbor" };
    let mut page = begin(&visible(&ask.path), &breadcrumbs(ask));
    page.push_str(&format!(
        "<p><code>{cid}</code></p>\n<p>{codec}, {}. Download <a href=\"?format={codec}&amp;download=true\">this block</a>, or \
         <a href=\"?format=car\">all linked blocks as a CAR file</a>.</p>\n",
        human(block.len() as u64)
    ));
    // The parser limits the depth, so that `write_value` cannot overflow the stack.
    let value = match codec {
        _ if block.len() > PREVIEW_MAX => None,
        "dag-json" => serde_json::from_slice(block).ok(),
        _ => dag::data::json_of_cbor(block).ok().and_then(|json| serde_json::from_slice(&json).ok()),
    };
    match value {
        Some(value) => write_value(&mut page, &ask.site, &value),
        None => page.push_str("<p>The data is too large for a preview, or invalid.</p>"),
    }
    page + "\n" + END
}

fn write_value(page: &mut String, site: &Site, value: &Value) {
    if let Some(cid) = value["/"].as_str().and_then(|text| text.parse().ok()) {
        return page.push_str(&cid_link(site, &cid, ""));
    }
    let items: Vec<(String, &Value)> = match value {
        Value::Object(map) => map.iter().map(|(key, value)| (visible(key), value)).collect(),
        Value::Array(list) => list.iter().enumerate().map(|(at, value)| (at.to_string(), value)).collect(),
        _ => Vec::new(),
    };
    if items.is_empty() {
        return page.push_str(&format!("<code>{}</code>", visible(&value.to_string())));
    }
    page.push_str("<ul>");
    for (key, value) in items {
        page.push_str(&format!("<li><b>{key}</b>: "));
        write_value(page, site, value);
        page.push_str("</li>");
    }
    page.push_str("</ul>");
}

#[cfg(test)]
mod tests {
    use super::super::ask::{self, Reading};
    use super::*;

    const CID: &str = "bafkqabdbmjrwi";

    #[test]
    fn names_and_data_cannot_break_out_of_a_page() {
        let path = format!("/ipfs/{CID}/%3Cscript%3E%22/");
        let read = ask::read(&http::Method::GET, Site::Paths, &path, "", &http::HeaderMap::new());
        let Ok(Reading::Ask(ask)) = read else { panic!("{read:?}") };
        let entry = ContentEntry {
            name: "<script>\"a'b & c?#".into(),
            raw_name: None,
            cid: CID.parse().expect("a CID"),
            size: 1_500,
        };
        let json = Cid(cid::Cid::new_v1(dag::links::DAG_JSON, *entry.cid.hash()));

        let pieces = listing(&ask, entry.cid, stream::iter([Ok(vec![entry.clone()]), Ok(vec![entry])]).boxed());
        let pieces: Vec<Bytes> = futures::executor::block_on(pieces.try_collect()).expect("written");
        let directory = String::from_utf8(pieces.concat()).expect("text");
        let data = preview(&ask, json, format!(r#"{{"<script>":["</code><script>",{{"/":"{CID}"}}]}}"#).as_bytes());

        let row =
            format!("<a href=\"{path}%3Cscript%3E%22a%27b%20%26%20c%3F%23\">&lt;script&gt;&#34;a&#39;b &amp; c?#</a>");
        assert!(directory.contains(&row) && directory.contains("2 entries</th><th class=\"s\">3.0 kB"), "{directory}");
        assert!(data.contains(&format!("href=\"/ipfs/{CID}\">{CID}</a></li>")), "{data}");
        assert!(!(directory + &data).contains("<script"));
    }

    #[test]
    fn a_name_cannot_reverse_its_letters() {
        assert_eq!(visible("<\u{202e}fdp.exe"), "&lt;\u{fffd}fdp.exe");
    }
}
