//! Inspects a configuration: finds all errors at once, lists the values in effect and where they come from, and
//! writes the reference page of all keys.

mod page;

pub use self::page::page;

use crate::choice::{AllocatorChoice, ConnectorChoice};
use crate::config::{Configuration, NO_SECRET, RaftConfig, needs_cluster, peer_id_of, read_file, with_variable_files};
use crate::datastore::{FjallConfig, OTHER_STORES};
use crate::folder::Folder;
use crate::informers::Informers;
use crate::source;
use cluster_api::metrics::MetricsConfig;
use cluster_api::pinsvcapi::PinSvcApiConfig;
use cluster_api::restapi::RestApiConfig;
use cluster_backup::BackupConfig;
use cluster_component::config::{
    ComponentConfig, ConfigError, Document, Effective, Environment, Origin, Section, nearest, section_path, variable,
};
use cluster_crdt::CrdtConfig;
use cluster_embedded::EmbeddedConfig;
use cluster_ipfs::IpfsHttpConfig;
use cluster_otlp::TracingConfig;
use cluster_peer::allocator::balanced::BalancedConfig;
use cluster_peer::allocator::by_metric::{AscendConfig, DescendConfig};
use cluster_peer::cluster::ClusterConfig;
use cluster_peer::monitor::pubsubmon::PubsubmonConfig;
use cluster_peer::pintracker::{MapTrackerConfig, StatelessConfig};
use cluster_peer::state::dsstate::DsStateConfig;
use cluster_peer::state::mapstate::MapStateConfig;
use cluster_proxy::IpfsProxyConfig;
use cluster_types::MetricName;
use cluster_webhooks::WebhooksConfig;
use std::fmt;

/// How many errors of one section are reported at most.
const MISTAKES_MAX: usize = 100;

/// An operation that works on every section, whatever its type.
pub trait Visit {
    /// Called for each section.
    fn section<C: ComponentConfig>(&mut self);
}

/// Passes all existing sections to a visitor, in the order of the file.
pub fn each(visitor: &mut impl Visit) {
    visitor.section::<ClusterConfig>();
    visitor.section::<CrdtConfig>();
    visitor.section::<RaftConfig>();
    visitor.section::<IpfsProxyConfig>();
    visitor.section::<PinSvcApiConfig>();
    visitor.section::<RestApiConfig>();
    visitor.section::<IpfsHttpConfig>();
    visitor.section::<EmbeddedConfig>();
    visitor.section::<DsStateConfig>();
    visitor.section::<MapStateConfig>();
    visitor.section::<StatelessConfig>();
    visitor.section::<MapTrackerConfig>();
    visitor.section::<PubsubmonConfig>();
    visitor.section::<BalancedConfig>();
    visitor.section::<AscendConfig>();
    visitor.section::<DescendConfig>();
    Informers::each_section(visitor);
    visitor.section::<MetricsConfig>();
    visitor.section::<TracingConfig>();
    visitor.section::<FjallConfig>();
    visitor.section::<WebhooksConfig>();
    visitor.section::<BackupConfig>();
}

/// How serious a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grade {
    /// The peer does not start with it.
    Mistake,
    /// The peer starts, but something in the file has no effect or is unsafe.
    Notice,
}

/// Something found in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious it is.
    pub grade: Grade,
    /// The line in the file, if the key is there.
    pub line: Option<usize>,
    /// The key. Empty: the finding is about the whole file.
    pub key: String,
    /// What is wrong, and how to repair it.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grade = match self.grade {
            Grade::Mistake => "error",
            Grade::Notice => "notice",
        };
        match self.line {
            Some(line) => write!(f, "line {line}: {grade}: {}: {}", self.key, self.text),
            None if self.key.is_empty() => write!(f, "{grade}: {}", self.text),
            None => write!(f, "{grade}: {}: {}", self.key, self.text),
        }
    }
}

/// Returns everything that is wrong with the configuration of a folder. If the file only contains a URL, the
/// configuration at that URL is fetched and checked.
///
/// # Errors
/// When the file cannot be read.
pub fn findings(folder: &Folder, environment: &Environment) -> Result<Vec<Finding>, String> {
    let text = read_file(folder)?;
    let document = match Document::parse(&text) {
        Ok(document) => document,
        Err(error) => return Ok(vec![mistake(&text, "", error.message)]),
    };
    let environment = &match with_variable_files(&document, environment) {
        Ok(environment) => environment,
        Err(error) => return Ok(vec![mistake(&text, &error.key, error.message)]),
    };
    Ok(match document.source().map(|url| source::fetch_or_last(url, folder)) {
        None => findings_in(&document, &text, folder, environment),
        // Its line numbers would not be those of the file, so none are shown.
        Some(Ok(fetched)) => findings_in(&fetched, "", folder, environment),
        Some(Err(error)) => vec![mistake(&text, "source", error.to_string())],
    })
}

pub(crate) fn findings_in(document: &Document, text: &str, folder: &Folder, environment: &Environment) -> Vec<Finding> {
    let mut checker = Checker { text, document, environment, found: unknown_names(document, text) };
    each(&mut checker);
    let mut found = checker.found;
    found.extend(OTHER_STORES.iter().filter(|store| document.has(Section::Datastore, store)).map(|store| {
        let message = "the pinset is stored in fjall instead: it is synced from other peers, or loaded by state import";
        notice(text, &format!("{}.{store}", Section::Datastore.name()), message.into())
    }));
    if !found.iter().any(|finding| finding.grade == Grade::Mistake) {
        match needs_cluster(document).and_then(|()| Configuration::read(document, environment)) {
            Err(error) => found.push(mistake(text, &error.key, error.message)),
            Ok(configuration) => {
                if !configuration.cluster.listen_multiaddress.0.iter().any(|address| is_taken(address)) {
                    let message =
                        "none of these addresses is supported: add a TCP address, such as /ip4/0.0.0.0/tcp/9096";
                    found.push(mistake(text, "cluster.listen_multiaddress", message.into()));
                }
                if configuration.cluster.secret.bytes().is_none() {
                    found.push(notice(text, "cluster.secret", NO_SECRET.into()));
                }
                let warnings = configuration.open_ports(folder.has_users());
                found.extend(warnings.into_iter().map(|warning| notice(text, "", warning)));
                if configuration.informers.is_empty() {
                    let message = "a peer needs at least one informer: add the section informer.disk";
                    found.push(mistake(text, "informer", message.into()));
                }
                let unnamed = configuration.cluster.peer_addresses.iter().filter(|text| {
                    let address = cluster_types::address::parse(text);
                    address
                        .is_ok_and(|address| peer_id_of(&address).is_none() && !cluster_transport::is_dnsaddr(&address))
                });
                found.extend(unnamed.map(|address| {
                    let message = format!("{address} has no effect: it must end in /p2p/ and the ID of the peer");
                    notice(text, "cluster.peer_addresses", message)
                }));
                if configuration.raft.is_some() && configuration.cluster.follower_mode {
                    let message = "with raft, this only makes the peer reject changes: it still votes and can lead. \
                                   Followers need the consensus crdt";
                    found.push(notice(text, "cluster.follower_mode", message.into()));
                }
                found.extend(useless_metrics(text, &configuration));
                found.extend(less_safe(text, &configuration));
                let rest = configuration.restapi.map(|api| api.tls(folder.path()));
                let pinning = configuration.pinsvcapi.map(|api| api.tls(folder.path()));
                let proxy = configuration.ipfsproxy.map(|api| api.tls(folder.path()));
                for error in [rest, pinning, proxy].into_iter().flatten().filter_map(Result::err) {
                    found.push(mistake(text, &format!("api.{}", error.key), error.message));
                }
            }
        }
    }
    found.sort_by_key(|finding| finding.line);
    // If the default of a key is invalid too, removing it does not help, and its error is found twice.
    found.dedup();
    found
}

/// Finds the keys in which a file, such as one of the reference, protects content less than a new one.
fn less_safe(text: &str, Configuration { cluster, connector, .. }: &Configuration) -> Vec<Finding> {
    let lacks_grace =
        matches!(connector, ConnectorChoice::Embedded(node) if node.unpin_grace.0 == 0 && node.gc_watermark > 0);
    let lacks_delay = !cluster.disable_repinning && cluster.repinning_delay.0 == 0;
    let keys = [
        (
            cluster.disable_repinning,
            "cluster.disable_repinning",
            "the copies of a lost peer are not replaced (only Go peers must keep that)",
            "false",
        ),
        (lacks_delay, "cluster.repinning_delay", "each reboot of a peer starts copying its pins", "5m"),
        (
            lacks_grace,
            "ipfs_connector.embedded.unpin_grace",
            "automatic garbage collection does not spare the trash",
            "24h",
        ),
    ];
    let found = keys.into_iter().filter(|(is_less_safe, ..)| *is_less_safe && !cluster.follower_mode);
    let advice = |key, value| format!("unless the cluster has a setting: `ipfs-cluster-ctl config set {key} {value}`");
    found.map(|(_, key, effect, value)| notice(text, key, format!("{effect}, {}", advice(key, value)))).collect()
}

/// Whether a peer can listen on this address.
fn is_taken(address: &str) -> bool {
    address.parse().is_ok_and(|address| cluster_transport::is_supported(&address))
}

/// Finds metrics that the allocator uses, but that no informer of this peer publishes, or that are not numeric though
/// the
/// allocator compares numbers. It never chooses a peer that lacks such a metric.
fn useless_metrics(text: &str, configuration: &Configuration) -> Vec<Finding> {
    // The main component publishes `ping` itself.
    let told: Vec<MetricName> = configuration.informers.metrics().into_iter().chain(["ping".to_owned()]).collect();
    let allocator = configuration.allocator.build();
    let key = format!("allocator.{}.allocate_by", allocator.key());
    let compares_numbers = !matches!(configuration.allocator, AllocatorChoice::Balanced(_));
    let useless = allocator.needs().iter().filter_map(|metric| {
        if !told.contains(metric) {
            let why = format!("no informer of this peer publishes \"{metric}\", so no pin is ever allocated to it");
            Some(notice(text, &key, format!("{why}: add the informer, or allocate by another metric")))
        } else if compares_numbers && (metric == "ping" || metric.starts_with("tag:")) {
            let why = format!("\"{metric}\" is not a number, so no pin is ever allocated to a peer");
            Some(notice(text, &key, format!("{why}: allocate by another metric, or use the allocator balanced")))
        } else {
            None
        }
    });
    useless.collect()
}

fn mistake(text: &str, key: &str, message: String) -> Finding {
    Finding { grade: Grade::Mistake, line: line_of(text, key), key: key.to_owned(), text: message }
}

fn notice(text: &str, key: &str, message: String) -> Finding {
    Finding { grade: Grade::Notice, ..mistake(text, key, message) }
}

/// Returns the message about an unknown name.
fn no_such(kind: &str, nearest: Option<&str>) -> String {
    let hint = nearest.map_or_else(|| "remove it".to_owned(), |near| format!("did you mean \"{near}\"?"));
    format!("unknown {kind}, which is ignored: {hint}")
}

/// Returns the line of a dotted key. Each part of the key is searched for after the previous one.
fn line_of(text: &str, key: &str) -> Option<usize> {
    let (mut at, mut found) = (0, false);
    for name in key.split('.').filter(|name| !name.is_empty()) {
        let Some(next) = text[at..].find(&format!("\"{name}\"")) else { break };
        at += next + 1;
        found = true;
    }
    found.then(|| text[..at].lines().count())
}

/// Returns the sections, components and keys in a configuration that do not exist, each with what was probably meant.
/// `text` is the file.
pub(crate) fn unknown_names(document: &Document, text: &str) -> Vec<Finding> {
    let mut names = Names { text, document, known: Vec::new(), found: Vec::new() };
    each(&mut names);
    names.check_sections();
    names.found
}

struct Names<'a> {
    text: &'a str,
    document: &'a Document,
    known: Vec<(Section, &'static str)>,
    found: Vec<Finding>,
}

impl Visit for Names<'_> {
    fn section<C: ComponentConfig>(&mut self) {
        self.known.push((C::SECTION, C::KEY));
        for (key, nearest) in self.document.unknown_keys::<C>() {
            let key = format!("{}.{key}", section_path::<C>());
            self.found.push(notice(self.text, &key, no_such("key", nearest.as_deref())));
        }
    }
}

impl Names<'_> {
    fn check_sections(&mut self) {
        for (section, near) in self.document.unknown_sections() {
            self.found.push(notice(self.text, section, no_such("section", near)));
        }
        for section in Section::ALL.into_iter().filter(|section| *section != Section::Cluster) {
            let known = || self.known.iter().filter(|(of, _)| *of == section).map(|(_, component)| *component);
            let is_known = |component: &str| {
                known().any(|name| name.eq_ignore_ascii_case(component))
                    || (section == Section::Datastore && OTHER_STORES.contains(&component))
            };
            for component in self.document.components(section).into_iter().filter(|component| !is_known(component)) {
                let text = no_such("component", nearest(component, known()));
                self.found.push(notice(self.text, &format!("{}.{component}", section.name()), text));
            }
        }
    }
}

struct Checker<'a> {
    text: &'a str,
    document: &'a Document,
    environment: &'a Environment,
    found: Vec<Finding>,
}

impl Visit for Checker<'_> {
    fn section<C: ComponentConfig>(&mut self) {
        let path = section_path::<C>();
        if C::SECTION != Section::Cluster && !self.document.has(C::SECTION, C::KEY) {
            return;
        }
        // Reading stops at the first error. Its key is then removed, and the section is read again to find the next
        // one.
        let within = |key: &str| key.strip_prefix(&format!("{}.", C::KEY)).unwrap_or(key).to_owned();
        let (mut file, none) = (self.document.clone(), Environment::default());
        for _ in 0..MISTAKES_MAX {
            let Err(ConfigError { key, message }) = file.load::<C>(&none) else { break };
            let key = within(&key);
            self.found.push(mistake(self.text, &format!("{path}.{key}"), message));
            if !file.remove_key(C::SECTION, C::KEY, &key) {
                break;
            }
        }
        if file.load::<C>(&none).is_err() {
            return;
        }
        // Any remaining error is caused by the variables.
        let mut variables = self.environment.clone();
        for _ in 0..MISTAKES_MAX {
            let Err(ConfigError { key, mut message }) = file.load::<C>(&variables) else { break };
            let (key, name) = (within(&key), variable::<C>(&within(&key)));
            let removed = variables.0.remove(&name).is_some();
            if removed && !message.contains(&name) {
                message.push_str(&format!(" (see the variable {name})"));
            }
            self.found.push(mistake("", &format!("{path}.{key}"), message));
            if !removed {
                break;
            }
        }
    }
}

/// A key, its value as JSON, and where the value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The key, with dots between its parts.
    pub key: String,
    /// The value.
    pub value: String,
    /// Where it comes from, as a text for users.
    pub from: String,
}

/// Returns all values in effect: those of the sections in the file, and of the section `cluster`, which always counts.
/// Secrets are hidden unless `secrets` is set.
///
/// # Errors
/// When the file is missing, the configuration cannot be fetched from its URL, or a section is invalid.
pub fn values(folder: &Folder, environment: &Environment, secrets: bool) -> Result<Vec<Row>, String> {
    struct Values<'a>(&'a Document, &'a Environment, Result<Vec<Effective>, ConfigError>);
    impl Visit for Values<'_> {
        fn section<C: ComponentConfig>(&mut self) {
            let there = C::SECTION == Section::Cluster || self.0.has(C::SECTION, C::KEY);
            if let (true, Ok(rows)) = (there, &mut self.2) {
                match self.0.effective::<C>(self.1) {
                    Ok(more) => rows.extend(more),
                    Err(error) => self.2 = Err(error),
                }
            }
        }
    }
    let document = Document::parse(&read_file(folder)?).map_err(|e| e.message)?;
    let environment = &with_variable_files(&document, environment).map_err(|e| e.message)?;
    let (document, file) = match document.source() {
        None => (document, "service.json".to_owned()),
        Some(url) => (
            source::fetch_or_last(url, folder).map_err(|e| e.to_string())?,
            format!("source {}", source::without_user(url)),
        ),
    };
    let mut values = Values(&document, environment, Ok(Vec::new()));
    each(&mut values);
    let rows = values.2.map_err(|e| e.message)?;
    Ok(rows.into_iter().map(|row| shown(&row, &file, secrets)).collect())
}

fn shown(row: &Effective, file: &str, secrets: bool) -> Row {
    let hidden = row.secret && !secrets && !row.value.is_null() && row.value != "";
    let value = if hidden { "\"XXX_hidden_XXX\"".to_owned() } else { row.value.to_string() };
    let from = match &row.origin {
        Origin::Default => "default".to_owned(),
        Origin::File => file.to_owned(),
        Origin::Variable(name) => format!("variable {name}"),
    };
    Row { key: row.key.clone(), value, from }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    fn folder_with(text: &str) -> (tempfile::TempDir, Folder) {
        let temp = tempfile::tempdir().expect("temp folder");
        let folder = Folder::new(temp.path());
        folder.write_private(&folder.service_json(), text).expect("written");
        (temp, folder)
    }

    #[test]
    fn all_errors_are_reported_at_once_with_their_lines() {
        let text = Configuration::new().to_text();
        let text = text
            .replace("\"pin_timeout\": \"2m0s\"", "\"pin_timeout\": \"-2m\"")
            .replace("\"unpin_timeout\": \"3h0m0s\"", "\"unpin_timeout\": 3")
            .replace("\"peername\"", "\"peernam\"");
        let (_temp, folder) = folder_with(&text);

        let found = findings(&folder, &Environment::default()).expect("a file");

        let told: Vec<String> = found.iter().map(ToString::to_string).collect();
        let line = |key: &str| text.lines().position(|line| line.contains(key)).expect("there") + 1;
        assert_eq!(found.len(), 3, "{told:?}");
        assert!(told[0].starts_with(&format!("line {}: notice: cluster.peernam: ", line("peernam"))), "{told:?}");
        assert!(told[0].ends_with("did you mean \"peername\"?"), "{told:?}");
        let keys: Vec<(Option<usize>, &str)> = found[1..].iter().map(|f| (f.line, f.key.as_str())).collect();
        assert_eq!(
            keys,
            [
                (Some(line("\"pin_timeout\"")), "ipfs_connector.ipfshttp.pin_timeout"),
                (Some(line("\"unpin_timeout\"")), "ipfs_connector.ipfshttp.unpin_timeout"),
            ]
        );
    }

    /// The error must not be attributed to the file.
    #[test]
    fn an_invalid_variable_is_reported_once_by_name() {
        let (_temp, folder) = folder_with(&Configuration::new().to_text());
        let variables = [("CLUSTER_DIALPEERTIMEOUT", "5"), ("CLUSTER_CRDT_CLUSTERNAME", "x")];
        let environment = Environment(variables.map(|(name, value)| (name.into(), value.into())).into());

        let found = findings(&folder, &environment).expect("a file");

        let [mistake] = &found[..] else { panic!("{found:?}") };
        assert_eq!((mistake.line, mistake.key.as_str()), (None, "cluster.dial_peer_timeout"));
        assert!(mistake.text.ends_with("(see the variable CLUSTER_DIALPEERTIMEOUT)"), "{mistake}");

        // Also if there is no other variable, or if the error is in a nested key.
        for (name, value) in [("CLUSTER_DIALPEERTIMEOUT", "5"), ("CLUSTER_CONNECTIONMANAGER_HIGHWATER", "x")] {
            let alone = Environment([(name.into(), value.into())].into());
            let found = findings(&folder, &alone).expect("a file");
            let [mistake] = &found[..] else { panic!("{found:?}") };
            assert_eq!(mistake.text.matches(name).count(), 1, "{mistake}");
        }
    }

    #[test]
    fn a_new_configuration_is_valid() {
        let (_temp, folder) = folder_with(&Configuration::new().to_text());
        assert_eq!(findings(&folder, &Environment::default()), Ok(Vec::new()));
    }

    /// No peer can start with such a file.
    #[test]
    fn a_file_without_the_section_cluster_is_invalid() {
        let text = Configuration::new().to_text().replacen("\"cluster\": {", "\"another\": {", 1);
        let (_temp, folder) = folder_with(&text);

        let found = findings(&folder, &Environment::default()).expect("a file");

        let told: Vec<(Grade, &str)> = found.iter().map(|finding| (finding.grade, finding.key.as_str())).collect();
        assert_eq!(told, [(Grade::Mistake, "cluster"), (Grade::Notice, "another")]);
    }

    fn reported(text: &str) -> Vec<String> {
        let (_temp, folder) = folder_with(text);
        findings(&folder, &Environment::default()).expect("a file").iter().map(ToString::to_string).collect()
    }

    /// With `apis` instead of `api`, the peer starts without any API.
    #[test]
    fn misspelled_sections_and_components_are_reported_with_a_suggestion() {
        let text = Configuration::new().to_text();
        let text = text.replace("\"api\"", "\"apis\"").replace("\"stateless\"", "\"statless\"");

        let told = reported(&text);

        assert_eq!(told.len(), 2, "{told:?}");
        assert!(told[0].ends_with("notice: apis: unknown section, which is ignored: did you mean \"api\"?"));
        assert!(told[1].contains("pin_tracker.statless: ") && told[1].ends_with("did you mean \"stateless\"?"));
    }

    #[test]
    fn a_datastore_of_the_reference_is_not_reported_as_unknown() {
        let text = Configuration::new().to_text().replace("\"datastore\": {", "\"datastore\": {\"badger\": {}, ");
        let told = reported(&text);
        assert!(
            told.len() == 1 && told[0].contains("notice: datastore.badger: the pinset is stored in fjall"),
            "{told:?}"
        );
        assert_eq!(unknown_names(&Document::parse(&text).expect("JSON"), &text), []);
    }

    #[test]
    fn allocating_by_an_unpublished_metric_is_reported() {
        let text = Configuration::new().to_text();
        let by_repository = text.replace("\"metric_type\": \"freespace\"", "\"metric_type\": \"reposize\"");
        let told = reported(&by_repository);
        assert_eq!(told.len(), 1, "{told:?}");
        assert!(
            told[0]
                .contains("notice: allocator.balanced.allocate_by: no informer of this peer publishes \"freespace\"")
        );
    }

    /// With these, every pin with a replication factor fails.
    #[test]
    fn a_numeric_allocator_with_a_non_numeric_metric_is_reported() {
        for (allocator, metric) in [("ascendalloc", "tag:group"), ("descendalloc", "ping")] {
            let mut configuration = Configuration::new();
            configuration.allocator = match allocator {
                "ascendalloc" => AllocatorChoice::Ascend(AscendConfig { allocate_by: metric.into() }),
                _ => AllocatorChoice::Descend(DescendConfig { allocate_by: metric.into() }),
            };
            let told = reported(&configuration.to_text());
            let [notice] = &told[..] else { panic!("{told:?}") };
            let expected = format!("notice: allocator.{allocator}.allocate_by: \"{metric}\" is not a number");
            assert!(notice.contains(&expected), "{notice}");
        }
    }

    #[test]
    fn a_follower_with_raft_is_reported() {
        let mut configuration = Configuration { raft: Some(RaftConfig::default()), ..Configuration::new() };
        configuration.cluster.follower_mode = true;
        let told = reported(&configuration.to_text());
        assert!(told.len() == 1 && told[0].contains("notice: cluster.follower_mode: "), "{told:?}");
    }

    /// The values shown must be those at the URL, not the defaults.
    #[test]
    fn a_remote_configuration_is_fetched_and_checked() {
        let fetched = Configuration::new().to_text().replace("\"peername\"", "\"peernam\"");
        let url = serve_twice(fetched);
        let (_temp, folder) = folder_with(&Document::pointing_to(&url).to_text());

        let found = findings(&folder, &Environment::default()).expect("a file");
        let rows = values(&folder, &Environment::default(), false).expect("right");

        let keys: Vec<(Option<usize>, &str)> = found.iter().map(|f| (f.line, f.key.as_str())).collect();
        assert_eq!(keys, [(None, "cluster.peernam")]);
        let secret = rows.iter().find(|row| row.key == "cluster.secret").expect("there");
        assert_eq!(secret.from, format!("source {url}"));

        // The server no longer answers.
        let told = reported(&Document::pointing_to(&url).to_text());
        assert!(told[0].starts_with("line 2: error: source: could not fetch configuration from source"), "{told:?}");
        assert!(values(&folder, &Environment::default(), false).is_err());
    }

    /// Starts a server that answers two requests with this text, and then stops. Returns its URL.
    fn serve_twice(text: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/service.json", listener.local_addr().expect("bound"));
        std::thread::spawn(move || {
            for _ in 0..2 {
                let (mut stream, _) = listener.accept().expect("a connection");
                let _request = stream.read(&mut [0; 4_096]).expect("a request");
                let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", text.len());
                stream.write_all((head + &text).as_bytes()).expect("answered");
            }
        });
        url
    }

    #[test]
    fn values_show_their_origin_and_hide_secrets() {
        let (_temp, folder) = folder_with(&Configuration::new().to_text());
        let variables = [("CLUSTER_PEERNAME".to_owned(), "x".to_owned())];
        let rows = values(&folder, &Environment(variables.into_iter().collect()), false).expect("right");
        let row = |key: &str| rows.iter().find(|row| row.key == key).map(|row| (row.value.as_str(), row.from.as_str()));

        assert_eq!(row("cluster.peername"), Some(("\"x\"", "variable CLUSTER_PEERNAME")));
        assert_eq!(row("cluster.secret"), Some(("\"XXX_hidden_XXX\"", "service.json")));
        assert_eq!(row("consensus.crdt.peerset_metric"), Some(("\"ping\"", "default")));
    }
}
