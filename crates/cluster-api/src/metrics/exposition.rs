//! A page of metrics: those of the registry, and values that are read for this page.

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge, TextEncoder};

#[derive(Debug, Default)]
pub(super) struct Page(pub(super) Vec<MetricFamily>);

impl Page {
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: f64) {
        let gauge = Gauge::new(name, help).expect("names are constants");
        gauge.set(value);
        self.0.extend(gauge.collect());
    }

    /// A gauge with a value for each value of a label. Without values, it is left out.
    pub(super) fn labelled<'a>(
        &mut self,
        label: &str,
        name: &str,
        help: &str,
        values: impl Iterator<Item = (&'a str, u64)>,
    ) {
        self.with_labels([label], name, help, values.map(|(of, value)| ([of.to_owned()], value)));
    }

    /// The same with several labels.
    pub(super) fn with_labels<const N: usize>(
        &mut self,
        labels: [&str; N],
        name: &str,
        help: &str,
        values: impl Iterator<Item = ([String; N], u64)>,
    ) {
        let gauges =
            prometheus::GaugeVec::new(prometheus::Opts::new(name, help), &labels).expect("names are constants");
        values.for_each(|(of, value)| gauges.with_label_values(&of).set(value as f64));
        self.0.extend(gauges.collect().into_iter().filter(|family| !family.get_metric().is_empty()));
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: f64) {
        let counter = Counter::new(name, help).expect("names are constants");
        counter.inc_by(value);
        self.0.extend(counter.collect());
    }

    /// The text format that Prometheus reads (version 0.0.4).
    pub(super) fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.0).expect("a registry returns no empty families")
    }
}
