use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

use diwan_core_metrics::{Format, Meter, Text};
use diwan_core_net::Stats;
use serde_json::{Map, Value as Json};

use crate::cluster::Host;
use crate::mesh::MeshInner;
use crate::metrics::{Downstream, DurationHistogram, ShardedMetrics, Upstream};
use crate::{wasm, zipkin};

/// The metrics of one listener, cluster or host.
struct MetricGroup {
    kind: &'static str,
    /// Key of the group in MOSN's JSON output, such as `listener.egress`.
    json_key: String,
    labels: Vec<(&'static str, String)>,
    counters: BTreeMap<&'static str, u64>,
    /// Name and histogram of the group's duration metric.
    durations: Option<(&'static str, DurationHistogram)>,
}

impl MetricGroup {
    fn new(kind: &'static str, labels: Vec<(&'static str, String)>) -> Self {
        let json_key: Vec<_> = labels
            .iter()
            .map(|(key, value)| format!("{key}.{value}"))
            .collect();
        Self {
            kind,
            json_key: json_key.join("."),
            labels,
            counters: BTreeMap::new(),
            durations: None,
        }
    }

    fn add(&mut self, name: &'static str, value: u64) {
        let sum = self.counters.entry(name).or_default();
        *sum = sum.wrapping_add(value);
    }

    fn merge(&mut self, other: &Self) {
        for (name, value) in &other.counters {
            self.add(name, *value);
        }
        if let Some((name, durations)) = &other.durations {
            let (_, sum) = self
                .durations
                .get_or_insert((name, DurationHistogram::default()));
            sum.merge(durations);
        }
    }

    fn add_connections(&mut self, stats: &Stats, names: [&'static str; 5]) {
        let [total, ended, active, bytes_in, bytes_out] = names;
        let opened = stats.connections_opened.load(Relaxed);
        let closed = stats.connections_closed.load(Relaxed);
        self.add(total, opened);
        self.add(ended, closed);
        self.add(active, opened.saturating_sub(closed));
        self.add(bytes_in, stats.bytes_in.load(Relaxed));
        self.add(bytes_out, stats.bytes_out.load(Relaxed));
    }

    /// Returns the metric names and values. Durations are in nanoseconds.
    fn values(&self) -> Vec<(String, u64)> {
        let counters = self
            .counters
            .iter()
            .map(|(name, value)| ((*name).to_owned(), *value));
        let mut values: Vec<_> = counters.collect();
        if let Some((name, durations)) = &self.durations {
            values.push((format!("{name}_total"), durations.total));
            values.push((format!("{name}_min"), durations.min.unwrap_or(0)));
            values.push((format!("{name}_max"), durations.max));
        }
        values
    }
}

/// Counters for enforced limits, which have no equivalent in MOSN.
const LIMIT_COUNTERS: [&str; 9] = [
    "connections_refused",
    "tls_failed",
    "protocol_unknown",
    "framing_lost",
    "frame_slow",
    "reader_slow",
    "idle_closed",
    "frames_too_large",
    "responses_unknown",
];

/// Collects the current metrics in MOSN's groups: one for each listener, their total, and for each
/// cluster its total, its hosts and its health checks.
fn collect_groups(mesh: &MeshInner) -> Vec<MetricGroup> {
    let mut groups = Vec::new();
    let mut listener_total = MetricGroup::new("downstream", vec![("proxy", "global".into())]);
    let snapshot = mesh.snapshot();

    for listener in snapshot.listeners.values() {
        let mut group = MetricGroup::new("downstream", vec![("listener", listener.name.clone())]);
        for &(counter, name) in Downstream::ALL {
            group.add(name, listener.metrics.sum(counter));
        }
        group.durations = Some(("request_time", listener.metrics.durations()));

        if let Some(stats) = mesh.listener_stats(&listener.name) {
            let names = [
                "connection_total",
                "connection_destroy",
                "connection_active",
                "bytes_read_total",
                "bytes_write_total",
            ];
            group.add_connections(&stats, names);
            for (name, value) in stats.snapshot() {
                if LIMIT_COUNTERS.contains(&name) {
                    group.add(name, value);
                }
            }
        }

        listener_total.merge(&group);
        groups.push(group);
    }
    groups.push(listener_total);

    for cluster in snapshot.all_clusters() {
        let mut cluster_total =
            MetricGroup::new("upstream", vec![("cluster", cluster.name.clone())]);
        add_upstream(&mut cluster_total, &cluster.metrics);
        let mut health = MetricGroup::new("healthcheck", vec![("service", cluster.name.clone())]);
        let mut host_groups = Vec::new();
        for host in &cluster.members().hosts {
            let group = host_group(&cluster.name, host);
            cluster_total.merge(&group);
            host_groups.push(group);
            let [attempts, successes] = host.health_check_counts();
            health.add("attempt", attempts);
            health.add("success", successes);
            health.add("failure", attempts - successes);
            // MOSN misspells this name.
            health.add("healty", u64::from(host.is_healthy()));
        }

        groups.push(cluster_total);
        groups.append(&mut host_groups);
        if cluster.health_check.is_some() {
            groups.push(health);
        }
    }
    groups
}

fn add_upstream(group: &mut MetricGroup, metrics: &ShardedMetrics) {
    for &(counter, name) in Upstream::ALL {
        group.add(name, metrics.sum(counter));
    }
}

fn host_group(cluster: &str, host: &Host) -> MetricGroup {
    let labels = vec![
        ("cluster", cluster.to_owned()),
        ("host", host.address.clone()),
    ];
    let mut group = MetricGroup::new("upstream", labels);
    add_upstream(&mut group, &host.metrics);

    let stats = host.dialer.stats();
    let names = [
        "connection_total",
        "connection_close",
        "connection_active",
        "connection_bytes_read_total",
        "connection_bytes_write",
    ];
    group.add_connections(stats, names);
    group.add("connection_con_fail", stats.connect_failed.load(Relaxed));
    group.durations = Some(("request_duration_time", host.metrics.durations()));
    group
}

pub(super) fn render_json(mesh: &MeshInner, query: &[(&str, &str)]) -> String {
    let wanted = query
        .iter()
        .find(|(key, _)| *key == "key")
        .map(|(_, kind)| *kind);

    let mut kinds = Map::new();
    for group in collect_groups(mesh) {
        if wanted.is_some_and(|wanted| wanted != group.kind) {
            continue;
        }
        let values = group
            .values()
            .into_iter()
            .map(|(name, value)| (name, value.to_string().into()));
        let groups_by_key = kinds
            .entry(group.kind)
            .or_insert_with(|| Json::Object(Map::new()));
        if let Json::Object(groups_by_key) = groups_by_key {
            groups_by_key.insert(group.json_key.clone(), Json::Object(values.collect()));
        }
    }

    serde_json::to_string_pretty(&kinds).unwrap_or_default()
}

pub(super) fn render_global(mesh: &MeshInner) -> String {
    let mut text = String::new();
    for group in collect_groups(mesh)
        .iter()
        .filter(|group| group.json_key == "proxy.global")
    {
        for (name, value) in group.values() {
            let _ = writeln!(text, "{name}:{value}");
        }
    }
    text
}

/// Returns the metrics in the Prometheus text format, which requires all samples of a metric to be
/// adjacent: https://prometheus.io/docs/instrumenting/exposition_formats/
pub(super) fn render_prometheus(mesh: &MeshInner) -> String {
    let snapshot = mesh.snapshot();
    let percentiles = snapshot
        .prometheus
        .as_ref()
        .map(|prometheus| &prometheus.percentiles[..]);

    let mut families: BTreeMap<String, Text> = BTreeMap::new();
    for group in collect_groups(mesh) {
        let labels = group.labels.iter();
        let labels: Vec<_> = labels.map(|(key, value)| (*key, value.as_str())).collect();
        for (name, value) in group.values() {
            let name = format!("{}_{name}", group.kind);
            family_buffer(&mut families, &name).integer_sample(&name, &labels, value);
        }

        if let Some((name, durations)) = &group.durations {
            let name = format!("{}_{name}", group.kind);
            let text = family_buffer(&mut families, &name);
            for percent in percentiles.unwrap_or(&[50.0, 99.0]) {
                let percentile = format!("P{percent}");
                let labels = [&labels[..], &[("percentile", &percentile)]].concat();
                text.integer_sample(&name, &labels, durations.percentile(*percent));
            }
        }
    }

    // Append the metrics that MOSN does not have.
    let page: String = families.into_values().map(|text| text.0).collect();
    let mut extensions = Text::default();
    extensions.one(
        "zipkin_spans_dropped_total",
        "counter",
        "Spans that did not reach the Zipkin collector.",
        zipkin::DROPPED_SPANS.load(Relaxed),
    );
    extensions.one(
        "config_reload_failed_total",
        "counter",
        "Reloads that were rejected.",
        mesh.reloads_failed.load(Relaxed),
    );
    wasm::write_metrics(&mut extensions);
    page + &extensions.0 + &Meter::global().text(Format::Text, &[])
}

/// Returns the output buffer of the metric family `name`, creating it if necessary.
fn family_buffer<'a>(families: &'a mut BTreeMap<String, Text>, name: &str) -> &'a mut Text {
    families.entry(name.to_owned()).or_insert_with(|| {
        let is_counter = ["_total", "_close", "_fail"]
            .iter()
            .any(|end| name.ends_with(end));
        let mut text = Text::default();
        text.kind(name, if is_counter { "counter" } else { "gauge" });
        text
    })
}
