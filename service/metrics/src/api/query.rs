//! Instant and range queries.

use std::time::Duration;

use diwan_core_net::admission::{TelemetryMemory, TelemetryWork};
use diwan_core_promql::{
    Annotation, QueryError, QueryOutcome, Sample, Series, Value, format_value,
};
use serde_json::json;

use super::response::TRUNCATED_WARNING;
use super::result_json::{Seconds, write_matrix_series, write_vector_series};
use super::{ErrorResponse, Parameters, SuccessResponse};
use crate::Metrics;
use crate::evaluate::EvaluationTimes;
use crate::service::now_ms;

/// The approximate memory of a series in a result, without its samples and the text of its labels.
const SERIES_OVERHEAD_BYTES: usize = 256;

/// A result with the memory that is reserved for it.
pub(super) struct EvaluatedQuery {
    pub(super) outcome: QueryOutcome,
    /// The time of the last evaluation.
    pub(super) time_ms: i64,
    pub(super) memory: TelemetryMemory,
}

fn series_bytes(series: &Series) -> usize {
    SERIES_OVERHEAD_BYTES
        + series.labels.text_bytes()
        + series.samples.capacity() * size_of::<Sample>()
}

impl From<EvaluatedQuery> for SuccessResponse {
    fn from(query: EvaluatedQuery) -> Self {
        let QueryOutcome { value, annotations } = query.outcome;
        let result_start = |kind: &str| format!(r#"{{"resultType":"{kind}","result":["#);

        let (kind, text) = match value {
            Value::Scalar(number) => ("scalar", format_value(number)),
            Value::String(text) => ("string", text),
            Value::Vector(series) => {
                let frame = [&*result_start("vector"), "]}"];
                return Self::streamed(frame, series, write_vector_series, annotations)
                    .holding(query.memory);
            }
            Value::Matrix(series) => {
                let frame = [&*result_start("matrix"), "]}"];
                return Self::streamed(frame, series, write_matrix_series, annotations)
                    .holding(query.memory);
            }
        };

        let point = vec![json!(Seconds(query.time_ms)), json!(text)];
        let write_part = |part, out: &mut Vec<u8>| super::response::write_json(&part, out);
        Self::streamed([&result_start(kind), "]}"], point, write_part, annotations)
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
    /// Evaluates a request to `query` or `query_range`. The result keeps its memory until it is
    /// sent.
    pub(super) async fn evaluate_request(
        &self,
        parameters: Parameters,
        is_range: bool,
    ) -> Result<EvaluatedQuery, ErrorResponse> {
        let times = evaluation_times(&parameters, is_range)?;
        let limit = parameters.limit()?;
        let requested_timeout = parameters
            .duration_ms("timeout")?
            .map(|it| Duration::from_millis(it.max(0) as u64));
        let timeout = requested_timeout
            .unwrap_or(Duration::MAX)
            .min(self.options.query_timeout);

        let result = self.run_query(
            &self.evaluators,
            TelemetryWork::Query,
            timeout,
            move |context| {
                // Parsing a long query takes time, so it also runs on the blocking thread.
                let query = parameters
                    .parse_query()
                    .map_err(|error| QueryError::Invalid(error.message))?;
                let mut outcome = context.evaluate(&query, times)?;

                let mut result_bytes = 0;
                if let Value::Vector(series) | Value::Matrix(series) = &mut outcome.value {
                    if series.len() > limit {
                        series.truncate(limit);
                        outcome
                            .annotations
                            .insert(Annotation::Warning(TRUNCATED_WARNING.to_owned()));
                    }
                    result_bytes = series.iter().map(series_bytes).sum();
                }

                let time_ms = match times {
                    EvaluationTimes::Instant(time_ms) => time_ms,
                    EvaluationTimes::Range { end_ms, .. } => end_ms,
                };
                Ok(EvaluatedQuery {
                    outcome,
                    time_ms,
                    memory: context.take_memory(result_bytes),
                })
            },
        );

        Ok(result.await?)
    }
}
