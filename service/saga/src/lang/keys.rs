//! The valid keys of the state language, used for warnings. Seata silently ignores unknown keys, so
//! a misspelled `Catch` has no effect.

use serde_json::{Map, Value};

use super::location::Path;

pub(super) const MACHINE: &[&str] = &[
    "Name",
    "Comment",
    "Version",
    "StartState",
    "RecoverStrategy",
    "IsPersist",
    "IsRetryPersistModeUpdate",
    "IsCompensatePersistModeUpdate",
    "States",
    "Extensions",
];
const STATE: &[&str] = &["Type", "Comment", "Next", "Extensions"];
const TASK: &[&str] = &[
    "CompensateState",
    "IsForCompensation",
    "IsForUpdate",
    "IsPersist",
    "IsRetryPersistModeUpdate",
    "IsCompensatePersistModeUpdate",
    "Retry",
    "Catch",
    "Input",
    "Output",
    "Status",
    "Loop",
];
const SERVICE: &[&str] = &[
    "ServiceName",
    "ServiceMethod",
    "ServiceType",
    "ParameterTypes",
    "IsAsync",
];
const WAIT: &[&str] = &["Signal", "TimeoutSeconds", "OnTimeout", "Output", "Status"];
pub(super) const RETRY: &[&str] = &[
    "Exceptions",
    "IntervalSeconds",
    "MaxAttempts",
    "BackoffRate",
];
pub(super) const CATCH: &[&str] = &["Exceptions", "Next"];
pub(super) const CHOICE: &[&str] = &["Expression", "Next"];
pub(super) const LOOP: &[&str] = &[
    "Parallel",
    "Collection",
    "ElementVariableName",
    "ElementIndexName",
    "CompletionCondition",
];

/// Returns the lists of valid keys for a state type.
pub(super) fn keys_of_state(kind: &str) -> Vec<&'static [&'static str]> {
    match kind {
        "ServiceTask" => vec![STATE, TASK, SERVICE],
        "ScriptTask" => vec![STATE, TASK, &["ScriptType", "ScriptContent"]],
        "SubStateMachine" | "CompensateSubMachine" => vec![STATE, TASK, &["StateMachineName"]],
        "Choice" => vec![STATE, &["Choices", "Default"]],
        "Fork" => vec![STATE, &["Branches", "Parallel", "AwaitTimeout"]],
        "Parallel" => vec![STATE, &["Branches", "Parallel", "Output"]],
        "Wait" => vec![STATE, WAIT],
        "Fail" => vec![STATE, &["ErrorCode", "Message"]],
        _ => vec![STATE],
    }
}

/// Returns the unknown keys of an object, each with the most similar known key.
pub(super) fn unknown_keys(
    object: &Map<String, Value>,
    valid: &[&'static [&'static str]],
    path: &Path,
) -> Vec<(Path, String, Option<&'static str>)> {
    object
        .keys()
        .filter(|key| !valid.iter().any(|list| list.contains(&key.as_str())))
        .map(|key| {
            let nearest = valid
                .iter()
                .copied()
                .flatten()
                // Skip names whose length differs too much to be similar.
                .filter(|name| name.len().abs_diff(key.len()) <= 1 + name.len() / 4)
                .map(|name| (strsim::damerau_levenshtein(name, key), *name))
                .filter(|(distance, name)| *distance <= 1 + name.len() / 4)
                .min_by_key(|(distance, _)| *distance)
                .map(|(_, name)| name);
            (path.key(key), key.clone(), nearest)
        })
        .collect()
}
