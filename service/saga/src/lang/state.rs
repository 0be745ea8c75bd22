//! Parser for one state (`apache/incubator-seata:saga/seata-saga-statelang`, `BaseStatePaser.java`
//! and the parsers of each type).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::attributes::{Object, Rejection, Warnings, expression, template, wrong};
use super::location::Path;
use super::machine::{Choice, Fork, Money, Service, State, StateId, StateKind, Work};
use super::parse::note_unknown;
use super::{Fault, WarningKind, keys, task};
use crate::expr::Language;

/// Context for parsing a state: the names of all states and the expression language.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub by_name: &'a BTreeMap<Arc<str>, StateId>,
    pub language: Language,
    /// Optional map from bean names to RPC services: `"Extensions": {"services": {"bean":
    /// "interface:version"}}`.
    pub services: Option<&'a Map<String, Value>>,
}

impl Names<'_> {
    pub fn find(self, name: &str, path: &Path) -> Result<StateId, Rejection> {
        self.by_name
            .get(name)
            .copied()
            .ok_or_else(|| (path.clone(), Fault::NoSuchState(name.into())))
    }

    /// Resolves the state that an attribute names. An empty name counts as absent.
    pub fn of(self, object: &Object<'_>, key: &str) -> Result<Option<StateId>, Rejection> {
        object
            .name(key)?
            .map(|name| self.find(name, &object.path.key(key)))
            .transpose()
    }
}

pub(super) fn read(
    name: &str,
    object: &Object<'_>,
    names: Names<'_>,
    doubts: &mut Warnings,
) -> Result<State, Rejection> {
    let kind = object.must_name("Type")?;
    let unknown = keys::unknown(object.map, &keys::of_state(kind), &object.path);
    let next = names.of(object, "Next")?;
    let state_kind = match kind {
        "ServiceTask" => StateKind::Task(task::read(
            service(name, object, names, doubts)?,
            object,
            names,
            doubts,
        )?),
        "ScriptTask" => {
            let work = Work::Script(script(object, names)?);
            StateKind::Task(task::read(work, object, names, doubts)?)
        }
        "SubStateMachine" => {
            let work = Work::SubMachine(object.must_name("StateMachineName")?.into());
            StateKind::Task(task::read(work, object, names, doubts)?)
        }
        "CompensateSubMachine" => StateKind::Task(task::read(
            Work::CompensateSubMachine,
            object,
            names,
            doubts,
        )?),
        "Choice" => {
            if next.is_some() {
                let what =
                    "a Choice that has `Next` always continues there, regardless of its conditions";
                doubts.push((object.path.key("Next"), WarningKind::Misleading(what)));
            }
            StateKind::Choice(choice(object, names, doubts)?)
        }
        "CompensationTrigger" => StateKind::CompensationTrigger,
        "Succeed" => StateKind::Succeed,
        "Fail" => StateKind::Fail {
            code: object.text("ErrorCode")?.map(Into::into),
            message: object.text("Message")?.map(Into::into),
        },
        "Fork" => StateKind::Fork(fork(object, names, false)?),
        "Parallel" => StateKind::Fork(fork(object, names, true)?),
        "Join" => StateKind::Join,
        other => return Err((object.path.key("Type"), Fault::StateType(other.into()))),
    };
    note_unknown(unknown, doubts);
    let extensions = object.object("Extensions")?;
    Ok(State {
        name: name.into(),
        comment: object.text("Comment")?.map(Into::into),
        next,
        money: extensions
            .as_ref()
            .map_or(Ok(None), |extensions| money(extensions, names))?,
        extensions: extensions.map(|extensions| Map::clone(extensions.map)),
        kind: state_kind,
    })
}

fn money(extensions: &Object<'_>, names: Names<'_>) -> Result<Option<Money>, Rejection> {
    let path = extensions.path.key("effect");
    let effect = match extensions.get("effect") {
        None => return Ok(None),
        Some(Value::String(text)) if text == "debit" => Money::Debit,
        Some(Value::String(text)) if text == "credit" => Money::Credit,
        Some(other) => return Err(wrong(&path, "`debit` or `credit`", other)),
    };
    for key in ["account", "amount"] {
        if let Some(value) = extensions.get(key) {
            template(names.language, value, &extensions.path.key(key))?;
        }
    }
    Ok(Some(effect))
}

fn service(
    state: &str,
    object: &Object<'_>,
    names: Names<'_>,
    doubts: &mut Warnings,
) -> Result<Work, Rejection> {
    let name = object.text("ServiceName")?.unwrap_or_default();
    let meant = names
        .services
        .and_then(|all| all.get(name))
        .and_then(Value::as_str);
    // Only warn, because Seata requires these keys only at call time and its own fixtures omit
    // them.
    for key in ["ServiceName", "ServiceMethod"] {
        if object.name(key)?.is_none() {
            let what = "a ServiceTask without `ServiceName` and `ServiceMethod` cannot be called";
            doubts.push((object.path.clone(), WarningKind::Misleading(what)));
            break;
        }
    }
    Ok(Work::Service(Arc::new(Service {
        state: state.into(),
        name: meant.unwrap_or(name).into(),
        method: object.text("ServiceMethod")?.unwrap_or_default().into(),
        kind: object.name("ServiceType")?.unwrap_or("SpringBean").into(),
        parameter_types: object
            .texts("ParameterTypes")?
            .map(|types| types.iter().map(ToString::to_string).collect()),
        is_async: object.flag("IsAsync", doubts) == Some(true),
    })))
}

fn script(object: &Object<'_>, names: Names<'_>) -> Result<super::Script, Rejection> {
    let language = object.name("ScriptType")?.unwrap_or("groovy");
    if language != "groovy" {
        let path = object.path.key("ScriptType");
        return Err((path, Fault::Unsupported(format!("scripts in {language}"))));
    }
    let content = object.must_name("ScriptContent")?;
    let program = crate::expr::Program::read(names.language, content).map_err(|why| {
        let path = object.path.key("ScriptContent");
        (path, Fault::Script(why.to_string()))
    })?;
    Ok(super::Script {
        language: language.into(),
        program,
    })
}

/// Parses a `Fork` or `Parallel` state. Its join is resolved later, when all states are known.
fn fork(object: &Object<'_>, names: Names<'_>, is_parallel: bool) -> Result<Fork, Rejection> {
    let path = object.path.key("Branches");
    let branches = object
        .texts("Branches")?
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
            task::output(object, names)?
        } else {
            Vec::new()
        },
    })
}

fn choice(
    object: &Object<'_>,
    names: Names<'_>,
    doubts: &mut Warnings,
) -> Result<Choice, Rejection> {
    let (list, path) = object
        .list("Choices")?
        .ok_or_else(|| (object.path.clone(), Fault::Missing("Choices")))?;
    let mut choices = Vec::with_capacity(list.len());
    for (index, value) in list.iter().enumerate() {
        let one = Object::of(value, path.index(index))?;
        note_unknown(keys::unknown(one.map, &[keys::CHOICE], &one.path), doubts);
        let text = one.must_name("Expression")?;
        let next = one.must_name("Next")?;
        choices.push((
            expression(names.language, text, &one.path.key("Expression"))?,
            names.find(next, &one.path.key("Next"))?,
        ));
    }
    Ok(Choice {
        choices,
        default: names.of(object, "Default")?,
    })
}
