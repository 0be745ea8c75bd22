//! Writes the series of a result as JSON. Large results spend most of their time here, so it avoids
//! allocations.

use diwan_core_promql::{Labels, Sample, Series, format_value};
use serde::{Serialize, Serializer};

use super::response::write_json;

/// A time that is serialised as seconds, without a fraction if it has none.
pub(crate) struct Seconds(pub(crate) i64);

impl Serialize for Seconds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1_000 {
            0 => serializer.serialize_i64(self.0 / 1_000),
            _ => serializer.serialize_f64(self.0 as f64 / 1e3),
        }
    }
}

fn write_labels(labels: &Labels, out: &mut Vec<u8>) {
    let _ = serde_json::Serializer::new(out).collect_map(labels.iter());
}

/// Writes the same string as [`format_value`]. JSON's own formatting is several times faster, and
/// gives the same digits wherever it needs no exponent.
fn write_value(value: f64, out: &mut Vec<u8>) {
    out.push(b'"');
    if value.to_bits() == 0 {
        out.push(b'0');
    } else if !(1e-4..1e15).contains(&value.abs()) {
        out.extend(format_value(value).as_bytes());
    } else if value as i64 as f64 == value {
        write_json(&(value as i64), out);
    } else {
        write_json(&value, out);
    }
    out.push(b'"');
}

fn write_list(samples: &[Sample], out: &mut Vec<u8>, write_item: impl Fn(&Sample, &mut Vec<u8>)) {
    out.push(b'[');
    for (index, sample) in samples.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_item(sample, out);
    }
    out.push(b']');
}

/// Writes `[seconds,"value"]`.
fn write_point(sample: &Sample, out: &mut Vec<u8>) {
    out.push(b'[');
    write_json(&Seconds(sample.time_ms), out);
    out.push(b',');
    write_value(sample.value, out);
    out.push(b']');
}

/// Writes a series of an instant vector in the format of Prometheus.
pub(super) fn write_vector_series(series: Series, out: &mut Vec<u8>) {
    out.extend(br#"{"metric":"#);
    write_labels(&series.labels, out);
    if let Some(sample) = series.samples.first() {
        out.extend(br#","value":"#);
        write_point(sample, out);
    }
    out.push(b'}');
}

/// Writes a series of a matrix in the format of Prometheus.
pub(super) fn write_matrix_series(series: Series, out: &mut Vec<u8>) {
    out.extend(br#"{"metric":"#);
    write_labels(&series.labels, out);
    out.extend(br#","values":"#);
    write_list(&series.samples, out, write_point);
    out.push(b'}');
}

/// Writes a [`diwan_wire_admin::metrics::ResultSeries`].
pub(super) fn write_admin_series(series: Series, out: &mut Vec<u8>) {
    out.extend(br#"{"labels":"#);
    write_labels(&series.labels, out);
    out.extend(br#","times_ms":"#);
    write_list(&series.samples, out, |sample, out| {
        write_json(&sample.time_ms, out)
    });
    out.extend(br#","values":"#);
    write_list(&series.samples, out, |sample, out| {
        write_value(sample.value, out)
    });
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 5_000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_written_value_is_parsed_to_the_same_number_and_has_no_exponent(
            value in prop_oneof![proptest::num::f64::ANY, -1e3..1e3, (-9_999..9_999).prop_map(f64::from)],
        ) {
            let mut json = Vec::new();
            write_value(value, &mut json);
            let text: String = serde_json::from_slice(&json).unwrap();
            prop_assert!(!text.contains('e') && !text.ends_with(".0"));
            prop_assert_eq!(format_value(text.parse().unwrap()), format_value(value));
        }
    }
}
