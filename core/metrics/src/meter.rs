//! The registry of metrics, keyed by name and labels.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;

use crate::distribution::{Distribution, DistributionSnapshot};
use crate::metric::TIMER_BOUNDS_NS;
use crate::text::{self, Format, Labels};
use crate::{Counter, Gauge, Histogram, Readings, Timer};

/// Default maximum number of series per metric name. Further label sets share one series.
const SERIES_MAX: usize = 1_000;
/// Maximum number of metric names. Applications have tens, and dynamically generated names must not
/// exhaust memory.
const FAMILIES_MAX: usize = 10_000;
/// Label value of the overflow series.
const OVERFLOW_LABEL: &str = "other";

/// A registry of metrics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Meter(Arc<Families>);

#[derive(Debug)]
struct Families {
    families: RwLock<BTreeMap<String, Family>>,
    series_max: usize,
    overflowed: Counter,
}

#[derive(Clone, Debug)]
pub(crate) enum SeriesValue {
    Counter(Counter),
    Gauge(Gauge),
    Timer(Timer),
    Histogram(Histogram),
    /// A snapshot of a histogram that is maintained elsewhere.
    Read(Arc<DistributionSnapshot>),
}

/// All series of one metric name.
#[derive(Clone, Debug)]
pub(crate) struct Family {
    pub(crate) help: String,
    /// Series by their formatted labels.
    pub(crate) series: BTreeMap<String, SeriesValue>,
    /// Formatted labels of the overflow series.
    overflow_labels: String,
}

impl Default for Meter {
    fn default() -> Self {
        Self::bounded(SERIES_MAX)
    }
}

impl Meter {
    /// Returns the process-wide meter, which RPC servers and clients report to.
    pub fn global() -> &'static Self {
        static GLOBAL: OnceLock<Meter> = OnceLock::new();
        GLOBAL.get_or_init(Self::default)
    }

    /// Creates a meter with at most `series_max` series per name, plus one overflow series.
    pub fn bounded(series_max: usize) -> Self {
        Self(Arc::new(Families {
            families: RwLock::default(),
            series_max: series_max.max(1),
            overflowed: Counter::default(),
        }))
    }

    /// Returns the counter with this name and labels, creating it if necessary. Names are adapted
    /// for Prometheus: `shop.orders` becomes `shop_orders_total`.
    pub fn counter(&self, name: &str, help: &str, labels: Labels<'_>) -> Counter {
        let new = || SeriesValue::Counter(Counter::default());
        match self.get_or_create_series(name, help, labels, new) {
            SeriesValue::Counter(counter) => counter,
            _ => Counter::default(),
        }
    }

    /// Returns the gauge with this name and labels, creating it if necessary.
    pub fn gauge(&self, name: &str, help: &str, labels: Labels<'_>) -> Gauge {
        match self.get_or_create_series(name, help, labels, || SeriesValue::Gauge(Gauge::default()))
        {
            SeriesValue::Gauge(gauge) => gauge,
            _ => Gauge::default(),
        }
    }

    /// Returns the timer with this name and labels, creating it if necessary.
    pub fn timer(&self, name: &str, help: &str, labels: Labels<'_>) -> Timer {
        let new = || Timer(Arc::new(Distribution::new(&TIMER_BOUNDS_NS)));
        match self.get_or_create_series(name, help, labels, || SeriesValue::Timer(new())) {
            SeriesValue::Timer(timer) => timer,
            _ => new(),
        }
    }

    /// Returns the histogram with this name and labels, creating it with up to 21 upper bounds if
    /// necessary.
    pub fn histogram(
        &self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        bounds: &[u64],
    ) -> Histogram {
        let new = || Histogram(Arc::new(Distribution::new(bounds)));
        match self.get_or_create_series(name, help, labels, || SeriesValue::Histogram(new())) {
            SeriesValue::Histogram(histogram) => histogram,
            _ => new(),
        }
    }

    /// Returns the number of lookups that got no series of their own because a limit was reached.
    pub fn overflow_count(&self) -> u64 {
        self.0.overflowed.get()
    }

    /// The former name of [`Self::overflow_count`].
    #[doc(hidden)]
    pub fn refused(&self) -> u64 {
        self.overflow_count()
    }

    /// Starts a scrape response to which external values can be added.
    pub fn readings(&self) -> Readings {
        let families = self.0.families.read();
        Readings(Self(Arc::new(Families {
            families: RwLock::new(families.clone()),
            series_max: self.0.series_max,
            overflowed: self.0.overflowed.clone(),
        })))
    }

    /// Renders all metrics for Prometheus. The `common` labels are added to every series.
    pub fn text(&self, format: Format, common: Labels<'_>) -> String {
        let families = self.0.families.read();
        let mut out = text::MeterWriter::new(format, common);
        for (name, family) in &*families {
            out.family(name, family);
        }
        if !families.is_empty() {
            out.write_overflow_count(self.overflow_count());
        }
        out.finish()
    }

    /// Returns or creates the series for `labels`. If the name has a different metric type, the
    /// returned value is not exported.
    pub(crate) fn get_or_create_series(
        &self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        new: impl FnOnce() -> SeriesValue,
    ) -> SeriesValue {
        let name = text::sanitize_name(name);
        let key = text::format_labels(labels);

        if let Some(existing) = self.find_series(&name, &key) {
            return existing;
        }

        let new = new();
        let mut families = self.0.families.write();
        // Beyond the limit on names, a new metric still works, but is not exported.
        if families.len() >= FAMILIES_MAX && !families.contains_key(&name) {
            self.0.overflowed.add(1);
            return new;
        }

        let family = families.entry(name.clone()).or_insert_with(|| Family {
            help: help.to_owned(),
            series: BTreeMap::new(),
            overflow_labels: text::format_labels(
                &labels
                    .iter()
                    .map(|(key, _)| (*key, OVERFLOW_LABEL))
                    .collect::<Vec<_>>(),
            ),
        });

        if let Some(first) = family.series.values().next()
            && std::mem::discriminant(first) != std::mem::discriminant(&new)
        {
            tracing::warn!(
                name,
                "a metric with this name already has a different type; the new metric is not exported"
            );
            return new;
        }

        // Beyond the limit on series, all new label values share one overflow series.
        let has_capacity = family.series.len() < self.0.series_max;
        let key = if has_capacity || family.series.contains_key(&key) {
            key
        } else {
            self.0.overflowed.add(1);
            family.overflow_labels.clone()
        };
        family.series.entry(key).or_insert(new).clone()
    }

    /// Returns the first timer with this name whose labels start with `labels`.
    pub(crate) fn find_timer(&self, name: &str, labels: Labels<'_>) -> Option<Timer> {
        let name = text::sanitize_name(name);
        let label_prefix = text::format_labels(labels);
        let families = self.0.families.read();
        let (key, value) = families
            .get(&name)?
            .series
            .range(label_prefix.clone()..)
            .next()?;
        match value {
            SeriesValue::Timer(timer) if key.starts_with(&label_prefix) => Some(timer.clone()),
            _ => None,
        }
    }

    fn find_series(&self, name: &str, key: &str) -> Option<SeriesValue> {
        let families = self.0.families.read();
        families.get(name)?.series.get(key).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn duplicate_names_and_labels_are_written_once() {
        let meter = Meter::default();
        meter.counter("jobs", "", &[("app", "own")]).add(1);
        meter.counter("jobs.total", "", &[]).add(2);
        let text = meter.text(Format::Text, &[("app", "shop"), ("zone", "a")]);
        let samples = text.lines().filter(|line| line.starts_with("jobs"));
        assert_eq!(
            Vec::from_iter(samples),
            ["jobs_total{zone=\"a\",app=\"own\"} 1"]
        );
        assert!(text.contains("# HELP jobs_total_left_out "), "{text}");
    }

    #[test]
    fn all_metric_types_are_rendered_in_both_formats() {
        let meter = Meter::default();
        // The same name and labels refer to the same counter. The quote has to be escaped.
        meter
            .counter("shop.orders", "Orders", &[("region", "no\"rth")])
            .add(2);
        meter
            .counter("shop.orders", "Orders", &[("region", "no\"rth")])
            .add(1);
        meter.gauge("shop.stock", "Stock", &[]).set(4.5);
        let pay = meter.timer("shop.pay", "Payments", &[]);
        pay.observe(Duration::from_millis(3));
        pay.observe(Duration::from_secs(60));
        pay.exemplar(Duration::from_millis(3), "ab12");
        meter
            .histogram("shop.amount", "Amounts", &[], &[10, 5])
            .observe(7);

        let text = meter.text(Format::Text, &[("app", "shop")]);

        for line in [
            "# TYPE shop_orders_total counter",
            "shop_orders_total{app=\"shop\",region=\"no\\\"rth\"} 3",
            "shop_stock{app=\"shop\"} 4.5",
            "# TYPE shop_pay_seconds histogram",
            "shop_pay_seconds_bucket{app=\"shop\",le=\"0.0025\"} 0",
            "shop_pay_seconds_bucket{app=\"shop\",le=\"0.005\"} 1",
            "shop_pay_seconds_bucket{app=\"shop\",le=\"+Inf\"} 2",
            "shop_pay_seconds_sum{app=\"shop\"} 60.003",
            "shop_amount_bucket{app=\"shop\",le=\"5\"} 0",
            "shop_amount_sum{app=\"shop\"} 7",
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line}: {text}");
        }

        // OpenMetrics names a counter's family without `_total`, and adds exemplars and an end
        // marker.
        let open_metrics = meter.text(Format::OpenMetrics, &[]);
        assert!(
            open_metrics.contains("# TYPE shop_orders counter\n"),
            "{open_metrics}"
        );
        assert!(open_metrics.contains("shop_orders_total{region=\"no\\\"rth\"} 3\n"));
        let exemplar = "shop_pay_seconds_bucket{le=\"0.005\"} 1 # {trace_id=\"ab12\"} 0.003 ";
        assert!(open_metrics.contains(exemplar), "{open_metrics}");
        assert!(open_metrics.ends_with("# EOF\n"));
    }

    #[test]
    fn label_sets_beyond_the_limit_share_the_overflow_series() {
        let meter = Meter::bounded(3);
        for customer in 0..10 {
            let customer = customer.to_string();
            meter
                .counter("calls", "Calls", &[("customer", &customer)])
                .add(1);
        }

        let text = meter.text(Format::Text, &[]);
        assert!(text.contains("calls_total{customer=\"2\"} 1\n"), "{text}");
        assert!(
            text.contains("calls_total{customer=\"other\"} 7\n"),
            "{text}"
        );
        assert!(
            text.contains("diwan_meter_series_refused_total 7\n"),
            "{text}"
        );

        // A metric of another type with the same name does not affect the output.
        meter.gauge("calls", "Calls", &[]).set(1.0);
        assert_eq!(meter.text(Format::Text, &[]), text);
    }
}
