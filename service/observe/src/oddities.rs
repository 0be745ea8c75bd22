//! Spans that are kept although something is wrong with them. Times are looked at when spans come, the rest each time that their trace is read.

use diwan_metrics::{Counter, Labels, Named};

/// Clocks of machines differ by less.
pub(crate) const CLOCKS_DIFFER_NS: u64 = 60_000_000_000;
/// No call takes a month.
pub(crate) const LONG_NS: u64 = 30 * 86_400_000_000_000;

const fn counter(why: Labels<'static>) -> Named<Counter> {
    let help = "Spans that are kept although something is wrong with them";
    Named::labelled("diwan_observe_odd_spans", help, why)
}

pub(crate) static FUTURE: Named<Counter> = counter(&[("why", "future")]);
pub(crate) static LONG: Named<Counter> = counter(&[("why", "long")]);
pub(crate) static TWICE: Named<Counter> = counter(&[("why", "twice")]);
pub(crate) static ORPHAN: Named<Counter> = counter(&[("why", "orphan")]);
pub(crate) static CIRCLE: Named<Counter> = counter(&[("why", "circle")]);
