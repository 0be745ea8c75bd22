//! Tests for operator decisions, and for transactions that need one.

use diwan_service_tx::state::{Decision, Kind, Operate};
use diwan_wire_seata::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};

use crate::harness::{COMMITTED, Harness, ROLLBACKED, SECOND, exception_code, global_status};

#[test]
fn unretryable_failure_waits_for_an_operator_decision() {
    for (decision, end) in [
        (Decision::Retry, GlobalStatus::Rollbacked),
        (Decision::Rollback, GlobalStatus::Rollbacked),
        (Decision::Forget, GlobalStatus::Finished),
    ] {
        let mut harness = Harness::new();
        let id = harness.begin("t");
        harness.register(id, BranchType::At, "db", "t:1");
        harness.apply(Kind::Rollback(id));

        let call = harness.take_calls().remove(0);
        harness.finish_call(&call, Some(BranchStatus::PhaseTwoRollbackFailedUnretryable));
        assert_eq!(harness.settled, [(id, GlobalStatus::RollbackFailed)]);
        assert!(harness.state.global(id).unwrap().is_stuck());
        assert_eq!(harness.state.locked_rows(), 1, "its rows stay locked");

        harness.advance_time(1_000 * SECOND);
        assert_eq!(harness.take_calls(), []);

        harness.operate(id, decision, 0);
        for call in harness.take_calls() {
            assert!(!call.commit);
            harness.finish_call(&call, ROLLBACKED);
        }
        assert_eq!(
            (harness.ended, harness.state.locked_rows()),
            (vec![(id, end)], 0)
        );
    }
}

#[test]
fn an_operator_stops_a_transaction_and_forgets_a_branch() {
    for (commit, stopped) in [
        (true, GlobalStatus::StopCommitOrCommitRetry),
        (false, GlobalStatus::StopRollbackOrRollbackRetry),
    ] {
        let success_status = if commit { COMMITTED } else { ROLLBACKED };
        let mut harness = Harness::new();
        let id = harness.begin("t");
        let operate =
            |harness: &mut Harness, decision, branch| harness.operate(id, decision, branch);
        let branches = ["a", "b", "c"].map(|resource| harness.register_tcc(id, resource));

        // An active transaction has no phase two to stop.
        for decision in [Decision::Stop, Decision::ForgetBranch] {
            let early = operate(&mut harness, decision, branches[0]);
            assert_eq!(
                exception_code(&early),
                ExceptionCode::GlobalTransactionStatusInvalid
            );
        }

        harness.apply(if commit {
            Kind::Commit(id)
        } else {
            Kind::Rollback(id)
        });
        let call = harness.take_calls().remove(0);
        assert_eq!(
            global_status(&operate(&mut harness, Decision::Stop, 0)),
            stopped
        );
        assert_eq!(harness.settled, [(id, stopped)]);
        assert!(harness.state.global(id).unwrap().is_stuck());
        let twice = operate(&mut harness, Decision::Stop, 0);
        assert_eq!(
            exception_code(&twice),
            ExceptionCode::GlobalTransactionStatusInvalid
        );

        // The result of the call in flight is applied, but no other branch is called.
        harness.finish_call(&call, success_status);
        harness.advance_time(1_000 * SECOND);
        assert_eq!(harness.take_calls(), []);
        assert_eq!(harness.state.global(id).unwrap().branches.len(), 2);

        // A branch that has finished cannot be forgotten. A forgotten one is not called after a
        // retry.
        let already_finished = operate(&mut harness, Decision::ForgetBranch, call.branch);
        assert_eq!(
            exception_code(&already_finished),
            ExceptionCode::BranchTransactionNotExist
        );
        assert_eq!(
            global_status(&harness.force(id, Decision::ForgetBranch, branches[1])),
            stopped
        );

        operate(&mut harness, Decision::Retry, 0);
        let call = harness.take_calls().remove(0);
        assert!(call.branch != branches[1]);

        // The branch's resource manager is permanently unavailable.
        harness.finish_call(&call, None);
        harness.force(id, Decision::ForgetBranch, call.branch);
        assert_eq!(harness.ended, [(id, GlobalStatus::Finished)]);
    }
}

/// As in Seata, a stopped branch does not block the others but keeps its transaction open.
#[test]
fn an_operator_stops_one_branch_and_starts_it_again() {
    for commit in [true, false] {
        let success_status = if commit { COMMITTED } else { ROLLBACKED };
        let mut harness = Harness::new();
        let id = harness.begin("t");
        let branches = ["a", "b", "c"].map(|resource| harness.register_tcc(id, resource));
        let operate =
            |harness: &mut Harness, decision, branch| harness.operate(id, decision, branch);

        let early = operate(&mut harness, Decision::StopBranch, branches[1]);
        assert_eq!(
            exception_code(&early),
            ExceptionCode::GlobalTransactionStatusInvalid
        );

        harness.apply(if commit {
            Kind::Commit(id)
        } else {
            Kind::Rollback(id)
        });

        // Stop one branch before its call and another while its call is in flight.
        let first = harness.take_calls().remove(0);
        operate(&mut harness, Decision::StopBranch, branches[1]);
        operate(&mut harness, Decision::StopBranch, first.branch);
        let twice = operate(&mut harness, Decision::StopBranch, first.branch);
        assert!(twice.refused.unwrap().contains("is already stopped"));

        // The remaining branch finishes, but the transaction stays open.
        let last = harness.take_calls().remove(0);
        assert!(last.branch != branches[1] && last.branch != first.branch);
        harness.finish_call(&last, success_status);
        harness.advance_time(1_000 * SECOND);
        assert_eq!((harness.take_calls(), harness.ended.len()), (vec![], 0));

        // The late response to the call in flight is applied.
        harness.finish_call(&first, success_status);
        operate(&mut harness, Decision::Retry, 0);
        assert_eq!(harness.take_calls(), []);

        // Only starting the stopped branch calls it.
        operate(&mut harness, Decision::StartBranch, branches[1]);
        let call = harness.take_calls().remove(0);
        assert_eq!(call.branch, branches[1]);
        harness.finish_call(&call, success_status);
        assert_eq!(harness.ended.len(), 1);
    }
}

/// A branch fails after locking a row, and the transaction retries with another branch. The row
/// stays locked until that branch is rolled back. Log version 2 drops the failed branch at once.
#[test]
fn a_row_stays_locked_as_long_as_any_branch_needs_it() {
    let mut harness = Harness::new();
    harness.state.set_log_version(2);
    let id = harness.begin("t");
    let failed = harness.register(id, BranchType::At, "db", "account:1,2").id;
    harness.fail_phase_one(id, failed);
    harness.register(id, BranchType::At, "db", "account:2,3");
    let other = harness.begin("other");

    harness.apply(Kind::Rollback(id));
    assert!(harness.is_lockable("db", "account:1", other));
    assert!(!harness.is_lockable("db", "account:2", other));

    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, ROLLBACKED);
    assert_eq!(harness.ended, [(id, GlobalStatus::Rollbacked)]);
    assert_eq!(harness.state.locked_rows(), 0);
}

#[test]
fn an_operator_frees_one_row() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    for _ in 0..2 {
        harness.register(id, BranchType::At, "db", "account:1,2;t:3");
    }

    let free = |harness: &mut Harness, row: &str| {
        harness.apply(Kind::Operate(Operate {
            transaction: id,
            decision: Decision::FreeRow as u32,
            resource: "db".into(),
            row: row.into(),
            ..Operate::default()
        }))
    };

    assert_eq!(free(&mut harness, "account:2").refused, None);
    for wrong in ["account:2", "account:1,t:3", ""] {
        let reason = free(&mut harness, wrong).refused.unwrap();
        assert!(reason.contains("has not locked"), "{reason}");
    }

    assert_eq!(harness.state.locked_rows(), 2);
    assert_eq!(
        &*harness.state.global(id).unwrap().branches[1].lock_key,
        "account:1;t:3"
    );
}
