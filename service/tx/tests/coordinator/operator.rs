//! Tests for operator decisions, and for transactions that need one.

use diwan_service_tx::state::{Decision, Kind, Operate};
use diwan_wire_seata::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};

use crate::harness::{COMMITTED, Harness, ROLLBACKED, SECOND, exception_code, global_status};

#[test]
fn unretryable_failure_waits_for_an_operator_decision() {
    for (decision, end) in [
        (Decision::Retry, GlobalStatus::Rollbacked),
        (Decision::Rollback, GlobalStatus::Rollbacked),
        (Decision::Commit, GlobalStatus::Committed),
        (Decision::Forget, GlobalStatus::Finished),
    ] {
        let mut world = Harness::new();
        let id = world.begin("t");
        world.register(id, BranchType::At, "db", "t:1");
        world.apply(Kind::Rollback(id));

        let call = world.take_calls().remove(0);
        world.finish_call(&call, Some(BranchStatus::PhaseTwoRollbackFailedUnretryable));
        assert_eq!(world.settled, [(id, GlobalStatus::RollbackFailed)]);
        assert!(world.state.global(id).unwrap().is_stuck());
        assert_eq!(world.state.locked_rows(), 1, "its rows stay locked");

        world.advance_time(1_000 * SECOND);
        assert_eq!(world.take_calls(), []);

        world.operate(id, decision, 0);
        for call in world.take_calls() {
            assert_eq!(call.commit, decision == Decision::Commit);
            world.finish_call(&call, if call.commit { COMMITTED } else { ROLLBACKED });
        }
        assert_eq!(
            (world.ended, world.state.locked_rows()),
            (vec![(id, end)], 0)
        );
    }
}

#[test]
fn an_operator_stops_a_transaction_and_forgets_a_branch() {
    for (commit, stopped, end) in [
        (
            true,
            GlobalStatus::StopCommitOrCommitRetry,
            GlobalStatus::Committed,
        ),
        (
            false,
            GlobalStatus::StopRollbackOrRollbackRetry,
            GlobalStatus::Rollbacked,
        ),
    ] {
        let success_status = if commit { COMMITTED } else { ROLLBACKED };
        let mut world = Harness::new();
        let id = world.begin("t");
        let operate = |world: &mut Harness, decision, branch| world.operate(id, decision, branch);
        let branches = ["a", "b", "c"].map(|resource| world.register_tcc(id, resource));

        // An active transaction has no phase two to stop.
        for decision in [Decision::Stop, Decision::ForgetBranch] {
            let early = operate(&mut world, decision, branches[0]);
            assert_eq!(
                exception_code(&early),
                ExceptionCode::GlobalTransactionStatusInvalid
            );
        }

        world.apply(if commit {
            Kind::Commit(id)
        } else {
            Kind::Rollback(id)
        });
        let call = world.take_calls().remove(0);
        assert_eq!(
            global_status(&operate(&mut world, Decision::Stop, 0)),
            stopped
        );
        assert_eq!(world.settled, [(id, stopped)]);
        assert!(world.state.global(id).unwrap().is_stuck());
        let twice = operate(&mut world, Decision::Stop, 0);
        assert_eq!(
            exception_code(&twice),
            ExceptionCode::GlobalTransactionStatusInvalid
        );

        // The result of the call in flight is applied, but no other branch is called.
        world.finish_call(&call, success_status);
        world.advance_time(1_000 * SECOND);
        assert_eq!(world.take_calls(), []);
        assert_eq!(world.state.global(id).unwrap().branches.len(), 2);

        // A branch that has finished cannot be forgotten. A forgotten one is not called after a
        // retry.
        let already_finished = operate(&mut world, Decision::ForgetBranch, call.branch);
        assert_eq!(
            exception_code(&already_finished),
            ExceptionCode::BranchTransactionNotExist
        );
        assert_eq!(
            global_status(&operate(&mut world, Decision::ForgetBranch, branches[1])),
            stopped
        );

        operate(&mut world, Decision::Retry, 0);
        let call = world.take_calls().remove(0);
        assert!(call.branch != branches[1]);

        // The branch's resource manager is permanently unavailable.
        world.finish_call(&call, None);
        operate(&mut world, Decision::ForgetBranch, call.branch);
        assert_eq!(world.ended, [(id, end)]);
    }
}

/// As in Seata, a stopped branch does not block the others but keeps its transaction open.
#[test]
fn an_operator_stops_one_branch_and_starts_it_again() {
    for commit in [true, false] {
        let success_status = if commit { COMMITTED } else { ROLLBACKED };
        let mut world = Harness::new();
        let id = world.begin("t");
        let branches = ["a", "b", "c"].map(|resource| world.register_tcc(id, resource));
        let operate = |world: &mut Harness, decision, branch| world.operate(id, decision, branch);

        let early = operate(&mut world, Decision::StopBranch, branches[1]);
        assert_eq!(
            exception_code(&early),
            ExceptionCode::GlobalTransactionStatusInvalid
        );

        world.apply(if commit {
            Kind::Commit(id)
        } else {
            Kind::Rollback(id)
        });
        let rejected = operate(&mut world, Decision::StartBranch, branches[1]);
        assert!(rejected.refused.unwrap().contains("is not stopped"));

        // Stop one branch before its call and another while its call is in flight.
        let first = world.take_calls().remove(0);
        operate(&mut world, Decision::StopBranch, branches[1]);
        operate(&mut world, Decision::StopBranch, first.branch);
        let twice = operate(&mut world, Decision::StopBranch, first.branch);
        assert!(twice.refused.unwrap().contains("is already stopped"));

        // The remaining branch finishes, but the transaction stays open.
        let last = world.take_calls().remove(0);
        assert!(last.branch != branches[1] && last.branch != first.branch);
        world.finish_call(&last, success_status);
        world.advance_time(1_000 * SECOND);
        assert_eq!((world.take_calls(), world.ended.len()), (vec![], 0));

        // The late response to the call in flight is applied.
        world.finish_call(&first, success_status);
        operate(&mut world, Decision::Retry, 0);
        assert_eq!(world.take_calls(), []);

        // Only starting the stopped branch calls it.
        operate(&mut world, Decision::StartBranch, branches[1]);
        let call = world.take_calls().remove(0);
        assert_eq!(call.branch, branches[1]);
        world.finish_call(&call, success_status);
        assert_eq!(world.ended.len(), 1);
    }
}

/// A branch fails after locking a row, and the transaction retries with another branch. The row
/// stays locked until that branch is rolled back.
#[test]
fn a_row_stays_locked_as_long_as_any_branch_needs_it() {
    let mut world = Harness::new();
    let id = world.begin("t");
    let failed = world.register(id, BranchType::At, "db", "account:1,2").id;
    world.fail_phase_one(id, failed);
    world.register(id, BranchType::At, "db", "account:2,3");
    let other = world.begin("other");

    world.apply(Kind::Rollback(id));
    assert!(world.state.is_lockable("db", "account:1", other));
    assert!(!world.state.is_lockable("db", "account:2", other));

    let call = world.take_calls().remove(0);
    world.finish_call(&call, ROLLBACKED);
    assert_eq!(world.ended, [(id, GlobalStatus::Rollbacked)]);
    assert_eq!(world.state.locked_rows(), 0);
}

#[test]
fn an_operator_frees_one_row() {
    let mut world = Harness::new();
    let id = world.begin("t");
    for _ in 0..2 {
        world.register(id, BranchType::At, "db", "account:1,2;t:3");
    }

    let free = |world: &mut Harness, row: &str| {
        world.apply(Kind::Operate(Operate {
            transaction: id,
            decision: Decision::FreeRow as u32,
            resource: "db".into(),
            row: row.into(),
            ..Operate::default()
        }))
    };

    assert_eq!(free(&mut world, "account:2").refused, None);
    for wrong in ["account:2", "account:1,t:3", ""] {
        let reason = free(&mut world, wrong).refused.unwrap();
        assert!(reason.contains("has not locked"), "{reason}");
    }

    assert_eq!(world.state.locked_rows(), 2);
    assert_eq!(
        &*world.state.global(id).unwrap().branches[1].lock_key,
        "account:1;t:3"
    );
}
