//! Scripted scenarios for seeded bugs that random simulation is unlikely to trigger. The external
//! checks must fail with the bug and pass without it.
//!
//! Run with `cargo test -p diwan-storage-raft --features seeded-bugs --test
//! seeded_bugs`. `docs/reference/seeded-bugs.md` describes the bugs.

mod world;

use diwan_storage_raft::seeded_bugs::{Bug, Bugs};
use world::TestCluster;

/// Runs a scenario and returns the first invariant violation, if any.
fn first_violation(scenario: &str, bugs: Bugs) -> Option<String> {
    let mut world = TestCluster::default();
    world.bugs = bugs;
    for command in scenario.lines().filter_map(|line| line.strip_prefix("> ")) {
        println!("> {command}\n{}", world.run_command(command));
    }
    world.violation
}

fn assert_bug_is_detected(bug: Bug, scenario: &str, expected_message: &str) {
    assert_eq!(
        first_violation(scenario, Bugs::default()),
        None,
        "without {bug:?}"
    );
    let violation = first_violation(scenario, Bugs::of(bug))
        .unwrap_or_else(|| panic!("{bug:?} is not noticed"));
    assert!(violation.contains(expected_message), "{bug:?}: {violation}");
}

#[test]
fn committing_an_older_term_by_counting_replicas_is_detected() {
    let scenario = include_str!("seeded_bugs/figure_8.txt");
    assert_bug_is_detected(
        Bug::CommitOlderTerm,
        scenario,
        "5 applies 2.2 where 2 applied 1.2",
    );
}

#[test]
fn leader_counting_its_unsynced_entries_is_detected() {
    let scenario = include_str!("seeded_bugs/unsynced_leader.txt");
    assert_bug_is_detected(Bug::CountOwnUnsynced, scenario, "applied 1.2");
}

#[test]
fn denying_pre_votes_to_unknown_candidates_is_detected() {
    let scenario = include_str!("seeded_bugs/strangers.txt");
    assert_bug_is_detected(
        Bug::StrangersGetNoPreVote,
        scenario,
        "no leader was elected",
    );
}

#[test]
fn barring_a_departing_member_from_campaigning_is_detected() {
    let scenario = include_str!("seeded_bugs/leaver.txt");
    assert_bug_is_detected(Bug::LeaverMayNotStand, scenario, "no leader was elected");
}
