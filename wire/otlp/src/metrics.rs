//! OTLP's metric messages, with the fields that Prometheus' data model can represent.
//!
//! Source: open-telemetry/opentelemetry-proto:opentelemetry/proto/metrics/v1/metrics.proto

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::json::{enumerated, id, number, or_default};
use crate::{ElementBudget, Encoding, Error, KeyValue, MessageType, Resource};

/// The temporality of values that cover only the time since the previous report.
pub const DELTA: i32 = 1;
/// The flag of a data point that marks the end of its series.
pub const NO_RECORDED_VALUE: u32 = 1;

/// Defines messages that are decoded from protobuf or JSON. Missing fields get their defaults.
macro_rules! requests {
    ($($name:ident { $($kind:tt $read:literal $field:ident: $type:ty,)* })*) => {
        $(
            #[derive(Clone, PartialEq, Message, Deserialize)]
            #[serde(rename_all = "camelCase", default)]
            pub struct $name { $(#[prost $kind] #[serde(deserialize_with = $read)] pub $field: $type,)* }
        )*
    };
}

requests! {
    ExportMetricsServiceRequest {
        (message, repeated, tag = "1") "or_default" resource_metrics: Vec<ResourceMetrics>,
    }
    ResourceMetrics {
        (message, optional, tag = "1") "or_default" resource: Option<Resource>,
        (message, repeated, tag = "2") "or_default" scope_metrics: Vec<ScopeMetrics>,
    }
    ScopeMetrics {
        (message, optional, tag = "1") "or_default" scope: Option<ScopeName>,
        (message, repeated, tag = "2") "or_default" metrics: Vec<Metric>,
    }
    ScopeName {
        (string, tag = "1") "or_default" name: String,
        (string, tag = "2") "or_default" version: String,
    }
    Metric {
        (string, tag = "1") "or_default" name: String,
        (string, tag = "2") "or_default" description: String,
        (string, tag = "3") "or_default" unit: String,
        (message, optional, tag = "5") "or_default" gauge: Option<Numbers>,
        (message, optional, tag = "7") "or_default" sum: Option<Numbers>,
        (message, optional, tag = "9") "or_default" histogram: Option<Histogram>,
        (message, optional, tag = "10") "or_default" exponential_histogram: Option<ExponentialHistogram>,
        (message, optional, tag = "11") "or_default" summary: Option<Summary>,
    }
    Numbers {
        (message, repeated, tag = "1") "or_default" data_points: Vec<NumberDataPoint>,
        (int32, tag = "2") "enumerated" aggregation_temporality: i32,
        (bool, tag = "3") "or_default" is_monotonic: bool,
    }
    Histogram {
        (message, repeated, tag = "1") "or_default" data_points: Vec<HistogramDataPoint>,
        (int32, tag = "2") "enumerated" aggregation_temporality: i32,
    }
    ExponentialHistogram {
        (message, repeated, tag = "1") "or_default" data_points: Vec<ExponentialDataPoint>,
        (int32, tag = "2") "enumerated" aggregation_temporality: i32,
    }
    Summary {
        (message, repeated, tag = "1") "or_default" data_points: Vec<SummaryDataPoint>,
    }
    NumberDataPoint {
        (message, repeated, tag = "7") "or_default" attributes: Vec<KeyValue>,
        (fixed64, tag = "2") "number::deserialize" start_time_unix_nano: u64,
        (fixed64, tag = "3") "number::deserialize" time_unix_nano: u64,
        (double, optional, tag = "4") "number::optional" as_double: Option<f64>,
        (sfixed64, tag = "6") "number::deserialize" as_int: i64,
        (message, repeated, tag = "5") "or_default" exemplars: Vec<Exemplar>,
        (uint32, tag = "8") "number::deserialize" flags: u32,
    }
    HistogramDataPoint {
        (message, repeated, tag = "9") "or_default" attributes: Vec<KeyValue>,
        (fixed64, tag = "2") "number::deserialize" start_time_unix_nano: u64,
        (fixed64, tag = "3") "number::deserialize" time_unix_nano: u64,
        (fixed64, tag = "4") "number::deserialize" count: u64,
        (double, optional, tag = "5") "number::optional" sum: Option<f64>,
        (fixed64, repeated, tag = "6") "number::list" bucket_counts: Vec<u64>,
        (double, repeated, tag = "7") "number::list" explicit_bounds: Vec<f64>,
        (message, repeated, tag = "8") "or_default" exemplars: Vec<Exemplar>,
        (uint32, tag = "10") "number::deserialize" flags: u32,
    }
    ExponentialDataPoint {
        (message, repeated, tag = "1") "or_default" attributes: Vec<KeyValue>,
        (fixed64, tag = "2") "number::deserialize" start_time_unix_nano: u64,
        (fixed64, tag = "3") "number::deserialize" time_unix_nano: u64,
        (fixed64, tag = "4") "number::deserialize" count: u64,
        (double, optional, tag = "5") "number::optional" sum: Option<f64>,
        (sint32, tag = "6") "number::deserialize" scale: i32,
        (fixed64, tag = "7") "number::deserialize" zero_count: u64,
        (message, optional, tag = "8") "or_default" positive: Option<ExponentialBuckets>,
        (message, optional, tag = "9") "or_default" negative: Option<ExponentialBuckets>,
        (uint32, tag = "10") "number::deserialize" flags: u32,
        (message, repeated, tag = "11") "or_default" exemplars: Vec<Exemplar>,
    }
    ExponentialBuckets {
        (sint32, tag = "1") "number::deserialize" offset: i32,
        (uint64, repeated, tag = "2") "number::list" bucket_counts: Vec<u64>,
    }
    SummaryDataPoint {
        (message, repeated, tag = "7") "or_default" attributes: Vec<KeyValue>,
        (fixed64, tag = "2") "number::deserialize" start_time_unix_nano: u64,
        (fixed64, tag = "3") "number::deserialize" time_unix_nano: u64,
        (fixed64, tag = "4") "number::deserialize" count: u64,
        (double, tag = "5") "number::deserialize" sum: f64,
        (message, repeated, tag = "6") "or_default" quantile_values: Vec<ValueAtQuantile>,
        (uint32, tag = "8") "number::deserialize" flags: u32,
    }
    ValueAtQuantile {
        (double, tag = "1") "number::deserialize" quantile: f64,
        (double, tag = "2") "number::deserialize" value: f64,
    }
    Exemplar {
        (fixed64, tag = "2") "number::deserialize" time_unix_nano: u64,
        (double, optional, tag = "3") "number::optional" as_double: Option<f64>,
        (sfixed64, tag = "6") "number::deserialize" as_int: i64,
        (bytes = "bytes", tag = "4") "id::deserialize" span_id: Bytes,
        (bytes = "bytes", tag = "5") "id::deserialize" trace_id: Bytes,
    }
}

impl NumberDataPoint {
    pub fn value(&self) -> f64 {
        self.as_double.unwrap_or(self.as_int as f64)
    }
}

impl Exemplar {
    pub fn value(&self) -> f64 {
        self.as_double.unwrap_or(self.as_int as f64)
    }
}

#[derive(Clone, PartialEq, Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportMetricsServiceResponse {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_success: Option<ExportMetricsPartialSuccess>,
}

#[derive(Clone, PartialEq, Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportMetricsPartialSuccess {
    #[prost(uint64, tag = "1")]
    #[serde(serialize_with = "number::serialize")]
    pub rejected_data_points: u64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// Decodes a request.
///
/// # Errors
///
/// Returns an error if the request is malformed or has too many elements.
pub fn decode_request(
    request: Bytes,
    encoding: Encoding,
) -> Result<ExportMetricsServiceRequest, Error> {
    if encoding == Encoding::Json {
        ElementBudget::default().count_json(&request, 7, false)?;
        return Ok(serde_json::from_slice(&request)?);
    }
    ElementBudget::default().count_message(MessageType::MetricsRequest, &request)?;
    Ok(ExportMetricsServiceRequest::decode(request)?)
}
