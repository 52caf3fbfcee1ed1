//! The file `_redirects` at the top of a website (<https://specs.ipfs.tech/http-gateways/web-redirects-file/>). Its
//! rules say what happens with paths that the website does not have.

#[cfg(any(test, fuzzing))]
pub mod fuzzing;

use super::answer::{Refusal, path_escaped};
use super::ask::Ask;
use bytes::Bytes;
use cluster_component::content::{Content, ContentKind, is_missing_link};
use cluster_types::Cid;
use futures::TryStreamExt;
use http::StatusCode;
use percent_encoding::percent_decode_str;
use std::sync::Arc;

/// The maximum size of the file in bytes, by the specification.
const FILE_MAX: u64 = 64 << 10;

/// A rule whose target grows longer than this does not match. Each placeholder can repeat the whole path.
const TARGET_MAX: usize = 16 << 10;

/// The statuses that a rule can have.
const STATUSES: [u16; 9] = [200, 301, 302, 303, 307, 308, 404, 410, 451];

/// The rules of a website, in their order.
#[derive(Debug)]
pub(super) struct Rules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    from: String,
    to: String,
    status: StatusCode,
}

/// Why a line is not a rule.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("a rule must have the form: from to [status]")]
    Form,
    #[error("forced redirects are not supported")]
    Forced,
    #[error("status {0} is not supported")]
    Status(String),
    #[error("{0:?} must begin with a slash, and can have an asterisk only at its end")]
    Source(String),
    #[error("{0:?} is neither a path nor a URL")]
    Target(String),
}

/// The first invalid line, counted from 1.
#[derive(Debug, thiserror::Error)]
#[error("line {0}: {1}")]
struct InvalidLine(usize, RuleError);

/// What a rule says about a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Redirect the client to this URL.
    Redirect(StatusCode, String),
    /// Respond with the content at this decoded path of the website.
    Serve(StatusCode, String),
}

/// Reads the rules in the directory `top` below a root. `None` if there is no such file.
pub(super) async fn read(
    content: &Arc<dyn Content>,
    ask: &Ask,
    root: Cid,
    top: &str,
) -> Result<Option<Rules>, Refusal> {
    let failed = |error| Refusal::unresolved(ask, &error);
    let invalid = |why: String| {
        Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, format!("could not parse _redirects: {why}")).of(&ask.path)
    };
    let file = match content.resolve(&root, &format!("{top}/_redirects")).await {
        Err(error) if is_missing_link(&error) => return Ok(None),
        found => found.map_err(failed)?.cid,
    };
    let size = match content.kind(&file).await.map_err(failed)? {
        ContentKind::File(size) if size <= FILE_MAX => size,
        ContentKind::File(_) => return Err(invalid(format!("redirects file size cannot exceed {FILE_MAX} bytes"))),
        _ => return Err(invalid("it is not a file".into())),
    };
    let pieces: Vec<Bytes> = Arc::clone(content).read(file, 0..size).try_collect().await.map_err(failed)?;
    Rules::parse(&String::from_utf8_lossy(&pieces.concat())).map(Some).map_err(|error| invalid(error.to_string()))
}

impl Rules {
    fn parse(text: &str) -> Result<Self, InvalidLine> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate();
        let rules = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let rule = |(at, line)| Rule::parse(line).map_err(|error| InvalidLine(at + 1, error));
        rules.map(rule).collect::<Result<_, _>>().map(Self)
    }

    /// Applies the first rule that matches these names. `query` is empty, or begins with a question mark.
    pub(super) fn apply(&self, names: &[&str], query: &str) -> Option<Action> {
        let (status, to) = self.0.iter().find_map(|rule| Some((rule.status, rule.target(names)?)))?;
        if status.is_redirection() {
            return Some(Action::Redirect(status, with_query(&to, query)));
        }
        let path = to.split(['?', '#']).next().unwrap_or_default();
        Some(Action::Serve(status, percent_decode_str(path).decode_utf8_lossy().into_owned()))
    }
}

impl Rule {
    fn parse(line: &str) -> Result<Self, RuleError> {
        let (from, to, status) = match line.split_whitespace().collect::<Vec<_>>()[..] {
            [from, to] => (from, to, "301"),
            [from, to, status] => (from, to, status),
            _ => return Err(RuleError::Form),
        };
        if status.ends_with('!') {
            return Err(RuleError::Forced);
        }
        let known = status.parse().ok().filter(|status| STATUSES.contains(status));
        let known = known.and_then(|status| StatusCode::from_u16(status).ok());
        let status = known.ok_or_else(|| RuleError::Status(status.to_owned()))?;
        if !from.starts_with('/') || from.strip_suffix('*').unwrap_or(from).contains('*') {
            return Err(RuleError::Source(from.to_owned()));
        }
        if !["/", "http://", "https://", "ipfs://", "ipns://"].iter().any(|start| to.starts_with(start)) {
            return Err(RuleError::Target(to.to_owned()));
        }
        Ok(Self { from: from.to_owned(), to: to.to_owned(), status })
    }

    /// Returns the escaped target for these names, if the rule matches them.
    fn target(&self, mut names: &[&str]) -> Option<String> {
        let mut values = Vec::new();
        for pattern in self.from.split('/').filter(|pattern| !pattern.is_empty()) {
            if let Some(start) = pattern.strip_suffix('*') {
                let rest = std::mem::take(&mut names).join("/");
                values.push(("splat", rest.strip_prefix(start)?.trim_start_matches('/').to_owned()));
                break;
            }
            let name = *names.split_off_first()?;
            match pattern.strip_prefix(':').filter(|placeholder| !placeholder.is_empty()) {
                Some(placeholder) => values.push((placeholder, name.to_owned())),
                None if percent_decode_str(pattern).decode_utf8_lossy() == name => {}
                None => return None,
            }
        }
        // Content from other hosts is not served.
        let is_usable = names.is_empty() && (self.status.is_redirection() || self.to.starts_with('/'));
        is_usable.then(|| filled(&self.to, &values))?
    }
}

/// Replaces the placeholders in a target. Of `:a` and `:ab`, the longer one counts.
fn filled(to: &str, values: &[(&str, String)]) -> Option<String> {
    let mut pieces = to.split(':');
    let mut out = pieces.next()?.to_owned();
    for piece in pieces {
        match values.iter().filter(|(name, _)| piece.starts_with(name)).max_by_key(|(name, _)| name.len()) {
            Some((name, value)) => out.extend([&path_escaped(value), &piece[name.len()..]]),
            None => out.extend([":", piece]),
        }
        if out.len() > TARGET_MAX {
            return None;
        }
    }
    // An empty value must not turn a path into the address of another host.
    Some(if to.starts_with('/') && !to.starts_with("//") { format!("/{}", out.trim_start_matches('/')) } else { out })
}

/// Adds the query of the request to a target. Its parameters replace those with the same names.
fn with_query(to: &str, query: &str) -> String {
    let Some(query) = query.strip_prefix('?') else { return to.to_owned() };
    let (to, fragment) = to.split_at(to.find('#').unwrap_or(to.len()));
    let (path, own) = to.split_once('?').unwrap_or((to, ""));
    let is_replaced = |pair: &str| query.split('&').any(|other| other.split('=').next() == pair.split('=').next());
    let pairs: Vec<&str> =
        own.split('&').filter(|pair| !pair.is_empty() && !is_replaced(pair)).chain([query]).collect();
    format!("{path}?{}{fragment}", pairs.join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_rule_counts() {
        let text = "# old pages\r\n/old /new\r\n\n/by/:a/:ab  https://x.test:8/:ab/:a?k=1&l=2#top 307\n\
                    /files/* /:splat/x 302\n/gone/* /410.html 410\n/* /index.html?x 200";
        let rules = Rules::parse(text).expect("valid");
        let redirect =
            |status, to: &str| Some(Action::Redirect(StatusCode::from_u16(status).expect("a status"), to.into()));

        assert_eq!(rules.apply(&["old"], ""), redirect(301, "/new"));
        assert_eq!(
            rules.apply(&["by", ":ab", "c d"], "?l=3"),
            redirect(307, "https://x.test:8/c%20d/%3Aab?k=1&l=3#top")
        );
        assert_eq!(rules.apply(&["files", "\\evil", "b"], ""), redirect(302, "/%5Cevil/b/x"));
        assert_eq!(rules.apply(&["files"], ""), redirect(302, "/x"));
        assert_eq!(rules.apply(&["gone", "a"], ""), Some(Action::Serve(StatusCode::GONE, "/410.html".into())));
        assert_eq!(rules.apply(&["old", "more"], "?q"), Some(Action::Serve(StatusCode::OK, "/index.html".into())));
    }

    #[test]
    fn an_invalid_rule_is_reported_with_its_line() {
        for rule in ["/a", "/a /b 301!", "/a /b 500", "a /b", "/a/*/b /c", "/a javascript:x", "/a /b 301 x"] {
            assert!(
                Rules::parse(&format!("/x /y\n{rule}")).is_err_and(|error| error.to_string().starts_with("line 2: ")),
                "{rule}"
            );
        }
    }
}
