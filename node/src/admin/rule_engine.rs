//! Gives the quota service access to the SDK's engine for local rules.

use diwan_app_guard::{Recording, RuleFile};
use diwan_service_guard::api::RuleEngine;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::quota::{Replay, ReplayResult};
use diwan_wire_sentinel::rules::RuleError;
use serde_json::Value;

pub(super) const RULE_ENGINE: RuleEngine = RuleEngine {
    problems: validate_rules,
    replay: replay_recordings,
};

fn validate_rules(rules: &Value) -> (Vec<RuleError>, Vec<RuleError>) {
    match RuleFile::parse(&rules.to_string(), None) {
        Ok(file) => (file.errors, file.warnings),
        Err(error) => (vec![error], Vec::new()),
    }
}

/// Replays recorded calls of a resource against `rules`, and counts how many would be blocked.
fn replay_recordings(
    Replay {
        resource,
        rules,
        recordings,
    }: Replay,
) -> Result<ReplayResult, ApiError> {
    let invalid = |reason: &dyn std::fmt::Display| ApiError::invalid_field("recordings", reason);

    let mut merged = Recording::default();
    for recording in recordings {
        // A repeated step could turn a small request into millions of calls.
        if recording.calls.iter().any(|call| !call["times"].is_null()) {
            return Err(invalid(&"a recorded call cannot be repeated"));
        }
        merged
            .add(recording.app, recording.program, recording.calls, 0)
            .map_err(|error| invalid(&error))?;
    }

    let mut result = ReplayResult::default();
    for timeline in merged.into_timelines(&resource, |_| rules.clone()) {
        for run in timeline
            .play()
            .map_err(|error| invalid(&error))?
            .split_whitespace()
        {
            // The output has a word for each run of equal decisions, such as `pass*3` or `flow`.
            let (decision, times) = run.split_once('*').unwrap_or((run, "1"));
            let times = times.parse().unwrap_or(1);
            result.calls += times;
            result.blocked += if decision.starts_with("pass") {
                0
            } else {
                times
            };
        }
    }

    Ok(result)
}
