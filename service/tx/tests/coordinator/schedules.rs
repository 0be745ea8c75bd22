//! Property tests with random schedules of calls, failures and leader changes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

use diwan_service_tx::state::{Config, Coordinator, Decision, Kind};
use diwan_wire_seata::{BranchStatus, BranchType, GlobalStatus};

use crate::harness::{COMMITTED, Call, Harness, ROLLBACKED, SECOND, global_status};

/// One step of a schedule. A step selects its transaction by age, where 0 is the newest.
#[derive(Clone, Debug)]
enum Step {
    Begin,
    /// A branch of this type registers, and locks the row with this number.
    Register(usize, BranchType, u8),
    /// The last branch fails in its first phase.
    Fail(usize),
    Commit(usize),
    Rollback(usize),
    /// An operator stops the last branch. `Start` resumes it.
    Stop(usize),
    Start(usize),
    /// An operator tries this decision on the whole transaction, without the override.
    Operate(usize, Decision),
    /// A call finishes. The fields select the call and its result.
    FinishCall(usize, u8),
    /// The last response is delivered again.
    RepeatResponse,
    /// This many microseconds pass.
    AdvanceTime(u64),
    /// A new leader takes over and resends the calls in flight.
    ChangeLeader,
    /// The state is saved to a snapshot and restored.
    Snapshot,
}

fn arbitrary_step() -> impl Strategy<Value = Step> {
    let kinds = prop::sample::select(vec![BranchType::At, BranchType::Tcc, BranchType::Xa]);
    let decisions =
        prop::sample::select(vec![Decision::Commit, Decision::Rollback, Decision::Retry]);
    prop_oneof![
        2 => (0_usize..6, decisions).prop_map(|(age, decision)| Step::Operate(age, decision)),
        2 => Just(Step::Begin),
        4 => (0_usize..6, kinds, 0_u8..6).prop_map(|(age, kind, row)| Step::Register(age, kind, row)),
        1 => (0_usize..6).prop_map(Step::Fail),
        1 => (0_usize..6).prop_map(Step::Stop),
        1 => (0_usize..6).prop_map(Step::Start),
        2 => (0_usize..6).prop_map(Step::Commit),
        2 => (0_usize..6).prop_map(Step::Rollback),
        8 => (0_usize..8, 0_u8..6).prop_map(|(index, result)| Step::FinishCall(index, result)),
        1 => Just(Step::RepeatResponse),
        2 => (0_u64..40_000_000).prop_map(Step::AdvanceTime),
        1 => Just(Step::ChangeLeader),
        1 => Just(Step::Snapshot),
    ]
}

/// A coordinator, and what its clients and resource managers have observed.
struct ScheduleRun {
    harness: Harness,
    transactions: Vec<i64>,
    /// The branches that have registered and have not failed in their first phase.
    registered_branches: BTreeSet<i64>,
    /// By transaction, whether a commit was reported to its client.
    acknowledged_commits: BTreeMap<i64, bool>,
    /// By transaction and branch, whether the branch has executed a commit or a rollback.
    executed_commits: BTreeMap<i64, BTreeMap<i64, bool>>,
    last_response: Option<(Call, Option<BranchStatus>)>,
}

impl ScheduleRun {
    fn new() -> Self {
        Self {
            harness: Harness::new(),
            transactions: Vec::new(),
            registered_branches: BTreeSet::new(),
            acknowledged_commits: BTreeMap::new(),
            executed_commits: BTreeMap::new(),
            last_response: None,
        }
    }

    fn transaction(&self, age: usize) -> Option<i64> {
        self.transactions.iter().rev().nth(age).copied()
    }

    /// Returns the IDs of a transaction and of its last branch, if it is open and has one.
    fn last_branch(&self, age: usize) -> Option<(i64, i64)> {
        let global = self.harness.state.global(self.transaction(age)?)?;
        Some((global.id, global.branches.last()?.id))
    }

    /// Executes a step. One whose transaction, branch or call does not exist does nothing.
    fn run_step(&mut self, step: Step) -> TestCaseResult {
        match step {
            Step::Begin => self.transactions.push(self.harness.begin("t")),
            Step::Register(age, kind, row) => self.register_branch(age, kind, row)?,
            Step::Fail(age) => {
                if let Some((id, branch)) = self.last_branch(age) {
                    self.harness.fail_phase_one(id, branch);
                    self.registered_branches.remove(&branch);
                }
            }
            Step::Stop(age) => self.operate_on_last_branch(age, Decision::StopBranch),
            Step::Start(age) => self.operate_on_last_branch(age, Decision::StartBranch),
            Step::Operate(age, decision) => self.operate_on_last_branch(age, decision),
            Step::Commit(age) => self.decide(age, Kind::Commit)?,
            Step::Rollback(age) => self.decide(age, Kind::Rollback)?,
            Step::FinishCall(index, result) => self.finish_call(index, result)?,
            Step::RepeatResponse => {
                if let Some((call, status)) = &self.last_response {
                    self.harness.finish_call(call, *status);
                }
            }
            Step::AdvanceTime(us) => self.harness.advance_time(us),
            Step::ChangeLeader => self.resend_calls(),
            Step::Snapshot => {
                let harness = &mut self.harness;
                let before = (harness.state.len(), harness.locked_rows());
                let frozen = harness.state.freeze();
                harness.state = restore_from_snapshot(&harness.state);
                prop_assert_eq!((harness.state.len(), harness.locked_rows()), before);
                for global in frozen.globals() {
                    prop_assert_eq!(harness.state.global(global.id), Some(global));
                }
                self.resend_calls();
            }
        }
        Ok(())
    }

    fn register_branch(&mut self, age: usize, kind: BranchType, row: u8) -> TestCaseResult {
        if let Some(id) = self.transaction(age) {
            let result = self.harness.register(id, kind, "db", &format!("t:{row}"));
            if result.refused.is_none() {
                prop_assert!(self.registered_branches.insert(result.id));
            }
        }
        Ok(())
    }

    fn operate_on_last_branch(&mut self, age: usize, decision: Decision) {
        if let Some((id, branch)) = self.last_branch(age) {
            self.harness.operate(id, decision, branch);
        }
    }

    /// Requests a commit or a rollback. The response must agree with all earlier ones.
    fn decide(&mut self, age: usize, request: fn(i64) -> Kind) -> TestCaseResult {
        let Some(id) = self.transaction(age) else {
            return Ok(());
        };

        let commits = match global_status(&self.harness.apply(request(id))) {
            GlobalStatus::Committed | GlobalStatus::Committing | GlobalStatus::CommitRetrying => {
                true
            }
            GlobalStatus::Finished | GlobalStatus::AsyncCommitting => return Ok(()),
            _ => false,
        };
        prop_assert_eq!(
            *self.acknowledged_commits.entry(id).or_insert(commits),
            commits
        );
        Ok(())
    }

    /// Finishes one of the calls in flight, in the way that the number `result` selects.
    fn finish_call(&mut self, index: usize, result: u8) -> TestCaseResult {
        let calls = &mut self.harness.calls;
        if calls.is_empty() {
            return Ok(());
        }
        let call = calls.remove(index % calls.len());

        let status = match result {
            // The call is lost.
            0 => None,
            1 if call.commit => Some(BranchStatus::PhaseTwoCommitFailedRetryable),
            1 => Some(BranchStatus::PhaseTwoRollbackFailedRetryable),
            // The branch executed the call, but the response was lost.
            2 => {
                let branches = self.executed_commits.entry(call.transaction).or_default();
                branches.insert(call.branch, call.commit);
                None
            }
            _ => self.execute_call(&call)?,
        };

        self.harness.finish_call(&call, status);
        self.last_response = Some((call, status));
        Ok(())
    }

    /// Executes a call in its branch, which must not have executed the opposite decision. Returns
    /// the branch's response.
    fn execute_call(&mut self, call: &Call) -> Result<Option<BranchStatus>, TestCaseError> {
        let branches = self.executed_commits.entry(call.transaction).or_default();
        let before = branches.insert(call.branch, call.commit);
        prop_assert!(before.is_none_or(|before| before == call.commit));
        Ok(if call.commit { COMMITTED } else { ROLLBACKED })
    }

    /// Replaces the calls in flight by those that a new leader sends.
    fn resend_calls(&mut self) {
        self.harness.calls.clear();
        let outstanding = self.harness.state.outstanding_calls();
        self.harness.record_effects(outstanding);
    }

    /// Starts all stopped branches, and lets every call succeed until no transaction is left.
    fn run_to_completion(&mut self) -> TestCaseResult {
        let stopped_branches = self.harness.state.globals().flat_map(|global| {
            global
                .branches
                .iter()
                .filter(|branch| branch.status == BranchStatus::StopRetry)
                .map(|branch| (global.id, branch.id))
        });
        for (id, branch) in Vec::from_iter(stopped_branches) {
            self.harness.operate(id, Decision::StartBranch, branch);
        }
        self.resend_calls();

        for _ in 0..2_000 {
            if self.harness.state.is_empty() {
                break;
            }
            for call in self.harness.take_calls() {
                let status = self.execute_call(&call)?;
                self.harness.finish_call(&call, status);
            }
            self.harness.advance_time(SECOND);
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// In every schedule, all branches of a transaction end the same way, as acknowledged to the
    /// client. Once all resource managers respond, no lock or transaction remains.
    #[test]
    fn nothing_is_left_half_done(steps in prop::collection::vec(arbitrary_step(), 1..120)) {
        let mut run = ScheduleRun::new();
        for step in steps {
            run.run_step(step)?;
        }
        run.run_to_completion()?;

        prop_assert_eq!(run.harness.state.len(), 0);
        prop_assert_eq!(run.harness.state.locked_rows(), 0);
        prop_assert_eq!(run.harness.state.next_due_us(), None);

        for (transaction, branches) in &run.executed_commits {
            let decisions: BTreeSet<bool> = branches.values().copied().collect();
            prop_assert_eq!(decisions.len(), 1, "transaction {} is half done", transaction);
            if let Some(commits) = run.acknowledged_commits.get(transaction) {
                prop_assert!(decisions.contains(commits));
            }
        }

        let called_branches: BTreeSet<i64> =
            run.executed_commits.values().flat_map(BTreeMap::keys).copied().collect();
        prop_assert!(
            run.registered_branches.is_subset(&called_branches),
            "every branch must have been called"
        );
    }
}

/// The snapshot format is stable. The fixture has row locks, a finished branch and a failed call,
/// and was written before transactions shared their names.
#[test]
fn snapshot_format_matches_the_golden_bytes() {
    let mut harness = Harness::new();
    harness.state.set_log_version(2);
    let id = harness.begin("transfer");
    harness.register_tcc(id, "debit");
    harness.register(id, BranchType::At, "jdbc:bank", "account:1,2;log:3");
    harness.register_tcc(id, "credit");

    harness.apply(Kind::Rollback(id));
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, ROLLBACKED);
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, None);

    let mut bytes = Vec::new();
    harness.state.snapshot()(&mut bytes).unwrap();
    let written: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(written, include_str!("snapshot.hex").trim_end());

    restore_from_snapshot(&harness.state).snapshot()(&mut bytes).unwrap();
    assert_eq!(bytes[..bytes.len() / 2], bytes[bytes.len() / 2..]);
}

/// Returns the state that another node would restore from this one's snapshot.
fn restore_from_snapshot(state: &Coordinator) -> Coordinator {
    let mut bytes = Vec::new();
    state.snapshot()(&mut bytes).unwrap();
    let restored = Coordinator::from_snapshot(Config::default(), 7, &mut &bytes[..]).unwrap();
    for cut in [0, bytes.len() / 2, bytes.len().saturating_sub(1)] {
        assert!(
            Coordinator::from_snapshot(Config::default(), 7, &mut &bytes[..cut]).is_err()
                || cut == bytes.len()
        );
    }
    restored
}
