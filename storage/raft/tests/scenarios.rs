//! Scenario tests in the style of etcd-io/raft's `testdata`.
//!
//! Each file in `scenarios/` starts with a description. A line that starts with `>` is a command,
//! and the lines below it are the expected output.
//! `UPDATE=1 cargo test -p diwan-storage-raft --test scenarios` regenerates the output; review it
//! before committing.
#![allow(clippy::unwrap_used, clippy::disallowed_types, reason = "a test")]

mod world;

use std::fmt::Write as _;

use world::TestCluster;

#[test]
fn scenario_files_produce_their_expected_output() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios");
    let mut paths: Vec<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    assert!(paths.len() >= 10, "the scenarios are not there");

    let mut mismatches = Vec::new();
    for path in paths {
        let text = std::fs::read_to_string(&path).unwrap();
        let mut world = TestCluster::default();
        let mut output = String::new();

        for line in text
            .lines()
            .filter(|line| line.starts_with(['#', '>']) || line.is_empty())
        {
            writeln!(output, "{line}").unwrap();
            if let Some(command) = line.strip_prefix("> ") {
                output.push_str(&world.run_command(command));
            }
        }

        assert_eq!(world.violation, None, "{}", path.display());
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &output).unwrap();
        } else if output != text {
            mismatches.push(format!("{}:\n{output}", path.display()));
        }
    }

    assert!(
        mismatches.is_empty(),
        "not as written:\n{}",
        mismatches.join("\n")
    );
}

/// The timeout is the default of a node's `raft.election_timeout_ms`. Each message takes 10 ms, so
/// split votes, which need another timeout, are more frequent than on a real network.
#[test]
fn a_crashed_leader_is_usually_replaced_within_a_second() {
    let mut slow_seeds = Vec::new();
    for seed in 0..200 {
        let mut world = TestCluster::default();
        world.run_command(&format!("group 1,2,3 timeout=400 seed={seed}"));
        world.run_command("campaign 1");
        let output = world.run_command("run 500");
        assert!(output.contains(" 1 leads term"), "seed {seed}: {output}");

        // A member reports that it leads once it has committed an entry of its own term.
        world.run_command("crash 1");
        if !world.run_command("run 1000").contains("leads term") {
            slow_seeds.push(seed);
            let output = world.run_command("run 4000");
            assert!(output.contains("leads term"), "seed {seed}: {output}");
        }
        assert_eq!(world.violation, None, "seed {seed}");
    }

    assert!(slow_seeds.len() <= 10, "slow seeds: {slow_seeds:?}");
}
