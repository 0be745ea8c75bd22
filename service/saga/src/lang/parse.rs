//! Parser for a whole saga definition (`apache/incubator-seata:saga/seata-saga-statelang`,
//! `StateMachineParserImpl.java`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::attributes::{Object, Rejection, Warnings, wrong};
use super::lenient::{Strict, line_and_column};
use super::location::{Location, Path, duplicate_keys};
use super::machine::{Digest, Machine, Recover, State, StateId, StateKind, Task, Work};
use super::state::Names;
use super::{
    Fault, LoadError, MACHINE_BYTES_MAX, STATES_MAX, Warning, WarningKind, designer, fork, keys,
    parallel, rules, state,
};
use crate::expr::{Dialect, Language, VERSION};

/// Maximum number of warnings for which a line number is computed.
const LINES_MAX: usize = 100;

/// Loads a saga definition in the plain format or the designer format.
///
/// # Errors
///
/// Returns the cause and location if the definition is invalid.
pub fn load(text: &str) -> Result<Machine, LoadError> {
    load_named(None, text)
}

/// Like [`load`], but includes the file name in errors and warnings.
///
/// # Errors
///
/// See [`load`].
pub fn load_named(file: Option<&str>, text: &str) -> Result<Machine, LoadError> {
    load_as_of(u32::MAX, file, text)
}

/// Parses strict or lenient JSON. For lenient input, also returns its strict form.
pub(super) fn json(text: &str) -> Result<(Value, Option<String>), (usize, String)> {
    if let Ok(root) = serde_json::from_str(text) {
        return Ok((root, None));
    }
    let strict = Strict::of(text).map_err(|(at, why)| (at, why.to_owned()))?;
    match serde_json::from_str(&strict.json) {
        Ok(root) => Ok((root, Some(strict.json))),
        Err(error) => {
            let line = strict.json.split_inclusive('\n').take(error.line() - 1);
            let at = line.map(str::len).sum::<usize>() + error.column();
            let why = error.to_string();
            let why = why.rsplit_once(" at line ").map_or(&*why, |(why, _)| why);
            Err((strict.place(at.saturating_sub(1)), why.to_owned()))
        }
    }
}

/// Loads a definition at a given feature version of the log (see [`Language`]). While the log has
/// an older version, everything that the older release rejects is rejected.
pub(crate) fn load_as_of(
    log_version: u32,
    file: Option<&str>,
    text: &str,
) -> Result<Machine, LoadError> {
    let has_java = log_version >= VERSION;
    let place = |line, path| Location {
        file: file.map(Into::into),
        line,
        path,
    };
    if text.len() > MACHINE_BYTES_MAX {
        let what = Box::new(Fault::TooLarge(text.len()));
        let place = place(None, Path::root());
        return Err(LoadError { place, what });
    }
    let (root, strict) = if has_java {
        json(text).map_err(|(at, why)| {
            let (line, column) = line_and_column(text, at);
            LoadError {
                place: place(Some((line, column)), Path::root()),
                what: Box::new(Fault::Json(format!("{why} at line {line} column {column}"))),
            }
        })?
    } else {
        let root = serde_json::from_str(text).map_err(|error| LoadError {
            place: place(Some((error.line(), error.column())), Path::root()),
            what: Box::new(Fault::Json(error.to_string())),
        })?;
        (root, None)
    };
    // A designer file gets no line numbers, because paths refer to the converted definition.
    let drawn = designer::is_drawn(&root);
    let mut copies = parallel::Copies::new();
    let locate = |path: Path, copies: &parallel::Copies| {
        let path = parallel::written(path, copies);
        let line = (!drawn).then(|| path.find(text));
        place(line, path)
    };
    let mut doubts = Warnings::new();
    let machine =
        read(&root, text, has_java, &mut doubts, &mut copies).map_err(|(path, what)| {
            LoadError {
                place: locate(path, &copies),
                what: Box::new(what),
            }
        })?;
    // Limit the line lookups, because each one scans the source.
    let line = |number: usize, path: &Path| (number < LINES_MAX && !drawn).then(|| path.find(text));
    // Report a warning only once if several copies of a state have it.
    let mut seen = BTreeSet::new();
    let warnings = doubts
        .into_iter()
        .map(|(path, what)| (parallel::written(path, &copies), what))
        .filter(|(path, what)| seen.insert(format!("{path} {what}")))
        .chain(
            duplicate_keys(strict.as_deref().unwrap_or(text))
                .into_iter()
                .map(|(path, key)| (path, WarningKind::DuplicateKey(key))),
        )
        .enumerate()
        .map(|(number, (path, what))| Warning {
            place: place(line(number, &path), path),
            what,
        })
        .collect();
    Ok(Machine {
        warnings,
        ..machine
    })
}

fn read(
    root: &Value,
    text: &str,
    has_java: bool,
    doubts: &mut Warnings,
    copies: &mut parallel::Copies,
) -> Result<Machine, Rejection> {
    let root = if designer::is_drawn(root) {
        Cow::Owned(designer::plain(root)?)
    } else {
        Cow::Borrowed(root)
    };
    let root = match parallel::expand(&root)? {
        Some((expanded, made)) => {
            *copies = made;
            Cow::Owned(expanded)
        }
        None => root,
    };
    let object = Object::of(&root, Path::root())?;
    let unknown = keys::unknown(object.map, &[keys::MACHINE], &object.path);
    note_unknown(unknown, doubts);

    let states = object
        .object("States")?
        .ok_or_else(|| (Path::root(), Fault::Missing("States")))?;
    if states.map.len() > STATES_MAX {
        return Err((states.path, Fault::TooManyStates(states.map.len())));
    }
    let by_name: BTreeMap<Arc<str>, StateId> = (0_u16..)
        .zip(states.map.keys())
        .map(|(id, name)| (name.as_str().into(), StateId(id)))
        .collect();
    let names = Names {
        by_name: &by_name,
        language: Language {
            dialect: dialect(&object)?,
            has_java,
        },
        services: if has_java { services(&object)? } else { None },
    };
    let mut all = Vec::with_capacity(states.map.len());
    for (name, value) in states.map {
        let object = Object::of(value, states.path.key(name))?;
        all.push(state::read(name, &object, names, doubts)?);
    }
    let start = object.must_name("StartState")?;
    let start = names.find(start, &Path::root().key("StartState"))?;
    let mut machine = Machine {
        name: object.must_name("Name")?.into(),
        comment: object.text("Comment")?.map(Into::into),
        version: object.text("Version")?.unwrap_or_default().into(),
        text: text.into(),
        digest: Digest::of(text),
        start,
        recover: recover(&object, doubts)?,
        is_persist: object.flag("IsPersist", doubts) != Some(false),
        retry_updates: object.flag("IsRetryPersistModeUpdate", doubts),
        compensation_updates: object.flag("IsCompensatePersistModeUpdate", doubts),
        extensions: object.get("Extensions").cloned(),
        states: all,
        by_name,
        forks: Vec::new(),
        copies: copies.clone(),
        warnings: Vec::new(),
    };
    compensate_sub_machines(&mut machine)?;
    mark_compensation(&mut machine)?;
    fork::pair(&mut machine)?;
    rules::check(&machine)?;
    Ok(machine)
}

pub(super) fn note_unknown(
    unknown: Vec<(Path, String, Option<&'static str>)>,
    doubts: &mut Warnings,
) {
    for (path, key, nearest) in unknown {
        doubts.push((path, WarningKind::UnknownKey { key, nearest }));
    }
}

/// Reads `Extensions.services`, which maps the bean names in a definition to RPC services.
fn services<'a>(object: &Object<'a>) -> Result<Option<&'a Map<String, Value>>, Rejection> {
    let path = object.path.key("Extensions").key("services");
    match object.get("Extensions").and_then(|all| all.get("services")) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Object(all)) => match all.iter().find(|(_, service)| !service.is_string()) {
            Some((name, other)) => Err(wrong(&path.key(name), "`interface:version`", other)),
            None => Ok(Some(all)),
        },
        Some(other) => Err(wrong(&path, "an object", other)),
    }
}

/// Reads the expression dialect from `Extensions.expression`. seata-go needs no such setting,
/// because it supports only CEL.
fn dialect(object: &Object<'_>) -> Result<Dialect, Rejection> {
    let said = object
        .get("Extensions")
        .and_then(|all| all.get("expression"));
    match said {
        None => Ok(Dialect::Spring),
        Some(Value::String(text)) if text.eq_ignore_ascii_case("cel") => Ok(Dialect::Cel),
        Some(Value::String(text)) if text.eq_ignore_ascii_case("spring") => Ok(Dialect::Spring),
        Some(other) => {
            let path = object.path.key("Extensions").key("expression");
            Err(wrong(&path, "`cel` or `spring`", other))
        }
    }
}

fn recover(object: &Object<'_>, doubts: &mut Warnings) -> Result<Option<Recover>, Rejection> {
    let path = object.path.key("RecoverStrategy");
    let strategy = match object.name("RecoverStrategy")? {
        None => None,
        Some("Compensate") => Some(Recover::Compensate),
        Some("Forward") => Some(Recover::Forward),
        Some("Pivot") => {
            let portable = "write `\"RecoverStrategy\": \"Forward\"` and `\"Extensions\": {\"recover\": \"Pivot\"}`";
            doubts.push((path, WarningKind::NotSeata(portable)));
            Some(Recover::Pivot)
        }
        Some(other) => {
            let expected = "`Compensate`, `Forward` or `Pivot`";
            let value = other.into();
            return Err((path, Fault::Value { value, expected }));
        }
    };
    let extension = object
        .get("Extensions")
        .and_then(|extensions| extensions.get("recover"));
    match extension {
        None => Ok(strategy),
        Some(Value::String(text)) if text == "Pivot" => Ok(Some(Recover::Pivot)),
        Some(other) => {
            let path = object.path.key("Extensions").key("recover");
            Err(wrong(&path, "`Pivot`", other))
        }
    }
}

/// Adds a generated compensation to each `SubStateMachine` state that has none. It compensates the
/// whole child saga (`SubStateMachineParser.java`).
fn compensate_sub_machines(machine: &mut Machine) -> Result<(), Rejection> {
    let wanting: Vec<usize> = machine
        .states
        .iter()
        .enumerate()
        .filter(|(_, state)| {
            state.task().is_some_and(|task| {
                matches!(task.work, Work::SubMachine(_)) && task.compensate.is_none()
            })
        })
        .map(|(index, _)| index)
        .collect();
    for index in wanting {
        let name = format!(
            "_compensate_sub_machine_state_{}",
            machine.states[index].name
        );
        let id = u16::try_from(machine.states.len())
            .map_err(|_| (Path::root(), Fault::TooManyStates(machine.states.len())))?;
        machine.by_name.insert(name.as_str().into(), StateId(id));
        machine.states.push(State {
            name: name.into(),
            comment: None,
            next: None,
            extensions: None,
            money: None,
            kind: StateKind::Task(Box::new(Task::new(Work::CompensateSubMachine))),
        });
        if let StateKind::Task(task) = &mut machine.states[index].kind {
            task.compensate = Some(StateId(id));
        }
    }
    Ok(())
}

/// Marks tasks that have a compensation as `IsForUpdate`, and their compensations as
/// `IsForCompensation` (`StateMachineParserImpl.java`).
fn mark_compensation(machine: &mut Machine) -> Result<(), Rejection> {
    let pairs: Vec<(usize, StateId)> = machine
        .states
        .iter()
        .enumerate()
        .filter_map(|(index, state)| Some((index, state.task()?.compensate?)))
        .collect();
    for (index, compensation) in pairs {
        let target = usize::from(compensation.0);
        if machine.states[target].task().is_none() {
            let path = Path::root().key("States").key(&machine.states[index].name);
            let value = machine.states[target].name.to_string();
            let expected = "a task, but a compensation state must be one";
            return Err((
                path.key("CompensateState"),
                Fault::Value { value, expected },
            ));
        }
        if let StateKind::Task(task) = &mut machine.states[index].kind {
            task.is_for_update = true;
        }
        if let StateKind::Task(task) = &mut machine.states[target].kind {
            task.is_for_compensation = true;
        }
    }
    Ok(())
}
