//! Exposition formats: Prometheus text 0.0.4, and OpenMetrics 1.0, which supports exemplars.
//! Source: prometheus/docs:content/docs/instrumenting/exposition_formats.md,
//! prometheus/OpenMetrics:specification/OpenMetrics.md

use std::collections::HashSet;
use std::fmt::{Display, Write as _};

use crate::distribution::DistributionSnapshot;
use crate::meter::{Family, SeriesValue};

/// Metric labels, as (name, value) pairs.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// Exposition format of metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// The Prometheus text format, which all scrapers support.
    #[default]
    Text,
    /// OpenMetrics, which includes exemplars.
    OpenMetrics,
}

impl Format {
    /// Selects the format from a request's `Accept` header.
    pub fn accepted(accept: Option<&str>) -> Self {
        if accept.is_some_and(|accept| accept.contains("application/openmetrics-text")) {
            Self::OpenMetrics
        } else {
            Self::Text
        }
    }

    /// Returns the response's content type.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Text => "text/plain; version=0.0.4",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// Converts a name to a valid Prometheus name.
pub(crate) fn sanitize_name(name: &str) -> String {
    let mut text = String::with_capacity(name.len());
    for char in name.chars() {
        match char {
            '0'..='9' if text.is_empty() => text.extend(['_', char]),
            '0'..='9' | 'a'..='z' | 'A'..='Z' | '_' => text.push(char),
            _ => text.push('_'),
        }
    }

    if text.is_empty() {
        text.push('_');
    }
    text
}

/// Formats labels, without the surrounding braces.
pub(crate) fn format_labels(labels: Labels<'_>) -> String {
    let mut text = String::new();
    for (index, (key, value)) in labels.iter().enumerate() {
        let separator = if index == 0 { "" } else { "," };
        let _ = write!(
            text,
            "{separator}{}=\"{}\"",
            sanitize_name(key),
            escape_label_value(value)
        );
    }
    text
}

fn escape_label_value(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for char in value.chars() {
        match char {
            '\\' | '"' => text.extend(['\\', char]),
            '\n' => text.push_str("\\n"),
            char => text.push(char),
        }
    }
    text
}

/// A writer of metric families in the Prometheus text format.
#[derive(Debug, Default)]
pub struct Text(pub String);

impl Text {
    /// Writes a metric family. Each sample is a list of labels and a value.
    pub fn family<'a>(
        &mut self,
        (name, kind, help): (&str, &str, &str),
        samples: impl IntoIterator<Item = (Vec<(&'a str, String)>, f64)>,
    ) {
        self.head(name, kind, help);
        for (labels, value) in samples {
            let labels: Vec<(&str, &str)> = labels
                .iter()
                .map(|(key, value)| (*key, value.as_str()))
                .collect();
            self.sample(name, &labels, value);
        }
    }

    /// Writes the `HELP` and `TYPE` lines of a family.
    pub fn head(&mut self, name: &str, kind: &str, help: &str) {
        self.write_help(name, help);
        self.kind(name, kind);
    }

    fn write_help(&mut self, name: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}");
    }

    /// Starts a family that has no help text.
    pub fn kind(&mut self, name: &str, kind: &str) {
        let _ = writeln!(self.0, "# TYPE {name} {kind}");
    }

    /// Writes one sample.
    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: f64) {
        self.write_series(name, [self::format_labels(labels).as_str()], value);
        self.0.push('\n');
    }

    /// Writes one sample whose value is an integer, without rounding it.
    pub fn integer_sample(&mut self, name: &str, labels: Labels<'_>, value: u64) {
        self.write_series(name, [self::format_labels(labels).as_str()], value);
        self.0.push('\n');
    }

    /// Writes a sample without its line break. `labels` are already formatted, and may be empty.
    fn write_series<'a>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = &'a str>,
        value: impl Display,
    ) {
        self.0.push_str(name);

        let mut separator = '{';
        for labels in labels.into_iter().filter(|entry| !entry.is_empty()) {
            let _ = write!(self.0, "{separator}{labels}");
            separator = ',';
        }
        if separator == ',' {
            self.0.push('}');
        }

        let _ = write!(self.0, " {value}");
    }

    /// Writes a family with a single unlabelled sample.
    pub fn one(&mut self, name: &str, kind: &str, help: &str, value: u64) {
        self.head(name, kind, help);
        self.integer_sample(name, &[], value);
    }
}

/// Writes the families of a meter to a [`Text`], with common labels and exemplars.
pub(crate) struct MeterWriter {
    format: Format,
    /// Each common label as its `key="` prefix and its full text.
    common: Vec<(String, String)>,
    /// Names of the families written so far.
    written: HashSet<String>,
    text: Text,
}

impl MeterWriter {
    pub(crate) fn new(format: Format, common: Labels<'_>) -> Self {
        Self {
            format,
            common: common
                .iter()
                .map(|entry| {
                    (
                        format!("{}=\"", sanitize_name(entry.0)),
                        format_labels(&[*entry]),
                    )
                })
                .collect(),
            written: HashSet::new(),
            text: Text::default(),
        }
    }

    /// Writes a family's header. Returns false for a duplicate name, which would make scrapers
    /// reject the whole response.
    fn write_header(&mut self, name: &str, suffix: &str, kind: &str, help: &str) -> bool {
        let suffix = match self.format {
            Format::Text => suffix,
            Format::OpenMetrics => "",
        };

        let name = format!("{name}{suffix}");
        if !self.written.insert(name.clone()) {
            self.text.write_help(
                &format!("{name}_left_out"),
                "Omitted because another metric has the same name",
            );
            return false;
        }

        let help = help.replace('\\', "\\\\").replace('\n', "\\n");
        let help = match self.format {
            Format::Text => help,
            Format::OpenMetrics => help.replace('"', "\\\""),
        };
        self.text.head(&name, kind, &help);
        true
    }

    fn write_sample(&mut self, name: &str, labels: &[&str], value: impl Display) {
        // A series' own label overrides a common one. Quotes in values are escaped, so a value
        // cannot match a key prefix.
        let has_label = |key: &str| {
            labels
                .iter()
                .flat_map(|series_label| series_label.split(','))
                .any(|series_label| series_label.starts_with(key))
        };

        let common = self.common.iter().filter(|(key, _)| !has_label(key));
        let all_labels = common
            .map(|(_, label)| label.as_str())
            .chain(labels.iter().copied());
        self.text.write_series(name, all_labels, value);
    }

    pub(crate) fn family(&mut self, name: &str, family: &Family) {
        let total = name.strip_suffix("_total").unwrap_or(name);
        let seconds = format!("{}_seconds", name.strip_suffix("_seconds").unwrap_or(name));

        let is_new = match family.series.values().next() {
            Some(SeriesValue::Counter(_)) => {
                self.write_header(total, "_total", "counter", &family.help)
            }
            Some(SeriesValue::Gauge(_)) => self.write_header(name, "", "gauge", &family.help),
            Some(SeriesValue::Timer(_)) => {
                self.write_header(&seconds, "", "histogram", &family.help)
            }
            Some(SeriesValue::Histogram(_) | SeriesValue::Read(_)) => {
                self.write_header(name, "", "histogram", &family.help)
            }
            None => false,
        };

        for (labels, value) in family.series.iter().filter(|_| is_new) {
            match value {
                SeriesValue::Counter(counter) => {
                    self.write_sample(&format!("{total}_total"), &[labels], counter.get());
                    self.text.0.push('\n');
                }
                SeriesValue::Gauge(gauge) => {
                    self.write_sample(name, &[labels], gauge.get());
                    self.text.0.push('\n');
                }
                SeriesValue::Timer(timer) => {
                    self.write_histogram(&seconds, labels, &timer.0.snapshot(1e9))
                }
                SeriesValue::Histogram(histogram) => {
                    self.write_histogram(name, labels, &histogram.0.snapshot(1.0))
                }
                SeriesValue::Read(snapshot) => self.write_histogram(name, labels, snapshot),
            }
        }
    }

    fn write_histogram(&mut self, name: &str, labels: &str, snapshot: &DistributionSnapshot) {
        let bucket = format!("{name}_bucket");
        for (bound, count, exemplar) in &snapshot.buckets {
            let bound = match bound {
                Some(bound) => bound.to_string(),
                None => "+Inf".to_owned(),
            };
            self.write_sample(&bucket, &[labels, &format!("le=\"{bound}\"")], count);
            if let (Format::OpenMetrics, Some(exemplar)) = (self.format, exemplar) {
                let trace = escape_label_value(&exemplar.trace);
                let value = exemplar.value;
                let timestamp = exemplar.at;
                let _ = write!(
                    self.text.0,
                    " # {{trace_id=\"{trace}\"}} {value} {timestamp:.3}"
                );
            }
            self.text.0.push('\n');
        }

        self.write_sample(&format!("{name}_sum"), &[labels], snapshot.sum);
        self.text.0.push('\n');
        self.write_sample(&format!("{name}_count"), &[labels], snapshot.count);
        self.text.0.push('\n');
    }

    pub(crate) fn write_overflow_count(&mut self, count: u64) {
        let name = "diwan_meter_series_refused";
        let help =
            "Number of series merged into an overflow series because their metric has too many";
        self.write_header(name, "_total", "counter", help);
        self.write_sample(&format!("{name}_total"), &[], count);
        self.text.0.push('\n');
    }

    pub(crate) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.0.push_str("# EOF\n");
        }
        self.text.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_characters_in_names_become_underscores() {
        assert_eq!(sanitize_name("rpc.consumer-1"), "rpc_consumer_1");
        assert_eq!(sanitize_name("9é"), "_9_");
        assert_eq!(sanitize_name(""), "_");
    }

    #[test]
    fn labels_are_escaped() {
        let mut text = Text::default();
        text.sample("a", &[("b", "c\"\\\n")], 1.5);
        assert_eq!(text.0, "a{b=\"c\\\"\\\\\\n\"} 1.5\n");
    }
}
