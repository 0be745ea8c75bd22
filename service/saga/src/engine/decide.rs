//! Rules that derive the status of a saga and of its states
//! (`apache/incubator-seata:saga/seata-saga-engine`, `DefaultStatusDecisionStrategy.java` and
//! `ServiceTaskHandlerInterceptor.java`).

use super::exception::{Code, Exception, Kind};
use super::saga::{Operation, Saga};
use super::status::Status;
use crate::lang::{Machine, Work};

/// Sets the final statuses when a saga reaches the end of its path.
pub(super) fn set_statuses_on_end(
    saga: &mut Saga,
    machine: &Machine,
    exception: Option<&Exception>,
) {
    if saga.compensation == Some(Status::Running) {
        set_compensation_status(saga);
    } else {
        set_execution_status(saga, machine, exception, saga.run.has_failed);
    }
    if saga.compensation.is_some()
        && saga.run.operation == Operation::Forward
        && saga.status == Status::Succeeded
    {
        saga.compensation = Some(Status::Failed);
    }
}

/// Sets the final statuses when an error aborts a saga.
pub(super) fn set_statuses_on_failure(saga: &mut Saga, machine: &Machine, exception: &Exception) {
    if !set_execution_status(saga, machine, Some(exception), true) {
        saga.compensation = Some(Status::Unknown);
    }
}

fn set_compensation_status(saga: &mut Saga) {
    if saga.status == Status::Running {
        saga.status = Status::Unknown;
    }

    let Some(undoing) = &saga.run.undoing else {
        // Everything is compensated.
        saga.compensation = Some(Status::Succeeded);
        return;
    };

    let mut statuses = undoing
        .done
        .iter()
        .filter_map(|(_, record)| saga.records.get(*record as usize))
        .map(|record| record.status);
    let status = if undoing.stack.is_empty() {
        if statuses.all(|status| status == Status::Succeeded) {
            Status::Succeeded
        } else {
            Status::Unknown
        }
    } else if statuses.any(|status| matches!(status, Status::Unknown | Status::Succeeded)) {
        Status::Unknown
    } else {
        Status::Failed
    };

    saga.compensation = Some(status);
}

/// Sets the execution status if it is still `Running`. Returns whether it did.
fn set_execution_status(
    saga: &mut Saga,
    machine: &Machine,
    exception: Option<&Exception>,
    has_failed: bool,
) -> bool {
    if saga.status != Status::Running {
        return false;
    }

    saga.status = status_from_records(saga, machine, exception);
    if has_failed && saga.status == Status::Succeeded {
        let changed = saga.records.iter().any(|record| {
            !record.is_ignored
                && (record.compensates.is_some()
                    || machine
                        .state(record.state)
                        .task()
                        .is_some_and(|task| task.is_for_update))
        });
        saga.status = if changed {
            Status::Unknown
        } else {
            Status::Failed
        };
    }

    true
}

fn status_from_records(saga: &Saga, machine: &Machine, exception: Option<&Exception>) -> Status {
    let mut has_changed = false;
    let mut has_failed = false;
    for record in &saga.records {
        if record.is_ignored || record.compensates.is_some() {
            continue;
        }
        match record.status {
            Status::Unknown => return Status::Unknown,
            Status::Succeeded => {
                let task = machine.state(record.state).task();
                has_changed |= task.is_some_and(|task| {
                    task.is_for_update && matches!(task.work, Work::Service(_))
                });
            }
            Status::Skipped => {}
            Status::Failed | Status::Running => has_failed = true,
        }
    }

    if has_failed {
        return if has_changed {
            Status::Unknown
        } else {
            Status::Failed
        };
    }

    match exception {
        None => Status::Succeeded,
        Some(exception) if exception.code == Some(Code::Timeout) || has_changed => Status::Unknown,
        Some(exception) if exception.kind == Kind::ReadTimeout => Status::Unknown,
        Some(_) => Status::Failed,
    }
}

/// Returns the status of a state after an exception that no status rule matches.
pub(super) fn status_from_exception(changes_data: bool, exception: &Exception) -> Status {
    if changes_data && exception.kind != Kind::Connect {
        Status::Unknown
    } else {
        Status::Failed
    }
}
