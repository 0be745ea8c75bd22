//! Metrics of an application. [`Meter`] knows them by name and labels; who counts has a handle, and looks nothing up. [`CallMeter`] counts
//! calls by the record that limits and spans have of them, too.
//!
//! ```
//! use diwan_metrics::{Counter, Named, Timer};
//!
//! static ORDERS: Named<Counter> = Named::labelled("shop.orders", "Orders taken", &[("region", "north")]);
//! static PAYMENT: Named<Timer> = Named::new("shop.pay", "Time of a payment");
//!
//! ORDERS.add(1);
//! PAYMENT.time(|| ());
//! ```
//!
//! # Why it is so
//! - Threads count in parts of their own, which are added up when somebody reads: an addition that others wait for costs more than the rest.
//! - A name has a bounded number of series. What comes after is counted together, and told: labels that explode cost memory everywhere.
//! - What a pure or replicated state knows anyway is not counted a second time: it is read into [`Readings`] when somebody asks.

#![warn(missing_docs)]

mod calls;
mod distribution;
mod exemplar;
mod meter;
mod metric;
mod named;
mod readings;
mod text;

pub use calls::{CallMeter, Side};
pub use exemplar::Exemplar;
pub use meter::Meter;
pub use metric::{Counter, Gauge, Histogram, HistogramState, Timer};
pub use named::{Metric, Named};
pub use readings::Readings;
pub use text::{Format, Labels, Text};
