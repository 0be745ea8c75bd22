//! Trying local rules before they are stored: validation, and replay of recorded calls.

use axum::Json;
use diwan_wire_admin::quota::{Replay, ReplayResult, RuleCheck, RuleProblem};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Reason};
use diwan_wire_sentinel::rules::RuleError;
use serde_json::Value;

use super::Quota;

/// The SDK's engine for local rules. A service does not depend on the SDK, so the node attaches
/// this to each admin request.
#[derive(Clone, Copy)]
pub struct RuleEngine {
    /// Returns the errors and the warnings of a set of local rules.
    pub problems: fn(&Value) -> (Vec<RuleError>, Vec<RuleError>),
    /// Applies valid rules to recorded calls.
    pub replay: fn(Replay) -> Result<ReplayResult, ApiError>,
}

/// Adds the position of an invalid rule to an error with the text `message`.
pub(super) fn invalid_rule_error(error: &RuleError, message: impl std::fmt::Display) -> ApiError {
    ApiError::invalid(message).with_reason(
        Reason::InvalidRule,
        &[
            ("kind", &error.kind),
            ("index", &error.index),
            ("field", &error.field),
            ("detail", &error.why),
        ],
    )
}

/// Fails at the first local rule that an application would skip.
pub(super) fn validate_local_rules(call: &ApiRequest, rules: &Value) -> Result<(), ApiError> {
    (call.extension::<RuleEngine>()?.problems)(rules)
        .0
        .first()
        .map_or(Ok(()), |error| Err(invalid_rule_error(error, error)))
}

pub(super) async fn check_rules(_: Quota, call: ApiRequest) -> Reply<RuleCheck> {
    let describe = |problems: Vec<RuleError>| {
        let described = problems.into_iter().map(|error| RuleProblem {
            kind: error.kind.to_owned(),
            index: error.index,
            field: error.field.to_owned(),
            message: error.why,
        });
        described.collect()
    };

    let (errors, warnings) = (call.extension::<RuleEngine>()?.problems)(&call.json()?);
    Ok(Json(RuleCheck {
        errors: describe(errors),
        warnings: describe(warnings),
    }))
}

pub(super) async fn replay_calls(_: Quota, call: ApiRequest) -> Reply<ReplayResult> {
    let request: Replay = call.json()?;
    validate_local_rules(&call, &request.rules)?;
    let replay = call.extension::<RuleEngine>()?.replay;
    tokio::task::spawn_blocking(move || replay(request))
        .await
        .map_err(ApiError::internal)?
        .map(Json)
}
