//! One object of a client's report: a metric with its tags, its time and its fields.

use serde_json::{Map, Value};

use super::page::SERIES_BYTES_MAX;

/// Tags that describe how a metric was reported. They are not exported as labels.
const TRANSPORT_TAGS: [&str; 2] = ["_type_", "priority"];

/// One field of a metric, with its name in Prometheus.
pub(super) struct Measurement {
    pub(super) name: String,
    /// Whether the value is the increase during one step.
    pub(super) is_counter: bool,
    pub(super) value: f64,
}

/// Replaces the characters that are not allowed in a name with underscores.
pub(super) fn sanitize_name(name: &str, is_allowed: fn(char) -> bool) -> String {
    let name = name.replace(|character| !is_allowed(character), "_");
    if name.starts_with(|first: char| first.is_ascii_digit()) || name.is_empty() {
        return format!("_{name}");
    }
    name
}

/// Maps a field of a metric, whose step has `step_ms`.
fn map_field(metric: &str, field: &str, value: f64, step_ms: i64) -> Measurement {
    let metric = &metric[..metric.floor_char_boundary(SERIES_BYTES_MAX)];
    let (prefix, statistic) = match field.rsplit_once('.') {
        Some((prefix, statistic)) => (format!("{metric}.{prefix}"), statistic),
        None => (metric.to_owned(), field),
    };

    let (name, increase) = match statistic {
        "value" => (prefix, None),
        "count" => (prefix + ".total", Some(value)),
        "totalTime" => (prefix + ".seconds.total", Some(value)),
        // Despite its name, this is a rate per second. The amounts are whole numbers.
        "totalAmount" => (
            prefix + ".amount.total",
            Some((value * step_ms as f64 / 1e3).round()),
        ),
        "elapPerExec" => (prefix + ".seconds.mean", None),
        other => (format!("{prefix}.{other}"), None),
    };

    Measurement {
        name: sanitize_name(&name, char::is_alphanumeric),
        is_counter: increase.is_some(),
        value: increase.map_or(value, |increase| increase.max(0.0)),
    }
}

pub(super) struct ReportedMetric(pub(super) Map<String, Value>);

impl ReportedMetric {
    fn tag(&self, name: &str) -> &str {
        let tags = self.0.get("tags");
        tags.and_then(|tags| tags[name].as_str())
            .unwrap_or_default()
    }

    /// Returns the application and the priority, which together determine the length of a step.
    pub(super) fn schedule(&self) -> [&str; 2] {
        ["app", "priority"].map(|name| self.tag(name))
    }

    pub(super) fn time_ms(&self) -> Option<i64> {
        let time: jiff::Timestamp = self.0.get("time")?.as_str()?.parse().ok()?;
        Some(time.as_millisecond())
    }

    /// Returns the metric, the field and the value of each number.
    fn numeric_fields(&self) -> impl Iterator<Item = (&str, &str, f64)> {
        let metrics = self.0.iter().filter(|(metric, _)| *metric != "tags");
        metrics.flat_map(|(metric, fields)| {
            let fields = fields.as_object().into_iter().flatten();
            fields.filter_map(move |(field, value)| Some((&**metric, &**field, value.as_f64()?)))
        })
    }

    /// Returns whether the time is that of the step's end. A timer reads its time before it
    /// advances to the next step, so it can report two steps with the same time.
    pub(super) fn has_exact_step_time(&self) -> bool {
        matches!(self.tag("_type_"), "c" | "d")
    }

    pub(super) fn has_timer(&self) -> bool {
        self.numeric_fields()
            .any(|(_, field, _)| field.ends_with("totalTime"))
    }

    /// Returns the length of the step if this is a counter that has counted something.
    pub(super) fn evident_step_ms(&self) -> Option<i64> {
        let (metric, field, count) = self
            .numeric_fields()
            .find(|(_, field, value)| field.ends_with("count") && *value != 0.0)?;
        let rate_field = format!("{}rate", field.strip_suffix("count")?);
        let rate = self.0.get(metric)?.get(rate_field)?.as_f64()?;
        Some((count / rate * 1e3).round() as i64)
            .filter(|step_ms| (1..=86_400_000).contains(step_ms))
    }

    pub(super) fn labels(&self) -> Vec<(String, String)> {
        let tags = self.0.get("tags").and_then(Value::as_object);
        let to_label = |(name, value): (&String, &Value)| {
            Some((
                sanitize_name(name, char::is_alphanumeric),
                value.as_str()?.to_owned(),
            ))
        };

        let tags = tags
            .into_iter()
            .flatten()
            .filter(|(name, _)| !TRANSPORT_TAGS.contains(&name.as_str()));
        let mut labels = Vec::from_iter(tags.filter_map(to_label));
        labels.sort();
        labels.dedup_by(|next, first| next.0 == first.0);
        labels
    }

    pub(super) fn measurements(&self, step_ms: i64) -> impl Iterator<Item = Measurement> {
        self.numeric_fields()
            .map(move |(metric, field, value)| map_field(metric, field, value, step_ms))
    }
}
