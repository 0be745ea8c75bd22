//! Raft simulation runs from fixed and fresh seeds.

use diwan_sim_cluster::{Counts, Options, run_simulation};

/// Events that must occur at least once across the fixed seeds. A fault that is never injected
/// tests nothing.
const REQUIRED_EVENTS: [&str; 64] = [
    "batches of several groups",
    "batches of several groups duplicated",
    "batches of several groups lost",
    "bridges",
    "clock changes",
    "commit-only messages",
    "configurations",
    "corrupt ends cut like torn tails",
    "corrupt logs rejected",
    "crashes amid syncs of several groups",
    "corruptions of unused data",
    "deaf leaders",
    "disks full",
    "disks lost",
    "disks replaced",
    "empty nodes caught up",
    "majorities lost",
    "recoveries from the intact node",
    "restarts after a disk loss",
    "younger clusters stopped",
    "disturbed networks",
    "entries read back",
    "appends rejected for a log mismatch",
    "failing syncs",
    "recoveries from a full disk",
    "gets completed",
    "isolated members",
    "joint configurations",
    "killed processes",
    "liveness checks of quiescent members",
    "leaders elected",
    "members replaced",
    "members stopped by their disk",
    "membership changes completed",
    "membership changes failed",
    "one-way partitions",
    "operations rejected",
    "operations with unknown outcome",
    "packets duplicated",
    "packets for members that are gone",
    "packets lost",
    "partitions",
    "pauses",
    "power failures",
    "power failures after a message",
    "power failures of all nodes",
    "proposals rejected by a full disk",
    "puts acknowledged",
    "requests of non-members",
    "sectors corrupted",
    "quiescent members woken by an unresponsive node",
    "slow disks",
    "snapshots installed",
    "snapshots rejected by a full disk",
    "snapshots taken",
    "starts on slow disks",
    "step-downs without majority",
    "syncs of several groups",
    "torn tails cut",
    "transfers",
    "transfers failed",
    "votes rejected by blank members",
    "writes into the reserve",
    "writes rejected by a full disk",
];

/// Seed in which a leader that does not know the commit index yet reaches a node that has lost its
/// disk.
const NEW_LEADER_REACHES_EMPTY_NODE: u64 = 656_070_659;

fn run_seeds(seeds: impl Iterator<Item = u64>) -> Counts {
    let mut total = Counts::default();
    for seed in seeds {
        let report = run_simulation(&Options {
            minutes: 1,
            ..Options::new(seed)
        });
        assert!(report.violation.is_none(), "{report}");
        total.merge(&report.counts);
    }
    total
}

#[test]
fn fixed_seeds_pass_and_cover_every_required_event() {
    let ordinary_seeds = if diwan_sim_cluster::is_long_tier() {
        0..64
    } else {
        0..1
    };

    // The extra seeds cover several groups that quiesce, a leader that is being removed, members
    // that lack each other's configuration, a single-member group that guessing clients never find,
    // delayed votes that elect a leader for a past term, and a member that starts after the first
    // leader has failed.
    let total = run_seeds(ordinary_seeds.chain([
        95,
        184,
        1075,
        1785,
        605_463_255,
        955_001_082,
        NEW_LEADER_REACHES_EMPTY_NODE,
    ]));

    // The rarest events need all seeds.
    if !diwan_sim_cluster::is_long_tier() {
        return;
    }
    for name in REQUIRED_EVENTS {
        assert!(total.get(name) > 0, "no {name} in the fixed worlds");
    }
}

#[test]
#[ignore = "needs SEEDS"]
fn fresh_seeds_violate_no_invariant() {
    run_seeds(diwan_sim_cluster::seed_range(1_000..1_024));
}

#[test]
fn new_groups_elect_and_keep_a_leader_on_slow_disks() {
    // In seed 433, both followers finish catching up just after the first commit.
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(200)).chain([433]) {
        let report = run_simulation(&Options {
            minutes: 0,
            slow_disks: true,
            ..Options::new(seed)
        });
        assert!(report.violation.is_none(), "{report}");
    }
}

#[test]
fn same_seed_produces_the_same_digest() {
    for groups in [1, 3] {
        let options = Options {
            minutes: 1,
            groups,
            ..Options::new(7)
        };
        assert_eq!(
            run_simulation(&options).digest,
            run_simulation(&options).digest
        );
    }
}
