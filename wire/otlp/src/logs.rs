//! OTLP's log requests, whose records are only counted.
//!
//! Source: open-telemetry/opentelemetry-proto:opentelemetry/proto/collector/logs/v1/logs_service.proto

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::json::{number, or_default};
use crate::{ElementBudget, Encoding, Error, Field, Fields};

#[derive(Clone, PartialEq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportLogsServiceResponse {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_success: Option<ExportLogsPartialSuccess>,
}

#[derive(Clone, PartialEq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportLogsPartialSuccess {
    #[prost(uint64, tag = "1")]
    #[serde(serialize_with = "number::serialize")]
    pub rejected_log_records: u64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// A JSON object with a list at one of the three levels of a log request.
#[derive(Deserialize)]
#[serde(bound = "T: Deserialize<'de>")]
struct LogRequestLevel<T> {
    #[serde(rename = "resourceLogs", alias = "scopeLogs", alias = "logRecords")]
    #[serde(default = "Vec::new", deserialize_with = "or_default")]
    items: Vec<T>,
}

/// Counts the messages at the end of a path of field numbers.
fn count_fields(message: &[u8], path: &[u64]) -> Option<u64> {
    let Some((target_field, rest)) = path.split_first() else {
        return Some(1);
    };
    let count = |field| match field? {
        (number, Field::Bytes(content)) if number == *target_field => count_fields(content, rest),
        _ => Some(0),
    };
    Fields(message).map(count).sum()
}

/// Returns the number of records in a log request.
///
/// # Errors
///
/// Returns an error if the request is malformed or has too many elements.
pub fn count_log_records(request: &[u8], encoding: Encoding) -> Result<u64, Error> {
    if encoding == Encoding::Protobuf {
        return count_fields(request, &[1, 2, 2]).ok_or(Error::Framing);
    }
    ElementBudget::default().count_json(request, 5, false)?;
    let request: LogRequestLevel<LogRequestLevel<LogRequestLevel<IgnoredAny>>> =
        serde_json::from_slice(request)?;
    let scopes = request.items.iter().flat_map(|resource| &resource.items);
    Ok(scopes.map(|scope| scope.items.len() as u64).sum())
}
