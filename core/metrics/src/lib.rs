//! Application metrics with Prometheus output.
//!
//! Start with [`Meter`], which registers metrics by name and labels. Updates go through handles and
//! need no lookup. [`CallMeter`] counts calls from the record that guards and spans also use.
//!
//! Counters are sharded by thread and summed when read, because contention would dominate the cost
//! of an update. The number of series per name is limited, to bound memory; further label sets
//! share one series and are reported. Values that a state machine already tracks are not counted
//! twice, but are copied into [`Readings`] at scrape time.
//!
//! ```
//! use diwan_core_metrics::{Counter, Named, Timer};
//!
//! static ORDERS: Named<Counter> = Named::labelled("shop.orders", "Orders taken", &[("region", "north")]);
//! static PAYMENT: Named<Timer> = Named::new("shop.pay", "Time of a payment");
//!
//! ORDERS.add(1);
//! PAYMENT.time(|| ());
//! ```

#![warn(missing_docs)]

mod calls;
mod distribution;
mod exemplar;
mod meter;
mod metric;
mod named;
mod readings;
mod text;
mod unwind_safety;

pub use calls::{CallMeter, Side};
pub use exemplar::Exemplar;
pub use meter::Meter;
pub use metric::{Counter, Gauge, Histogram, HistogramState, Timer};
pub use named::{Metric, Named};
pub use readings::Readings;
pub use text::{Format, Labels, Text};
