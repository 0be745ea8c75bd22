//! Tests that the recorded outcome is one that the branches have confirmed.

use diwan_service_tx::state::{Decision, Ended, Kind};
use diwan_wire_seata::{BranchStatus, BranchType, GlobalStatus};

use crate::harness::{COMMITTED, Harness, ROLLBACKED, SECOND};

const DIRTY: Option<BranchStatus> = Some(BranchStatus::PhaseTwoRollbackFailedUnretryable);

/// Starts a transaction with the branches `debit` and `credit`, decides it, and gives its calls
/// these responses.
fn start_transfer(
    kind: BranchType,
    decision: Option<fn(i64) -> Kind>,
    responses: &[Option<BranchStatus>],
) -> (Harness, i64, [i64; 2]) {
    let mut harness = Harness::new();
    let id = harness.begin("transfer");
    let branches = ["debit", "credit"].map(|name| harness.register(id, kind, name, "t:1").id);

    if let Some(decision) = decision {
        harness.apply(decision(id));
    }
    for response in responses {
        let call = harness.calls.remove(0);
        harness.finish_call(&call, *response);
    }
    (harness, id, branches)
}

/// Lets all remaining calls succeed.
fn confirm_all_calls(harness: &mut Harness) {
    while let Some(call) = harness.calls.pop() {
        harness.finish_call(&call, if call.commit { COMMITTED } else { ROLLBACKED });
    }
}

#[test]
fn a_command_that_could_split_a_transaction_needs_the_override() {
    use BranchType::{At, Tcc};
    use Decision::{Commit, Forget, ForgetBranch, Rollback};
    let commit = Some(Kind::Commit as fn(i64) -> Kind);
    let rollback = Some(Kind::Rollback as fn(i64) -> Kind);

    // Each case has the text that the rejection must contain. A branch command targets the debit.
    for (kind, decision, responses, command, named) in [
        (At, None, &[][..], Commit, "unfinished: "),
        (At, rollback, &[ROLLBACKED, DIRTY], Commit, "rolled back: "),
        (At, rollback, &[DIRTY], Forget, "failed: "),
        (At, rollback, &[DIRTY], ForgetBranch, "unfinished: "),
        (At, commit, &[None, None], Rollback, "locks are released"),
        (Tcc, commit, &[COMMITTED, None], Rollback, "committed: "),
        (Tcc, commit, &[COMMITTED, None], Forget, "committed: "),
    ] {
        let case = format!("{command:?} after {responses:?}");
        let (mut harness, id, [debit, credit]) = start_transfer(kind, decision, responses);
        let before = harness.state.global(id).cloned();

        let reason = harness.operate(id, command, debit).refused.expect(&case);
        for part in [named, &debit.to_string(), &credit.to_string()] {
            assert!(reason.contains(part), "{case}: {reason}");
        }
        assert_eq!(harness.state.global(id).cloned(), before, "{case}");

        assert_eq!(harness.force(id, command, debit).refused, None, "{case}");
        confirm_all_calls(&mut harness);
        assert_eq!(harness.ended, [(id, GlobalStatus::Finished)], "{case}");
    }
}

#[test]
fn a_reversal_waits_for_the_call_in_flight() {
    let (mut harness, id, _) = start_transfer(BranchType::At, Some(Kind::Rollback), &[]);
    let reason = harness.force(id, Decision::Commit, 0).refused.unwrap();
    assert!(reason.contains("is in flight"), "{reason}");

    harness.operate(id, Decision::Stop, 0);
    confirm_all_calls(&mut harness);
    assert_eq!(harness.force(id, Decision::Commit, 0).refused, None);
}

#[test]
fn an_override_that_is_not_needed_leaves_the_outcome_plain() {
    let (mut harness, id, _) = start_transfer(BranchType::At, None, &[]);
    harness.force(id, Decision::Rollback, 0);
    confirm_all_calls(&mut harness);
    assert_eq!(harness.ended, [(id, GlobalStatus::Rollbacked)]);
}

#[test]
fn a_failed_branch_keeps_its_response_and_can_be_retried_or_forgotten() {
    for (command, end) in [
        (Decision::StartBranch, GlobalStatus::Rollbacked),
        (Decision::ForgetBranch, GlobalStatus::Finished),
    ] {
        let (mut harness, id, [_, credit]) =
            start_transfer(BranchType::At, Some(Kind::Rollback), &[DIRTY]);
        let global = harness.state.global(id).unwrap();
        let name = "PhaseTwo_RollbackFailed_Unretryable";
        assert_eq!(Some(global.branches[1].shown_status()), DIRTY);
        assert_eq!(&*global.branches[1].last_response, name);
        assert_eq!(*global.last_error, format!("branch {credit}: {name}"));

        // The debit is rolled back without a further command.
        assert_eq!(harness.operate(id, command, credit).refused, None);
        confirm_all_calls(&mut harness);
        assert_eq!(harness.ended, [(id, end)]);
    }
}

#[test]
fn a_branch_that_failed_in_an_earlier_release_can_be_forgotten() {
    let (mut harness, id, [_, credit]) = start_transfer(BranchType::At, Some(Kind::Rollback), &[]);
    harness.state.set_log_version(2);
    let call = harness.calls.remove(0);
    harness.finish_call(&call, DIRTY);

    // The failure still counts after a retry that has reached no client.
    harness.state.set_log_version(3);
    harness.operate(id, Decision::Retry, 0);
    let call = harness.calls.remove(0);
    harness.finish_call(&call, None);

    harness.operate(id, Decision::ForgetBranch, credit);
    assert_eq!(harness.called_resources(), ["debit"]);
}

#[test]
fn an_older_branch_cannot_overtake_a_newer_one_on_the_same_row() {
    let mut harness = Harness::new();
    let id = harness.begin("t");
    let branches =
        ["t:1", "t:2,1", "t:3"].map(|rows| harness.register(id, BranchType::At, "db", rows).id);
    harness.apply(Kind::Rollback(id));

    let results = branches.map(|branch| harness.operate(id, Decision::StopBranch, branch));
    assert_eq!(
        results.map(|result| result.refused.is_some()),
        [false, true, false]
    );
}

#[test]
fn an_xa_commit_that_no_database_knows_stays_open() {
    let unknown_commit = BranchStatus::PhaseTwoCommitFailedXaerNotaRetryable;
    let unknown_rollback = BranchStatus::PhaseTwoRollbackFailedXaerNotaRetryable;
    let commit = Kind::Commit as fn(i64) -> Kind;

    // Entries of log version 2 must keep their meaning when they are replayed.
    for (version, decision, response, status) in [
        (3, commit, unknown_commit, GlobalStatus::CommitRetrying),
        (3, Kind::Rollback, unknown_rollback, GlobalStatus::Finished),
        (2, commit, unknown_commit, GlobalStatus::Finished),
    ] {
        let (mut harness, id, _) = start_transfer(BranchType::Xa, Some(decision), &[]);
        harness.state.set_log_version(version);
        for _ in 0..100 {
            while let Some(call) = harness.calls.pop() {
                harness.finish_call(&call, Some(response));
            }
            harness.advance_time(30 * SECOND);
        }
        assert_eq!(harness.status(id), status);
    }
}

#[test]
fn a_branch_whose_local_commit_has_failed_is_rolled_back_nevertheless() {
    let unknown = Some(BranchStatus::PhaseTwoRollbackFailedXaerNotaRetryable);
    for (kind, response) in [(BranchType::At, ROLLBACKED), (BranchType::Xa, unknown)] {
        let (mut harness, id, [_, credit]) = start_transfer(kind, None, &[]);
        harness.fail_phase_one(id, credit);
        harness.apply(Kind::Rollback(id));
        assert_eq!(harness.called_resources(), ["credit"]);

        let call = harness.calls.remove(0);
        harness.finish_call(&call, response);
        confirm_all_calls(&mut harness);
        assert_eq!(harness.ended, [(id, GlobalStatus::Rollbacked)]);
    }
}

#[test]
fn an_xa_branch_of_a_hanging_process_stays_open_but_blocks_no_other() {
    let (mut harness, id, [_, credit]) = start_transfer(BranchType::Xa, Some(Kind::Rollback), &[]);
    harness.calls.clear();
    harness.now_us += 1_000 * SECOND;
    let unknown = BranchStatus::PhaseTwoRollbackFailedXaerNotaRetryable;
    harness.apply(Kind::Ended(Ended {
        transaction: id,
        branch: credit,
        status: Some(unknown.byte().into()),
        is_owner_unresponsive: true,
        ..Ended::default()
    }));

    assert_eq!(harness.called_resources(), ["debit"]);
    confirm_all_calls(&mut harness);
    assert_eq!(harness.status(id), GlobalStatus::RollbackRetrying);
}

#[test]
fn a_reversal_in_log_version_2_is_replayed_unchecked() {
    let (mut harness, id, _) = start_transfer(BranchType::At, Some(Kind::Rollback), &[DIRTY]);
    harness.state.set_log_version(2);
    harness.operate(id, Decision::Commit, 0);
    confirm_all_calls(&mut harness);
    assert_eq!(harness.ended, [(id, GlobalStatus::Committed)]);
}

#[test]
fn a_rollback_near_the_deadline_is_marked_as_late() {
    for (elapsed_s, is_late) in [(58, false), (60, true)] {
        let (mut harness, id, _) = start_transfer(BranchType::Tcc, None, &[]);
        harness.now_us += elapsed_s * SECOND;
        assert_eq!(harness.apply(Kind::Rollback(id)).is_late, is_late);
    }
}
