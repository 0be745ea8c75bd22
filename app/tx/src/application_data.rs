//! A branch's application data, which the coordinator returns in phase two. The format is Seata's:
//! `{"actionContext": {...}}`, with the arguments by name and some framework keys. Source:
//! apache/incubator-seata:integration-tx-api/src/main/java/org/apache/seata/integration/tx/api/interceptor/
//! ActionInterceptorHandler.java.

use diwan_app_trace::SpanContext;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

const ACTION_CONTEXT: &str = "actionContext";
/// Key of the span context reserved for phase two. It is outside `actionContext`, so Seata ignores
/// it.
const TRACE: &str = "sftc_head";
/// Key of the action's start time, in milliseconds since the Unix epoch.
const ACTION_START_TIME: &str = "action-start-time";
/// Keys that Seata reserves and that are not arguments. Source:
/// apache/incubator-seata:common/src/main/java/org/apache/seata/common/Constants.java.
const FRAMEWORK_KEYS: [&str; 8] = [
    ACTION_START_TIME,
    "host-name",
    "sys::prepare",
    "sys::commit",
    "sys::rollback",
    "actionName",
    "useTCCFence",
    "txIsolation",
];

/// Error from converting between an action's arguments and a branch's application data.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplicationDataError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the arguments must be a struct or a map, not {0}")]
    NotAStruct(String),
    #[error("an argument cannot be named {0:?}")]
    ReservedName(&'static str),
    #[error("the data is not a JSON object")]
    DataNotAnObject,
    #[error("{ACTION_CONTEXT} is not a JSON object")]
    ContextNotAnObject,
}

/// Serializes a branch's arguments as application data.
pub(crate) fn encode_application_data(
    arguments: &impl Serialize,
    unix_ms: u64,
    trace: Option<SpanContext>,
) -> Result<String, ApplicationDataError> {
    let value = serde_json::to_value(arguments)?;

    let mut context = match value {
        Value::Object(fields) => fields,
        Value::Null => Map::new(),
        other => {
            return Err(ApplicationDataError::NotAStruct(other.to_string()));
        }
    };

    if let Some(key) = FRAMEWORK_KEYS
        .iter()
        .find(|key| context.contains_key(**key))
    {
        return Err(ApplicationDataError::ReservedName(key));
    }

    context.insert(ACTION_START_TIME.to_owned(), unix_ms.into());
    let mut data = Map::new();
    data.insert(ACTION_CONTEXT.to_owned(), Value::Object(context));
    data.extend(trace.map(|span_context| (TRACE.to_owned(), span_context.to_text().into())));
    Ok(Value::Object(data).to_string())
}

/// Extracts the span context reserved for phase two.
pub(crate) fn reserved_span_context(text: &str) -> Option<SpanContext> {
    let data: Value = serde_json::from_str(text).ok()?;
    SpanContext::from_text(data[TRACE].as_str()?)
}

/// Deserializes the arguments from application data. As in Seata, missing data means an empty
/// context.
pub(crate) fn decode_arguments<A: DeserializeOwned>(text: &str) -> Result<A, ApplicationDataError> {
    let data: Value = match text.trim() {
        "" => Value::Null,
        text => serde_json::from_str(text)?,
    };

    let mut context = match data {
        Value::Null => Map::new(),
        Value::Object(mut data) => match data.remove(ACTION_CONTEXT) {
            None | Some(Value::Null) => Map::new(),
            Some(Value::Object(context)) => context,
            Some(_) => return Err(ApplicationDataError::ContextNotAnObject),
        },
        _ => return Err(ApplicationDataError::DataNotAnObject),
    };

    for key in FRAMEWORK_KEYS {
        context.remove(key);
    }

    let from_fields = serde_json::from_value(Value::Object(context.clone()));
    from_fields.or_else(|error| {
        if context.is_empty() {
            // An action without arguments uses `()`, which deserializes from null.
            serde_json::from_value(Value::Null).map_err(|_| error.into())
        } else {
            Err(error.into())
        }
    })
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Payment {
        account: String,
        cents: i64,
    }

    #[test]
    fn arguments_round_trip() {
        let payment = Payment {
            account: "A\"1".into(),
            cents: i64::MIN,
        };
        let text = encode_application_data(&payment, 7, None).unwrap();
        assert_eq!(
            text,
            r#"{"actionContext":{"account":"A\"1","cents":-9223372036854775808,"action-start-time":7}}"#
        );
        assert_eq!(decode_arguments::<Payment>(&text).unwrap(), payment);
        decode_arguments::<()>(&encode_application_data(&(), 7, None).unwrap()).unwrap();
    }

    /// The data is as `seata-all` 2.6.0 writes it for an action with two parameters.
    #[test]
    fn application_data_from_java_is_decoded() {
        let text = r#"{"actionContext":{"action-start-time":1700000000000,"cents":5,"useTCCFence":true,"sys::prepare":"prepare",
            "sys::rollback":"rollback","sys::commit":"commit","host-name":"10.0.0.1","account":"A1","actionName":"debit"}}"#;
        let payment: Payment = decode_arguments(text).unwrap();
        assert_eq!((&*payment.account, payment.cents), ("A1", 5));
    }

    #[test]
    fn malformed_data_is_rejected() {
        for text in [
            "{",
            "[]",
            "7",
            r#"{"actionContext":7}"#,
            r#"{"actionContext":{"account":"A1"}}"#,
            r#"{"actionContext":{"account":"A1","cents":"x"}}"#,
            "",
            "null",
        ] {
            assert!(decode_arguments::<Payment>(text).is_err(), "{text}");
        }

        assert!(encode_application_data(&7, 7, None).is_err());
        let bad = serde_json::json!({ "actionName": 1 });
        assert!(
            encode_application_data(&bad, 7, None)
                .unwrap_err()
                .to_string()
                .contains("actionName")
        );
    }

    #[test]
    fn span_context_round_trips_with_the_arguments() {
        let span_context = SpanContext::root(diwan_core_call::now_ns()).child();
        let wanted = span_context.to_text();
        let text = encode_application_data(&(), 7, Some(span_context)).unwrap();
        assert_eq!(reserved_span_context(&text).unwrap().to_text(), wanted);
        decode_arguments::<()>(&text).unwrap();
        assert!(reserved_span_context("{}").is_none() && reserved_span_context("[").is_none());
    }
}
