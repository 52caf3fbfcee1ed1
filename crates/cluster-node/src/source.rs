//! Fetches a configuration from a URL: `service.json` can contain only the URL, and the configuration is then fetched
//! at every start. If that fails, a peer uses the last one that it has fetched.

use crate::folder::Folder;
use bytes::Bytes;
use cluster_component::config::Document;
use cluster_component::text::read_text;
use cluster_transport::{Redirects, WebClient};
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use url::Url;

/// The largest configuration, in bytes. A real one has a few thousand.
const BYTES_MAX: usize = 1 << 20;

/// How long fetching can take: an IPNS name has to be resolved first.
const ANSWER_MAX: Duration = Duration::from_secs(120);

/// The same if there is an earlier configuration. Service managers wait 90 seconds for a start.
const NEWER_ANSWER_MAX: Duration = Duration::from_secs(45);

/// Why no configuration could be fetched from a URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The server cannot be reached.
    #[error("could not fetch configuration from source: {url} ({reason})")]
    Unreachable {
        /// The URL, without user and password.
        url: String,
        /// Why it cannot be reached.
        reason: String,
    },
    /// The server answered with an error.
    #[error("unsuccessful request ({code}): {body}")]
    Refused {
        /// The HTTP status.
        code: u16,
        /// The body of the answer.
        body: String,
    },
    /// The answer is not a valid configuration.
    #[error("{0}")]
    Unparsable(String),
}

/// The last configuration that was fetched, as it is kept in the folder.
#[derive(Serialize, Deserialize)]
struct Last {
    /// The URL that it is from.
    url: String,
    /// The text of the configuration.
    configuration: String,
}

/// Fetches the configuration at this URL. If that fails, this returns the last one that was [kept](keep) from this URL,
/// and logs that.
///
/// # Errors
/// When there is none either.
pub(crate) fn fetch_or_last(url: &str, folder: &Folder) -> Result<Document, SourceError> {
    let path = folder.fetched_json();
    let last = std::fs::read_to_string(&path).ok().and_then(|text| serde_json::from_str(&text).ok());
    let last = last.filter(|last: &Last| last.url == url).and_then(|last| Document::parse(&last.configuration).ok());
    let answer_max = if last.is_some() { NEWER_ANSWER_MAX } else { ANSWER_MAX };
    fetch(url, answer_max).or_else(|error| {
        let last = last.ok_or_else(|| error.clone())?;
        tracing::warn!("{error}: using the last configuration that was fetched, from {}", path.display());
        Ok(last)
    })
}

/// Keeps the configuration from this URL in the folder, for a start without the URL.
pub(crate) fn keep(url: &str, configuration: &Document, folder: &Folder) {
    let last = Last { url: url.to_owned(), configuration: configuration.to_text() };
    let (path, text) = (folder.fetched_json(), serde_json::to_string_pretty(&last).unwrap_or_default());
    if std::fs::read_to_string(&path).is_ok_and(|kept| kept == text) {
        return;
    }
    if let Err(error) = folder.write_private(&path, &text) {
        tracing::warn!(%error, "cannot cache the configuration: the next start needs its URL to be reachable");
    }
}

/// Fetches the configuration at this URL. A URL without a scheme counts as HTTP. This blocks, but can be called from
/// anywhere, also from async code, because it uses its own thread.
///
/// # Errors
/// When it cannot be fetched or read, or only contains another URL.
fn fetch(url: &str, answer_max: Duration) -> Result<Document, SourceError> {
    let target = with_scheme(url);
    let shown = without_user(url);
    tracing::info!("loading configuration from {shown}");
    let fetched = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let unreachable = |reason: String| SourceError::Unreachable { url: shown.clone(), reason };
        let runtime = runtime.map_err(|e| unreachable(e.to_string()))?;
        runtime.block_on(async {
            match tokio::time::timeout(answer_max, get(&target)).await {
                Ok(answer) => answer.map_err(unreachable),
                Err(_) => Err(unreachable("timed out".into())),
            }
        })
    });
    let gone = |_| SourceError::Unparsable("the thread that fetches configurations ended".into());
    let (status, body) = fetched.join().map_err(gone)??;
    let text = read_text(&body[..]).map_err(|e| SourceError::Unparsable(e.to_string()))?;
    if status.as_u16() >= 300 {
        return Err(SourceError::Refused { code: status.as_u16(), body: text });
    }
    let document = Document::parse(&text).map_err(|e| SourceError::Unparsable(e.message))?;
    if document.source().is_some() {
        return Err(SourceError::Unparsable("a sourced configuration cannot point to another source".into()));
    }
    Ok(document)
}

/// Removes user and password from a URL, so that it can be logged.
pub(crate) fn without_user(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").map_or(("", url), |(scheme, rest)| (&url[..scheme.len() + 3], rest));
    let host = rest.find('/').map_or(rest, |end| &rest[..end]).rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}{}", &rest[host..])
}

fn with_scheme(url: &str) -> String {
    if url.contains("://") { url.to_owned() } else { format!("http://{url}") }
}

async fn get(url: &str) -> Result<(StatusCode, Bytes), String> {
    let client = WebClient::<Empty<Bytes>>::new(HttpConnector::new(), cluster_transport::web_tls);
    let mut url: Url = url.parse().map_err(|e| format!("invalid URL: {e}"))?;
    // Some servers refuse requests without a user agent.
    let agent = HeaderValue::try_from(format!("ipfs-cluster/{}", crate::VERSION)).map_err(|e| e.to_string())?;
    let headers = HeaderMap::from_iter([(USER_AGENT, agent)]);
    let response = client.get(&mut url, &headers, Redirects::Anywhere).await.map_err(|e| e.to_string())?;
    let status = response.status();
    let body = Limited::new(response.into_body(), BYTES_MAX).collect().await;
    Ok((status, body.map_err(|e| format!("the response is truncated or too large: {e}"))?.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::sync::mpsc;

    fn fetch(url: &str) -> Result<Document, SourceError> {
        super::fetch(url, ANSWER_MAX)
    }

    /// Starts a server that gives one of these answers to each request, and then stops. Returns its address.
    fn server(answers: Vec<String>) -> String {
        hearing_server(answers).0
    }

    /// As [`server`], and returns also the requests that it receives.
    fn hearing_server(answers: Vec<String>) -> (String, mpsc::Receiver<String>) {
        let (heard, requests) = mpsc::channel();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        std::thread::spawn(move || {
            for answer in answers {
                let (mut stream, _) = listener.accept().expect("a connection");
                let mut request = [0; 4_096];
                let read = stream.read(&mut request).expect("a request");
                let _nobody_asks = heard.send(String::from_utf8_lossy(&request[..read]).into_owned());
                stream.write_all(answer.as_bytes()).expect("answered");
            }
        });
        (address.to_string(), requests)
    }

    fn answer(status: &str, more: &str, body: &str) -> String {
        let length = body.len();
        format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n{more}\r\n{body}")
    }

    #[test]
    fn a_source_is_fetched_through_redirects_and_without_a_scheme() {
        let moved = answer("302 Found", "Location: /there\r\n", "");
        let there = answer("200 OK", "", "{\"cluster\": {\"peername\": \"x\"}}");
        let (host, heard) = hearing_server(vec![moved, there]);
        let document = fetch(&format!("{host}/here")).expect("fetched");
        assert!(document.has(cluster_component::config::Section::Cluster, ""));
        assert!(heard.iter().all(|request| request.contains("user-agent: ipfs-cluster/")));
    }

    /// This includes targets that do not begin with a slash.
    #[test]
    fn redirects_may_be_relative() {
        let moved = |to: &str| answer("302 Found", &format!("Location: {to}\r\n"), "");
        let (host, heard) = hearing_server(vec![moved("other.json"), moved("?raw=1"), answer("200 OK", "", "{}")]);

        fetch(&format!("http://{host}/configs/first.json")).expect("fetched");

        let asked: Vec<String> = heard.iter().filter_map(|request| Some(request.split(' ').nth(1)?.into())).collect();
        assert_eq!(asked, ["/configs/first.json", "/configs/other.json", "/configs/other.json?raw=1"]);
    }

    #[test]
    fn the_last_configuration_is_used_while_its_url_does_not_answer() {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        let text = "{\"cluster\": {\"peername\": \"x\"}}";
        let url =
            format!("http://{}/", server(vec![answer("200 OK", "", text), answer("504 Gateway Timeout", "", "")]));

        let fetched = fetch_or_last(&url, &folder).expect("fetched");
        assert_eq!(fetched, Document::parse(text).expect("JSON"));
        keep(&url, &fetched, &folder);
        // First the server answers with an error, and then not at all.
        for _ in 0..2 {
            assert_eq!(fetch_or_last(&url, &folder), Ok(fetched.clone()));
        }
        fetch_or_last(&format!("{url}other"), &folder).expect_err("it is from another URL");
    }

    #[test]
    fn the_system_root_certificates_are_trusted_for_a_source() {
        let test = "source::tests::the_system_root_certificates_are_trusted_for_a_source";
        cluster_testkit::tls::with_trusted_server(test, |address| {
            fetch(&format!("https://{address}/")).expect("fetched");
        });
    }

    #[test]
    fn no_password_is_shown() {
        for (url, shown) in [
            ("https://me:p@ss@host:1/a@b", "https://host:1/a@b"),
            ("me@host", "host"),
            ("http://host/a@b", "http://host/a@b"),
        ] {
            assert_eq!(without_user(url), shown);
        }
    }

    /// The password belongs in the `Authorization` header, not in the host name.
    #[test]
    fn url_credentials_are_sent_only_to_their_host() {
        let (other, heard_elsewhere) = hearing_server(vec![answer("200 OK", "", "{}")]);
        let within = answer("302 Found", "Location: /there\r\n", "");
        let away = answer("302 Found", &format!("Location: http://{other}/\r\n"), "");
        let (host, heard) = hearing_server(vec![within, away]);

        fetch(&format!("http://me:p%40ss@{host}/here")).expect("fetched");

        let heard: Vec<String> = heard.iter().collect();
        assert_eq!(heard.len(), 2);
        for request in heard {
            assert!(request.contains(&format!("host: {host}\r\n")), "{request}");
            assert!(request.contains("authorization: Basic bWU6cEBzcw==\r\n"), "{request}");
        }
        let elsewhere = heard_elsewhere.recv().expect("a request");
        assert!(!elsewhere.contains("authorization"), "{elsewhere}");
    }

    #[test]
    fn fetch_failures_have_distinct_errors() {
        let host = server(vec![answer("404 Not Found", "", "nothing here\n")]);
        let error = fetch(&format!("http://{host}/nope")).expect_err("404");
        assert_eq!(error.to_string(), "unsuccessful request (404): nothing here\n");

        let host = server(vec![answer("200 OK", "", "{\"source\": \"http://other\"}")]);
        let error = fetch(&format!("http://{host}/")).expect_err("a source of a source");
        assert_eq!(error.to_string(), "a sourced configuration cannot point to another source");

        let free = TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("bound");
        let error = fetch(&format!("http://{free}/x")).expect_err("nobody listens");
        assert!(matches!(error, SourceError::Unreachable { .. }), "{error}");
        assert!(error.to_string().starts_with(&format!("could not fetch configuration from source: http://{free}/x")));
    }
}
