//! The formats in which a target exposes metrics: Prometheus' text format and OpenMetrics.
//!
//! Sources: prometheus/docs:docs/instrumenting/exposition_formats.md;
//! prometheus/OpenMetrics:specification/OpenMetrics.md

use std::borrow::Cow;

use crate::{Batch, Error, METRIC_NAME, Sample, key};

const METRIC_TYPES: [&str; 7] = [
    "counter",
    "gauge",
    "histogram",
    "gaugehistogram",
    "summary",
    "info",
    "stateset",
];

/// The circumstances of a scrape.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scrape<'a> {
    /// The time of samples that have none of their own.
    pub time_ms: i64,
    /// OpenMetrics has times in seconds, and must end with `# EOF`.
    pub is_open_metrics: bool,
    /// The labels of the target. An exposed label of the same name gets the prefix `exported_`.
    pub labels: &'a [(String, String)],
    /// Whether an exposed label replaces that of the target instead.
    pub prefers_exposed_labels: bool,
    /// Whether all samples get `time_ms`.
    pub ignores_timestamps: bool,
}

type Labels<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

fn unescape_text(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }

    let mut unescaped = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character == '\\').then(|| characters.next()) {
            None | Some(None) => unescaped.push(character),
            Some(Some('n')) => unescaped.push('\n'),
            Some(Some(escaped @ ('\\' | '"'))) => unescaped.push(escaped),
            Some(Some(other)) => unescaped.extend(['\\', other]),
        }
    }
    unescaped.into()
}

/// The unread part of a line.
struct LineCursor<'a>(&'a str);

impl<'a> LineCursor<'a> {
    fn consume_char(&mut self, symbol: char) -> bool {
        let rest = self.0.trim_ascii_start().strip_prefix(symbol);
        rest.map(|rest| self.0 = rest).is_some()
    }

    fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a str {
        let text = self.0.trim_ascii_start();
        let end = text.bytes().position(|byte| !is_wanted(byte));
        let prefix;
        (prefix, self.0) = text.split_at(end.unwrap_or(text.len()));
        prefix
    }

    fn read_word(&mut self) -> &'a str {
        self.take_while(|byte| !byte.is_ascii_whitespace() && byte != b'#')
    }

    fn read_quoted(&mut self) -> Option<Cow<'a, str>> {
        let text = self.0.trim_ascii_start().strip_prefix('"')?;
        let mut is_escaped = false;
        let end = text.bytes().position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        })?;
        self.0 = &text[end + 1..];
        Some(unescape_text(&text[..end]))
    }

    fn read_name(&mut self) -> Option<Cow<'a, str>> {
        let name = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte));
        match name.bytes().next() {
            None => self.read_quoted(),
            Some(first) => (!first.is_ascii_digit()).then_some(name.into()),
        }
    }

    /// Reads the labels that follow an opening brace.
    fn read_labels(&mut self, labels: &mut Labels<'a>) -> Result<(), &'static str> {
        while !self.consume_char('}') {
            let name = self.read_name().ok_or("expected a label name")?;
            let label = if self.consume_char('=') {
                (
                    name,
                    self.read_quoted()
                        .ok_or("expected a label value in double quotes")?,
                )
            } else {
                (METRIC_NAME.into(), name)
            };
            // One label above the limit makes the batch reject the series.
            if labels.len() <= key::LABELS_MAX {
                labels.push(label);
            }
            if !self.consume_char(',') && !self.0.trim_ascii_start().starts_with('}') {
                return Err("expected a comma or a closing brace");
            }
        }
        Ok(())
    }

    /// Reads a value and an optional time, whose unit has `unit_ms` milliseconds.
    fn read_sample(&mut self, default_ms: i64, unit_ms: f64) -> Result<Sample, &'static str> {
        let value = self.read_word().parse().map_err(|_| "expected a number")?;
        let time_ms = match self.read_word() {
            "" => default_ms,
            time => {
                (time.parse::<f64>().map_err(|_| "expected a timestamp")? * unit_ms).round() as i64
            }
        };
        Ok(Sample { time_ms, value })
    }
}

/// The `# TYPE`, `# HELP` and `# UNIT` lines of one metric.
#[derive(Default)]
struct MetricFamily<'a> {
    name: Cow<'a, str>,
    kind: Option<&'static str>,
    help: &'a str,
    unit: &'a str,
}

impl<'a> MetricFamily<'a> {
    fn read_comment(&mut self, mut line: LineCursor<'a>, batch: &mut Batch) {
        let (keyword @ ("TYPE" | "HELP" | "UNIT"), Some(name)) =
            (line.read_word(), line.read_name())
        else {
            return;
        };

        if name != self.name {
            std::mem::take(self).write_metadata(batch);
            self.name = name;
        }

        let text = line.0.trim_ascii();
        match keyword {
            "TYPE" => {
                self.kind = METRIC_TYPES
                    .into_iter()
                    .find(|kind| kind.eq_ignore_ascii_case(text))
            }
            "HELP" => self.help = text,
            _ => self.unit = text,
        }
    }

    fn write_metadata(self, batch: &mut Batch) {
        if !self.name.is_empty() {
            batch.describe(
                &self.name,
                self.kind.unwrap_or("unknown"),
                &unescape_text(self.help),
                self.unit,
            );
        }
    }
}

fn labels_as_bytes<'a>(labels: &'a Labels<'_>) -> Vec<(&'a [u8], &'a [u8])> {
    let pairs = labels.iter();
    pairs
        .map(|(name, value)| (name.as_bytes(), value.as_bytes()))
        .collect()
}

/// Reads a line such as `name{label="value"} 1 TIME # {trace_id="a"} 0.5`, and adds it to the
/// batch.
fn read_series<'a>(
    mut line: LineCursor<'a>,
    scrape: Scrape<'a>,
    labels: &mut Labels<'a>,
    batch: &mut Batch,
) -> Result<(), &'static str> {
    labels.clear();
    if !line.0.starts_with('{') {
        labels.push((
            METRIC_NAME.into(),
            line.read_name().ok_or("expected a metric name")?,
        ));
    }
    if line.consume_char('{') {
        line.read_labels(labels)?;
    }

    let unit_ms = if scrape.is_open_metrics { 1e3 } else { 1.0 };
    let mut sample = line.read_sample(scrape.time_ms, unit_ms)?;
    if scrape.ignores_timestamps {
        sample.time_ms = scrape.time_ms;
    }

    // Add the labels of the target.
    for (name, value) in scrape.labels {
        if let Some(index) = labels.iter().position(|(label_name, _)| label_name == name) {
            if scrape.prefers_exposed_labels {
                continue;
            }
            let mut renamed = format!("exported_{name}");
            while labels.iter().any(|(label_name, _)| *label_name == renamed) {
                renamed.insert_str(0, "exported_");
            }
            labels[index].0 = renamed.into();
        }
        labels.push((name.into(), value.into()));
    }

    batch.start(&mut labels_as_bytes(labels));
    batch.push(sample);

    if line.consume_char('#') && line.consume_char('{') {
        labels.clear();
        line.read_labels(labels)?;
        batch.push_exemplar(
            &mut labels_as_bytes(labels),
            line.read_sample(sample.time_ms, 1e3)?,
        );
    }

    if line.0.trim_ascii().is_empty() {
        Ok(())
    } else {
        Err("unexpected text after the sample")
    }
}

/// Decodes the response of a target.
///
/// # Errors
///
/// A line is invalid, or the result is too large.
pub fn decode(body: &[u8], scrape: Scrape<'_>) -> Result<Batch, Error> {
    let text = String::from_utf8_lossy(body);
    let mut batch = Batch::default();
    let mut labels = Vec::new();
    let mut family = MetricFamily::default();
    let mut last_line = (0, "");

    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let line = line.trim_ascii();
        if line.is_empty() {
            continue;
        } else if let Some(comment) = line.strip_prefix('#') {
            family.read_comment(LineCursor(comment), &mut batch);
        } else if let Err(reason) = read_series(LineCursor(line), scrape, &mut labels, &mut batch) {
            return Err(Error::Line(
                number,
                format!("{reason}: {:?}", format!("{line:.80}")),
            ));
        }

        batch.check_size()?;
        last_line = (number, line);
    }

    if scrape.is_open_metrics && last_line.1 != "# EOF" {
        return Err(Error::Line(
            last_line.0,
            "the response does not end with # EOF".to_owned(),
        ));
    }

    family.write_metadata(&mut batch);
    Ok(batch)
}
