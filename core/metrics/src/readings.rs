//! Values that are maintained elsewhere, such as in replicated state, and are read at scrape time.

use std::sync::Arc;

use crate::distribution::DistributionSnapshot;
use crate::meter::SeriesValue;
use crate::{Format, Labels, Meter};

/// One scrape response: a meter's metrics plus values added for this scrape. The meter's series
/// limit applies to both. Created by [`Meter::readings`].
#[derive(Debug)]
pub struct Readings(pub(crate) Meter);

impl Readings {
    /// Adds a current value. A name that ends in `_total` is an integer counter, and any other name
    /// is a gauge. Values of the same series are summed.
    pub fn add(&self, name: &str, help: &str, labels: Labels<'_>, value: f64) {
        if name.ends_with("_total") {
            self.0.counter(name, help, labels).add(value as u64)
        } else {
            self.0.gauge(name, help, labels).add(value)
        }
    }

    /// Adds unlabelled values whose names share `prefix`. Each item is (name suffix, help, value).
    pub fn add_all<'a>(
        &self,
        prefix: &str,
        values: impl IntoIterator<Item = (&'a str, &'a str, u64)>,
    ) {
        for (name, help, value) in values {
            self.add(&format!("{prefix}{name}"), help, &[], value as f64);
        }
    }

    /// Adds a histogram. `buckets` holds each upper bound with its cumulative count, in ascending
    /// order.
    pub fn add_histogram(
        &self,
        name: &str,
        help: &str,
        buckets: &[(f64, u64)],
        count: u64,
        sum: f64,
    ) {
        let bounded = buckets
            .iter()
            .map(|&(bound, at_most)| (Some(bound), at_most));
        let buckets = bounded.chain([(None, count)]);

        let snapshot = DistributionSnapshot {
            buckets: buckets.map(|(bound, count)| (bound, count, None)).collect(),
            count,
            sum,
        };
        self.0
            .get_or_create_series(name, help, &[], || SeriesValue::Read(Arc::new(snapshot)));
    }

    /// Renders all metrics for Prometheus. The `common` labels are added to every series.
    pub fn text(&self, format: Format, common: Labels<'_>) -> String {
        self.0.text(format, common)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readings_are_added_to_one_scrape_only() {
        let meter = Meter::default();
        meter.counter("orders", "Orders", &[]).add(2);
        let readings = meter.readings();
        readings.add_all("log_", [("bytes", "Bytes", 7), ("syncs_total", "Syncs", 3)]);
        readings.add_histogram("h", "Help", &[(0.0001, 1), (1.0, 3)], 4, 7.5);

        let text = readings.text(Format::Text, &[]);
        for part in [
            "# TYPE log_bytes gauge\nlog_bytes 7\n",
            "# TYPE log_syncs_total counter\nlog_syncs_total 3\n",
            "orders_total 2\n",
            "# HELP h Help\n# TYPE h histogram\nh_bucket{le=\"0.0001\"} 1\nh_bucket{le=\"1\"} 3\n\
             h_bucket{le=\"+Inf\"} 4\nh_sum 7.5\nh_count 4\n",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }

        let open_metrics = readings.text(Format::OpenMetrics, &[]);
        assert!(
            open_metrics.contains("# TYPE log_syncs counter\n"),
            "{open_metrics}"
        );
        assert!(!meter.text(Format::Text, &[]).contains("log_"));
    }

    #[test]
    fn readings_respect_the_series_limit_of_the_meter() {
        let meter = Meter::bounded(2);
        let readings = meter.readings();
        for topic in ["a", "b", "c", "d"] {
            readings.add("lag", "Lag", &[("topic", topic)], 5.0);
        }
        let text = readings.text(Format::Text, &[]);
        assert!(
            text.contains("lag{topic=\"b\"} 5\nlag{topic=\"other\"} 10\n"),
            "{text}"
        );
        assert_eq!(meter.overflow_count(), 2);
    }
}
