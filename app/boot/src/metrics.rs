//! Built-in application metrics for the actuator endpoints.

use std::sync::Weak;
use std::time::Instant;

use diwan_app_rpc::Server;
use diwan_core_metrics::{Format, Meter};

/// A metric value with its Spring-style name. `is_total` marks a monotonic counter.
pub(crate) struct Metric {
    pub(crate) name: String,
    pub(crate) is_total: bool,
    pub(crate) value: f64,
}

pub(crate) fn collect_metrics(started: Instant, server: &Weak<Server>) -> Vec<Metric> {
    let value = |name: &str, value: f64| Metric {
        name: name.to_owned(),
        is_total: false,
        value,
    };

    let mut metrics = vec![value("process.uptime", started.elapsed().as_secs_f64())];
    let Some(server) = server.upgrade() else {
        return metrics;
    };

    metrics.push(value("rpc.server.connections", server.connections() as f64));
    metrics.push(value("rpc.server.in_flight", server.in_flight() as f64));
    metrics.extend(
        server
            .stats()
            .snapshot()
            .into_iter()
            .map(|(name, count)| Metric {
                name: format!("rpc.server.{name}"),
                is_total: true,
                value: count as f64,
            }),
    );

    metrics
}

/// Renders `metrics` and all metrics of the global meter in a Prometheus exposition format.
pub(crate) fn render_prometheus(metrics: &[Metric], app: &str, format: Format) -> String {
    let readings = Meter::global().readings();
    for metric in metrics {
        let suffix = if metric.is_total {
            "_total"
        } else if metric.name == "process.uptime" {
            "_seconds"
        } else {
            ""
        };
        let name = metric.name.clone() + suffix;
        let labels = [("application", app)];
        readings.add(&name, &metric.name, &labels, metric.value);
    }

    readings.text(format, &[("app", app)])
}
