//! The Prometheus text format: <https://prometheus.io/docs/instrumenting/exposition_formats/>.

use std::collections::BTreeMap;
use std::fmt::Write;

use store::Histogram;
use web::monitoring::write_sample;

use crate::base::counters::distribution::Distribution;
use crate::log::Replica;
use crate::node::metrics::names::help;

/// Returns the labels that every RocketMQ 5 metric has.
pub(super) fn node_labels(replica: &Replica) -> [(&'static str, &str); 3] {
    [("cluster", &replica.cluster), ("node_type", "broker"), ("node_id", &replica.name)]
}

/// Returns the value of a boolean label.
pub(super) fn flag(is_set: bool) -> &'static str {
    if is_set { "true" } else { "false" }
}

/// A page of samples, grouped by metric name.
#[derive(Default)]
pub(super) struct Page {
    /// The type and the sample lines of each metric.
    families: BTreeMap<&'static str, (&'static str, String)>,
    /// Whether to omit the metrics that use rocketmq-exporter's names and labels.
    without_exporter: bool,
}

impl Page {
    pub(super) fn new(without_exporter: bool) -> Self {
        Self { without_exporter, ..Self::default() }
    }

    /// Adds a sample of a counter or gauge.
    pub(super) fn put(&mut self, name: &'static str, labels: &[(&str, &str)], value: f64) {
        // Every metric that is not from rocketmq-exporter has RocketMQ 5's `node_id` label.
        if !self.without_exporter || labels.iter().any(|(label, _)| *label == "node_id") {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            self.line((name, kind), "", labels, value);
        }
    }

    /// Adds a histogram, in seconds.
    pub(super) fn put_histogram(
        &mut self,
        name: &'static str,
        labels: &[(&str, &str)],
        histogram: &Histogram,
    ) {
        let micros = Distribution {
            bounds: &Histogram::BOUNDS_MICROS,
            counts: histogram.counts().to_vec(),
            sum: histogram.sum().as_micros() as u64,
        };
        self.put_distribution(name, labels, &micros, 1e6);
    }

    /// Adds a histogram. `per_unit` is the recorded value that corresponds to one exported unit.
    pub(super) fn put_distribution(
        &mut self,
        name: &'static str,
        labels: &[(&str, &str)],
        values: &Distribution,
        per_unit: f64,
    ) {
        let (family, mut count) = ((name, "histogram"), 0);
        let bounds = values.bounds.iter().map(|bound| (*bound as f64 / per_unit).to_string());
        for (bound, more) in bounds.chain(["+Inf".to_owned()]).zip(&values.counts) {
            count += more;
            self.line(family, "_bucket", &[labels, &[("le", &bound)]].concat(), count as f64);
        }
        self.line(family, "_sum", labels, values.sum as f64 / per_unit);
        self.line(family, "_count", labels, count as f64);
    }

    fn line(
        &mut self,
        (name, kind): (&'static str, &'static str),
        suffix: &str,
        labels: &[(&str, &str)],
        value: f64,
    ) {
        let (_, lines) = self.families.entry(name).or_insert((kind, String::new()));
        lines.extend([name, suffix]);
        write_sample(lines, labels, value);
    }

    /// Renders the page, with a HELP and a TYPE line for each metric.
    pub(super) fn text(self) -> String {
        let mut text = String::new();
        for (name, (kind, lines)) in self.families {
            let help = help(name);
            write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}")
                .expect("writing to a string cannot fail");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut page = Page::default();
        page.put("rocketmq_group_diff", &[("group", "a\"} 1\n\\b"), ("topic", "t")], 3.0);
        page.put("rocketmq_half_messages", &[], 0.5);
        page.put("rocketmq_group_diff", &[("group", "c")], 1e3);
        assert_eq!(
            page.text(),
            "# HELP rocketmq_group_diff Number of messages that a group has not yet consumed.\n\
             # TYPE rocketmq_group_diff gauge\n\
             rocketmq_group_diff{group=\"a\\\"} 1\\n\\\\b\",topic=\"t\"} 3\n\
             rocketmq_group_diff{group=\"c\"} 1000\n\
             # HELP rocketmq_half_messages Number of pending transactions.\n\
             # TYPE rocketmq_half_messages gauge\n\
             rocketmq_half_messages 0.5\n"
        );
    }
}
