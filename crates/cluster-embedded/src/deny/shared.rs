//! The denylist of the cluster: its rules, and the lists that it subscribes to. The last good download of each is kept in a file.

use super::LIST_BYTES_MAX;
use super::rules::{Rules, Verdict};
use super::saved::Saved;
use crate::node::Node;
use bytes::Bytes;
use cluster_component::config::{Live, Settings};
use cluster_component::errors::ConnectorError;
use cluster_component::file;
use cluster_component::ports::{in_time, sleep};
use cluster_component::tasks::{TaskScope, blocking};
use cluster_transport::{Redirects, WebClient, web_tls};
use cluster_types::denylist::Denylist;
use cluster_types::denylist::rule::{Rule, Subject};
use futures::future::{join_all, select};
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

const DOWNLOADED_EVERY: Duration = Duration::from_secs(60 * 60);
const RETRIED_AFTER: Duration = Duration::from_secs(60);
const DOWNLOADED_WITHIN: Duration = Duration::from_secs(10 * 60);

pub(crate) struct Shared {
    saved: Saved,
    rules: Live<Rules>,
    urls: Live<BTreeSet<String>>,
    folder: PathBuf,
    downloads: RwLock<BTreeMap<String, Download>>,
}

#[derive(Default)]
struct Download {
    rules: Arc<Rules>,
    /// Why the last attempt has failed.
    failure: Option<Failure>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Server(String),
    #[error("the answer is no list: {0}")]
    NoList(String),
    #[error("its new rules count only until a restart, because they cannot be stored: {0}")]
    Disk(#[from] std::io::Error),
}

/// Fails unless each entry is one rule, or the URL of a web server.
pub(super) fn check(entries: &Denylist) -> Result<(), ConnectorError> {
    for rule in &entries.rules {
        if let Some(mistake) = likely_mistake(rule) {
            return Err(ConnectorError::Invalid(format!("invalid rule {rule:?}: {mistake}")));
        }
        let mut reason = "it is empty, or a comment".to_owned();
        if Rules::parse(rule.as_bytes(), &mut |_, why| why.clone_into(&mut reason))
            .map_err(ConnectorError::Invalid)?
            .count
            != 1
        {
            return Err(ConnectorError::Invalid(format!(
                "invalid rule {rule:?}: {reason} (for the URL of a list, use --subscribe)"
            )));
        }
    }
    let is_valid = |url: &str| Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    entries
        .subscriptions
        .iter()
        .find(|url| !is_valid(url))
        .map_or(Ok(()), |url| Err(ConnectorError::Invalid(format!("{url:?} is no HTTP or HTTPS URL"))))
}

fn is_exception(line: &str) -> bool {
    line.starts_with(['!', '+', '-'])
}

fn parse(lines: &[&str]) -> Rules {
    Rules::parse(lines.join("\n").as_bytes(), &mut |_, _| {}).unwrap_or_default()
}

/// A file can have such a rule, but it would not deny what its author means.
fn likely_mistake(rule: &str) -> Option<&'static str> {
    let is_content = |text: &str| cluster_types::IpfsPath::parse_argument(text).is_ok();
    let mut words = rule.split_whitespace().take_while(|word| !word.starts_with('#'));
    let first = words.next()?;
    let has_names = |subject: &Subject| matches!(subject, Subject::Path { names, .. } if !names.is_empty());
    let is_below_root = Rule::parse(first).is_ok_and(|it| it.subjects.iter().any(has_names));
    if words.any(|word| is_content(word) || word.starts_with("//")) {
        Some("give each rule as an argument of its own")
    } else if first.contains(['?', '#']) {
        Some("remove the query or the fragment of the URL; in a name, write %3F or %23")
    } else if is_below_root && (rule != first || is_exception(rule) && rule[1..].contains('+')) {
        // Each reading would count, so an exception would allow a second path.
        Some("it can be read in two ways: in a name, write %20 for a space and %2B for a plus, and add no comment")
    } else {
        let is_cid = |name: &str| name.parse::<cid::Cid>().is_ok();
        let is_rootless = |subject: &Subject| matches!(subject, Subject::Path { root: None, names, .. } if names.split('/').any(is_cid));
        Rule::parse(first)
            .is_ok_and(|rule| rule.subjects.iter().any(is_rootless))
            .then_some("a path with a CID begins with /ipfs/")
    }
}

impl Shared {
    pub(crate) fn new(settings: &Settings, node_folder: &Path) -> Self {
        let saved = Saved::open(settings, node_folder.join("denylist.json"));
        let rules = saved.list.map(|list| {
            // The entries have no order, so exceptions win.
            let mut lines = Vec::from_iter(list.rules.iter().map(String::as_str));
            lines.sort_by_key(|line| is_exception(line));
            parse(&lines)
        });
        let urls = saved.list.map(|list| list.subscriptions.clone());
        Self { saved, rules, urls, folder: node_folder.join("subscriptions"), downloads: RwLock::default() }
    }

    /// An exception wins, so a new rule for what it allows would deny nothing.
    pub(super) fn check_no_exception(&self, entries: &Denylist) -> Result<(), ConnectorError> {
        let list = self.saved.list.get();
        let exceptions = list.rules.iter().chain(&entries.rules).filter(|line| is_exception(line));
        let exceptions = Vec::from_iter(exceptions.map(String::as_str));
        let allowed = Vec::from_iter(exceptions.iter().flat_map(|line| Rule::parse(line)).flat_map(|it| it.subjects));
        let rules = parse(&exceptions);
        let is_void = |rule: &&String| {
            !is_exception(rule) && (rules.allows_subject_of(rule) || parse(&[rule]).has_hash_of_any(&allowed))
        };
        entries.rules.iter().find(is_void).map_or(Ok(()), |rule| {
            Err(ConnectorError::Invalid(format!(
                "an exception would win over {rule:?}: find it with `ipfs-cluster-ctl deny ls`, and remove it"
            )))
        })
    }

    pub(super) fn by_rules(&self, verdict: impl Fn(&Rules) -> Option<Verdict>) -> Option<(String, Verdict)> {
        let rules = Some(self.rules.get()).filter(|rules| rules.count > 0)?;
        verdict(&rules).map(|verdict| ("of the cluster".into(), verdict))
    }

    /// An exception in one of these lists does not count for the others.
    pub(super) fn by_subscriptions(&self, verdict: impl Fn(&Rules) -> Option<Verdict>) -> Option<(String, Verdict)> {
        let denial = |(url, download): (&String, &Download)| {
            verdict(&download.rules).filter(|verdict| !verdict.allows).map(|verdict| (name_of(url), verdict))
        };
        self.downloads.read().iter().find_map(denial)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let downloads = self.downloads.read();
        let warning = |url: &String| match downloads.get(url) {
            Some(Download { rules, failure }) => failure.as_ref().map(|failure| {
                format!(
                    "cannot update the denylist {}: {failure}; {} earlier rules stay in force",
                    name_of(url),
                    rules.count
                )
            }),
            None => Some(format!("the denylist {} is not downloaded yet", name_of(url))),
        };
        let urls = self.urls.get();
        // Several can have one host.
        let numbered = |(number, url)| {
            let which = if urls.len() > 1 { format!(" (URL {number} in `deny ls`)") } else { String::new() };
            Some(warning(url)? + &which)
        };
        (1..).zip(urls.iter()).filter_map(numbered).chain(self.saved.warning()).collect()
    }

    pub(super) fn lacks_subscription(&self) -> bool {
        let downloads = self.downloads.read();
        let has_arrived = |download: &Download| download.failure.is_none() || download.rules.count > 0;
        !self.urls.get().iter().all(|url| downloads.get(url).is_some_and(has_arrived))
    }

    fn path_of(&self, url: &str) -> PathBuf {
        self.folder.join(data_encoding::HEXLOWER.encode(&Sha256::digest(url)))
    }

    /// Loads the files of new subscriptions, and removes those that have ended.
    fn load(&self, urls: &BTreeSet<String>) {
        let ended = Vec::from_iter(self.downloads.write().extract_if(.., |url, _| !urls.contains(url)));
        ended.iter().for_each(|(url, _)| drop(std::fs::remove_file(self.path_of(url))));
        for url in urls.iter().filter(|url| !self.downloads.read().contains_key(*url)) {
            if let Some(rules) =
                std::fs::File::open(self.path_of(url)).ok().and_then(|file| Rules::parse(file, &mut |_, _| {}).ok())
            {
                self.downloads.write().insert(url.clone(), Download { rules: Arc::new(rules), failure: None });
            }
        }
    }

    fn accept(&self, url: &str, text: &[u8]) -> Result<(), Failure> {
        let rules = Rules::parse(text, &mut |_, _| {}).map_err(Failure::NoList)?;
        let loses_all = rules.count == 0 && self.downloads.read().get(url).is_some_and(|last| last.rules.count > 0);
        if rules.skipped > rules.count || text.trim_ascii().is_empty() || loses_all {
            return Err(Failure::NoList("it has no rules, or most of its lines are invalid".into()));
        }
        let _freed_without_the_lock =
            self.downloads.write().insert(url.to_owned(), Download { rules: Arc::new(rules), failure: None });
        let stored =
            std::fs::create_dir_all(&self.folder).and_then(|()| file::replace(&self.path_of(url), text, file::PRIVATE));
        Ok(stored?)
    }
}

impl Node {
    /// The stored lists count when this returns.
    pub(crate) fn start_subscriptions(self: &Arc<Self>, tasks: &TaskScope) {
        let Some(shared) = self.own.denied.shared.clone() else { return };
        let mut urls = shared.urls.get();
        blocking(|| shared.load(&urls));
        let saving = Arc::clone(&shared);
        let clock = Arc::clone(&self.clock);
        tasks.spawn_until_stopped("ipfs saved denylist", async move { saving.saved.keep_saving(&*clock).await });
        let node = Arc::clone(self);
        tasks.spawn_until_stopped("ipfs subscriptions", async move {
            loop {
                let downloading = async {
                    join_all(urls.iter().map(|url| node.keep_downloading(&shared, url))).await;
                    std::future::pending::<()>().await;
                };
                select(pin!(shared.urls.differs_from(&urls)), pin!(downloading)).await;
                urls = shared.urls.get();
                blocking(|| shared.load(&urls));
            }
        });
    }

    async fn keep_downloading(&self, shared: &Shared, url: &str) {
        loop {
            let text = in_time(&*self.clock, DOWNLOADED_WITHIN, download(url))
                .await
                .unwrap_or_else(|| Err(Failure::Server("timed out".into())));
            let failure = text.and_then(|text| blocking(|| shared.accept(url, &text))).err();
            let pause = if failure.is_some() { RETRIED_AFTER } else { DOWNLOADED_EVERY };
            shared.downloads.write().entry(url.to_owned()).or_default().failure = failure;
            sleep(&*self.clock, pause).await;
        }
    }
}

async fn download(url: &str) -> Result<Bytes, Failure> {
    let client = WebClient::<Empty<Bytes>>::new(HttpConnector::new(), web_tls);
    let headers = HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static("ipfs-cluster-embedded"))]);
    let mut url = Url::parse(url).map_err(|error| Failure::Server(error.to_string()))?;
    let response = client
        .get(&mut url, &headers, Redirects::Anywhere)
        .await
        .map_err(|error| Failure::Server(error.to_string()))?;
    if response.status() != StatusCode::OK {
        return Err(Failure::Server(format!("status {}", response.status())));
    }
    let body = Limited::new(response.into_body(), LIST_BYTES_MAX as usize).collect().await;
    body.map(|body| body.to_bytes())
        .map_err(|error| Failure::NoList(format!("it is truncated, or larger than 1 GiB: {error}")))
}

/// Any other part of a URL can be a secret.
fn name_of(url: &str) -> String {
    format!("from {}", Url::parse(url).ok().as_ref().and_then(Url::host_str).unwrap_or_default())
}
