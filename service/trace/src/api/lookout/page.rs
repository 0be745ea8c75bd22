//! The latest values of all clients, for a Prometheus that scrapes the port.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use diwan_core_metrics::Text;

use super::report::{Measurement, sanitize_name};

/// Maximum number of series. New series beyond it are dropped.
const SERIES_MAX: usize = 50_000;
/// Maximum number of series per metric name, so that one high-cardinality metric cannot displace
/// the others.
const SERIES_PER_NAME_MAX: usize = 5_000;
/// Maximum size of a series' name and labels. Every series has its own copy of the labels.
pub(super) const SERIES_BYTES_MAX: usize = 4 << 10;
/// Time without updates after which a series is removed.
const SERIES_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct MetricFamilies {
    by_name: BTreeMap<String, MetricFamily>,
    series: usize,
    dropped_samples: u64,
    last_sweep: Option<Instant>,
}

#[derive(Debug)]
struct MetricFamily {
    is_counter: bool,
    series: BTreeMap<Vec<(String, String)>, LatestSample>,
}

#[derive(Debug)]
struct LatestSample {
    value: f64,
    updated_at: Instant,
}

impl MetricFamilies {
    /// Applies the measurements of one object, which share their labels.
    pub(super) fn apply_measurements(
        &mut self,
        labels: &[(String, String)],
        measurements: &[Measurement],
    ) {
        // The text format allows only ASCII in the names of labels.
        let to_ascii =
            |name: &str| sanitize_name(name, |character| character.is_ascii_alphanumeric());
        let mut labels = Vec::from_iter(
            labels
                .iter()
                .map(|(name, value)| (to_ascii(name), value.clone())),
        );
        labels.sort();
        labels.dedup_by(|next, first| next.0 == first.0);

        let label_bytes = labels
            .iter()
            .map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len());
        let label_bytes: usize = label_bytes.sum();
        for measurement in measurements {
            if label_bytes + measurement.name.len() > SERIES_BYTES_MAX {
                self.dropped_samples += 1;
            } else {
                self.apply_value(measurement, &labels);
            }
        }
    }

    pub(super) fn render_page(&mut self) -> String {
        self.remove_idle_series();

        let mut text = Text::default();
        for (name, family) in &self.by_name {
            let kind = if family.is_counter {
                "counter"
            } else {
                "gauge"
            };
            let series = family.series.iter().map(|(labels, sample)| {
                let labels = labels
                    .iter()
                    .map(|(key, value)| (key.as_str(), value.clone()));
                (labels.collect(), sample.value)
            });
            text.family(
                (name, kind, "Metric reported by a SOFALookout client"),
                series,
            );
        }

        text.one(
            "diwan_observe_lookout_refused_total",
            "counter",
            "SOFALookout samples dropped because there are too many series or their labels are too long",
            self.dropped_samples,
        );
        text.0
    }

    fn apply_value(&mut self, measurement: &Measurement, labels: &[(String, String)]) {
        let Measurement {
            is_counter, value, ..
        } = *measurement;
        let name = sanitize_name(&measurement.name, |character| {
            character.is_ascii_alphanumeric()
        });

        let existing = self.by_name.get(&name);
        if existing.is_none_or(|family| !family.series.contains_key(labels)) {
            if self.is_full(&name) {
                self.remove_idle_series();
            }
            if self.is_full(&name) {
                self.dropped_samples += 1;
                return;
            }
            self.series += 1;
        }

        let family = self.by_name.entry(name).or_insert_with(|| MetricFamily {
            is_counter,
            series: BTreeMap::new(),
        });
        let sample = family
            .series
            .entry(labels.to_vec())
            .or_insert_with(|| LatestSample {
                value: 0.0,
                updated_at: Instant::now(),
            });

        sample.updated_at = Instant::now();
        sample.value = if family.is_counter {
            sample.value + value
        } else {
            value
        };
    }

    fn is_full(&self, name: &str) -> bool {
        let series_of_name = self
            .by_name
            .get(name)
            .map_or(0, |family| family.series.len());
        self.series >= SERIES_MAX || series_of_name >= SERIES_PER_NAME_MAX
    }

    fn remove_idle_series(&mut self) {
        const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
        if self
            .last_sweep
            .is_some_and(|time| time.elapsed() < SWEEP_INTERVAL)
        {
            return;
        }

        self.last_sweep = Some(Instant::now());
        self.by_name.retain(|_, family| {
            family
                .series
                .retain(|_, sample| sample.updated_at.elapsed() < SERIES_IDLE_TIMEOUT);
            !family.series.is_empty()
        });
        self.series = self
            .by_name
            .values()
            .map(|family| family.series.len())
            .sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gauge(name: String) -> Measurement {
        Measurement {
            name,
            is_counter: false,
            value: 1.0,
        }
    }

    #[test]
    fn number_of_series_is_limited() {
        let mut families = MetricFamilies::default();
        for number in 0..SERIES_MAX + 3 {
            let labels = [("id".to_owned(), number.to_string())];
            families.apply_value(&gauge(format!("a{}", number % 20)), &labels);
        }
        assert_eq!((families.series, families.dropped_samples), (SERIES_MAX, 3));
    }

    #[test]
    fn high_cardinality_metric_does_not_displace_other_metrics() {
        let mut families = MetricFamilies::default();
        for number in 0..SERIES_MAX {
            let labels = [("id".to_owned(), number.to_string())];
            families.apply_value(&gauge("a".to_owned()), &labels);
        }
        families.apply_value(&gauge("b".to_owned()), &[]);
        assert!(families.by_name.contains_key("b"));
        assert_eq!(
            families.dropped_samples as usize,
            SERIES_MAX - SERIES_PER_NAME_MAX
        );
    }
}
