//! Property tests with random schedules of calls, failures and leader changes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use diwan_service_tx::state::{Config, Coordinator, Decision, Kind};
use diwan_wire_seata::{BranchStatus, BranchType, GlobalStatus};

use crate::harness::{COMMITTED, Call, Harness, ROLLBACKED, SECOND, global_status};

/// One step of a schedule.
#[derive(Clone, Debug)]
enum Step {
    Begin,
    Register(usize, BranchType, u8),
    /// The last branch fails in its first phase.
    Fail(usize),
    Commit(usize),
    Rollback(usize),
    /// An operator stops the last branch. `Start` resumes it.
    Stop(usize),
    Start(usize),
    /// A call finishes. The fields select the call and its result.
    Answer(usize, u8),
    /// The last response is delivered again.
    Again,
    Pass(u64),
    /// A new leader takes over and resends the calls in flight.
    Leader,
    /// The state is saved to a snapshot and restored.
    Snapshot,
}

fn arbitrary_step() -> impl Strategy<Value = Step> {
    let kinds = prop::sample::select(vec![BranchType::At, BranchType::Tcc, BranchType::Xa]);
    prop_oneof![
        2 => Just(Step::Begin),
        4 => (0_usize..6, kinds, 0_u8..6).prop_map(|(at, kind, row)| Step::Register(at, kind, row)),
        1 => (0_usize..6).prop_map(Step::Fail),
        1 => (0_usize..6).prop_map(Step::Stop),
        1 => (0_usize..6).prop_map(Step::Start),
        2 => (0_usize..6).prop_map(Step::Commit),
        2 => (0_usize..6).prop_map(Step::Rollback),
        8 => (0_usize..8, 0_u8..6).prop_map(|(at, how)| Step::Answer(at, how)),
        1 => Just(Step::Again),
        2 => (0_u64..40_000_000).prop_map(Step::Pass),
        1 => Just(Step::Leader),
        1 => Just(Step::Snapshot),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// In every schedule, all branches of a transaction end the same way, as acknowledged to the
    /// client. Once all resource managers respond, no lock or transaction remains.
    #[test]
    fn nothing_is_left_half_done(steps in prop::collection::vec(arbitrary_step(), 1..120)) {
        let mut world = Harness::new();
        let mut begun: Vec<i64> = Vec::new();
        let mut promised: BTreeMap<i64, bool> = BTreeMap::new();
        let mut done: BTreeMap<i64, BTreeMap<i64, bool>> = BTreeMap::new();
        let mut last: Option<(Call, Option<BranchStatus>)> = None;
        let mut register: BTreeSet<i64> = BTreeSet::new();
        let pick = |begun: &[i64], at: usize| begun.get(begun.len().checked_sub(1 + at)?).copied();
        for step in steps {
            match step {
                Step::Begin => {
                    let id = world.begin("t");
                    begun.push(id);
                }
                Step::Register(at, kind, row) => {
                    if let Some(id) = pick(&begun, at) {
                        let answer = world.register(id, kind, "db", &format!("t:{row}"));
                        if answer.refused.is_none() {
                            prop_assert!(register.insert(answer.id));
                        }
                    }
                }
                Step::Fail(at) | Step::Stop(at) | Step::Start(at) => {
                    let global = pick(&begun, at).and_then(|id| world.state.global(id));
                    if let Some((id, branch)) = global.and_then(|it| Some((it.id, it.branches.last()?.id))) {
                        match step {
                            Step::Fail(_) => {
                                world.fail_phase_one(id, branch);
                                register.remove(&branch);
                            }
                            Step::Stop(_) => drop(world.operate(id, Decision::StopBranch, branch)),
                            _ => drop(world.operate(id, Decision::StartBranch, branch)),
                        }
                    }
                }
                Step::Commit(at) | Step::Rollback(at) => {
                    let commits = matches!(step, Step::Commit(_));
                    if let Some(id) = pick(&begun, at) {
                        let answer = world.apply(if commits { Kind::Commit(id) } else { Kind::Rollback(id) });
                        let says = match global_status(&answer) {
                            GlobalStatus::Committed | GlobalStatus::Committing | GlobalStatus::CommitRetrying => Some(true),
                            GlobalStatus::Finished | GlobalStatus::AsyncCommitting => None,
                            _ => Some(false),
                        };
                        if let Some(says) = says {
                            prop_assert_eq!(*promised.entry(id).or_insert(says), says);
                        }
                    }
                }
                Step::Answer(at, how) => {
                    if !world.calls.is_empty() {
                        let at = at % world.calls.len();
                        let call = world.calls.remove(at);
                        let did = if call.commit { COMMITTED } else { ROLLBACKED };
                        let failed = if call.commit {
BranchStatus::PhaseTwoCommitFailedRetryable
} else {
BranchStatus::PhaseTwoRollbackFailedRetryable
};
                        let result = match how {
                            0 => None,
                            1 => Some(failed),
                            // The branch executed the call, but the response was lost.
                            2 => {
                                done.entry(call.transaction).or_default().insert(call.branch, call.commit);
                                None
                            }
                            _ => {
                                let before = done.entry(call.transaction).or_default().insert(call.branch, call.commit);
                                prop_assert!(before.is_none_or(|before| before == call.commit));
                                did
                            }
                        };
                        world.finish_call(&call, result);
                        last = Some((call, result));
                    }
                }
                Step::Again => {
                    if let Some((call, result)) = &last {
                        world.finish_call(call, *result);
                    }
                }
                Step::Pass(us) => world.advance_time(us),
                Step::Leader => {
                    world.calls.clear();
                    let outstanding = world.state.outstanding_calls();
                    world.record_effects(outstanding);
                }
                Step::Snapshot => {
                    let before = (world.state.len(), world.locked_rows());
                    world.state = restore_from_snapshot(&world.state);
                    prop_assert_eq!((world.state.len(), world.locked_rows()), before);
                    world.calls.clear();
                    let outstanding = world.state.outstanding_calls();
                    world.record_effects(outstanding);
                }
            }
        }
        // From here on, all resource managers are available and succeed.
        let stopped: Vec<(i64, i64)> = world.state.globals().flat_map(|global| {
            let branches = global.branches.iter();
            branches.filter(|branch| branch.status == BranchStatus::StopRetry).map(|branch| (global.id, branch.id))
        }).collect();
        for (id, branch) in stopped {
            world.operate(id, Decision::StartBranch, branch);
        }
        let outstanding = world.state.outstanding_calls();
        world.calls.clear();
        world.record_effects(outstanding);
        for _ in 0..2_000 {
            if world.state.is_empty() {
                break;
            }
            for call in world.take_calls() {
                let before = done.entry(call.transaction).or_default().insert(call.branch, call.commit);
                prop_assert!(before.is_none_or(|before| before == call.commit));
                world.finish_call(&call, if call.commit { COMMITTED } else { ROLLBACKED });
            }
            world.advance_time(SECOND);
        }
        prop_assert_eq!(world.state.len(), 0);
        prop_assert_eq!(world.state.locked_rows(), 0);
        prop_assert_eq!(world.state.next_due_us(), None);
        for (transaction, branches) in &done {
            let ways: BTreeSet<bool> = branches.values().copied().collect();
            prop_assert_eq!(ways.len(), 1, "transaction {} is half done", transaction);
            if let Some(promised) = promised.get(transaction) {
                prop_assert!(ways.contains(promised));
            }
        }
        let told: BTreeSet<i64> = done.values().flat_map(|branches| branches.keys().copied()).collect();
        prop_assert!(register.is_subset(&told), "every branch must have been called");
    }
}

/// The snapshot format is stable. The fixture has row locks, a finished branch and a failed call,
/// and was written before transactions shared their names.
#[test]
fn snapshot_format_matches_the_golden_bytes() {
    let mut world = Harness::new();
    let id = world.begin("transfer");
    world.register_tcc(id, "debit");
    world.register(id, BranchType::At, "jdbc:bank", "account:1,2;log:3");
    world.register_tcc(id, "credit");

    world.apply(Kind::Rollback(id));
    let call = world.take_calls().remove(0);
    world.finish_call(&call, ROLLBACKED);
    let call = world.take_calls().remove(0);
    world.finish_call(&call, None);

    let mut bytes = Vec::new();
    world.state.snapshot()(&mut bytes).unwrap();
    let written: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(written, include_str!("snapshot.hex").trim_end());

    restore_from_snapshot(&world.state).snapshot()(&mut bytes).unwrap();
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
