//! Metrics: `diwan::meter`.

use std::time::Duration;

use diwan::boot::Result;
use diwan::meter::{Counter, Format, Meter, Named, Timer};

use crate::expect;

// `api-check` reads these two from /actuator/prometheus.
static ORDERS: Named<Counter> = Named::labelled("shop.orders", "Orders", &[("region", "north")]);
static PAYMENT: Named<Timer> = Named::new("shop.pay", "Payment time");

pub fn check() -> Result<()> {
    ORDERS.add(3);
    expect("a timed closure", PAYMENT.time(|| 7), 7)?;
    PAYMENT.observe(Duration::from_millis(5));

    let meter = Meter::bounded(10);
    let counter = meter.counter("jobs", "Jobs", &[("kind", "mail")]);
    counter.add(2);
    expect("a counter", counter.get(), 2)?;
    let gauge = meter.gauge("depth", "Queue depth", &[]);
    gauge.set(4.0);
    gauge.add(-1.5);
    expect("a gauge", gauge.get(), 2.5)?;
    meter
        .histogram("size", "Sizes", &[], &[10, 100])
        .observe(50);

    let text = meter.text(Format::accepted(None), &[]);
    for line in [
        r#"jobs_total{kind="mail"} 2"#,
        "depth 2.5",
        r#"size_bucket{le="10"} 0"#,
        r#"size_bucket{le="100"} 1"#,
    ] {
        let found = text.lines().any(|printed| printed == line);
        expect(&format!("{line} in {text}"), found, true)?;
    }
    Ok(())
}
