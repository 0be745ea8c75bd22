//! The registry of metrics, keyed by name and labels.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use crate::distribution::{Distribution, Spread};
use crate::metric::TIMER_BOUNDS_NS;
use crate::text::{self, Format, Labels};
use crate::{Counter, Gauge, Histogram, Readings, Timer};

/// Default maximum number of series per metric name. Further label sets share one series.
const SERIES_MAX: usize = 1_000;
/// Maximum number of metric names. Applications have tens, and dynamically generated names must not
/// exhaust memory.
const FAMILIES_MAX: usize = 10_000;
/// Label value of the overflow series.
const OTHER: &str = "other";

/// A registry of metrics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Meter(Arc<Families>);

#[derive(Debug)]
struct Families {
    all: RwLock<BTreeMap<String, Family>>,
    series_max: usize,
    refused: Counter,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Counter(Counter),
    Gauge(Gauge),
    Timer(Timer),
    Histogram(Histogram),
    /// A snapshot of a histogram that is maintained elsewhere.
    Read(Arc<Spread>),
}

/// All series of one metric name.
#[derive(Clone, Debug)]
pub(crate) struct Family {
    pub(crate) help: String,
    /// Series by their formatted labels.
    pub(crate) series: BTreeMap<String, Value>,
    /// Formatted labels of the overflow series.
    other: String,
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
            all: RwLock::default(),
            series_max: series_max.max(1),
            refused: Counter::default(),
        }))
    }

    /// Returns the counter with this name and labels, creating it if necessary. Names are adapted
    /// for Prometheus: `shop.orders` becomes `shop_orders_total`.
    pub fn counter(&self, name: &str, help: &str, labels: Labels<'_>) -> Counter {
        let new = || Value::Counter(Counter::default());
        match self.series(name, help, labels, new) {
            Value::Counter(counter) => counter,
            _ => Counter::default(),
        }
    }

    /// Returns the gauge with this name and labels, creating it if necessary.
    pub fn gauge(&self, name: &str, help: &str, labels: Labels<'_>) -> Gauge {
        match self.series(name, help, labels, || Value::Gauge(Gauge::default())) {
            Value::Gauge(gauge) => gauge,
            _ => Gauge::default(),
        }
    }

    /// Returns the timer with this name and labels, creating it if necessary.
    pub fn timer(&self, name: &str, help: &str, labels: Labels<'_>) -> Timer {
        let new = || Timer(Arc::new(Distribution::new(&TIMER_BOUNDS_NS)));
        match self.series(name, help, labels, || Value::Timer(new())) {
            Value::Timer(timer) => timer,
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
        match self.series(name, help, labels, || Value::Histogram(new())) {
            Value::Histogram(histogram) => histogram,
            _ => new(),
        }
    }

    /// Returns the number of lookups that got no series of their own because a limit was reached.
    pub fn refused(&self) -> u64 {
        self.0.refused.get()
    }

    /// Starts a scrape response to which external values can be added.
    pub fn readings(&self) -> Readings {
        let all = self.0.all.read().unwrap_or_else(PoisonError::into_inner);
        Readings(Self(Arc::new(Families {
            all: RwLock::new(all.clone()),
            series_max: self.0.series_max,
            refused: self.0.refused.clone(),
        })))
    }

    /// Renders all metrics for Prometheus. The `common` labels are added to every series.
    pub fn text(&self, format: Format, common: Labels<'_>) -> String {
        let all = self.0.all.read().unwrap_or_else(PoisonError::into_inner);
        let mut out = text::Writer::new(format, common);
        for (name, family) in &*all {
            out.family(name, family);
        }
        if !all.is_empty() {
            out.refused(self.refused());
        }
        out.finish()
    }

    /// Returns or creates the series for `labels`. If the name has a different metric type, the
    /// returned value is not exported.
    pub(crate) fn series(
        &self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        new: impl FnOnce() -> Value,
    ) -> Value {
        let name = text::name(name);
        let key = text::labels(labels);
        if let Some(known) = self.known(&name, &key) {
            return known;
        }
        let new = new();
        let mut all = self.0.all.write().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= FAMILIES_MAX && !all.contains_key(&name) {
            self.0.refused.add(1);
            return new;
        }
        let family = all.entry(name.clone()).or_insert_with(|| Family {
            help: help.to_owned(),
            series: BTreeMap::new(),
            other: text::labels(
                &labels
                    .iter()
                    .map(|(key, _)| (*key, OTHER))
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
        let is_room = family.series.len() < self.0.series_max;
        let key = if is_room || family.series.contains_key(&key) {
            key
        } else {
            self.0.refused.add(1);
            family.other.clone()
        };
        family.series.entry(key).or_insert(new).clone()
    }

    /// Returns the first timer with this name whose labels start with `labels`.
    pub(crate) fn timer_with(&self, name: &str, labels: Labels<'_>) -> Option<Timer> {
        let (name, begin) = (text::name(name), text::labels(labels));
        let all = self.0.all.read().unwrap_or_else(PoisonError::into_inner);
        let (key, value) = all.get(&name)?.series.range(begin.clone()..).next()?;
        match value {
            Value::Timer(timer) if key.starts_with(&begin) => Some(timer.clone()),
            _ => None,
        }
    }

    fn known(&self, name: &str, key: &str) -> Option<Value> {
        let all = self.0.all.read().unwrap_or_else(PoisonError::into_inner);
        all.get(name)?.series.get(key).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn no_name_and_no_label_is_written_twice() {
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
    fn prometheus_reads_what_was_counted() {
        let meter = Meter::default();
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
            assert!(text.lines().any(|one| one == line), "{line}: {text}");
        }
        let open = meter.text(Format::OpenMetrics, &[]);
        assert!(open.contains("# TYPE shop_orders counter\n"), "{open}");
        assert!(open.contains("shop_orders_total{region=\"no\\\"rth\"} 3\n"));
        let exemplar = "shop_pay_seconds_bucket{le=\"0.005\"} 1 # {trace_id=\"ab12\"} 0.003 ";
        assert!(open.contains(exemplar), "{open}");
        assert!(open.ends_with("# EOF\n"));
    }

    #[test]
    fn labels_that_explode_are_counted_together() {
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
