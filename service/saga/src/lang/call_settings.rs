//! The timeout and the headers of a service task, which are stored in its `Extensions`.

use serde_json::Value;

use super::Fault;
use super::attributes::{JsonObject, parse_template};
use crate::expr::{Language, Template};

/// The longest timeout of a call. It ends before the engine's own timeout of five minutes.
const TIMEOUT_MS_MAX: u64 = 270_000;
/// The headers by which a participant matches retries and compensations to an operation.
const RESERVED_HEADERS: [&str; 3] = ["idempotency-key", "diwan-saga-id", "diwan-compensates"];

/// Settings for the calls of one state.
#[derive(Debug, Default)]
pub struct CallSettings {
    /// Timeout of one attempt, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The headers of an HTTP request. A header whose value is null is left out.
    pub headers: Vec<(String, Template)>,
    /// The reason why the settings are invalid. The definition loads nevertheless, because earlier
    /// releases accept any extension, but the state is never called.
    pub error: Option<String>,
}

impl CallSettings {
    pub(super) fn read(state: &JsonObject<'_>, language: Language) -> Self {
        let mut settings = Self::default();
        let extension = |key: &str| state.get("Extensions")?.get(key);

        if let Some(timeout) = extension("timeout_ms") {
            settings.timeout_ms = timeout
                .as_u64()
                .filter(|ms| (1..=TIMEOUT_MS_MAX).contains(ms));
            if settings.timeout_ms.is_none() {
                settings.error = Some(format!("`timeout_ms` must be from 1 to {TIMEOUT_MS_MAX}"));
            }
        }

        match extension("headers") {
            None => {}
            Some(Value::Object(headers)) => {
                for (name, value) in headers {
                    match read_header(name, value, state, language) {
                        Ok(template) => settings.headers.push((name.clone(), template)),
                        Err(fault) => settings.error = Some(format!("header {name}: {fault}")),
                    }
                }
            }
            Some(_) => settings.error = Some("`headers` must be an object".to_owned()),
        }
        settings
    }
}

/// Reason why a header is invalid.
#[derive(Debug, thiserror::Error)]
enum InvalidHeader {
    #[error("the node sets this header itself")]
    Reserved,
    #[error("expected a string")]
    NotAString,
    #[error("`$Sequence` is only supported in `Input` and `Output`")]
    Sequence,
    #[error("{0}")]
    Template(Fault),
}

fn read_header(
    name: &str,
    value: &Value,
    state: &JsonObject<'_>,
    language: Language,
) -> Result<Template, InvalidHeader> {
    if RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
        return Err(InvalidHeader::Reserved);
    }
    if value.is_object() || value.is_array() {
        return Err(InvalidHeader::NotAString);
    }

    match parse_template(language, value, &state.path) {
        // A header is evaluated for each attempt and is not logged, so it cannot advance a sequence.
        Ok(Template::Sequence { .. }) => Err(InvalidHeader::Sequence),
        Ok(template) => Ok(template),
        Err((_, fault)) => Err(InvalidHeader::Template(fault)),
    }
}
