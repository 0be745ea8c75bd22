//! Parser for a whole saga definition (`apache/incubator-seata:saga/seata-saga-statelang`,
//! `StateMachineParserImpl.java`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::attributes::{JsonObject, Rejection, Warnings, type_error};
use super::lenient::{StrictJson, line_and_column};
use super::location::{Location, Path, duplicate_keys};
use super::machine::{Digest, Machine, Recover, State, StateId, StateKind, Task, Work};
use super::state::ParseContext;
use super::{
    Fault, LoadError, MACHINE_BYTES_MAX, STATES_MAX, Warning, WarningKind, designer, fork, keys,
    parallel, rules, settings, state, wait,
};
use crate::expr::{Dialect, Language, VERSION};
use crate::version::REQUESTS_SINCE;

/// Maximum number of warnings for which a line number is computed.
const LOCATED_WARNINGS_MAX: usize = 100;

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
    load_at_version(u32::MAX, file, text)
}

/// Parses strict or lenient JSON. For lenient input, also returns its strict form.
pub(super) fn parse_lenient_json(text: &str) -> Result<(Value, Option<String>), (usize, String)> {
    if let Ok(root) = serde_json::from_str(text) {
        return Ok((root, None));
    }

    let strict =
        StrictJson::from_lenient(text).map_err(|(offset, message)| (offset, message.to_owned()))?;
    match serde_json::from_str(&strict.json) {
        Ok(root) => Ok((root, Some(strict.json))),
        Err(error) => {
            let line = strict.json.split_inclusive('\n').take(error.line() - 1);
            let offset = line.map(str::len).sum::<usize>() + error.column();
            let full_message = error.to_string();
            let message = full_message
                .rsplit_once(" at line ")
                .map_or(&*full_message, |(message, _)| message);
            Err((
                strict.source_offset(offset.saturating_sub(1)),
                message.to_owned(),
            ))
        }
    }
}

/// Loads a definition at a given feature version of the log (see [`Language`]). While the log has
/// an older version, everything that the older release rejects is rejected.
pub(crate) fn load_at_version(
    log_version: u32,
    file: Option<&str>,
    text: &str,
) -> Result<Machine, LoadError> {
    let has_java = log_version >= VERSION;

    let location = |line, path| Location {
        file: file.map(Into::into),
        line,
        path,
    };

    if text.len() > MACHINE_BYTES_MAX {
        let cause = Box::new(Fault::TooLarge(text.len()));
        let location = location(None, Path::root());
        return Err(LoadError {
            place: location,
            what: cause,
        });
    }

    // The lenient parser may also return the text as strict JSON, in which duplicate keys are
    // searched.
    let (root, strict_text) = if has_java {
        parse_lenient_json(text).map_err(|(offset, message)| {
            let (line, column) = line_and_column(text, offset);
            LoadError {
                place: location(Some((line, column)), Path::root()),
                what: Box::new(Fault::Json(format!(
                    "{message} at line {line} column {column}"
                ))),
            }
        })?
    } else {
        let root = serde_json::from_str(text).map_err(|error| LoadError {
            place: location(Some((error.line(), error.column())), Path::root()),
            what: Box::new(Fault::Json(error.to_string())),
        })?;
        (root, None)
    };

    // A designer file gets no line numbers, because paths refer to the converted definition.
    let is_drawn = designer::is_designer_format(&root);
    let mut copies = parallel::Copies::new();
    let locate = |path: Path, copies: &parallel::Copies| {
        let path = parallel::source_path(path, copies);
        let line = (!is_drawn).then(|| path.find(text));
        location(line, path)
    };

    let mut load_warnings = Warnings::new();
    let machine = read_machine(&root, text, log_version, &mut load_warnings, &mut copies).map_err(
        |(path, cause)| LoadError {
            place: locate(path, &copies),
            what: Box::new(cause),
        },
    )?;

    // Limit the line lookups, because each one scans the source.
    let line = |number: usize, path: &Path| {
        (number < LOCATED_WARNINGS_MAX && !is_drawn).then(|| path.find(text))
    };
    // Report a warning only once if several copies of a state have it.
    let mut reported = BTreeSet::new();
    let warnings = load_warnings
        .into_iter()
        .map(|(path, cause)| (parallel::source_path(path, &copies), cause))
        .filter(|(path, cause)| reported.insert(format!("{path} {cause}")))
        .chain(
            duplicate_keys(strict_text.as_deref().unwrap_or(text))
                .into_iter()
                .map(|(path, key)| (path, WarningKind::DuplicateKey(key))),
        )
        .enumerate()
        .map(|(number, (path, cause))| Warning {
            place: location(line(number, &path), path),
            what: cause,
        })
        .collect();

    Ok(Machine {
        warnings,
        ..machine
    })
}

/// Compiles and validates a parsed definition. A designer diagram is converted and `Parallel`
/// states are expanded first. `copies` receives the generated states, so that the caller can locate
/// errors in the source.
fn read_machine(
    root: &Value,
    text: &str,
    log_version: u32,
    load_warnings: &mut Warnings,
    copies: &mut parallel::Copies,
) -> Result<Machine, Rejection> {
    let has_java = log_version >= VERSION;
    let root = if designer::is_designer_format(root) {
        Cow::Owned(designer::convert_diagram(root)?)
    } else {
        Cow::Borrowed(root)
    };

    let root = match parallel::expand_parallel_states(&root)? {
        Some((expanded, generated)) => {
            *copies = generated;
            Cow::Owned(expanded)
        }
        None => root,
    };

    let object = JsonObject::from_value(&root, Path::root())?;
    let unknown = keys::unknown_keys(object.map, &[keys::MACHINE], &object.path);
    warn_about_unknown_keys(unknown, load_warnings);

    let states = object
        .object("States")?
        .ok_or_else(|| (Path::root(), Fault::Missing("States")))?;
    if states.map.len() > STATES_MAX {
        return Err((states.path, Fault::TooManyStates(states.map.len())));
    }

    // All states get their IDs first, because a state may refer to a later one.
    let by_name: BTreeMap<Arc<str>, StateId> = (0_u16..)
        .zip(states.map.keys())
        .map(|(id, name)| (name.as_str().into(), StateId(id)))
        .collect();
    let context = ParseContext {
        by_name: &by_name,
        language: Language {
            dialect: read_dialect(&object)?,
            has_java,
        },
        has_waits: log_version >= REQUESTS_SINCE,
        services: if has_java {
            read_service_map(&object)?
        } else {
            None
        },
    };

    let mut compiled = Vec::with_capacity(states.map.len());
    for (name, value) in states.map {
        let object = JsonObject::from_value(value, states.path.key(name))?;
        compiled.push(state::read_state(name, &object, context, load_warnings)?);
    }

    let start = object.required_text("StartState")?;
    let start = context.find(start, &Path::root().key("StartState"))?;

    let mut machine = Machine {
        name: object.required_text("Name")?.into(),
        comment: object.text("Comment")?.map(Into::into),
        version: object.text("Version")?.unwrap_or_default().into(),
        text: text.into(),
        digest: Digest::of(text),
        start,
        recover: read_recovery_strategy(&object, load_warnings)?,
        is_persist: object.flag("IsPersist", load_warnings) != Some(false),
        retry_updates: object.flag("IsRetryPersistModeUpdate", load_warnings),
        compensation_updates: object.flag("IsCompensatePersistModeUpdate", load_warnings),
        extensions: object.get("Extensions").cloned(),
        states: compiled,
        by_name,
        forks: Vec::new(),
        copies: copies.clone(),
        warnings: Vec::new(),
    };

    add_sub_machine_compensations(&mut machine)?;
    mark_compensation_pairs(&mut machine)?;
    fork::pair_forks_with_joins(&mut machine)?;
    rules::check_seata_rules(&machine)?;
    wait::check_waits(&machine)?;
    wait::classify_exceptions_of_settlers(&mut machine);
    settings::warn_about_invalid_settings(&machine, load_warnings);
    Ok(machine)
}

pub(super) fn warn_about_unknown_keys(
    unknown: Vec<(Path, String, Option<&'static str>)>,
    load_warnings: &mut Warnings,
) {
    for (path, key, nearest) in unknown {
        load_warnings.push((path, WarningKind::UnknownKey { key, nearest }));
    }
}

/// Reads `Extensions.services`, which maps the bean names in a definition to RPC services.
fn read_service_map<'a>(
    object: &JsonObject<'a>,
) -> Result<Option<&'a Map<String, Value>>, Rejection> {
    let path = object.path.key("Extensions").key("services");
    match object
        .get("Extensions")
        .and_then(|entries| entries.get("services"))
    {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Object(entries)) => match entries
            .iter()
            .find(|(_, service)| !service.is_string())
        {
            Some((name, other)) => Err(type_error(&path.key(name), "`interface:version`", other)),
            None => Ok(Some(entries)),
        },
        Some(other) => Err(type_error(&path, "an object", other)),
    }
}

/// Reads the expression dialect from `Extensions.expression`. seata-go needs no such setting,
/// because it supports only CEL.
fn read_dialect(object: &JsonObject<'_>) -> Result<Dialect, Rejection> {
    let configured = object
        .get("Extensions")
        .and_then(|extensions| extensions.get("expression"));

    match configured {
        None => Ok(Dialect::Spring),
        Some(Value::String(text)) if text.eq_ignore_ascii_case("cel") => Ok(Dialect::Cel),
        Some(Value::String(text)) if text.eq_ignore_ascii_case("spring") => Ok(Dialect::Spring),
        Some(other) => {
            let path = object.path.key("Extensions").key("expression");
            Err(type_error(&path, "`cel` or `spring`", other))
        }
    }
}

fn read_recovery_strategy(
    object: &JsonObject<'_>,
    load_warnings: &mut Warnings,
) -> Result<Option<Recover>, Rejection> {
    let path = object.path.key("RecoverStrategy");
    let strategy = match object.non_blank_text("RecoverStrategy")? {
        None => None,
        Some("Compensate") => Some(Recover::Compensate),
        Some("Forward") => Some(Recover::Forward),
        Some("Pivot") => {
            let portable = "write `\"RecoverStrategy\": \"Forward\"` and `\"Extensions\": {\"recover\": \"Pivot\"}`";
            load_warnings.push((path, WarningKind::NotSeata(portable)));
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
            Err(type_error(&path, "`Pivot`", other))
        }
    }
}

/// Adds a generated compensation to each `SubStateMachine` state that has none. It compensates the
/// whole child saga (`SubStateMachineParser.java`).
fn add_sub_machine_compensations(machine: &mut Machine) -> Result<(), Rejection> {
    let uncompensated: Vec<usize> = machine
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

    for index in uncompensated {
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
fn mark_compensation_pairs(machine: &mut Machine) -> Result<(), Rejection> {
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
