//! Builds the response to a scrape from values that are read at that moment.

use num_traits::AsPrimitive;
use prometheus::TextEncoder;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};

use super::{metrics, traced};

/// The Prometheus type of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A monotonically increasing value.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

/// A scrape response.
#[derive(Debug, Default)]
pub struct Page {
    families: Vec<MetricFamily>,
}

impl Page {
    /// Starts a metric family. The samples that are added next belong to this family.
    pub fn family(&mut self, name: &str, kind: Kind, help: &str) {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(match kind {
            Kind::Counter => MetricType::COUNTER,
            Kind::Gauge => MetricType::GAUGE,
        });
        self.families.push(family);
    }

    /// Adds a sample to the current metric family.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl AsPrimitive<f64>) {
        let Some(family) = self.families.last_mut() else {
            return;
        };

        let mut metric = Metric::default();
        metric.set_label(labels.iter().map(label).collect());
        if family.get_field_type() == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value.as_());
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value.as_());
            metric.set_gauge(gauge);
        }
        family.mut_metric().push(metric);
    }

    /// Adds a metric family that has a single sample without labels.
    pub fn single(&mut self, name: &str, kind: Kind, help: &str, value: impl AsPrimitive<f64>) {
        self.family(name, kind, help);
        self.sample(&[], value);
    }

    /// Adds the process-wide metrics of [`metrics`] and [`traced`].
    pub fn add_process_wide(&mut self) {
        self.families.extend(metrics::collect());
        let traced = traced::collect().into_iter();
        self.families.extend(traced.filter(has_samples));
    }

    /// Returns the page in the Prometheus text format 0.0.4.
    #[expect(
        clippy::expect_used,
        reason = "the encoder refuses only empty names and families"
    )]
    pub fn into_text(self) -> String {
        let (filled, empty): (Vec<_>, Vec<_>) = self.families.into_iter().partition(has_samples);
        let text = TextEncoder::new().encode_to_string(&filled);
        let mut text = text.expect("each family has a name and a sample");

        // A metric whose value is not known yet is still named, so that operators can find it.
        for family in empty {
            let name = family.name();
            let kind = format!("{:?}", family.get_field_type()).to_lowercase();
            text += &format!("# HELP {name} {}\n# TYPE {name} {kind}\n", family.help());
        }
        text
    }
}

fn has_samples(family: &MetricFamily) -> bool {
    !family.get_metric().is_empty()
}

fn label((name, value): &(&str, &str)) -> LabelPair {
    let mut label = LabelPair::default();
    label.set_name((*name).to_owned());
    label.set_value((*value).to_owned());
    label
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::traced::Exchange;

    #[test]
    fn families_have_expected_labels_and_no_total_suffix() {
        traced::request_started("BREW");
        traced::request_served(None, Exchange::default());
        traced::daemon_request(200, Exchange::default());
        traced::call_served("Cluster.ID", Exchange::default());
        let mut page = Page::default();
        page.family("without_samples", Kind::Gauge, "Nothing");
        page.add_process_wide();
        let text = page.into_text();

        assert!(!text.contains("_total "), "{text}");
        for expected in [
            "\n# TYPE without_samples gauge\n",
            "\nipfscluster_pins_pin_add 0\n",
            "_by_method{http_method=\"other\"} 1\n",
            "_by_status_code{http_status=\"other\"} 1\n",
            "_completed_rpcs{gorpc_server_method=\"Cluster.ID\"} 1\n",
            "_completed_count{http_client_method=\"POST\",http_client_status=\"200\"} 1\n",
            "_http_server_latency_bucket{le=\"100000\"} 1\n",
        ] {
            assert!(text.contains(expected), "{expected} is not in {text}");
        }
    }
}
