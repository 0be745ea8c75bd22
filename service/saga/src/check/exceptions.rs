//! The exceptions with which a task can end, each with the effect that its call may have had.

use std::collections::BTreeSet;

use crate::engine::{Exception, Status};
use crate::failure::{Binding, Effect, Failure, Superclasses, is_application_class};
use crate::lang::{StatusWhen, Task, Work};

/// Placeholder for an application's exception that the definition does not name.
const UNNAMED_CLASS: &str = "com.example.UnnamedException";
/// Other exceptions that any Java method can throw.
const UNEXPECTED_CLASSES: [&str; 2] = ["java.io.IOException", "java.lang.OutOfMemoryError"];

pub(super) const REJECTS_CALL: &str = "rejects the call";
pub(super) const NO_RESPONSE: &str = "does not respond";

/// An exception that a task can receive.
pub(super) struct PossibleException {
    pub exception: Exception,
    pub effect: Effect,
    /// The participant's behaviour, for the path of a finding.
    pub description: String,
}

fn possible_exception(
    exception: Exception,
    effect: Effect,
    description: impl Into<String>,
) -> PossibleException {
    PossibleException {
        exception,
        effect,
        description: description.into(),
    }
}

/// Returns the exceptions that a task's rules can distinguish.
pub(super) fn possible_exceptions(
    task: &Task,
    superclasses: &Superclasses,
) -> Vec<PossibleException> {
    let named_in_rules = named_classes(task);
    let Work::Service(service) = &task.work else {
        // A script throws only application exceptions, and has no effect if it does.
        let classes = named_in_rules
            .into_iter()
            .filter(|class| is_application_class(class));
        let thrown = [UNNAMED_CLASS]
            .into_iter()
            .chain(classes)
            .map(|class| Exception::business(class, ""));
        return thrown
            .map(|exception| possible_exception(exception, Effect::Rejected, REJECTS_CALL))
            .collect();
    };

    // Only a Java participant can throw an exception of its own.
    let bindings = Binding::possible_for(service);
    let is_java = bindings.iter().any(|binding| *binding != Binding::Http);
    let mut classes = Vec::new();
    if is_java {
        classes.push(UNNAMED_CLASS);
        classes.extend(&named_in_rules);
        classes.extend(superclasses.subclasses(&named_in_rules));
        classes.extend(UNEXPECTED_CLASSES);
    }

    let thrown: Vec<_> = classes
        .iter()
        .map(|class| superclasses.exception(class, ""))
        .collect();

    // The most ordinary outcomes come first, because a finding shows the first one that applies.
    let rejections = thrown.iter().cloned();
    let mut exceptions: Vec<_> = rejections
        .map(|exception| possible_exception(exception, Effect::Rejected, REJECTS_CALL))
        .collect();
    exceptions.push(possible_exception(
        Exception::timeout(),
        Effect::Unknown,
        NO_RESPONSE,
    ));
    for &binding in bindings {
        exceptions.extend(
            Failure::all_for_binding(binding)
                .flat_map(|failure| exceptions_of_failure(task, failure, binding)),
        );
    }

    let too_large = Exception::result_too_large();
    exceptions.push(possible_exception(
        too_large,
        Effect::Unknown,
        "returns too large a result",
    ));

    // Unless the definition declares it a rejection, an exception may also follow the effect.
    for exception in thrown
        .into_iter()
        .filter(|exception| !is_declared_rejection(task, exception))
    {
        let description = format!("throws {}", exception.class);
        exceptions.push(possible_exception(exception, Effect::Unknown, description));
    }

    exceptions
}

fn exceptions_of_failure(
    task: &Task,
    failure: Failure,
    binding: Binding,
) -> Vec<PossibleException> {
    let description = match failure {
        Failure::NoProvider => "is unreachable".to_owned(),
        Failure::NotCalled => "cannot be called".to_owned(),
        Failure::NotAccepted => "does not accept the request".to_owned(),
        Failure::Timeout => "times out".to_owned(),
        Failure::Broken => "closes the connection".to_owned(),
        Failure::Status(status) => format!("responds with status {status}"),
    };
    let exception = failure.exception_for_task(task, binding, String::new());

    let mut possible = vec![possible_exception(
        exception.clone(),
        failure.effect(),
        description.clone(),
    )];
    if matches!(failure, Failure::Status(409 | 500)) {
        // Business exceptions also have these statuses. Spring's default is 500.
        possible.push(possible_exception(exception, Effect::Rejected, description));
    }
    possible
}

fn named_classes(task: &Task) -> Vec<&str> {
    let status_classes = task.status.iter().filter_map(|rule| match &rule.when {
        StatusWhen::Exception(class) => Some(class),
        StatusWhen::Expr(_) => None,
    });
    let catch_classes = task.catch.iter().flat_map(|catch| &catch.exceptions);

    let classes: BTreeSet<&str> = status_classes
        .chain(catch_classes)
        .map(|class| &**class)
        .collect();
    classes.into_iter().collect()
}

/// Returns whether a `Status` rule maps one of the exception's own classes to FA. The author
/// thereby declares that the participant throws it only before it has changed anything.
fn is_declared_rejection(task: &Task, exception: &Exception) -> bool {
    task.status.iter().any(|rule| match &rule.when {
        StatusWhen::Exception(class) => {
            rule.status == Status::Failed && is_application_class(class) && exception.is_a(class)
        }
        StatusWhen::Expr(_) => false,
    })
}
