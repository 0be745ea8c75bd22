//! Application metrics with Prometheus output.
//!
//! A [`Named`] metric registers itself in the global [`Meter`] when it is first used.
//!
//! ```
//! use diwan::meter::{Counter, Format, Meter, Named};
//!
//! static ORDERS: Named<Counter> = Named::new("shop.orders", "Accepted orders");
//!
//! ORDERS.add(2);
//! assert!(Meter::global().text(Format::Text, &[]).contains("shop_orders_total 2"));
//! ```

pub use diwan_core_metrics::{
    Counter, Exemplar, Format, Gauge, Histogram, HistogramState, Labels, Meter, Metric, Named,
    Readings, Text, Timer,
};

#[doc(hidden)]
pub use diwan_core_metrics::{CallMeter, Side};
