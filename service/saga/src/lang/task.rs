//! Parser for the attributes common to all tasks
//! (`apache/incubator-seata:saga/seata-saga-statelang`, `AbstractTaskStateParser.java`).

use std::sync::Arc;

use serde_json::Value;

use super::attributes::{
    JsonObject, Rejection, Warnings, parse_expression, parse_template, type_error,
};
use super::location::Path;
use super::machine::{Catch, Loop, Retry, StatusRule, StatusWhen, Task, Work};
use super::parse::warn_about_unknown_keys;
use super::state::ParseContext;
use super::{CallSettings, Fault, WarningKind, keys};
use crate::engine::Status;
use crate::expr::{Dialect, Language, Template};

/// Maximum concurrency of a loop. Seata has no limit.
const PARALLEL_MAX: u32 = 1_024;
/// Maximum number of `Output` entries, limited because variable lookup is linear.
const OUTPUTS_MAX: usize = 1_024;

impl Task {
    /// Creates a task with default attributes.
    pub(super) fn new(work: Work) -> Self {
        Self {
            is_for_compensation: matches!(work, Work::CompensateSubMachine),
            is_persist: !matches!(work, Work::Script(_)),
            work,
            compensate: None,
            is_for_update: false,
            retry_updates: None,
            compensation_updates: None,
            retry: Vec::new(),
            catch: Vec::new(),
            input: Vec::new(),
            output: Vec::new(),
            status: Vec::new(),
            repeat: None,
            call: CallSettings::default(),
        }
    }
}

/// Reads the attributes that all kinds of tasks share, and combines them with `work`.
pub(super) fn read_task(
    work: Work,
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<Box<Task>, Rejection> {
    let mut task = Task::new(work);

    let compensation = object.non_blank_text("CompensateState")?;
    task.compensate = compensation.and_then(|name| names.by_name.get(name).copied());
    let lacks_compensation_state = compensation.is_some() && task.compensate.is_none();
    if let (Some(name), true) = (compensation, lacks_compensation_state) {
        // Seata loads such a definition and treats the state as compensated. Here, compensation
        // stops at the state.
        let path = object.path.key("CompensateState");
        warnings.push((path, WarningKind::NoSuchState(name.into())));
    }

    if !matches!(task.work, Work::Script(_)) {
        // These flags are ignored for scripts, which modify nothing (`ScriptTaskStateParser.java`).
        // A `CompensateSubMachine` is always a compensation.
        task.is_for_compensation = object.flag("IsForCompensation", warnings) == Some(true)
            || matches!(task.work, Work::CompensateSubMachine);
        task.is_for_update = object.flag("IsForUpdate", warnings) == Some(true);
        task.is_persist = object.flag("IsPersist", warnings) != Some(false);
    }

    // A task that names a compensation changes data, even if that state does not exist.
    task.is_for_update |= lacks_compensation_state;
    task.retry_updates = object.flag("IsRetryPersistModeUpdate", warnings);
    task.compensation_updates = object.flag("IsCompensatePersistModeUpdate", warnings);

    task.retry = read_object_list(object, "Retry", |rule| read_retry(rule, warnings))?;
    task.catch = read_object_list(object, "Catch", |rule| read_catch(rule, names, warnings))?;
    if let Some((list, path)) = object.list("Input")? {
        task.input = list
            .iter()
            .enumerate()
            .map(|(index, value)| parse_template(names.language, value, &path.index(index)))
            .collect::<Result<_, _>>()?;
    }

    task.output = read_output(object, names)?;
    task.call = CallSettings::read(object, names.language);

    if let Some(rules) = object.object("Status")? {
        task.status = read_status_rules(&rules, names, warnings)?;
    }
    if let Some(repeat) = object.object("Loop")? {
        warn_about_unknown_keys(
            keys::unknown_keys(repeat.map, &[keys::LOOP], &repeat.path),
            warnings,
        );
        task.repeat = read_loop(&repeat, names)?;
    }

    Ok(Box::new(task))
}

/// Parses `Output`, which maps variable names to templates on the result.
pub(super) fn read_output(
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
) -> Result<Vec<(Arc<str>, Template)>, Rejection> {
    let Some(output) = object.object("Output")? else {
        return Ok(Vec::new());
    };

    if output.map.len() > OUTPUTS_MAX {
        let value = format!("{} entries", output.map.len());
        let expected = "an Output of at most 1,024 entries";
        return Err((output.path, Fault::Value { value, expected }));
    }

    let read_entry = |(name, value): (&String, &Value)| {
        let path = output.path.key(name);
        Ok((
            name.as_str().into(),
            parse_template(names.language, value, &path)?,
        ))
    };
    output.map.iter().map(read_entry).collect()
}

fn read_object_list<T>(
    object: &JsonObject<'_>,
    key: &str,
    mut read: impl FnMut(&JsonObject<'_>) -> Result<T, Rejection>,
) -> Result<Vec<T>, Rejection> {
    let Some((list, path)) = object.list(key)? else {
        return Ok(Vec::new());
    };
    list.iter()
        .enumerate()
        .map(|(index, value)| read(&JsonObject::from_value(value, path.index(index))?))
        .collect()
}

fn read_retry(object: &JsonObject<'_>, warnings: &mut Warnings) -> Result<Retry, Rejection> {
    warn_about_unknown_keys(
        keys::unknown_keys(object.map, &[keys::RETRY], &object.path),
        warnings,
    );

    Ok(Retry {
        exceptions: object.string_list("Exceptions")?.unwrap_or_default(),
        interval_seconds: object.number("IntervalSeconds")?.unwrap_or(0.0),
        attempts_max: object
            .count("MaxAttempts")?
            .ok_or_else(|| (object.path.clone(), Fault::Missing("MaxAttempts")))?,
        backoff_rate: object.number("BackoffRate")?.unwrap_or(0.0),
    })
}

fn read_catch(
    object: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<Catch, Rejection> {
    warn_about_unknown_keys(
        keys::unknown_keys(object.map, &[keys::CATCH], &object.path),
        warnings,
    );
    Ok(Catch {
        exceptions: object.string_list("Exceptions")?.unwrap_or_default(),
        next: names.resolve_attribute(object, "Next")?,
    })
}

/// Parses the `Status` rules in source order. Each key is `$Exception{class}` or an expression on
/// the result.
pub(super) fn read_status_rules(
    rules: &JsonObject<'_>,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<Vec<StatusRule>, Rejection> {
    let mut parsed = Vec::with_capacity(rules.map.len());
    for (when, value) in rules.map {
        let path = rules.path.key(when);
        let Value::String(text) = value else {
            return Err(type_error(&path, "a status", value));
        };

        match parse_status(text, names.language.dialect) {
            Some(status) => {
                let when = parse_status_condition(when, &path, names, warnings)?;
                parsed.push(StatusRule { when, status });
            }
            None if names.language.dialect == Dialect::Cel => {
                // seata-go ignores `Status` in definition files, so existing files contain
                // arbitrary values.
                let message = "invalid status (expected SU, FA or UN): all Status rules of this state are ignored";
                warnings.push((path, WarningKind::Misleading(message)));
                return Ok(Vec::new());
            }
            None => {
                let value = text.clone();
                let expected = "a status (SU, FA, UN, SK or RU)";
                return Err((path, Fault::Value { value, expected }));
            }
        }
    }

    Ok(parsed)
}

fn parse_status(text: &str, dialect: Dialect) -> Option<Status> {
    match (dialect, text) {
        (Dialect::Cel, "SUCCEEDED") => Some(Status::Succeeded),
        (Dialect::Cel, "FAILED") => Some(Status::Failed),
        (Dialect::Cel, "UNKNOWN") => Some(Status::Unknown),
        _ => Status::named(text),
    }
}

fn parse_status_condition(
    when: &str,
    path: &Path,
    names: ParseContext<'_>,
    warnings: &mut Warnings,
) -> Result<StatusWhen, Rejection> {
    let Some((class, exact)) = exception_class(when) else {
        return Ok(StatusWhen::Expr(parse_expression(
            names.language,
            when,
            path,
        )?));
    };

    if names.language.dialect == Dialect::Cel {
        let class = match class {
            "*" => "java.lang.Throwable",
            class => class,
        };
        return Ok(StatusWhen::Exception(class.into()));
    }

    if !exact {
        warnings.push((
            path.clone(),
            WarningKind::NotSeata("write `$Exception{...}`"),
        ));
    }
    Ok(StatusWhen::Exception(class.into()))
}

/// Returns the class in `$Exception{class}` or `$Exception.class`, and whether the keyword has the
/// capitalization that Seata requires.
fn exception_class(text: &str) -> Option<(&str, bool)> {
    let rest = text.strip_prefix('$')?;
    let (word, rest) = rest.split_at_checked("Exception".len())?;
    if !word.eq_ignore_ascii_case("Exception") {
        return None;
    }
    let class = match rest.strip_prefix('{') {
        Some(rest) => rest.split_once('}').map_or(rest, |(class, _)| class),
        None => rest.strip_prefix('.')?,
    };
    Some((class.trim(), word == "Exception"))
}

/// Parses a `Loop`. A loop without a collection is ignored (`LoopTaskUtils.java`).
fn read_loop(object: &JsonObject<'_>, names: ParseContext<'_>) -> Result<Option<Loop>, Rejection> {
    let Some(collection) = object.non_blank_text("Collection")? else {
        return Ok(None);
    };

    let parallel = match object.get("Parallel") {
        None => 1,
        // Seata also accepts the number as a string.
        Some(Value::String(text)) => text.trim().parse().unwrap_or(1),
        Some(_) => object.count("Parallel")?.unwrap_or(1),
    };

    // The default condition is written in SpEL, whatever the definition's dialect.
    let (language, completion) = match object.non_blank_text("CompletionCondition")? {
        Some(completion) => (names.language, completion),
        None => (
            Language {
                dialect: Dialect::Spring,
                ..names.language
            },
            "[nrOfInstances] == [nrOfCompletedInstances]",
        ),
    };

    let collection_path = object.path.key("Collection");
    let collection = match parse_template(
        names.language,
        &Value::String(collection.into()),
        &collection_path,
    )? {
        // A literal string cannot evaluate to a collection.
        Template::Literal(_) => return Ok(None),
        other => other,
    };

    Ok(Some(Loop {
        parallel: parallel.clamp(1, PARALLEL_MAX),
        collection,
        element: object
            .non_blank_text("ElementVariableName")?
            .unwrap_or("loopElement")
            .into(),
        index: object
            .non_blank_text("ElementIndexName")?
            .unwrap_or("loopCounter")
            .into(),
        completion: parse_expression(
            language,
            completion,
            &object.path.key("CompletionCondition"),
        )?,
    }))
}
