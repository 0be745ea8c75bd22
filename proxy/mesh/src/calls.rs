//! Rate, error and duration metrics per service, under the names that all Diwan components use.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use diwan_core_call::{Outcome, Record, instant_to_ns};
use diwan_core_metrics::{CallMeter, Side};
use tokio::time::Instant;

use crate::failure::{Cause, Failure};

/// Maximum number of services in a worker's meter cache.
const SERVICES_MAX: usize = 1_000;

type ServiceMeters = HashMap<Box<str>, CallMeter, foldhash::fast::RandomState>;

thread_local! {
    static CALLS: RefCell<ServiceMeters> = RefCell::default();
}

/// Builds the call record that metrics and tracing share.
pub(crate) fn call_record(started: Instant, duration: Duration, outcome: Outcome) -> Record {
    let began_ns = instant_to_ns(started.into_std());
    Record {
        began_ns,
        ended_ns: began_ns + duration.as_nanos() as u64,
        outcome,
    }
}

/// Classifies the outcome of a call, based on the proxy's own failure if there is one.
pub(crate) fn classify_outcome(failure: Option<&Failure>, has_failed: bool) -> Outcome {
    match failure.map(|failure| failure.cause.normalized()) {
        Some(Cause::Overflow | Cause::Denied | Cause::Status(401 | 429)) => Outcome::Refused,
        _ if has_failed => Outcome::Failed,
        _ => Outcome::Done,
    }
}

/// Records a call that this worker has forwarded or rejected.
pub(crate) fn record_call(service: &str, record: &Record) {
    CALLS.with_borrow_mut(|calls| {
        if let Some(existing) = calls.get(service) {
            return existing.record(record);
        }
        if calls.len() >= SERVICES_MAX {
            calls.clear();
        }
        let meter = CallMeter::new(Side::Mesh, service, "");
        meter.record(record);
        calls.insert(service.into(), meter);
    });
}
