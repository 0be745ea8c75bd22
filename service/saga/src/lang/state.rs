//! Parser for one state (`apache/incubator-seata:saga/seata-saga-statelang`, `BaseStatePaser.java`
//! and the parsers of each type).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::attributes::{
    JsonObject, Rejection, Warnings, parse_expression, parse_template, type_error,
};
use super::location::Path;
use super::machine::{Choice, Fork, Money, Service, State, StateId, StateKind, Work};
use super::parse::warn_about_unknown_keys;
use super::{Fault, WarningKind, keys, task, wait};
use crate::expr::Language;

/// Context for parsing a state: the names of all states and the expression language.
#[derive(Clone, Copy)]
pub(super) struct ParseContext<'a> {
    pub by_name: &'a BTreeMap<Arc<str>, StateId>,
    pub language: Language,
    /// Whether all members of the log support the `Wait` state.
    pub has_waits: bool,
    /// Optional map from bean names to RPC services: `"Extensions": {"services": {"bean":
    /// "interface:version"}}`.
    pub services: Option<&'a Map<String, Value>>,
}

impl ParseContext<'_> {
    pub fn find(self, name: &str, path: &Path) -> Result<StateId, Rejection> {
        self.by_name
            .get(name)
            .copied()
            .ok_or_else(|| (path.clone(), Fault::NoSuchState(name.into())))
    }

    /// Resolves the state that an attribute names. An empty name counts as absent.
    pub fn resolve_attribute(
        self,
        object: &JsonObject<'_>,
        key: &str,
    ) -> Result<Option<StateId>, Rejection> {
        object
            .non_blank_text(key)?
            .map(|name| self.find(name, &object.path.key(key)))
            .transpose()
    }
}

/// Compiles one state according to its `Type`, and adds warnings for unknown or misleading keys.
pub(super) fn read_state(
    name: &str,
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<State, Rejection> {
    let kind = object.required_text("Type")?;
    let unknown_keys = keys::unknown_keys(object.map, &keys::keys_of_state(kind), &object.path);
    let next = names.resolve_attribute(object, "Next")?;

    let state_kind = match kind {
        "ServiceTask" => StateKind::Task(task::read_task(
            read_service(name, object, names, warnings)?,
            object,
            names,
            warnings,
        )?),
        "ScriptTask" => {
            let work = Work::Script(read_script(object, names)?);
            StateKind::Task(task::read_task(work, object, names, warnings)?)
        }
        "SubStateMachine" => {
            let work = Work::SubMachine(object.required_text("StateMachineName")?.into());
            StateKind::Task(task::read_task(work, object, names, warnings)?)
        }
        "CompensateSubMachine" => StateKind::Task(task::read_task(
            Work::CompensateSubMachine,
            object,
            names,
            warnings,
        )?),
        "Wait" if names.has_waits => {
            StateKind::Task(wait::read_wait(name, object, names, warnings)?)
        }
        "Wait" => {
            let expected = "available until all nodes of the cluster are upgraded";
            let value = kind.into();
            return Err((object.path.key("Type"), Fault::Value { value, expected }));
        }
        "Choice" => {
            if next.is_some() {
                let message =
                    "a Choice that has `Next` always continues there, regardless of its conditions";
                warnings.push((object.path.key("Next"), WarningKind::Misleading(message)));
            }
            StateKind::Choice(read_choice(object, names, warnings)?)
        }
        "CompensationTrigger" => StateKind::CompensationTrigger,
        "Succeed" => StateKind::Succeed,
        "Fail" => StateKind::Fail {
            code: object.text("ErrorCode")?.map(Into::into),
            message: object.text("Message")?.map(Into::into),
        },
        "Fork" => StateKind::Fork(read_fork(object, names, false)?),
        "Parallel" => StateKind::Fork(read_fork(object, names, true)?),
        "Join" => StateKind::Join,
        other => return Err((object.path.key("Type"), Fault::StateType(other.into()))),
    };

    warn_about_unknown_keys(unknown_keys, warnings);
    let extensions = object.object("Extensions")?;
    Ok(State {
        name: name.into(),
        comment: object.text("Comment")?.map(Into::into),
        next,
        money: extensions
            .as_ref()
            .map_or(Ok(None), |extensions| read_money_effect(extensions, names))?,
        extensions: extensions.map(|extensions| Map::clone(extensions.map)),
        kind: state_kind,
    })
}

fn read_money_effect(
    extensions: &JsonObject<'_>,
    names: ParseContext<'_>,
) -> Result<Option<Money>, Rejection> {
    let path = extensions.path.key("effect");
    let effect = match extensions.get("effect") {
        None => return Ok(None),
        Some(Value::String(text)) if text == "debit" => Money::Debit,
        Some(Value::String(text)) if text == "credit" => Money::Credit,
        Some(other) => return Err(type_error(&path, "`debit` or `credit`", other)),
    };

    for key in ["account", "amount"] {
        if let Some(value) = extensions.get(key) {
            parse_template(names.language, value, &extensions.path.key(key))?;
        }
    }

    Ok(Some(effect))
}

fn read_service(
    state: &str,
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<Work, Rejection> {
    let name = object.text("ServiceName")?.unwrap_or_default();
    let mapped = names
        .services
        .and_then(|services| services.get(name))
        .and_then(Value::as_str);

    // Only warn, because Seata requires these keys only at call time and its own fixtures omit
    // them.
    for key in ["ServiceName", "ServiceMethod"] {
        if object.non_blank_text(key)?.is_none() {
            let message =
                "a ServiceTask without `ServiceName` and `ServiceMethod` cannot be called";
            warnings.push((object.path.clone(), WarningKind::Misleading(message)));
            break;
        }
    }

    Ok(Work::Service(Arc::new(Service {
        state: state.into(),
        name: mapped.unwrap_or(name).into(),
        method: object.text("ServiceMethod")?.unwrap_or_default().into(),
        kind: object
            .non_blank_text("ServiceType")?
            .unwrap_or("SpringBean")
            .into(),
        parameter_types: object
            .string_list("ParameterTypes")?
            .map(|types| types.iter().map(ToString::to_string).collect()),
        is_async: object.flag("IsAsync", warnings) == Some(true),
    })))
}

fn read_script(
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
) -> Result<super::Script, Rejection> {
    let language = object.non_blank_text("ScriptType")?.unwrap_or("groovy");
    if language != "groovy" {
        let path = object.path.key("ScriptType");
        return Err((path, Fault::Unsupported(format!("scripts in {language}"))));
    }

    let content = object.required_text("ScriptContent")?;
    let program =
        crate::expr::Program::parse_in_language(names.language, content).map_err(|error| {
            let path = object.path.key("ScriptContent");
            (path, Fault::Script(error.to_string()))
        })?;

    Ok(super::Script {
        language: language.into(),
        program,
    })
}

/// Parses a `Fork` or `Parallel` state. Its join is resolved later, when all states are known.
fn read_fork(
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    is_parallel: bool,
) -> Result<Fork, Rejection> {
    let path = object.path.key("Branches");
    let branches = object
        .string_list("Branches")?
        .filter(|branches| !branches.is_empty())
        .ok_or_else(|| (object.path.clone(), Fault::Missing("Branches")))?;
    let branches: Vec<StateId> = branches
        .iter()
        .enumerate()
        .map(|(index, name)| names.find(name, &path.index(index)))
        .collect::<Result<_, _>>()?;

    let parallel = object.count("Parallel")?.filter(|parallel| *parallel > 0);
    let timeout = object.count("AwaitTimeout")?.filter(|timeout| *timeout > 0);
    Ok(Fork {
        parallel: parallel.unwrap_or(u32::MAX),
        await_timeout_ms: timeout.map(u64::from),
        join: branches[0],
        states: Vec::new(),
        branches,
        is_parallel,
        output: if is_parallel {
            task::read_output(object, names)?
        } else {
            Vec::new()
        },
    })
}

fn read_choice(
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<Choice, Rejection> {
    let (list, path) = object
        .list("Choices")?
        .ok_or_else(|| (object.path.clone(), Fault::Missing("Choices")))?;

    let mut choices = Vec::with_capacity(list.len());
    for (index, value) in list.iter().enumerate() {
        let entry = JsonObject::from_value(value, path.index(index))?;
        warn_about_unknown_keys(
            keys::unknown_keys(entry.map, &[keys::CHOICE], &entry.path),
            warnings,
        );
        let text = entry.required_text("Expression")?;
        let next = entry.required_text("Next")?;
        choices.push((
            parse_expression(names.language, text, &entry.path.key("Expression"))?,
            names.find(next, &entry.path.key("Next"))?,
        ));
    }

    Ok(Choice {
        choices,
        default: names.resolve_attribute(object, "Default")?,
    })
}
