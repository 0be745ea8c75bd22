//! Automatic recovery of sagas that did not succeed or timed out.
//!
//! The rules are those that Seata's coordinator applies
//! (`apache/incubator-seata:saga/seata-saga-rm`, `SagaResourceManager.java`, and
//! `DbAndReportTcStateLogStore.java`). A failed commit is retried forward, and a failed
//! compensation is retried. A timeout starts compensation, unless the definition selects forward
//! recovery.
//!
//! The pivot strategy is specific to Diwan. Once a credit has been called, its money may be spent,
//! so recovery goes forward unless every credit definitely failed.

use serde_json::Map;

use super::exception::{Code, Exception};
use super::operate::ChildCompensation;
use super::saga::{Operation, Recovery, Saga};
use super::status::Status;
use super::step::{Flow, Step};
use crate::lang::{Machine, Money, Recover};

/// Returns whether the saga has called a credit that may have been executed. A call's record is
/// written before the call is sent.
pub(super) fn is_past_pivot(saga: &Saga, machine: &Machine) -> bool {
    saga.records.iter().any(|record| {
        record.compensates.is_none()
            && machine.state(record.state).money == Some(Money::Credit)
            && (record.status != Status::Failed || record.is_doubtful)
    })
}

impl Step<'_> {
    pub fn is_past_pivot(&self) -> bool {
        self.is_child_past_pivot || is_past_pivot(self.saga, self.machine)
    }

    /// Returns `Some(true)` to retry a stopped saga forward, `Some(false)` to compensate it, or
    /// `None` if it needs no recovery.
    fn should_recover_forward(&self) -> Option<bool> {
        let saga = &*self.saga;
        match (saga.status, saga.compensation) {
            (_, Some(Status::Succeeded)) | (Status::Succeeded | Status::Failed, None) => None,
            // A forward operation succeeded after a failed compensation. (Seata's coordinator would
            // compensate again.)
            (Status::Succeeded, Some(_)) if saga.run.operation == Operation::Forward => None,
            (_, Some(_)) => Some(false),
            (_, None) => Some(match self.machine.recover {
                Some(Recover::Forward) => true,
                Some(Recover::Pivot) => self.is_past_pivot(),
                Some(Recover::Compensate) | None => !saga.is_timed_out,
            }),
        }
    }

    /// Schedules the recovery of a stopped saga and returns its time, if recovery is needed.
    pub fn schedule_recovery(&mut self) -> Option<u64> {
        let tries = self.cancel_recovery().map_or(0, |recovery| recovery.tries);
        if !self.shared.config.recovers {
            return None;
        }
        let is_forward = self.should_recover_forward()?;
        self.schedule_recovery_attempt(tries, is_forward, None)
    }

    fn schedule_recovery_attempt(
        &mut self,
        tries: u32,
        is_forward: bool,
        rejection: Option<String>,
    ) -> Option<u64> {
        let config = &self.shared.config;
        let pause_ms = config
            .recovery_first_ms
            .saturating_mul(1_u64.checked_shl(tries).unwrap_or(u64::MAX))
            .min(config.recovery_most_ms);
        let due_ms = self.shared.now_ms.saturating_add(pause_ms);

        self.saga.recovery = Some(Recovery {
            due_ms,
            tries,
            is_forward,
            refused: rejection,
        });
        self.shared.arm_timer(self.saga, due_ms);
        Some(due_ms)
    }

    /// Cancels the scheduled recovery and returns it.
    pub fn cancel_recovery(&mut self) -> Option<Recovery> {
        self.saga.recovery.take()
    }

    /// Runs a recovery attempt that is due.
    pub fn recover(&mut self, child_compensation: ChildCompensation<'_>) {
        let Some(mut recovery) = self.saga.recovery.take() else {
            return;
        };
        let Some(is_forward) = self.should_recover_forward() else {
            return;
        };

        recovery.tries = recovery.tries.saturating_add(1);
        let attempt = if is_forward {
            self.resume_forward(Map::new(), false, child_compensation)
        } else {
            self.compensate(Map::new(), false)
        };

        match attempt {
            Ok(Flow::Wait) if !self.saga.is_running => {
                let rejection = "the saga has no state to resume from".into();
                self.schedule_recovery_attempt(recovery.tries, is_forward, Some(rejection));
            }
            Ok(flow) => {
                // Keep the attempt count, so that the backoff continues if the saga stops again.
                recovery.refused = None;
                self.saga.recovery = Some(recovery);
                self.run_until_blocked(flow);
            }
            Err(rejection) => {
                self.schedule_recovery_attempt(
                    recovery.tries,
                    is_forward,
                    Some(rejection.to_string()),
                );
            }
        }
    }

    /// Handles the expiry of the saga's timeout.
    pub fn on_saga_timeout(&mut self) -> Flow {
        self.saga.is_timed_out = true;
        if !self.shared.config.recovers {
            // Without automatic recovery, the saga stops before its next call.
            return Flow::Wait;
        }

        let compensates = match self.machine.recover {
            Some(Recover::Forward) => false,
            Some(Recover::Pivot) => !self.is_past_pivot(),
            Some(Recover::Compensate) | None => true,
        };
        let is_open = self.saga.is_running || self.should_recover_forward().is_some();
        if !compensates || !is_open || self.saga.compensation.is_some() {
            return Flow::Wait;
        }

        self.cancel_recovery();
        if self.saga.is_running {
            let message = format!("saga [{}] has timed out", self.saga.id);
            self.saga.exception = Some(Exception::from_engine(Code::Timeout, message).into());
        }
        self.compensate(Map::new(), false).unwrap_or(Flow::Wait)
    }
}
