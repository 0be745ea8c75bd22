//! Simulation runs with an external log store, from fixed seeds.

use diwan_sim::Counts;
use diwan_sim::engine::{Flaw, Options, run};

/// Events that must occur at least once across the fixed seeds. A fault that is never injected
/// tests nothing.
const HAPPENS: [&str; 24] = [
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
fn no_command_is_lost_or_doubled_and_reads_are_linearizable() {
    let mut counts = Counts::default();
    for seed in diwan_sim::seeds(1..60) {
        let report = run(&Options { seed, flaw: None });
        assert!(report.violation.is_none(), "{report}");
        counts.merge(&report.counts);
    }
    for (name, count) in counts.iter() {
        println!("{count:>10} {name}");
    }
    for name in HAPPENS {
        assert!(counts.get(name) > 0, "no {name}");
    }
}

#[test]
fn the_same_seed_gives_the_same_world() {
    let options = Options {
        seed: 7,
        flaw: None,
    };
    assert_eq!(run(&options).digest, run(&options).digest);
}

/// The simulation detects every seeded bug.
#[test]
#[ignore = "slow mutation test of external logs"]
fn flaws_are_noticed() {
    for (flaw, seeds) in [
        (Flaw::AppendsOfFormerOwners, 400),
        (Flaw::AppendsAnywhere, 20),
        (Flaw::SealsOverAny, 400),
        (Flaw::CleansOtherSnapshots, 400),
        (Flaw::UnknownIsNo, 20),
        (Flaw::OldLooks, 20),
        (Flaw::ReadsWithoutBarrier, 100),
        (Flaw::ShortLeases, 100),
    ] {
        let broken = (1..seeds).find_map(|seed| {
            let flaw = Some(flaw);
            let report = run(&Options { seed, flaw });
            report.violation.map(|violation| (seed, violation.what))
        });
        println!("{flaw:?}: {broken:?}");
        assert!(broken.is_some(), "{flaw:?}");
    }
}
