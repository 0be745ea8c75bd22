use std::collections::BTreeMap;

use diwan_service_tx::state::{
    Begin, CommandResult, Config, Coordinator, Decision, Effect, Ended, Kind, Operate, Register,
    Report,
};
use diwan_wire_seata::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};

pub(crate) const SECOND: u64 = 1_000_000;
const START_TIME_US: u64 = 1_800_000_000 * SECOND;

/// A coordinator and the calls that it has requested.
pub(crate) struct Harness {
    pub(crate) state: Coordinator,
    pub(crate) now_us: u64,
    pub(crate) calls: Vec<Call>,
    pub(crate) settled: Vec<(i64, GlobalStatus)>,
    pub(crate) ended: Vec<(i64, GlobalStatus)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Call {
    pub(crate) transaction: i64,
    pub(crate) branch: i64,
    pub(crate) commit: bool,
    pub(crate) resource: String,
    pub(crate) data: String,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self {
            state: Coordinator::new(Config::default(), 1),
            now_us: START_TIME_US,
            calls: Vec::new(),
            settled: Vec::new(),
            ended: Vec::new(),
        }
    }

    pub(crate) fn apply(&mut self, kind: Kind) -> CommandResult {
        let result = self.state.apply(kind.into(), self.now_us);
        let effects = self.state.take_effects();
        self.record_effects(effects);
        result
    }

    pub(crate) fn record_effects(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Call {
                    transaction,
                    commit,
                    end,
                    ..
                } => self.calls.push(Call {
                    transaction,
                    branch: end.branch_id,
                    commit,
                    resource: end.resource_id,
                    data: end.application_data,
                }),
                Effect::Settled {
                    transaction,
                    status,
                } => self.settled.push((transaction, status)),
                Effect::Ended { global, status } => self.ended.push((global.id, status)),
            }
        }
    }

    pub(crate) fn begin(&mut self, name: &str) -> i64 {
        let begin = Begin {
            label: "127.0.0.1:8091:".into(),
            application: "app".into(),
            group: "group".into(),
            name: name.into(),
            timeout_ms: 60_000,
        };
        self.apply(Kind::Begin(begin)).id
    }

    pub(crate) fn register(
        &mut self,
        transaction: i64,
        branch_type: BranchType,
        resource: &str,
        lock_key: &str,
    ) -> CommandResult {
        self.apply(Kind::Register(Box::new(Register {
            transaction,
            branch_type: branch_type.byte().into(),
            resource: resource.into(),
            client: "app:10.0.0.1:4000".into(),
            lock_key: lock_key.into(),
            application_data: format!("data of {resource}"),
            node: "10.0.0.9:8701".into(),
            connection: 7,
            rows_max: 0,
        })))
    }

    pub(crate) fn operate(
        &mut self,
        transaction: i64,
        decision: Decision,
        branch: i64,
    ) -> CommandResult {
        self.apply(Kind::Operate(decision_on(transaction, decision, branch)))
    }

    /// Applies a decision with the override.
    pub(crate) fn force(
        &mut self,
        transaction: i64,
        decision: Decision,
        branch: i64,
    ) -> CommandResult {
        self.apply(Kind::Operate(Operate {
            allow_partial: true,
            ..decision_on(transaction, decision, branch)
        }))
    }

    /// Reports that the first phase of a branch has failed.
    pub(crate) fn fail_phase_one(&mut self, transaction: i64, branch: i64) -> CommandResult {
        self.apply(Kind::Report(Report {
            transaction,
            branch,
            status: BranchStatus::PhaseOneFailed.byte().into(),
            ..Report::default()
        }))
    }

    pub(crate) fn is_lockable(&self, resource: &str, lock_key: &str, transaction: i64) -> bool {
        self.state
            .lock_conflicts(resource, lock_key, transaction)
            .next()
            .is_none()
    }

    /// Returns the locked rows and their owners.
    pub(crate) fn locked_rows(&self) -> BTreeMap<String, (i64, i64)> {
        let sorted = |mut locks: Vec<diwan_service_tx::state::LockView>| {
            locks.sort_by(|left, right| {
                (&left.resource, &left.row).cmp(&(&right.resource, &right.row))
            });
            locks
        };

        let listed = sorted(self.state.freeze().locks().collect());
        assert_eq!(listed, sorted(self.state.locks().collect()));
        listed
            .into_iter()
            .map(|lock| (lock.row, (lock.transaction, lock.branch)))
            .collect()
    }

    pub(crate) fn register_tcc(&mut self, transaction: i64, resource: &str) -> i64 {
        let result = self.register(transaction, BranchType::Tcc, resource, "");
        assert_eq!(result.refused, None);
        result.id
    }

    pub(crate) fn finish_call(&mut self, call: &Call, status: Option<BranchStatus>) {
        self.apply(Kind::Ended(Ended {
            transaction: call.transaction,
            branch: call.branch,
            commit: call.commit,
            status: status.map(|status| status.byte().into()),
            why: if status.is_none() {
                "nobody".into()
            } else {
                String::new()
            },
            is_owner_unresponsive: false,
        }));
    }

    pub(crate) fn take_calls(&mut self) -> Vec<Call> {
        std::mem::take(&mut self.calls)
    }

    pub(crate) fn called_resources(&self) -> Vec<&str> {
        self.calls.iter().map(|call| &*call.resource).collect()
    }

    /// Advances the time and applies a tick.
    pub(crate) fn advance_time(&mut self, us: u64) {
        self.now_us += us;
        self.apply(Kind::Tick(0));
    }

    pub(crate) fn status(&self, transaction: i64) -> GlobalStatus {
        self.state.status(transaction)
    }
}

fn decision_on(transaction: i64, decision: Decision, branch: i64) -> Operate {
    Operate {
        transaction,
        decision: decision as u32,
        branch,
        ..Operate::default()
    }
}

pub(crate) fn global_status(result: &CommandResult) -> GlobalStatus {
    GlobalStatus::from_byte(u8::try_from(result.status).unwrap()).unwrap()
}

pub(crate) fn exception_code(result: &CommandResult) -> ExceptionCode {
    assert!(result.refused.is_some());
    ExceptionCode::from_byte(u8::try_from(result.code).unwrap()).unwrap()
}

pub(crate) const COMMITTED: Option<BranchStatus> = Some(BranchStatus::PhaseTwoCommitted);
pub(crate) const ROLLBACKED: Option<BranchStatus> = Some(BranchStatus::PhaseTwoRollbacked);
