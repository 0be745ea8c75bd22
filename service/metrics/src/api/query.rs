//! Instant and range queries.

use std::time::Duration;

use diwan_core_promql::{
    Annotation, Labels, QueryError, QueryOutcome, Sample, Series, Value, format_value,
};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use super::response::TRUNCATED_WARNING;
use super::{ErrorResponse, Parameters, SuccessResponse};
use crate::Metrics;
use crate::evaluate::EvaluationTimes;
use crate::service::now_ms;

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

fn format_point(sample: &Sample) -> (Seconds, String) {
    (Seconds(sample.time_ms), format_value(sample.value))
}

/// Serialises a part of a result without copying it.
struct SerializeRef<'a, T: ?Sized>(&'a T);

impl Serialize for SerializeRef<'_, Labels> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter())
    }
}

impl Serialize for SerializeRef<'_, [Sample]> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(format_point))
    }
}

#[derive(Serialize)]
struct ResultRow<'a> {
    metric: SerializeRef<'a, Labels>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<(Seconds, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<SerializeRef<'a, [Sample]>>,
}

fn result_rows(series: &[Series], is_matrix: bool) -> Vec<ResultRow<'_>> {
    let rows = series.iter().map(|series| ResultRow {
        metric: SerializeRef(&series.labels),
        value: series
            .samples
            .first()
            .filter(|_| !is_matrix)
            .map(format_point),
        values: is_matrix.then_some(SerializeRef(&series.samples[..])),
    });
    rows.collect()
}

/// A result with the time of its evaluation.
struct TimedResult(Value, i64);

impl Serialize for TimedResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fn serialize_typed_result<S: Serializer>(
            serializer: S,
            kind: &str,
            result: impl Serialize,
        ) -> Result<S::Ok, S::Error> {
            let mut map = serializer.serialize_map(None)?;
            map.serialize_entry("resultType", kind)?;
            map.serialize_entry("result", &result)?;
            map.end()
        }

        match &self.0 {
            Value::Scalar(value) => serialize_typed_result(
                serializer,
                "scalar",
                (Seconds(self.1), format_value(*value)),
            ),
            Value::String(text) => {
                serialize_typed_result(serializer, "string", (Seconds(self.1), text))
            }
            Value::Vector(series) => {
                serialize_typed_result(serializer, "vector", result_rows(series, false))
            }
            Value::Matrix(series) => {
                serialize_typed_result(serializer, "matrix", result_rows(series, true))
            }
        }
    }
}

fn evaluation_times(
    parameters: &Parameters,
    is_range: bool,
) -> Result<EvaluationTimes, ErrorResponse> {
    if !is_range {
        return Ok(EvaluationTimes::Instant(
            parameters.time_ms("time")?.unwrap_or_else(now_ms),
        ));
    }

    let required = |name, value: Option<i64>| {
        value.ok_or_else(|| ErrorResponse::invalid_parameter(name, "it is required"))
    };
    Ok(EvaluationTimes::Range {
        start_ms: required("start", parameters.time_ms("start")?)?,
        end_ms: required("end", parameters.time_ms("end")?)?,
        step_ms: required("step", parameters.duration_ms("step")?)?,
    })
}

impl Metrics {
    pub(super) async fn handle_query(
        &self,
        parameters: Parameters,
        is_range: bool,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let times = evaluation_times(&parameters, is_range)?;
        let limit = parameters.limit()?;
        let requested_timeout = parameters
            .duration_ms("timeout")?
            .map(|it| Duration::from_millis(it.max(0) as u64));
        let timeout = requested_timeout
            .unwrap_or(Duration::MAX)
            .min(self.options.query_timeout);

        let result = self.run_query(&self.evaluators, timeout, move |context| {
            let query = parameters
                .parse_query()
                .map_err(|it| QueryError::Invalid(it.message))?;
            let QueryOutcome {
                mut value,
                mut annotations,
            } = context.evaluate(&query, times)?;

            if let Value::Vector(series) | Value::Matrix(series) = &mut value
                && series.len() > limit
            {
                series.truncate(limit);
                annotations.insert(Annotation::Warning(TRUNCATED_WARNING.to_owned()));
            }

            let (EvaluationTimes::Instant(time_ms)
            | EvaluationTimes::Range {
                end_ms: time_ms, ..
            }) = times;
            Ok(SuccessResponse::with_annotations(
                &TimedResult(value, time_ms),
                annotations,
            ))
        });

        Ok(result.await?)
    }
}
