//! Converts a native histogram of remote write to the series of a classic one.
//!
//! Source: prometheus/prometheus:prompb/types.proto

use prost::Message;

use crate::{Batch, DropReason, Error, METRIC_NAME, STALE_MARKER, Sample, exponential};

/// The schema of a histogram that lists its own bounds.
const CUSTOM_BUCKETS_SCHEMA: i32 = -53;
/// Maximum size of an encoded histogram, which bounds the memory of its buckets.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// A histogram has either integers, whose buckets are differences, or floats.
#[derive(Message)]
struct Histogram {
    #[prost(uint64, tag = "1")]
    count_int: u64,
    #[prost(double, tag = "2")]
    count_float: f64,
    #[prost(double, tag = "3")]
    sum: f64,
    #[prost(sint32, tag = "4")]
    schema: i32,
    #[prost(uint64, tag = "6")]
    zero_count_int: u64,
    #[prost(double, tag = "7")]
    zero_count_float: f64,
    #[prost(sint64, repeated, tag = "9")]
    negative_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "10")]
    negative_counts: Vec<f64>,
    #[prost(message, repeated, tag = "11")]
    positive_spans: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "12")]
    positive_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "13")]
    positive_counts: Vec<f64>,
    #[prost(int64, tag = "15")]
    timestamp: i64,
    #[prost(double, repeated, tag = "16")]
    custom_values: Vec<f64>,
}

/// Consecutive buckets, which start `offset` indexes after the previous span.
#[derive(Message)]
struct BucketSpan {
    #[prost(sint32, tag = "1")]
    offset: i32,
    #[prost(uint32, tag = "2")]
    length: u32,
}

fn bucket_counts<'a>(deltas: &'a [i64], floats: &'a [f64]) -> impl Iterator<Item = f64> + 'a {
    let integers = deltas.iter().scan(0.0, |count, delta| {
        *count += *delta as f64;
        Some(*count)
    });
    integers.chain(floats.iter().copied())
}

impl Histogram {
    /// Returns the index and the count of each positive bucket.
    fn positive_buckets(&self) -> impl Iterator<Item = (i64, f64)> {
        let ranges = self.positive_spans.iter().scan(0, |end, span| {
            let start = *end + i64::from(span.offset);
            *end = start + i64::from(span.length);
            Some(start..*end)
        });
        let counts = bucket_counts(&self.positive_deltas, &self.positive_counts);
        ranges.flatten().zip(counts)
    }

    /// Returns each finite bound with the number of values up to it, unless the schema is unknown.
    fn cumulative_buckets(&self, unit: &str) -> Option<Vec<(f64, f64)>> {
        if self.schema == CUSTOM_BUCKETS_SCHEMA {
            let mut buckets = self.positive_buckets().peekable();
            let mut total = 0.0;
            let cumulative = (0..).zip(&self.custom_values).map(|(index, bound)| {
                while let Some((_, count)) = buckets.next_if(|(sent, _)| *sent <= index) {
                    total += count;
                }
                (*bound, total)
            });
            return Some(cumulative.filter(|(bound, _)| bound.is_finite()).collect());
        }

        let negative: f64 = bucket_counts(&self.negative_deltas, &self.negative_counts).sum();
        let non_positive = self.zero_count_int as f64 + self.zero_count_float + negative;
        (-9..=52).contains(&self.schema).then(|| {
            exponential::cumulative_buckets(
                non_positive,
                self.positive_buckets(),
                self.schema,
                unit,
            )
        })
    }
}

/// Formats a bound as Prometheus 3 formats that of a classic histogram. A sender can have both forms
/// of one histogram, and a quantile would count a bucket with two spellings twice.
///
/// Source: prometheus/prometheus:model/labels/float.go
fn format_bound(bound: f64) -> String {
    let scientific = format!("{bound:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>() {
        Ok(exponent @ (..-4 | 6..)) => format!("{digits}e{exponent:+03}"),
        _ => format!("{bound:?}"),
    }
}

/// Adds the series of a histogram with these labels. The last one is the bucket `+Inf`.
pub(crate) fn add_histogram(
    message: &[u8],
    labels: &[(&[u8], &[u8])],
    batch: &mut Batch,
) -> Result<(), Error> {
    let is_name = |(label, _): &(&[u8], &[u8])| *label == METRIC_NAME.as_bytes();
    let name = labels
        .iter()
        .find(|label| is_name(label))
        .map_or(&[][..], |(_, name)| name);
    let unit = name.rsplit(|byte| *byte == b'_').next().unwrap_or_default();

    let histogram = match message.len() {
        ..=MESSAGE_BYTES_MAX => Some(Histogram::decode(message).map_err(|_| Error::Protobuf)?),
        _ => None,
    };
    let converted =
        histogram.and_then(|it| Some((it.cumulative_buckets(&String::from_utf8_lossy(unit))?, it)));
    let Some((buckets, histogram)) = converted.filter(|_| !name.is_empty()) else {
        let explain =
            || "a native histogram has no name, has an unknown schema, or exceeds 1 MiB".to_owned();
        batch.drops.add(DropReason::NativeHistogram, 1, explain);
        return Ok(());
    };

    let count = histogram.count_int as f64 + histogram.count_float;
    let buckets = buckets
        .into_iter()
        .map(|(bound, total)| ("_bucket", format_bound(bound), total));
    let all_series = [
        ("_sum", String::new(), histogram.sum),
        ("_count", String::new(), count),
    ]
    .into_iter()
    .chain(buckets)
    .chain([("_bucket", "+Inf".to_owned(), count)]);

    let is_stale = histogram.sum.to_bits() == STALE_MARKER.to_bits();
    let samples_before = batch.sample_count();
    for (suffix, bound, value) in all_series {
        let series_name = [name, suffix.as_bytes()].concat();
        let mut pairs = Vec::from_iter(labels.iter().copied());
        pairs.retain(|label| !is_name(label) && label.0 != b"le");
        pairs.extend([
            (METRIC_NAME.as_bytes(), &*series_name),
            (b"le", bound.as_bytes()),
        ]);

        batch.start(&mut pairs);
        batch.push(Sample {
            time_ms: histogram.timestamp,
            value: if is_stale { STALE_MARKER } else { value },
        });
        batch.check_size()?;
    }

    batch.converted_histograms.0 += 1;
    batch.converted_histograms.1 += (batch.sample_count() - samples_before) as u64;
    Ok(())
}
