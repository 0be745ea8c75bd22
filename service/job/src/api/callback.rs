//! Reads the results in an executor's callback, one at a time.
//!
//! A callback can be 64 MiB long. As one `serde_json::Value` it would take gigabytes.

use std::fmt;

use serde::de::{Error as _, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::Value;
use serde_json::value::RawValue;

use super::xxl_admin::result_to_string;
use crate::state::Outcome;

/// Error from parsing an executor's callback.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallbackError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the callback body is not a list of results")]
    NotAList,
    #[error("result {index}: {source}")]
    InvalidResult { index: usize, source: ResultError },
}

/// Reason why one result of a callback is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResultError {
    #[error(transparent)]
    TooManyElements(#[from] diwan_wire_limits::TooManyElements),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("{0} is not a number")]
    NotANumber(&'static str),
}

/// The ID of a run and its outcome.
type RunResult = (u64, Outcome);

/// Newer versions of XXL-JOB wrap the list in an object.
#[derive(Deserialize)]
struct WrappedResults<'a> {
    #[serde(borrow, rename = "callbackList")]
    list: &'a RawValue,
}

/// Returns the results in a callback of any version of XXL-JOB.
pub(super) fn parse_callback(body: &[u8]) -> Result<Vec<RunResult>, CallbackError> {
    let mut list: &RawValue = serde_json::from_slice(body)?;
    if list.get().starts_with('{')
        && let Ok(wrapped) = serde_json::from_str::<WrappedResults<'_>>(list.get())
    {
        list = wrapped.list;
    }

    if !list.get().starts_with('[') {
        return Err(CallbackError::NotAList);
    }

    let mut invalid = None;
    let results = list.deserialize_seq(ResultsVisitor(&mut invalid));
    results.map_err(|error| invalid.unwrap_or(CallbackError::Json(error)))
}

/// Stops at the first invalid result, and stores the reason without serde's position.
struct ResultsVisitor<'a>(&'a mut Option<CallbackError>);

impl<'de> Visitor<'de> for ResultsVisitor<'_> {
    type Value = Vec<RunResult>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of results")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut results = Vec::new();
        while let Some(element) = list.next_element::<&RawValue>()? {
            results.push(parse_result(element.get()).map_err(|source| {
                let index = results.len();
                A::Error::custom(
                    self.0
                        .insert(CallbackError::InvalidResult { index, source }),
                )
            })?);
        }
        Ok(results)
    }
}

/// The form of a result that nearly all executors send. It is read without a tree.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CommonResult {
    log_id: u64,
    handle_code: i32,
    handle_msg: Option<String>,
    execute_result: Option<IgnoredAny>,
}

/// Parses one result, in the current form or in the older one with `executeResult`.
fn parse_result(json: &str) -> Result<RunResult, ResultError> {
    if let Ok(common) = serde_json::from_str::<CommonResult>(json)
        && json.starts_with('{')
        && (common.handle_msg.is_some() || common.execute_result.is_none())
    {
        return Ok((
            common.log_id,
            Outcome::new(common.handle_code, common.handle_msg.unwrap_or_default()),
        ));
    }

    diwan_wire_limits::check_json(json.as_bytes())?;
    let entry: Value = serde_json::from_str(json)?;

    let run = entry["logId"]
        .as_u64()
        .ok_or(ResultError::NotANumber("logId"))?;
    let legacy = &entry["executeResult"];
    let code = entry["handleCode"]
        .as_i64()
        .or_else(|| legacy["code"].as_i64());
    let code = code.and_then(|code| i32::try_from(code).ok());
    let message = [&entry["handleMsg"], &legacy["msg"]]
        .into_iter()
        .find(|text| !text.is_null());
    let code = code.ok_or(ResultError::NotANumber("handleCode"))?;

    Ok((
        run,
        Outcome::new(code, message.map_or_else(String::new, result_to_string)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callbacks_of_all_xxl_job_versions_are_parsed() {
        let result = |message: &str| {
            (
                7,
                Outcome {
                    code: 200,
                    message: message.into(),
                },
            )
        };

        // The result is inline, nested in `executeResult`, or in a list inside an object.
        for (body, message) in [
            (r#"[{"logId":7,"logDateTim":1,"handleCode":200}]"#, ""),
            (
                r#"[{"logId":7,"executeResult":{"code":200,"msg":"m"}}]"#,
                "m",
            ),
            (
                r#"{"callbackList":[{"logId":7,"handleCode":200,"handleMsg":{"a":1}}]}"#,
                "{\"a\":1}",
            ),
        ] {
            assert_eq!(
                parse_callback(body.as_bytes()).map_err(|error| error.to_string()),
                Ok(vec![result(message)]),
                "{body}"
            );
        }

        // A malformed body is rejected with its reason.
        for (body, reason) in [
            ("<html>", "expected value at line 1 column 1"),
            ("{}", "the callback body is not a list of results"),
            (r#"[{"logId":"x"}]"#, "result 0: logId is not a number"),
            (r#"[{"logId":7}]"#, "result 0: handleCode is not a number"),
        ] {
            assert_eq!(
                parse_callback(body.as_bytes()).map_err(|error| error.to_string()),
                Err(reason.into())
            );
        }

        // The number of JSON values is limited, and a long message is truncated.
        let dense = format!(r#"[{{"handleMsg":[{}]}}]"#, vec!["{}"; 200_000].join(","));
        assert!(
            parse_callback(dense.as_bytes())
                .unwrap_err()
                .to_string()
                .contains("too many")
        );
        assert_eq!(Outcome::new(200, "é".repeat(2_000)).message.len(), 2_000);
    }
}
