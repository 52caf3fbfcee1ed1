//! Checks that hold for the reader of `_redirects`, whatever rules and paths it gets.

use super::{Action, Rules};

/// The path of a request in the first line, and rules after it.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let rules =
        "/old /new\n/by/:a/:ab https://x.test:8/:ab/:a?k=1#top 307\n/files/* /:splat/x 302\n/* /index.html?x 200";
    ["by/a/b?k=2", "files/a/b", "other"].map(|path| format!("{path}\n{rules}").into_bytes()).into()
}

/// # Panics
/// When the path of a request makes a rule lead to another host.
pub fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (request, rules) = text.split_once('\n').unwrap_or(("", &text));
    let Ok(rules) = Rules::parse(rules) else { return };
    let (path, query) = request.split_at(request.find('?').unwrap_or(request.len()));
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    let is_local = |to: &str| to.starts_with('/') && !to.starts_with("//");
    if let Some(Action::Redirect(_, to)) = rules.apply(&names, query) {
        assert!(is_local(&to) || !rules.0.iter().all(|rule| is_local(&rule.to)), "{to}");
    }
}

#[test]
fn fuzz_redirects() {
    cluster_testkit::mutate::fuzz("the reader of _redirects", &samples(), check);
}
