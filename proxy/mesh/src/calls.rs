//! Rate, errors and duration of calls by service, with the names that they have in all programs.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use diwan_call::{Outcome, Record, at_ns};
use diwan_metrics::{CallMeter, Side};
use tokio::time::Instant;

use crate::failure::{Cause, Failure};

/// Services that a worker remembers.
const SERVICES_MAX: usize = 1_000;

type Calls = HashMap<Box<str>, CallMeter, foldhash::fast::RandomState>;

thread_local! {
    static CALLS: RefCell<Calls> = RefCell::default();
}

/// What everybody who looks at a call looks at.
pub(crate) fn record(began: Instant, took: Duration, outcome: Outcome) -> Record {
    let began_ns = at_ns(began.into_std());
    Record {
        began_ns,
        ended_ns: began_ns + took.as_nanos() as u64,
        outcome,
    }
}

/// What came of a call, by the proxy's own failure if there was one.
pub(crate) fn outcome(failure: Option<&Failure>, has_failed: bool) -> Outcome {
    match failure.map(|failure| failure.cause.named()) {
        Some(Cause::Overflow | Cause::Denied | Cause::Status(429)) => Outcome::Refused,
        _ if has_failed => Outcome::Failed,
        _ => Outcome::Done,
    }
}

/// Counts a call that this worker has passed on, or refused.
pub(crate) fn ended(service: &str, record: &Record) {
    CALLS.with_borrow_mut(|calls| {
        if let Some(known) = calls.get(service) {
            return known.record(record);
        }
        if calls.len() >= SERVICES_MAX {
            calls.clear();
        }
        let new = CallMeter::new(Side::Mesh, service, "");
        new.record(record);
        calls.insert(service.into(), new);
    });
}
