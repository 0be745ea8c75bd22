//! Worlds that follow from fixed seeds and from fresh ones.

use diwan_sim::{Counts, Options, run};

/// Everything that must have happened at least once in the fixed worlds: a fault that never comes proves nothing.
const HAPPENS: [&str; 63] = [
    "batches of several groups",
    "batches of several groups doubled",
    "batches of several groups lost",
    "bridges",
    "clock changes",
    "commits told without entries",
    "configurations",
    "corrupt ends cut like torn tails",
    "corrupt logs refused",
    "crashes amid syncs of several groups",
    "damage that nothing in use suffered",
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
    "entries refused as unfitting",
    "failing syncs",
    "full disks with room again",
    "gets answered",
    "isolated members",
    "joint configurations",
    "killed processes",
    "looks at silent members",
    "leaders elected",
    "members replaced",
    "members stopped by their disk",
    "membership changes completed",
    "membership changes failed",
    "one-way partitions",
    "operations refused",
    "operations with unknown outcome",
    "packets doubled",
    "packets for members that are gone",
    "packets lost",
    "partitions",
    "pauses",
    "power failures",
    "power failures after a word",
    "power failures of all",
    "proposals refused by a full disk",
    "puts acknowledged",
    "requests of non-members",
    "sectors corrupted",
    "silent members woken by a silent node",
    "slow disks",
    "snapshots installed",
    "snapshots refused by a full disk",
    "snapshots taken",
    "step-downs without majority",
    "syncs of several groups",
    "torn tails cut",
    "transfers",
    "transfers failed",
    "votes refused by blank members",
    "writes by way of the reserve",
    "writes refused by a full disk",
];

/// A leader that does not know the commit index yet reaches a node that has lost its disk.
const NEW_LEADER_REACHES_EMPTY_NODE: u64 = 656_070_659;

fn live_through(seeds: impl Iterator<Item = u64>) -> Counts {
    let mut total = Counts::default();
    for seed in seeds {
        let report = run(&Options {
            minutes: 1,
            ..Options::new(seed)
        });
        assert!(report.violation.is_none(), "{report}");
        total.merge(&report.counts);
    }
    total
}

#[test]
fn fixed_worlds_hold_and_everything_happens_in_them() {
    // Beyond the first ones: several groups that may be silent, a group of one member that nobody found who guessed, votes so
    // late that they make a leader of a term that is over, and a member that starts after the first leader has gone.
    let total = live_through((0..64).chain([
        95,
        1785,
        605_463_255,
        955_001_082,
        NEW_LEADER_REACHES_EMPTY_NODE,
    ]));
    for name in HAPPENS {
        assert!(total.get(name) > 0, "no {name} in the fixed worlds");
    }
}

#[test]
#[ignore = "needs SEEDS"]
fn fresh_worlds_hold() {
    live_through(diwan_sim::seeds(1_000..1_024));
}

#[test]
fn the_same_seed_lives_the_same_life() {
    for groups in [1, 3] {
        let options = Options {
            minutes: 1,
            groups,
            ..Options::new(7)
        };
        assert_eq!(run(&options).digest, run(&options).digest);
    }
}
