//! Logging: sets a level for each component, by the names of the reference. Supports the output formats and
//! destinations of its logger.

mod line;

use cluster_component::spool::Spool;
use line::{Lines, Shape};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use tracing_subscriber::EnvFilter;

/// The components of the reference, and the targets (modules) here whose lines belong to them. Any other name is used
/// as a target itself, such as `cluster_datastore`.
const TARGETS: &[(&str, &[&str])] = &[
    ("service", &["ipfs_cluster_service", "cluster_node"]),
    ("config", &["cluster_component::config", "cluster_node::config"]),
    ("cluster", &["cluster_peer::cluster", "cluster_net::addresses"]),
    ("crdt", &["cluster_crdt"]),
    ("raft", &["cluster_raft"]),
    ("raftlib", &["openraft"]),
    ("datastore", &["cluster_datastore"]),
    ("ipfshttp", &["cluster_ipfs"]),
    ("embedded", &["cluster_embedded"]),
    ("libp2p", &["cluster_net", "cluster_transport", "libp2p"]),
    ("pintracker", &["cluster_peer::pintracker"]),
    ("optracker", &["cluster_peer::pintracker"]),
    ("monitor", &["cluster_peer::monitor"]),
    ("pubsubmon", &["cluster_peer::monitor"]),
    ("allocator", &["cluster_peer::allocator"]),
    ("informer", &["cluster_peer::informer"]),
    ("diskinfo", &["cluster_peer::informer"]),
    ("adder", &["cluster_peer::add"]),
    ("apitypes", &["cluster_types"]),
    ("restapi", &["restapi", "cluster_api", "cluster_http"]),
    ("restapilog", &["restapilog"]),
    ("ipfsproxy", &["ipfsproxy", "cluster_proxy"]),
    ("ipfsproxylog", &["ipfsproxylog"]),
    ("pinsvcapi", &["pinsvcapi", "cluster_api::pinsvcapi"]),
    ("pinsvcapilog", &["pinsvcapilog"]),
    ("gateway", &["cluster_gateway"]),
    ("gatewaylog", &["gatewaylog"]),
];

/// Libraries only log warnings and errors, unless the user sets a level for them. Two of them also warn of what is
/// normal: the DHTs (`libp2p_kad`) when they are empty, as at the start, and `libp2p_gossipsub` when another peer was
/// restarted within a minute.
const LIBRARIES: &[&str] = &[
    "hyper=warn",
    "rustls=warn",
    "fjall=warn",
    "lsm_tree=warn",
    "libp2p=warn",
    "libp2p_kad=error",
    "libp2p_gossipsub=error",
    "yamux=warn",
    "hickory=warn",
    "mdns_sd=warn",
    // It logs an unreachable member five times a second. `cluster_raft` logs what matters about it.
    "openraft=off",
];

const LEVELS: &[&str] = &["trace", "debug", "info", "warn", "error"];

/// Starts logging. `spec` sets the levels, such as `info,restapi:debug`. The destination and the format are set by the
/// environment variables of the reference's logger: `GOLOG_LOG_FMT` (`color`, `nocolor`, `json`), `GOLOG_OUTPUT`
/// (`stderr`, `stdout`, `file`, or several of them joined by `+`), `GOLOG_FILE` and `GOLOG_LOG_LABELS` (`key=value,…`).
///
/// # Errors
/// When the specification contains an invalid level, or a variable has an invalid value.
pub fn start(spec: &str) -> Result<(), String> {
    let filter = directives(spec)?;
    let output = Output::of(|name| std::env::var(name).ok())?;
    let file = output.file.as_deref().map(open).transpose()?;
    let sinks = Sinks { stderr: output.stderr, stdout: output.stdout, file };
    let spool = Spool::new(move |lines| sinks.write(lines));
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .event_format(output.lines)
        .with_writer(move || Spooled(spool.clone()))
        .init();
    Ok(())
}

/// The destinations and the format of the log.
#[derive(Debug)]
struct Output {
    lines: Lines,
    stderr: bool,
    stdout: bool,
    file: Option<String>,
}

impl Output {
    /// Reads the environment variables.
    fn of(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let file = variable("GOLOG_FILE");
        let words = match variable("GOLOG_OUTPUT") {
            Some(words) => words,
            None if file.is_some() => "file".into(),
            None => "stderr".into(),
        };
        let known = |word: &&str| !["stderr", "stdout", "file"].contains(word);
        if let Some(word) = words.split('+').find(known) {
            return Err(format!("GOLOG_OUTPUT: unknown log output {word:?}: use stderr, stdout or file, joined by +"));
        }
        let goes_to = |name| words.split('+').any(|word| word == name);
        let (stderr, stdout, to_file) = (goes_to("stderr"), goes_to("stdout"), goes_to("file"));
        if to_file && file.is_none() {
            return Err("GOLOG_OUTPUT includes file, but GOLOG_FILE is not set".into());
        }
        let format = variable("GOLOG_LOG_FMT").or_else(|| variable("IPFS_LOGGING_FMT"));
        let shape = match format.as_deref() {
            None => Shape::Columns { colour: stderr && !stdout && !to_file && std::io::stderr().is_terminal() },
            Some("color") => Shape::Columns { colour: true },
            Some("nocolor") => Shape::Columns { colour: false },
            Some("json") => Shape::Json,
            Some(other) => {
                return Err(format!("GOLOG_LOG_FMT: unknown log format {other:?}: use color, nocolor or json"));
            }
        };
        let mut labels = serde_json::Map::new();
        for label in variable("GOLOG_LOG_LABELS").iter().flat_map(|labels| labels.split(',')) {
            let Some((key, value)) = label.split_once('=') else {
                return Err(format!("GOLOG_LOG_LABELS: invalid label {label:?}: use key=value,key=value"));
            };
            labels.insert(key.into(), value.into());
        }
        Ok(Self { lines: Lines { shape, labels }, stderr, stdout, file: file.filter(|_| to_file) })
    }
}

fn open(path: &str) -> Result<File, String> {
    let file = File::options().create(true).append(true).open(path);
    file.map_err(|error| format!("GOLOG_FILE: cannot write {path}: {error}"))
}

/// All destinations of the log.
struct Sinks {
    stderr: bool,
    stdout: bool,
    file: Option<File>,
}

impl Sinks {
    /// If one destination fails, the others still get the lines. There is no place to report that.
    fn write(&self, lines: &[u8]) {
        let _unreported = (
            self.stderr.then(|| io::stderr().write_all(lines)),
            self.stdout.then(|| io::stdout().write_all(lines)),
            self.file.as_ref().map(|mut file| file.write_all(lines)),
        );
    }
}

/// The subscriber writes each line with one call (`fmt_layer.rs`, `on_event`).
struct Spooled(Spool);

impl Write for Spooled {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.add(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Translates the specification into the language of the filter.
fn directives(spec: &str) -> Result<String, String> {
    let (mut overall, mut named, mut parts) = ("info", Vec::<&&str>::new(), Vec::new());
    for item in spec.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        match item.split_once(':') {
            None => overall = level(item)?,
            Some(("all", word)) => overall = level(word)?,
            Some((component, word)) => {
                let word = level(word)?;
                let known = TARGETS.iter().find(|(name, _)| *name == component);
                let targets = known.map_or_else(|| vec![component], |(_, targets)| targets.to_vec());
                named.extend(known.iter().flat_map(|(_, targets)| *targets));
                parts.extend(targets.into_iter().map(|target| format!("{target}={word}")));
            }
        }
    }
    let libraries = LIBRARIES.iter().map(|&library| library.to_owned());
    // The filter applies a level to every target whose name begins with that of the component. Targets of other
    // components that begin with the same name must keep the overall level.
    let begins_like = |target: &str| named.iter().any(|part| target != **part && target.starts_with(**part));
    let others = TARGETS.iter().flat_map(|(_, targets)| *targets).filter(|target| begins_like(target));
    let others = others.map(|target| format!("{target}={overall}"));
    let all: Vec<String> = std::iter::once(overall.to_owned()).chain(libraries).chain(others).chain(parts).collect();
    Ok(all.join(","))
}

fn level(word: &str) -> Result<&'static str, String> {
    let lower = word.to_lowercase();
    let known = match lower.as_str() {
        "warning" => "warn",
        "critical" | "fatal" | "panic" | "dpanic" => "error",
        "notice" => "info",
        other => other,
    };
    let found = LEVELS.iter().find(|l| **l == known).copied();
    found.ok_or_else(|| format!("\"{word}\" is not a log level: use one of {}", LEVELS.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn components_of_the_reference_map_to_log_targets() {
        let filter = directives("warning,restapi:debug,crdt:ERROR").expect("read");
        assert!(filter.starts_with("warn,"), "{filter}");
        assert!(filter.ends_with(",restapi=debug,cluster_api=debug,cluster_http=debug,cluster_crdt=error"), "{filter}");
        assert!(directives("all:error").expect("read").starts_with("error,"));
    }

    /// `restapi:error` must not silence `restapilog`, or anything else that the crate of the APIs logs.
    #[test]
    fn a_level_applies_to_only_one_component() {
        let hears = |spec: &str| {
            let filter = EnvFilter::new(directives(spec).expect("read"));
            tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
                [
                    tracing::enabled!(target: "cluster_http::server", tracing::Level::INFO),
                    tracing::enabled!(target: "restapilog", tracing::Level::INFO),
                    tracing::enabled!(target: "cluster_proxy::pins", tracing::Level::INFO),
                    tracing::enabled!(target: "ipfsproxylog", tracing::Level::INFO),
                ]
            })
        };
        assert_eq!(hears("restapi:error"), [false, true, true, true]);
        assert_eq!(hears("restapi:error,ipfsproxy:error"), [false, true, false, true]);
        assert_eq!(hears("restapilog:error,ipfsproxylog:error"), [true, false, true, false]);
        assert_eq!(hears("restapi:info,error"), [true, false, false, false]);
    }

    #[test]
    fn a_named_library_logs_at_the_given_level() {
        let filter = directives("hyper:debug").expect("read");
        assert!(filter.find("hyper=warn") < filter.find("hyper=debug"), "{filter}");
    }

    /// Otherwise each restart of another peer logs a warning about a "penalty".
    #[test]
    fn gossipsub_warns_only_if_it_is_named() {
        let warns = |spec: &str| {
            let filter = EnvFilter::new(directives(spec).expect("read"));
            tracing::subscriber::with_default(
                tracing_subscriber::registry().with(filter),
                || tracing::enabled!(target: "libp2p_gossipsub::behaviour", tracing::Level::WARN),
            )
        };
        assert!(!warns("info"));
        assert!(warns("info,libp2p_gossipsub:warn"));
    }

    fn output(variables: &[(&str, &str)]) -> Result<Output, String> {
        Output::of(|name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn variables_set_the_log_output_and_format() {
        let places = |variables: &[(&str, &str)]| {
            let output = output(variables).expect("valid");
            (output.stderr, output.stdout, output.file)
        };
        assert_eq!(places(&[]), (true, false, None));
        assert_eq!(places(&[("GOLOG_FILE", "x.log")]), (false, false, Some("x.log".into())));
        assert_eq!(
            places(&[("GOLOG_FILE", "x.log"), ("GOLOG_OUTPUT", "stdout+file")]),
            (false, true, Some("x.log".into()))
        );

        let json = output(&[("IPFS_LOGGING_FMT", "json"), ("GOLOG_LOG_LABELS", "app=ipfs,dc=x")]).expect("valid");
        assert_eq!(json.lines.shape, Shape::Json);
        assert_eq!(serde_json::Value::Object(json.lines.labels).to_string(), r#"{"app":"ipfs","dc":"x"}"#);
    }

    #[test]
    fn an_invalid_variable_is_reported_by_name() {
        let wrong = [
            ("GOLOG_LOG_FMT", "xml"),
            ("GOLOG_OUTPUT", "printer"),
            ("GOLOG_OUTPUT", "file"),
            ("GOLOG_LOG_LABELS", "x"),
        ];
        for (name, value) in wrong {
            let text = output(&[(name, value)]).expect_err("refused");
            assert!(text.starts_with(name), "{text}");
        }
    }

    /// If the log and the data share a full disk, a failed log write must not end the thread that writes the pinset.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_line_that_cannot_be_written_ends_no_thread() {
        const INSIDE: &str = "CLUSTER_TEST_LOG_IS_FULL";
        if std::env::var_os(INSIDE).is_some() {
            start("info").expect("started");
            tracing::error!("nobody can read this");
            return;
        }

        // Runs the same test in another process, whose standard error cannot be written.
        let mut program = std::process::Command::new(std::env::current_exe().expect("this program"));
        let name = "logging::tests::a_line_that_cannot_be_written_ends_no_thread";
        program.args(["--exact", name, "--nocapture"]).env(INSIDE, "1");
        program.env_remove("GOLOG_OUTPUT").env_remove("GOLOG_FILE");
        let full = File::options().write(true).open("/dev/full").expect("a device that is full");
        let ended = program.stderr(full).output().expect("it runs");

        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stdout));
    }

    #[test]
    fn an_unknown_level_is_reported_by_name() {
        assert!(directives("loud").expect_err("refused").contains("\"loud\" is not a log level"));
    }
}
