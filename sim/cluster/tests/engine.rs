//! Simulation runs with an external log store, from fixed seeds.

use diwan_sim_cluster::Counts;
use diwan_sim_cluster::engine::{Options, SeededBug, run_simulation};

/// Events that must occur at least once across the fixed seeds. A fault that is never injected
/// tests nothing.
const REQUIRED_EVENTS: [&str; 24] = [
    "appends rejected",
    "disturbed networks",
    "gets completed",
    "leaderships",
    "graceful shutdowns",
    "logs taken",
    "nodes cut off",
    "nodes killed",
    "nodes paused",
    "nodes that were asked to stop",
    "operations rejected",
    "operations with unknown outcome",
    "puts acknowledged",
    "puts rejected by a full store",
    "replies lost",
    "requests duplicated",
    "requests delayed",
    "requests lost",
    "requests to an unavailable store",
    "snapshots frozen",
    "snapshots restored",
    "snapshots sealed",
    "times the store was unavailable",
    "times the store was full",
];

#[test]
fn no_command_is_lost_or_duplicated_and_reads_are_linearizable() {
    let mut counts = Counts::default();
    for seed in diwan_sim_cluster::seed_range(1..diwan_sim_cluster::sample_size(200)) {
        let report = run_simulation(&Options {
            seed,
            seeded_bug: None,
        });
        assert!(report.violation.is_none(), "{report}");
        counts.merge(&report.counts);
    }

    for (name, count) in counts.iter() {
        println!("{count:>10} {name}");
    }

    // The rarest events need all seeds.
    if !diwan_sim_cluster::is_long_tier() {
        return;
    }
    for name in REQUIRED_EVENTS {
        assert!(counts.get(name) > 0, "no {name}");
    }
}

#[test]
fn same_seed_produces_the_same_digest() {
    let options = Options {
        seed: 7,
        seeded_bug: None,
    };
    assert_eq!(
        run_simulation(&options).digest,
        run_simulation(&options).digest
    );
}

/// The simulation detects every seeded bug.
#[test]
#[ignore = "slow mutation test of external logs"]
fn every_seeded_bug_is_detected() {
    for (seeded_bug, seeds) in [
        (SeededBug::AppendsOfFormerOwners, 400),
        (SeededBug::AppendsAnywhere, 20),
        (SeededBug::SealsOverAny, 400),
        (SeededBug::CleansOtherSnapshots, 400),
        (SeededBug::UnknownIsNo, 20),
        (SeededBug::OldLooks, 20),
        (SeededBug::ReadsWithoutBarrier, 100),
        (SeededBug::ShortLeases, 100),
    ] {
        let detection = (1..seeds).find_map(|seed| {
            let seeded_bug = Some(seeded_bug);
            let report = run_simulation(&Options { seed, seeded_bug });
            report.violation.map(|violation| (seed, violation.what))
        });

        println!("{seeded_bug:?}: {detection:?}");
        assert!(detection.is_some(), "{seeded_bug:?}");
    }
}
