//! The exceptions with which a task can end, each with the effect that its call may have had.

use std::collections::BTreeSet;

use crate::engine::{Exception, Status};
use crate::failure::{Binding, Effect, Failure, Superclasses, is_application_class};
use crate::lang::{StatusWhen, Task, Work};

/// Placeholder for an application's exception that the definition does not name.
const UNNAMED: &str = "com.example.UnnamedException";
/// Other exceptions that any Java method can throw.
const UNEXPECTED: [&str; 2] = ["java.io.IOException", "java.lang.OutOfMemoryError"];

pub(super) const REFUSES: &str = "rejects the call";
pub(super) const NO_RESPONSE: &str = "does not respond";

/// An exception that a task can receive.
pub(super) struct Raised {
    pub exception: Exception,
    pub effect: Effect,
    /// The participant's behaviour, for the path of a finding.
    pub how: String,
}

fn raised(exception: Exception, effect: Effect, how: impl Into<String>) -> Raised {
    Raised {
        exception,
        effect,
        how: how.into(),
    }
}

/// Returns the exceptions that a task's rules can distinguish.
pub(super) fn possible_exceptions(task: &Task, superclasses: &Superclasses) -> Vec<Raised> {
    let named = named_classes(task);
    let Work::Service(service) = &task.work else {
        let classes = named.into_iter().filter(|it| is_application_class(it));
        let thrown = [UNNAMED].into_iter().chain(classes);
        let thrown = thrown.map(|class| Exception::business(class, ""));
        return thrown
            .map(|it| raised(it, Effect::Rejected, REFUSES))
            .collect();
    };

    let bindings = Binding::possible_for(service);
    let is_java = bindings.iter().any(|binding| *binding != Binding::Http);
    let mut classes = Vec::new();
    if is_java {
        classes.push(UNNAMED);
        classes.extend(&named);
        classes.extend(superclasses.subclasses(&named));
        classes.extend(UNEXPECTED);
    }
    let thrown: Vec<_> = classes
        .iter()
        .map(|it| superclasses.exception(it, ""))
        .collect();

    // The most ordinary outcomes come first, because a finding shows the first one that applies.
    let rejections = thrown.iter().cloned();
    let mut all: Vec<_> = rejections
        .map(|it| raised(it, Effect::Rejected, REFUSES))
        .collect();
    all.push(raised(Exception::no_answer(), Effect::Unknown, NO_RESPONSE));
    for &binding in bindings {
        all.extend(Failure::all_of(binding).flat_map(|failure| of_failure(task, failure, binding)));
    }

    let too_large = Exception::result_too_large();
    all.push(raised(
        too_large,
        Effect::Unknown,
        "returns too large a result",
    ));
    for exception in thrown
        .into_iter()
        .filter(|it| !is_declared_rejection(task, it))
    {
        let how = format!("throws {}", exception.class);
        all.push(raised(exception, Effect::Unknown, how));
    }
    all
}

fn of_failure(task: &Task, failure: Failure, binding: Binding) -> Vec<Raised> {
    let how = match failure {
        Failure::NoProvider => "is unreachable".to_owned(),
        Failure::NotCalled => "cannot be called".to_owned(),
        Failure::NotAccepted => "does not accept the request".to_owned(),
        Failure::Timeout => "times out".to_owned(),
        Failure::Broken => "closes the connection".to_owned(),
        Failure::Status(status) => format!("responds with status {status}"),
    };
    let exception = failure.exception_in(task, binding, String::new());

    let mut all = vec![raised(exception.clone(), failure.effect(), how.clone())];
    if matches!(failure, Failure::Status(409 | 500)) {
        // Business exceptions also have these statuses. Spring's default is 500.
        all.push(raised(exception, Effect::Rejected, how));
    }
    all
}

fn named_classes(task: &Task) -> Vec<&str> {
    let of_status = task.status.iter().filter_map(|rule| match &rule.when {
        StatusWhen::Exception(class) => Some(class),
        StatusWhen::Expr(_) => None,
    });
    let of_catch = task.catch.iter().flat_map(|catch| &catch.exceptions);

    let classes: BTreeSet<&str> = of_status.chain(of_catch).map(|class| &**class).collect();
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
