//! The `Parallel` state type (`apache/incubator-seata` pull request 4349, not in any release).
//!
//! It runs one task concurrently for each entry of `Branches`. It is expanded to a fork of task
//! copies that meet at a join. Each copy has the name that it would have in Seata's history, such
//! as `Both-parallel-0-Debit`. The task's own `Next` is ignored.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::attributes::{JsonObject, Rejection};
use super::location::Path;
use super::machine::Machine;
use super::{Fault, STATES_MAX};

/// Maximum total size of the generated copies, in bytes of JSON.
const COPIES_BYTES_MAX: usize = 8 << 20;

/// Map from the name of each generated state to the name of its source state.
pub(super) type Copies = BTreeMap<String, String>;

/// Expands all `Parallel` states. Returns the expanded definition and the map of copies, or `None`
/// if there is no such state.
pub(super) fn expand_parallel_states(root: &Value) -> Result<Option<(Value, Copies)>, Rejection> {
    let Some(Value::Object(states)) = root.get("States") else {
        return Ok(None);
    };

    let is_parallel = |state: &Value| state.get("Type").and_then(Value::as_str) == Some("Parallel");
    if !states.values().any(is_parallel) {
        return Ok(None);
    }

    let mut expansion = Expansion::default();
    let mut expanded = Map::new();
    for (name, state) in states {
        let state = match state.as_object().filter(|_| is_parallel(state)) {
            Some(parallel) => expansion.expand_state(name, state, parallel, states)?,
            None => state.clone(),
        };
        expanded.insert(name.clone(), state);
    }

    let Expansion {
        copies,
        originals,
        generated,
        ..
    } = expansion;
    if let Some(name) = generated.keys().find(|name| states.contains_key(*name)) {
        let path = Path::root().key("States").key(name);
        let reason =
            format!("state `{name}` conflicts with the generated name of a Parallel branch");
        return Err((path, Fault::Fork(reason)));
    }

    expanded.extend(generated);
    remove_unused_originals(&mut expanded, &originals, root);

    let mut root = root.clone();
    root["States"] = Value::Object(expanded);
    Ok(Some((root, copies)))
}

/// The states that were generated for the `Parallel` states so far.
#[derive(Default)]
struct Expansion<'a> {
    /// The copies of the branches and the joins, by name.
    generated: Map<String, Value>,
    copies: Copies,
    /// Approximate size of the copies, in bytes.
    copied_bytes: usize,
    /// Names of the tasks that were copied.
    originals: BTreeSet<&'a String>,
}

impl<'a> Expansion<'a> {
    /// Generates a join for the `Parallel` state `name`, and a copy of each branch that leads to
    /// it. Returns the state with the copies as its branches. `parallel` is the content of `state`.
    fn expand_state(
        &mut self,
        name: &str,
        state: &Value,
        parallel: &Map<String, Value>,
        states: &'a Map<String, Value>,
    ) -> Result<Value, Rejection> {
        let path = Path::root().key("States").key(name);
        let branches = JsonObject::from_value(state, path.clone())?
            .string_list("Branches")?
            .unwrap_or_default();
        let join = format!("_join_of_{name}");
        let mut names = Vec::new();

        for (index, branch) in branches.iter().enumerate() {
            let path = path.key("Branches").index(index);
            let Some((original, task)) = states
                .get_key_value(&**branch)
                .and_then(|(name, task)| Some((name, task.as_object()?)))
            else {
                return Err((path, Fault::NoSuchState(branch.to_string())));
            };

            if !matches!(
                task.get("Type").and_then(Value::as_str),
                Some("ServiceTask" | "ScriptTask" | "SubStateMachine")
            ) {
                let reason =
                    format!("`{branch}` is not a task, but every branch of a Parallel must be one");
                return Err((path, Fault::Fork(reason)));
            }

            let text = serde_json::to_string(task).unwrap_or_default();
            // The generated name is stored several times.
            self.copied_bytes = self
                .copied_bytes
                .saturating_add(text.len() + 4 * (name.len() + branch.len()));
            if self.copies.len() >= STATES_MAX || self.copied_bytes > COPIES_BYTES_MAX {
                let reason = "the Parallel states have too many or too large branches";
                return Err((path, Fault::Fork(reason.into())));
            }

            self.originals.insert(original);
            let mut task = task.clone();
            task.insert("Next".into(), join.as_str().into());
            let copy = format!("{name}-parallel-{index}-{branch}");
            if self.generated.insert(copy.clone(), task.into()).is_some() {
                let reason = format!("two Parallel branches have the same generated name `{copy}`");
                return Err((path, Fault::Fork(reason)));
            }

            self.copies.insert(copy.clone(), branch.to_string());
            names.push(copy);
        }

        // The join takes over the state's `Next`.
        let mut parallel = parallel.clone();
        let mut join_state = Map::new();
        join_state.insert("Type".into(), "Join".into());
        if let Some(next) = parallel.remove("Next") {
            join_state.insert("Next".into(), next);
        }
        if !names.is_empty() {
            parallel.insert("Branches".into(), json!(names));
        }

        self.generated.insert(join.clone(), join_state.into());
        self.copies.insert(join, name.to_owned());
        Ok(parallel.into())
    }
}

/// Removes the copied tasks that are used only as branches, including those that only such a task
/// refers to.
fn remove_unused_originals(
    expanded: &mut Map<String, Value>,
    originals: &BTreeSet<&String>,
    root: &Value,
) {
    let mut kept: BTreeSet<String> = BTreeSet::new();
    let mut pending: Vec<&Value> = expanded
        .iter()
        .filter(|(name, _)| !originals.contains(name))
        .map(|(_, state)| state)
        .collect();
    let start = root.get("StartState").cloned().unwrap_or_default();
    let start = json!({ "Next": start });
    pending.push(&start);

    while let Some(state) = pending.pop() {
        for name in referenced_states(state) {
            if originals.contains(&name) && !kept.contains(&name) {
                pending.extend(expanded.get(&name));
                kept.insert(name);
            }
        }
    }

    expanded.retain(|name, _| !originals.contains(name) || kept.contains(name));
}

/// Returns the names of all states that `state` refers to.
fn referenced_states(state: &Value) -> Vec<String> {
    let list = |key: &str| {
        state
            .get(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };

    let next = |rule| Value::get(rule, "Next");
    ["Next", "Default", "CompensateState"]
        .iter()
        .filter_map(|key| state.get(key))
        .chain(list("Choices").chain(list("Catch")).filter_map(next))
        .chain(list("Branches"))
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect()
}

/// Maps a path in the expanded definition to the path in the source.
pub(super) fn source_path(path: Path, copies: &Copies) -> Path {
    match path.key_at(1).and_then(|name| copies.get(name)) {
        Some(original) => path.with_key_at(1, original),
        None => path,
    }
}

impl Machine {
    /// Returns the name under which a state appears in the source. It differs for states generated
    /// from a `Parallel`.
    #[must_use]
    pub fn written_as<'a>(&'a self, name: &'a str) -> &'a str {
        self.copies.get(name).map_or(name, |original| original)
    }
}
