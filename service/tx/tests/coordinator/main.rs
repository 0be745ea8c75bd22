//! Tests of the coordinator in virtual time. They cover each request, and verify that no schedule
//! of calls, failures and leader changes leaves a transaction half done.
#![allow(clippy::unwrap_used, reason = "a test")]

mod harness;
mod network;
mod operator;
mod outcomes;
mod rejections;
mod schedules;

use diwan_service_tx::state::{
    Batch, Begin, Config, Coordinator, Ended, GlobalReport, Kind, Operation, Register, Report, SAGA,
};
use diwan_storage_service_host::Service as _;
use diwan_wire_seata::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};
use prost::Message as _;

use harness::{COMMITTED, Harness, ROLLBACKED, SECOND, exception_code, global_status};

#[test]
fn empty_transactions_end_immediately_and_ids_grow_with_time() {
    let mut harness = Harness::new();
    let first = harness.begin("a");
    let second = harness.begin("b");
    assert!(first < second);

    assert_eq!(
        global_status(&harness.apply(Kind::Commit(first))),
        GlobalStatus::Committed
    );
    assert_eq!(
        global_status(&harness.apply(Kind::Rollback(second))),
        GlobalStatus::Rollbacked
    );
    assert_eq!(
        global_status(&harness.apply(Kind::Commit(first))),
        GlobalStatus::Finished
    );
    assert!(harness.state.is_empty() && harness.state.next_due_us().is_none());

    harness.advance_time(SECOND);
    // A coordinator that has lost its data does not reuse these IDs.
    let mut restarted = Harness::new();
    restarted.now_us = harness.now_us;
    assert!(restarted.begin("c") > second);
}

#[test]
fn branches_commit_in_order_and_roll_back_in_reverse() {
    for commit in [true, false] {
        let mut harness = Harness::new();
        let id = harness.begin("t");
        harness.register_tcc(id, "a");
        harness.register_tcc(id, "b");

        let decision = if commit {
            Kind::Commit(id)
        } else {
            Kind::Rollback(id)
        };
        let result = harness.apply(decision);
        assert!(result.waiting);

        let mut called_resources = Vec::new();
        while let Some(call) = harness.calls.pop() {
            assert!(harness.calls.is_empty(), "one after the other");
            assert_eq!(call.data, format!("data of {}", call.resource));
            called_resources.push(call.resource.clone());
            harness.finish_call(&call, if commit { COMMITTED } else { ROLLBACKED });
        }

        let (order, end) = if commit {
            (["a", "b"], GlobalStatus::Committed)
        } else {
            (["b", "a"], GlobalStatus::Rollbacked)
        };
        assert_eq!(called_resources, order);
        assert_eq!(
            (harness.settled, harness.ended),
            (vec![(id, end)], vec![(id, end)])
        );
        assert!(harness.state.is_empty());
    }
}

#[test]
fn failed_calls_are_retried_with_exponential_backoff() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    harness.register_tcc(id, "a");
    harness.register_tcc(id, "b");
    harness.apply(Kind::Commit(id));

    let mut delays = Vec::new();
    for attempt in 0..8 {
        let call = harness.take_calls().remove(0);
        assert_eq!(call.resource, "a");
        harness.finish_call(&call, None);
        if attempt == 0 {
            // The other branch is still called.
            let second_call = harness.take_calls().remove(0);
            harness.finish_call(&second_call, COMMITTED);
            assert_eq!(harness.settled, [(id, GlobalStatus::CommitRetrying)]);
        }
        assert!(harness.calls.is_empty());
        let due = harness.state.next_due_us().unwrap();
        delays.push((due - harness.now_us) / SECOND);
        harness.advance_time(due - harness.now_us);
    }

    assert_eq!(delays, [1, 2, 4, 8, 16, 30, 30, 30]);
    let global = harness.state.global(id).unwrap();
    let branch = global.branches[0].id;
    assert_eq!(*global.last_error, format!("branch {branch}: nobody"));

    // A late response to the first call is also accepted.
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, COMMITTED);
    harness.finish_call(&call, COMMITTED);
    assert_eq!(harness.ended, [(id, GlobalStatus::Committed)]);
    assert_eq!(
        harness.settled.len(),
        1,
        "the client must get exactly one response"
    );
}

#[test]
fn failed_branch_rollback_blocks_earlier_branches() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    harness.register_tcc(id, "a");
    harness.register_tcc(id, "b");
    harness.apply(Kind::Rollback(id));

    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, Some(BranchStatus::PhaseTwoRollbackFailedRetryable));
    assert!(harness.calls.is_empty());
    assert_eq!(harness.status(id), GlobalStatus::RollbackRetrying);

    harness.advance_time(SECOND);
    assert_eq!(harness.called_resources(), ["b"]);
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, ROLLBACKED);
    assert_eq!(harness.called_resources(), ["a"]);
}

#[test]
fn reconnected_resource_is_retried_immediately() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    harness.register_tcc(id, "a");
    harness.apply(Kind::Commit(id));
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, None);

    assert!(
        harness
            .state
            .freeze()
            .waiting_for_resource(|resource| resource == "b")
            .is_empty()
    );
    assert_eq!(
        harness
            .state
            .freeze()
            .waiting_for_resource(|resource| resource == "a"),
        [id]
    );

    harness.apply(Kind::TryNow(id));
    assert_eq!(harness.take_calls().len(), 1);
    harness.apply(Kind::TryNow(id));
    assert_eq!(
        harness.take_calls().len(),
        0,
        "a call is already in progress"
    );
}

#[test]
fn timeout_rolls_back_and_is_reported_to_a_late_commit() {
    let mut harness = Harness::new();
    let first = harness.begin("a");
    let second = harness.begin("b");
    harness.register_tcc(first, "x");

    harness.now_us += 61 * SECOND;
    let result = harness.apply(Kind::Commit(first));
    assert_eq!(global_status(&result), GlobalStatus::TimeoutRollbacking);

    harness.advance_time(0);
    assert_eq!(harness.ended, [(second, GlobalStatus::TimeoutRollbacked)]);
    let call = harness.take_calls().remove(0);
    assert!(!call.commit);
    harness.finish_call(&call, None);
    assert_eq!(harness.status(first), GlobalStatus::TimeoutRollbackRetrying);

    harness.advance_time(SECOND);
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, ROLLBACKED);
    assert_eq!(harness.ended[1], (first, GlobalStatus::TimeoutRollbacked));
}

#[test]
fn rows_are_locked_until_the_commit_or_until_they_are_rolled_back() {
    let mut harness = Harness::new();
    let first = harness.begin("a");
    let second = harness.begin("b");
    harness.register(first, BranchType::At, "db", "t:1,2;u:1");
    // A second branch of the same transaction locks overlapping rows.
    harness.register(first, BranchType::At, "db", "t:2,3");
    assert_eq!(harness.state.locked_rows(), 4);

    let rejected = harness.register(second, BranchType::At, "db", "t:4,3");
    assert_eq!(exception_code(&rejected), ExceptionCode::LockKeyConflict);
    assert!(harness.is_lockable("db", "t:4", second), "all or nothing");
    assert!(harness.is_lockable("db", "t:1", first));
    assert!(harness.is_lockable("other", "t:1", second));

    // Rolling back the second branch releases its own rows. A row that both branches locked stays
    // with the first.
    harness.apply(Kind::Rollback(first));
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, ROLLBACKED);
    assert!(harness.is_lockable("db", "t:3", second));
    assert!(!harness.is_lockable("db", "t:2", second));
    let call = harness.take_calls().remove(0);
    harness.finish_call(&call, ROLLBACKED);
    assert_eq!(harness.state.locked_rows(), 0);

    // A commit releases the locks immediately, before any branch is called.
    harness.register(second, BranchType::At, "db", "t:1");
    let result = harness.apply(Kind::Commit(second));
    assert_eq!(
        (global_status(&result), result.waiting),
        (GlobalStatus::Committed, false)
    );
    assert_eq!(harness.status(second), GlobalStatus::AsyncCommitting);
    assert_eq!(harness.state.locked_rows(), 0);
    assert_eq!(harness.take_calls().len(), 1);
}

#[test]
fn conflict_with_a_rollback_fails_fast_without_auto_commit() {
    let mut harness = Harness::new();
    let first = harness.begin("a");
    let second = harness.begin("b");
    harness.register(first, BranchType::At, "db", "t:1");
    harness.apply(Kind::Rollback(first));

    let mut register = |application_data: &str| {
        harness.apply(Kind::Register(Box::new(Register {
            transaction: second,
            resource: "db".into(),
            lock_key: "t:1".into(),
            application_data: application_data.into(),
            ..Register::default()
        })))
    };

    assert_eq!(
        exception_code(&register("")),
        ExceptionCode::LockKeyConflict
    );
    assert_eq!(
        exception_code(&register(r#"{"autoCommit":true}"#)),
        ExceptionCode::LockKeyConflict
    );
    assert_eq!(
        exception_code(&register(r#"{"autoCommit":false}"#)),
        ExceptionCode::LockKeyConflictFailFast
    );
    assert_eq!(
        exception_code(&register(r#"{"autoCommit"#)),
        ExceptionCode::LockKeyConflict
    );
}

#[test]
fn failed_and_read_only_branches_skip_phase_two() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    let failed = harness.register_tcc(id, "a");
    harness.register_tcc(id, "b");
    let read = harness.register(id, BranchType::Xa, "c", "").id;

    let report = |branch, status: BranchStatus| {
        Kind::Report(Report {
            transaction: id,
            branch,
            status: status.byte().into(),
            application_data: String::new(),
        })
    };
    harness.apply(report(failed, BranchStatus::PhaseOneFailed));
    harness.apply(report(read, BranchStatus::PhaseOneReadOnly));
    let unknown = harness.apply(report(99, BranchStatus::PhaseOneDone));
    assert_eq!(
        exception_code(&unknown),
        ExceptionCode::BranchTransactionNotExist
    );

    harness.apply(Kind::Commit(id));
    let call = harness.take_calls().remove(0);
    assert_eq!(call.resource, "b");
    harness.finish_call(&call, COMMITTED);
    assert_eq!(harness.ended, [(id, GlobalStatus::Committed)]);
}

#[test]
fn late_and_unknown_requests_are_rejected() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    harness.register_tcc(id, "a");
    harness.apply(Kind::Rollback(id));

    let late = harness.register(id, BranchType::Tcc, "b", "");
    assert_eq!(
        exception_code(&late),
        ExceptionCode::GlobalTransactionNotActive
    );
    let unknown = harness.register(1, BranchType::Tcc, "b", "");
    assert_eq!(
        exception_code(&unknown),
        ExceptionCode::GlobalTransactionNotExist
    );

    let open = harness.begin("open");
    let invalid_type = harness.apply(Kind::Register(Box::new(Register {
        transaction: open,
        branch_type: 9,
        ..Register::default()
    })));
    assert_eq!(
        exception_code(&invalid_type),
        ExceptionCode::FailedToAddBranch
    );

    assert_eq!(
        global_status(&harness.apply(Kind::Commit(1))),
        GlobalStatus::Finished
    );
    assert_eq!(
        global_status(&harness.apply(Kind::Commit(id))),
        GlobalStatus::Rollbacking
    );
}

#[test]
fn configured_limits_are_enforced() {
    let mut harness = Harness::new();
    harness.state = Coordinator::new(
        Config {
            transactions_max: 1,
            branches_max: 1,
            rows_max: 2,
            data_bytes_max: 20,
            ..Config::default()
        },
        1,
    );

    let id = harness.begin("t");
    let rejected = harness.apply(Kind::Begin(Begin::default()));
    assert_eq!(exception_code(&rejected), ExceptionCode::BeginFailed);

    let rows = harness.register(id, BranchType::At, "db", "t:1,2,3");
    assert_eq!(exception_code(&rows), ExceptionCode::FailedToAddBranch);
    let data = harness.register(id, BranchType::At, "a database with a long name", "");
    assert_eq!(exception_code(&data), ExceptionCode::FailedToAddBranch);
    assert_eq!(harness.state.locked_rows(), 0);

    harness.register(id, BranchType::At, "db", "t:1,2,2");
    let second = harness.register(id, BranchType::At, "db", "t:4");
    assert_eq!(exception_code(&second), ExceptionCode::FailedToAddBranch);
}

#[test]
fn saga_is_called_as_a_whole_and_may_change_direction() {
    let mut harness = Harness::new();
    let id = harness.begin("$Saga_transfer");
    harness.register(id, BranchType::Saga, "app#group", "");
    harness.apply(Kind::Rollback(id));

    // The coordinator asks for a rollback, but the saga's engine wants to continue forward.
    let call = harness.take_calls().remove(0);
    assert_eq!(
        (call.branch, &*call.resource, &*call.data),
        (SAGA, "app#group", "Rollbacking")
    );
    harness.finish_call(&call, Some(BranchStatus::PhaseTwoCommitFailedRetryable));
    assert_eq!(harness.status(id), GlobalStatus::CommitRetrying);

    harness.advance_time(SECOND);
    let call = harness.take_calls().remove(0);
    assert_eq!((call.commit, &*call.data), (true, "CommitRetrying"));
    harness.finish_call(&call, COMMITTED);
    assert_eq!(harness.ended, [(id, GlobalStatus::Committed)]);

    // A saga can also report its status itself. A final status ends the transaction, and any other
    // makes the coordinator call the saga.
    let report = |transaction, status: GlobalStatus| {
        Kind::GlobalReport(GlobalReport {
            transaction,
            status: status.byte().into(),
        })
    };
    for (reported, ends) in [
        (GlobalStatus::Committed, true),
        (GlobalStatus::Rollbacked, true),
        (GlobalStatus::Finished, true),
        (GlobalStatus::RollbackRetrying, false),
        (GlobalStatus::CommitRetrying, false),
    ] {
        let mut harness = Harness::new();
        let id = harness.begin("$Saga_transfer");
        assert_eq!(
            global_status(&harness.apply(report(id, reported))),
            reported
        );
        assert_eq!(harness.state.is_empty(), ends);
        harness.advance_time(SECOND);
        assert_eq!(harness.take_calls().len(), usize::from(!ends));
        // A report for an unknown transaction is echoed.
        assert_eq!(global_status(&harness.apply(report(7, reported))), reported);
    }
}

/// Ten thousand transactions repeatedly contend for the same rows. One gets the locks, the others
/// are rejected and hold nothing, and the next gets them when it ends.
#[test]
fn contended_rows_are_granted_to_one_transaction_at_a_time() {
    let mut harness = Harness::new();
    let ids: Vec<i64> = (0..10_000).map(|_| harness.begin("t")).collect();

    for round in 0..3 {
        let mut winner = None;
        for id in &ids[round..] {
            let result = harness.register(*id, BranchType::At, "db", "account:1,2,3");
            match (&result.refused, winner) {
                (None, None) => winner = Some(*id),
                (rejected, _) => {
                    assert!(rejected.is_some(), "{id} has rows of {winner:?}");
                    assert_eq!(exception_code(&result), ExceptionCode::LockKeyConflict);
                }
            }
            assert_eq!(harness.state.locked_rows(), 3);
        }
        assert_eq!(winner, Some(ids[round]));
        harness.apply(Kind::Commit(ids[round]));
        assert_eq!(harness.state.locked_rows(), 0);
    }

    let open = harness.state.globals();
    let holding = open.filter(|global| {
        global
            .branches
            .iter()
            .any(|branch| !branch.lock_key.is_empty())
    });
    assert_eq!(holding.count(), 0);
}

#[test]
fn log_entries_match_the_released_encoding() {
    let message = "x".repeat(300);
    let ended = Ended {
        why: message,
        ..Ended::default()
    };
    let kinds = [Kind::Commit(7), Kind::Tick(0), Kind::Ended(ended)];
    let mut operations: Vec<Operation> = kinds.map(Operation::from).into();
    operations.push(Operation { kind: None });
    let entry = Coordinator::encode(&operations);
    assert_eq!(Coordinator::decode(&entry), operations);
    assert_eq!(entry, Batch { operations }.encode_to_vec());
}
