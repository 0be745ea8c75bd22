//! Metrics that are declared as statics.

use std::ops::Deref;
use std::sync::OnceLock;

use crate::{Counter, Gauge, Histogram, Labels, Meter, Timer};

/// A metric type that [`Named`] can hold.
pub trait Metric: Sized {
    /// Returns the metric with this name and labels from `meter`.
    fn of(meter: &Meter, name: &str, help: &str, labels: Labels<'_>) -> Self;

    /// Like `of`, but with bucket bounds for the types that use them.
    fn bounded(meter: &Meter, name: &str, help: &str, labels: Labels<'_>, _bounds: &[u64]) -> Self {
        Self::of(meter, name, help, labels)
    }
}

impl Metric for Counter {
    fn of(meter: &Meter, name: &str, help: &str, labels: Labels<'_>) -> Self {
        meter.counter(name, help, labels)
    }
}

impl Metric for Gauge {
    fn of(meter: &Meter, name: &str, help: &str, labels: Labels<'_>) -> Self {
        meter.gauge(name, help, labels)
    }
}

impl Metric for Timer {
    fn of(meter: &Meter, name: &str, help: &str, labels: Labels<'_>) -> Self {
        meter.timer(name, help, labels)
    }
}

impl Metric for Histogram {
    fn of(meter: &Meter, name: &str, help: &str, labels: Labels<'_>) -> Self {
        Self::bounded(meter, name, help, labels, &[])
    }

    fn bounded(meter: &Meter, name: &str, help: &str, labels: Labels<'_>, bounds: &[u64]) -> Self {
        meter.histogram(name, help, labels, bounds)
    }
}

/// A metric in the global meter that is registered on first use.
#[derive(Debug)]
pub struct Named<M> {
    name: &'static str,
    help: &'static str,
    labels: Labels<'static>,
    bounds: &'static [u64],
    metric: OnceLock<M>,
}

impl<M> Named<M> {
    /// Declares a metric without labels.
    pub const fn new(name: &'static str, help: &'static str) -> Self {
        Self::labelled(name, help, &[])
    }

    /// Declares a metric with labels.
    pub const fn labelled(name: &'static str, help: &'static str, labels: Labels<'static>) -> Self {
        Self {
            name,
            help,
            labels,
            bounds: &[],
            metric: OnceLock::new(),
        }
    }
}

impl Named<Histogram> {
    /// Declares a histogram with up to 21 upper bounds.
    pub const fn bounded(
        name: &'static str,
        help: &'static str,
        labels: Labels<'static>,
        bounds: &'static [u64],
    ) -> Self {
        Self {
            name,
            help,
            labels,
            bounds,
            metric: OnceLock::new(),
        }
    }
}

impl<M: Metric> Deref for Named<M> {
    type Target = M;

    fn deref(&self) -> &M {
        self.metric.get_or_init(|| {
            M::bounded(
                Meter::global(),
                self.name,
                self.help,
                self.labels,
                self.bounds,
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_histogram_is_registered_with_its_bounds() {
        static ITEMS: Named<Histogram> = Named::bounded("cart.items", "Items", &[], &[1, 10]);
        ITEMS.observe(7);
        let text = Meter::global().text(crate::Format::Text, &[]);
        let counted = text.lines().any(|line| {
            line.starts_with("cart_items_bucket") && line.contains("10") && line.ends_with(" 1")
        });
        assert!(counted, "{text}");
    }
}
