//! SOFATracer's JSON digest log, with one line per call. Tags are written in Java hash map order,
//! in case a log collector depends on it. Source:
//! sofastack/sofa-tracer:tracer-core/.../appender/builder/JsonStringBuilder.java,
//! sofastack/sofa-rpc:tracer/tracer-opentracing/.../log

use std::fmt::Write as _;

use diwan_wire_hash::java_string_hash;
use diwan_wire_otlp::{KeyValue, Resource, ResourceSpans, Span, Status, is_success, kind, status};
use serde_json::Value;

use crate::ids::{span_bytes, trace_bytes};

/// A line of a digest log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// Local time at which the line was written.
    pub timestamp: String,
    /// Trace ID in SOFATracer's format.
    pub trace: String,
    /// Span ID in SOFATracer's format, such as `0.1`.
    pub span: String,
    /// The remaining fields, in any order.
    pub tags: Vec<(String, String)>,
    /// Whether the call failed or, on the server side, threw an exception.
    pub is_error: bool,
    /// Baggage of the call.
    pub baggage: String,
}

impl Digest {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Fails if the line is not a JSON object or lacks the trace or span ID.
    pub fn read(line: &str) -> Result<Self, String> {
        let json: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let fields = json
            .as_object()
            .ok_or("a digest line must be a JSON object")?;

        let mut digest = Self::default();
        for (key, value) in fields {
            let text = match value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            digest.set_parsed_field(key, text);
        }

        if digest.trace.is_empty() || digest.span.is_empty() {
            Err("missing tracerId or spanId".to_owned())
        } else {
            Ok(digest)
        }
    }

    /// Stores a parsed field. SOFARPC names some fields differently from SOFATracer's other
    /// plugins.
    pub(crate) fn set_parsed_field(&mut self, key: &str, text: String) {
        match key {
            "timestamp" | "time" => self.timestamp = text,
            "tracerId" | "traceId" => self.trace = text,
            "spanId" => self.span = text,
            "error" if matches!(text.as_str(), "true" | "false") => self.is_error = text == "true",
            "error" => {
                self.is_error = !text.is_empty();
                self.tags.push(("exception.message".to_owned(), text));
            }
            "baggage" => self.baggage = text,
            _ => self.tags.push((key.to_owned(), text)),
        }
    }

    /// Formats the line. It ends in CRLF on all platforms.
    pub fn write(&self) -> String {
        // SOFATracer keeps string tags and numeric tags in separate maps.
        let tags = self.tags.iter().map(|(key, value)| (&**key, &**value));
        let is_number = |(key, _): &(&str, &str)| {
            key.ends_with(".time") || key.ends_with(".size") || *key == "local.client.port"
        };
        let (mut numbers, mut texts): (Vec<_>, Vec<_>) = tags.partition(is_number);
        sort_in_java_order(&mut texts);
        sort_in_java_order(&mut numbers);

        let ids = LineIds {
            timestamp: &self.timestamp,
            trace: &self.trace,
            span: &self.span,
        };
        let mut line = String::with_capacity(1_024);
        let end = (self.is_error, &*self.baggage);
        write_line(&mut line, ids, &texts, &numbers, end);
        line
    }

    /// Returns the value of a tag.
    pub fn tag(&self, key: &str) -> Option<&str> {
        let mut tags = self.tags.iter();
        tags.find(|(name, _)| name == key)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the start and end time from SOFARPC's time mark.
    fn times_from_mark(&self, mark: &str) -> Option<(u64, u64)> {
        let (begin, end) = mark.split_once('&')?;
        let ns = |ms: &str| {
            ms.parse::<u64>()
                .ok()
                .map(|ms| ms.saturating_mul(1_000_000))
        };
        let end = ns(end)?;
        // The start time may be -1 if the caller did not wait for the response.
        let duration = || ns(self.tag("client.elapse.time")?);
        let begin = ns(begin).unwrap_or_else(|| end.saturating_sub(duration().unwrap_or(0)));
        Some((begin, end))
    }

    /// Returns the start and end time from the duration and the line's timestamp, which is the end
    /// of the call.
    fn times_from_duration(&self) -> Option<(u64, u64)> {
        let end = crate::logs::parse_local_timestamp(&self.timestamp)?;
        let mut duration_tags = [
            "time.cost.milliseconds",
            "client.elapse.time",
            "biz.impl.time",
        ]
        .iter();
        let duration = duration_tags.find_map(|key| self.tag(key))?;
        let duration_ms: u64 = duration.trim_end_matches("ms").parse().ok()?;
        Some((
            end.saturating_sub(duration_ms.saturating_mul(1_000_000)),
            end,
        ))
    }

    /// Converts the line to the span that SOFATracer's Zipkin plugin would have sent. Returns
    /// `None` if the line has no usable times.
    pub fn to_span(&self) -> Option<ResourceSpans> {
        let is_server = self.tag("span.kind") == Some("server");
        let mark = if is_server {
            "server.special.time.mark"
        } else {
            "special.time.mark"
        };
        // Prefer the exact start and end of the time mark to the logged duration.
        let marked = self.tag(mark).and_then(|mark| self.times_from_mark(mark));
        let (begin, end) = marked.or_else(|| self.times_from_duration())?;

        let result = self.tag("result.code").unwrap_or("00");
        // The parent of span `0.1.2` is `0.1`.
        let parent = self
            .span
            .rsplit_once('.')
            .map(|(parent, _)| span_bytes(parent).to_vec());

        // These tags become fields of the span. All others become attributes.
        let skipped = [mark, "span.kind", "local.app", "method"];
        let tags = self
            .tags
            .iter()
            .filter(|(key, _)| !skipped.contains(&key.as_str()));
        let mut attributes: Vec<KeyValue> = tags
            .map(|(key, value)| KeyValue::text(key, value.as_str()))
            .collect();
        attributes.push(KeyValue::text("sofa.trace.id", self.trace.as_str()));
        attributes.push(KeyValue::text("sofa.span.id", self.span.as_str()));

        let span = Span {
            trace_id: trace_bytes(&self.trace).to_vec().into(),
            span_id: span_bytes(&self.span).to_vec().into(),
            parent_span_id: parent.unwrap_or_default().into(),
            name: self.tag("method").unwrap_or_default().to_owned(),
            kind: if is_server {
                kind::SERVER
            } else {
                kind::CLIENT
            },
            start_time_unix_nano: begin,
            // If no provider was called, the logged end time is that of the thread's previous call.
            end_time_unix_nano: end.max(begin),
            attributes,
            status: (self.is_error || !is_success(result)).then(|| Status {
                message: format!("result code {result}"),
                code: status::ERROR,
            }),
            ..Span::default()
        };

        let name = self.tag("local.app").unwrap_or("unknown_service");
        Some(ResourceSpans::new(
            Resource::new(vec![KeyValue::text("service.name", name)]),
            vec![span],
        ))
    }
}

/// The fields at the start of every line.
pub(crate) struct LineIds<'a> {
    pub(crate) timestamp: &'a str,
    pub(crate) trace: &'a str,
    pub(crate) span: &'a str,
}

/// Writes a line from tags that are already ordered, followed by the error flag and the baggage.
pub(crate) fn write_line(
    line: &mut String,
    ids: LineIds<'_>,
    texts: &[(&str, &str)],
    numbers: &[(&str, &str)],
    (is_error, baggage): (bool, impl AsRef<str>),
) {
    line.push('{');
    let ids = [
        ("timestamp", ids.timestamp),
        ("tracerId", ids.trace),
        ("spanId", ids.span),
    ];

    // Escaping is rarely needed, and scanning the whole line once is much faster than scanning its
    // 50 strings separately.
    let start = line.len();
    let mut quotes = 0;
    for tags in [&ids, texts, numbers] {
        for (key, value) in tags {
            line.push('"');
            line.push_str(key);
            line.push_str("\":\"");
            line.push_str(value);
            line.push_str("\",");
        }
        quotes += 4 * tags.len();
    }

    // Any special byte beyond the four quotes of each tag needs escaping, so write the tags again.
    if count_special_bytes(&line[start..]) > quotes {
        line.truncate(start);
        for (key, value) in ids.iter().chain(texts).chain(numbers) {
            write_field(line, key, value);
            line.push(',');
        }
    }

    if is_error {
        line.push_str("\"error\":true,");
    }
    write_field(line, "baggage", baggage.as_ref());
    line.push_str("}\r\n");
}

/// Writes a JSON field with escaping. SOFATracer does not escape, so a quote would corrupt its
/// line.
pub(crate) fn write_field(line: &mut String, key: &str, value: &str) {
    write_json_string(line, key);
    line.push(':');
    write_json_string(line, value);
}

fn write_json_string(line: &mut String, text: &str) {
    if count_special_bytes(text) == 0 {
        line.extend(["\"", text, "\""]);
    } else {
        let _ = write!(line, "{}", Value::from(text));
    }
}

/// Counts the bytes that JSON must escape. The counter is a `u8` so that the loop vectorizes.
fn count_special_bytes(text: &str) -> usize {
    let is_special = |byte| (byte < b' ') | (byte == b'"') | (byte == b'\\');
    let count = |chunk: &[u8]| {
        chunk
            .iter()
            .fold(0_u8, |count, byte| count + u8::from(is_special(*byte)))
    };
    text.as_bytes()
        .chunks(128)
        .map(|chunk| usize::from(count(chunk)))
        .sum()
}

/// Sorts tags into the iteration order of `java.util.concurrent.ConcurrentHashMap`: by the low bits
/// of the key's hash, depending on the table size.
pub(crate) fn sort_in_java_order(tags: &mut [(&str, &str)]) {
    let mut buckets = 16;
    while tags.len() >= buckets * 3 / 4 {
        buckets *= 2;
    }
    tags.sort_by_key(|(key, _)| {
        let hash = java_string_hash(key).cast_unsigned();
        (hash ^ hash >> 16) as usize & (buckets - 1)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from Java SOFARPC 5.13.2 with tracer-core 3.1.6. Includes client and server lines
    /// with every kind of result.
    const RECORDED: &str = include_str!("../tests/tracelog/rpc-digest.log");

    #[test]
    fn recorded_lines_round_trip() {
        let written = |line| Digest::read(line).unwrap().write();
        assert_eq!(RECORDED.lines().map(written).collect::<String>(), RECORDED);
        assert_eq!(RECORDED.lines().count(), 25);
    }

    #[test]
    fn recorded_lines_become_spans() {
        let spans: Vec<ResourceSpans> = RECORDED
            .lines()
            .filter_map(|line| Digest::read(line).unwrap().to_span())
            .collect();
        assert_eq!(spans.len(), 25);
        let errors = spans
            .iter()
            .filter(|resource| resource.scope_spans[0].spans[0].is_error())
            .count();
        assert_eq!(errors, 7);
    }

    #[test]
    fn malformed_lines_are_rejected_and_quotes_are_escaped() {
        for malformed in ["", "[]", "{}", "{\"tracerId\":\"a\"}", "{\"tracerId\":"] {
            assert!(Digest::read(malformed).is_err(), "{malformed}");
        }
        let quoted = Digest {
            trace: "a\"b\n".into(),
            span: "0".into(),
            tags: vec![("a\t\"b".into(), "\\".into())],
            ..Digest::default()
        };
        assert_eq!(Digest::read(&quoted.write()), Ok(quoted));
    }
}
