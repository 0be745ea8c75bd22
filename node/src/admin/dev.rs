//! The admin API of a development node.
//!
//! `POST /clock/advance` skips time in steps, and stops wherever a role has work that is due.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::Json;
use diwan_service_role::TimedWork;
use diwan_storage_service_host::skip_time;
use diwan_wire_admin::cluster::{AdvanceClock, AdvancedClock};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};

use super::state::Admin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::Mutex;

const YEAR_MS: u64 = 366 * 86_400_000;
const DURATION_MS_MAX: u64 = 10 * YEAR_MS;
/// Limit of the total, which keeps all times far from an overflow.
const SKIPPED_MS_MAX: u64 = 100 * YEAR_MS;
/// Maximum real time for which the clock waits for a job's run or a saga's call.
const WORK_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The state that the admin API has on a development node.
#[derive(Default)]
pub(crate) struct DevState {
    has_started: AtomicBool,
    /// Lets one request at a time advance the clock.
    clock: Mutex<()>,
}

impl DevState {
    /// Returns whether all ports are open and the directory has been applied.
    pub(crate) fn has_started(&self) -> bool {
        self.has_started.load(Relaxed)
    }

    pub(crate) fn set_started(&self) {
        self.has_started.store(true, Relaxed);
    }
}

/// Fails on a development node, which loses its log when it stops.
pub(super) fn reject_membership_change(admin: &Admin) -> Result<(), ApiError> {
    if admin.dev.is_some() {
        let message = "a development node cannot have other members; start it without --dev";
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    Ok(())
}

/// One request to advance the clock.
struct Advance<'a> {
    logs: Vec<&'a dyn TimedWork>,
    target_ms: u64,
    /// The work that has exceeded [`WORK_TIMEOUT`]. The clock does not wait for it again.
    abandoned: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

impl Advance<'_> {
    /// Starts all work that is due, and waits for it. Returns the milliseconds until the next work.
    async fn run_due_work(&mut self) -> Result<Option<u64>, ApiError> {
        let deadline = Instant::now() + WORK_TIMEOUT;
        for log in &self.logs {
            self.tick(*log).await?;
        }

        loop {
            let mut awaited = BTreeSet::new();
            let mut next_times = Vec::new();
            for (index, log) in self.logs.iter().enumerate() {
                let agenda = log.agenda();
                awaited.extend(agenda.in_progress);
                self.warnings.extend(agenda.warnings);

                if agenda.next_in_ms == Some(0) {
                    awaited.insert(format!("the due work of log {index}"));
                    self.tick(*log).await?;
                } else {
                    next_times.extend(agenda.next_in_ms);
                }
            }

            if awaited.is_subset(&self.abandoned) {
                return Ok(next_times.into_iter().min());
            } else if Instant::now() >= deadline {
                self.abandoned.append(&mut awaited);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn tick(&self, log: &dyn TimedWork) -> Result<(), ApiError> {
        let is_applied = log.tick(self.target_ms).await;
        let error = || ApiError::unavailable("a log has rejected the new time; see the node's log");
        is_applied.then_some(()).ok_or_else(error)
    }

    fn into_warnings(self) -> Vec<String> {
        let timeout_s = WORK_TIMEOUT.as_secs();
        let describe = |work| format!("{work} took over {timeout_s} s, so the clock moved on");
        let abandoned = self.abandoned.into_iter().map(describe);
        self.warnings.into_iter().chain(abandoned).collect()
    }
}

pub(crate) async fn advance_clock(admin: Admin, call: ApiRequest) -> Reply<AdvancedClock> {
    let Some(dev) = &admin.dev else {
        let message = "only a node that was started with --dev can advance its clock";
        return Err(ApiError::new(ErrorCode::Conflict, message));
    };
    let AdvanceClock { duration_ms } = call.json()?;

    let _turn = dev.clock.lock().await;
    if duration_ms > DURATION_MS_MAX || diwan_core_clock::skipped_ms() > SKIPPED_MS_MAX {
        let reason = "the maximum is 10 years at once, and 100 years in total";
        return Err(ApiError::invalid_field("duration_ms", reason));
    }

    let now_ms = || admin.backups.clock.now_ms();
    let running = admin.roles.iter().filter_map(|role| role.running.get());
    let mut advance = Advance {
        logs: running.flat_map(|role| role.timed_work()).collect(),
        target_ms: now_ms() + duration_ms,
        abandoned: BTreeSet::new(),
        warnings: BTreeSet::new(),
    };

    // Real time passes too, so each step is measured from the current time.
    let mut next_in_ms = advance.run_due_work().await?;
    while let remaining_ms @ 1.. = advance.target_ms.saturating_sub(now_ms()) {
        skip_time(next_in_ms.unwrap_or(u64::MAX).min(remaining_ms));
        next_in_ms = advance.run_due_work().await?;
    }

    Ok(Json(AdvancedClock {
        now_ms: now_ms(),
        warnings: advance.into_warnings(),
    }))
}
