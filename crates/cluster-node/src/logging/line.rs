//! Formats log lines as the logger of the reference does: as columns or JSON objects, with the component names of the
//! reference.

use super::TARGETS;
use cluster_types::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value};
use std::fmt::{self, Write as _};
use std::time::SystemTime;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The format of the lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Time, level, component, place in the code, text and fields, separated by tabs.
    Columns {
        /// Whether the level is coloured.
        colour: bool,
    },
    /// One JSON object per line.
    Json,
}

/// Writes events as lines.
#[derive(Debug, Clone)]
pub(super) struct Lines {
    pub(super) shape: Shape,
    /// Fields that every line contains.
    pub(super) labels: Map<String, Value>,
}

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let metadata = event.metadata();
        let mut said = Said::new(self.shape, &self.labels);
        event.record(&mut said);
        let line = Line {
            time: SystemTime::now(),
            level: *metadata.level(),
            component: component(metadata.target()),
            caller: (caller(metadata.file().unwrap_or_default()), metadata.line().unwrap_or(0)),
            said,
        };
        line.write(self.shape, &mut out)
    }
}

struct Line<'a> {
    time: SystemTime,
    level: Level,
    component: &'a str,
    caller: (&'a str, u32),
    said: Said<'a>,
}

impl Line<'_> {
    fn write(&self, shape: Shape, out: &mut impl fmt::Write) -> fmt::Result {
        let Self { time, level, component, caller: (file, line), said } = self;
        let (time, fields) = (TimeText(*time), str::from_utf8(&said.fields).unwrap_or_default());
        match shape {
            Shape::Json => {
                let level = level.as_str().to_lowercase();
                let (component, text) = (Value::from(*component), Value::from(said.text.as_str()));
                write!(
                    out,
                    r#"{{"ts":"{time}","level":"{level}","logger":{component},"caller":"{file}:{line}","msg":{text}"#
                )?;
                writeln!(out, "{fields}}}")
            }
            Shape::Columns { colour } => {
                let (before, after) = if colour { colours(*level) } else { Default::default() };
                write!(out, "{time}\t{before}{level}{after}\t{component}\t{file}:{line}\t{}", said.text)?;
                match fields.strip_prefix(',') {
                    Some(fields) => writeln!(out, "\t{{{fields}}}"),
                    None => writeln!(out),
                }
            }
        }
    }
}

/// The keys that every JSON line has. Fields with the same names are left out.
const OWN_KEYS: [&str; 5] = ["ts", "level", "logger", "caller", "msg"];

/// The text and the fields of an event.
struct Said<'a> {
    text: String,
    /// As JSON, each with a comma before it.
    fields: Vec<u8>,
    labels: &'a Map<String, Value>,
    taken: &'static [&'static str],
}

impl<'a> Said<'a> {
    fn new(shape: Shape, labels: &'a Map<String, Value>) -> Self {
        let taken = if shape == Shape::Json { OWN_KEYS.as_slice() } else { &[] };
        let mut said = Self { text: String::new(), fields: Vec::new(), labels, taken };
        labels.iter().for_each(|(label, value)| said.write(label, value));
        said
    }

    fn add(&mut self, field: &Field, value: &impl Serialize) {
        if !self.labels.contains_key(field.name()) {
            self.write(field.name(), value);
        }
    }

    fn write(&mut self, name: &str, value: &impl Serialize) {
        if self.taken.contains(&name) {
            return;
        }
        let start = self.fields.len();
        self.fields.push(b',');
        let written = serde_json::to_writer(&mut self.fields, name).and_then(|()| {
            self.fields.push(b':');
            serde_json::to_writer(&mut self.fields, value)
        });
        if written.is_err() {
            self.fields.truncate(start);
        }
    }
}

impl Visit for Said<'_> {
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, &value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, &value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, &value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, &value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            let _cannot_fail = write!(self.text, "{value:?}"); // Writing to memory.
        } else {
            self.add(field, &format_args!("{value:?}"));
        }
    }
}

/// `2026-11-22T08:53:01.437Z`.
struct TimeText(SystemTime);

impl fmt::Display for TimeText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = self.0.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let seconds = Timestamp::from_unix(i64::try_from(since.as_secs()).unwrap_or(0), 0).to_string();
        write!(f, "{}.{:03}Z", seconds.trim_end_matches('Z'), since.subsec_millis())
    }
}

/// Returns the control sequences that colour a level in a terminal: before it and after it.
fn colours(level: Level) -> (&'static str, &'static str) {
    let before = match level {
        Level::ERROR => "\x1b[31m",
        Level::WARN => "\x1b[33m",
        Level::INFO => "\x1b[34m",
        _ => "\x1b[35m",
    };
    (before, "\x1b[0m")
}

/// Returns the component name of the reference for a target. If several places match, the longest one wins.
fn component(target: &str) -> &str {
    let fits = |place: &str| target.strip_prefix(place).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"));
    let places = TARGETS.iter().flat_map(|(name, places)| places.iter().map(move |place| (*name, *place)));
    // If two are equally long, the first in the table wins.
    places.rev().filter(|(_, place)| fits(place)).max_by_key(|(_, place)| place.len()).map_or(target, |(name, _)| name)
}

/// Returns the file name with its folder.
fn caller(file: &str) -> &str {
    let start = file.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
    &file[start..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn line(shape: Shape) -> String {
        let labels = Map::from_iter([("app".to_owned(), "ipfs".into())]);
        let mut said = Said::new(shape, &labels);
        said.text = "Saving \"it\"".into();
        said.write("pins", &3);
        said.write("msg", &format_args!("{:?}", "other"));
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(1_795_337_581_437);
        let caller = (caller("crates/a/src/config/file.rs"), 48);
        let mut text = String::new();
        Line { time, level: Level::INFO, component: "config", caller, said }.write(shape, &mut text).expect("written");
        text
    }

    #[test]
    fn columns_match_the_reference() {
        let written = line(Shape::Columns { colour: false });
        let (columns, fields) = written.rsplit_once('\t').expect("columns");

        assert_eq!(columns, "2026-11-22T08:53:01.437Z\tINFO\tconfig\tconfig/file.rs:48\tSaving \"it\"");
        let fields: Value = serde_json::from_str(fields).expect("JSON");
        assert_eq!(fields, serde_json::json!({ "app": "ipfs", "msg": "\"other\"", "pins": 3 }));
        assert!(line(Shape::Columns { colour: true }).contains("\t\x1b[34mINFO\x1b[0m\t"));
    }

    #[test]
    fn json_has_the_keys_of_the_reference_and_no_field_overrides_them() {
        let line: Value = serde_json::from_str(&line(Shape::Json)).expect("JSON");

        let expected = serde_json::json!({
            "ts": "2026-11-22T08:53:01.437Z", "level": "info", "logger": "config", "caller": "config/file.rs:48",
            "msg": "Saving \"it\"", "app": "ipfs", "pins": 3
        });
        assert_eq!(line, expected);
    }

    #[test]
    fn lines_use_the_component_names_of_the_reference() {
        let names = ["cluster_peer::cluster::alerts", "cluster_api::pinsvcapi", "restapilog", "cluster_peerless"];

        assert_eq!(names.map(component), ["cluster", "pinsvcapi", "restapilog", "cluster_peerless"]);
        assert_eq!(component("cluster_peer::pintracker::shell"), "pintracker");
    }
}
