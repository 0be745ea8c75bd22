//! Scripted scenarios for seeded bugs that random simulation is unlikely to trigger. The external
//! checks must fail with the bug and pass without it.
//!
//! Run with `cargo test -p diwan-raft --features seeded-bugs --test
//! seeded_bugs`. `docs/seeded-bugs.md` describes the bugs.

mod world;

use diwan_raft::seeded_bugs::{Bug, Bugs};
use world::World;

/// Runs a scenario and returns the first invariant violation, if any.
fn wrong(scenario: &str, bugs: Bugs) -> Option<String> {
    let mut world = World::default();
    world.bugs = bugs;
    for command in scenario.lines().filter_map(|line| line.strip_prefix("> ")) {
        println!("> {command}\n{}", world.run(command));
    }
    world.wrong
}

fn is_caught(bug: Bug, scenario: &str, part: &str) {
    assert_eq!(wrong(scenario, Bugs::default()), None, "without {bug:?}");
    let found = wrong(scenario, Bugs::of(bug));
    let found = found.unwrap_or_else(|| panic!("{bug:?} is not noticed"));
    assert!(found.contains(part), "{bug:?}: {found}");
}

#[test]
fn an_entry_of_an_older_term_is_committed_by_counting() {
    let scenario = include_str!("seeded_bugs/figure_8.txt");
    is_caught(
        Bug::CommitOlderTerm,
        scenario,
        "5 applies 2.2 where 2 applied 1.2",
    );
}

#[test]
fn a_leader_counts_what_its_disk_does_not_have() {
    let scenario = include_str!("seeded_bugs/unsynced_leader.txt");
    is_caught(Bug::CountOwnUnsynced, scenario, "applied 1.2");
}

#[test]
fn strangers_get_no_pre_vote() {
    let scenario = include_str!("seeded_bugs/strangers.txt");
    is_caught(
        Bug::StrangersGetNoPreVote,
        scenario,
        "no leader was elected",
    );
}

#[test]
fn a_leaver_may_not_stand() {
    let scenario = include_str!("seeded_bugs/leaver.txt");
    is_caught(Bug::LeaverMayNotStand, scenario, "no leader was elected");
}
