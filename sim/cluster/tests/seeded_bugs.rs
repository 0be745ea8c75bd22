//! Reintroduces published Raft bugs and checks that the simulator detects each one. The same seeds
//! must pass without the bug.
//!
//! Run with `cargo test -p diwan-sim-cluster --features seeded-bugs --test
//! seeded_bugs`. `docs/reference/seeded-bugs.md` describes the bugs.

use diwan_sim_cluster::{Options, run_simulation};
use diwan_storage_raft::seeded_bugs::{Bug, Bugs};

/// Each bug with a seed that detects it and a substring of the expected violation.
const SEEDED_BUGS: [(Bug, u64, &str); 13] = [
    (Bug::VoteRequestBeforePersist, 176, "both lead term"),
    (Bug::VoteAnswerBeforePersist, 148, "both lead term"),
    (Bug::AcknowledgeUnsynced, 1, "without the committed entry"),
    (Bug::ReadBeforeTermCommit, 4, "no order explains"),
    (Bug::CommitWithoutQuorum, 16, "without the committed entry"),
    (Bug::StaleAfterSnapshot, 10, "in force"),
    (Bug::SkipJoint, 195, "both lead term"),
    (Bug::NoStepDown, 6, "with one deaf member"),
    (Bug::CommitBeyondMatch, 1, "others applied"),
    (Bug::CountOwnUnsynced, 26, "without the committed entry"),
    (Bug::LeaverMayNotStand, 59, "with one deaf member"),
    (Bug::NoClusterId, 8, "of another cluster"),
    (Bug::CatchUpNotPersisted, 153, "without the committed entry"),
];

/// Seed that detects the page cache bug.
const PAGE_CACHE_SEED: u64 = 2;

fn one_minute_options(seed: u64) -> Options {
    Options {
        minutes: 1,
        ..Options::new(seed)
    }
}

fn assert_bug_is_detected(bug_name: &str, expected_violation: &str, options_with_bug: &Options) {
    let seed = options_with_bug.seed;
    let violation = run_simulation(options_with_bug)
        .violation
        .unwrap_or_else(|| panic!("{bug_name} is not noticed in world {seed}"));
    assert!(
        violation.what.contains(expected_violation),
        "{bug_name} in world {seed}: {violation}"
    );

    let report_without_bug = run_simulation(&one_minute_options(seed));
    assert!(
        report_without_bug.violation.is_none(),
        "world {seed} does not hold: {report_without_bug}"
    );
}

#[test]
fn every_bug_is_detected_and_its_seed_passes_without_it() {
    for (bug, seed, expected_violation) in SEEDED_BUGS {
        let options_with_bug = Options {
            bugs: Bugs::of(bug),
            ..one_minute_options(seed)
        };
        assert_bug_is_detected(&format!("{bug:?}"), expected_violation, &options_with_bug);
    }
}

/// A former Diwan bug: after a failed sync and a process restart, the WAL trusted data that was
/// only in the page cache.
#[test]
fn wal_that_trusts_the_page_cache_is_detected() {
    let options_with_bug = Options {
        trusts_page_cache: true,
        ..one_minute_options(PAGE_CACHE_SEED)
    };
    assert_bug_is_detected("the page cache", "cannot start", &options_with_bug);
}
