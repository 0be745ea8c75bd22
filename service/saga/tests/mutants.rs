//! Mutation tests that validate `check` against the engine.
//!
//! The safe definitions in `data/safe` must be accepted and must never lose money. Each
//! single-mistake mutant must either be rejected, or be accepted and never lose money. A rejected
//! mutant counts as unsafe only if an engine schedule violates an invariant. Structural mistakes
//! (missing or unreachable states, cycles, unknown keys, unbounded retries) are counted separately.
//!
//! Set `SCHEDULES=1000` and `MUTANTS=10000` for a longer run. `SHOW=Unproven` prints the mutants
//! with that verdict, and `HISTORY=1` prints each schedule's history.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use diwan_service_saga::check::{Finding, Severity, Source, check};
use parking_lot::Mutex;
use serde_json::Value;

use crate::bank::{self, Random, Violation};
use crate::mutations::{Mutant, single_mistake_mutants};

/// Root definitions, each followed by its child definitions.
const SAFE: &[&[&str]] = &[
    &["straight"],
    &["choice"],
    &["catch"],
    &["forward"],
    &["within", "take"],
    &["loop"],
    &["fork"],
    &["debits"],
    &["credits"],
    &["asks"],
    &["kinds"],
    &["forkCredits"],
    &["pays", "pay"],
    &["forkLoop"],
    &["parallel"],
    &["cel"],
    &["approval"],
    &["callback"],
];

fn safe_definitions() -> Vec<Vec<Value>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/safe");
    let read = |name: &&str| {
        let text = std::fs::read_to_string(directory.join(format!("{name}.json"))).unwrap();
        serde_json::from_str(&text).unwrap()
    };
    SAFE.iter()
        .map(|names| names.iter().map(read).collect())
        .collect()
}

fn schedule_count(default: u64) -> u64 {
    std::env::var("SCHEDULES").map_or(default, |count| count.parse().unwrap())
}

fn check_errors(machines: &[Value]) -> Vec<Finding> {
    let texts: Vec<String> = machines.iter().map(Value::to_string).collect();
    let sources: Vec<Source<'_>> = texts
        .iter()
        .map(|text| Source {
            file: "m.json",
            text,
        })
        .collect();
    let mut findings = check(&sources, false);
    findings.retain(|finding| finding.severity == Severity::Error);
    findings
}

/// Returns the first schedule that violates an invariant.
fn first_violation(machines: &[Value], count: u64) -> Option<(u64, Violation)> {
    (1..=count).find_map(|seed| Some((seed, bank::run_random_schedule(machines, seed).err()?)))
}

#[test]
fn safe_definitions_are_accepted_and_lose_no_money() {
    for machines in safe_definitions() {
        let name = &machines[0]["Name"];
        assert_eq!(check_errors(&machines), [], "{name}");
        let violation = first_violation(&machines, schedule_count(300));
        if let Some((seed, _)) = violation {
            println!("{name}, seed {seed}; HISTORY=1 shows it");
            let _ = bank::run_random_schedule(&machines, seed);
        }
        assert_eq!(violation, None, "{name}");
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// Rejected for a structural mistake.
    Structural,
    /// Rejected, and a schedule violates an invariant.
    Unsafe,
    /// Rejected, but no schedule violated an invariant.
    Unproven,
    /// Accepted, and no schedule violates an invariant.
    Equivalent,
    /// Accepted but unsafe, which fails the test.
    Missed(String),
}

fn judge_mutant(mutant: &Mutant) -> (Verdict, Option<Violation>, Vec<Finding>) {
    let findings = check_errors(&mutant.machines);
    if findings.is_empty() {
        return match first_violation(&mutant.machines, schedule_count(40)) {
            None => (Verdict::Equivalent, None, findings),
            Some((seed, violation)) => {
                let missed = format!("{}: {violation:?} with seed {seed}", mutant.description);
                (Verdict::Missed(missed), Some(violation), findings)
            }
        };
    }

    let loads = |machine: &Value| diwan_service_saga::lang::load(&machine.to_string()).is_ok();
    if findings.iter().all(|finding| finding.rule.is_structural())
        || !mutant.machines.iter().all(loads)
    {
        return (Verdict::Structural, None, findings);
    }

    match first_violation(&mutant.machines, schedule_count(120)) {
        Some((_, violation)) => (Verdict::Unsafe, Some(violation), findings),
        None if findings.iter().any(|finding| finding.rule.is_structural()) => {
            (Verdict::Structural, None, findings)
        }
        None => (Verdict::Unproven, None, findings),
    }
}

#[test]
#[ignore = "slow mutation test of sagas"]
fn unsafe_mutants_are_rejected() {
    let all_mutants: Vec<Mutant> = safe_definitions()
        .iter()
        .flat_map(|machines| single_mistake_mutants(machines))
        .collect();

    // Judge the mutants on all cores.
    let next_index = AtomicUsize::new(0);
    let judgements = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(mutant) = all_mutants.get(next_index.fetch_add(1, Ordering::Relaxed))
                {
                    let verdict = judge_mutant(mutant);
                    judgements.lock().push((mutant, verdict));
                }
            });
        }
    });

    // Count the verdicts. A mutant that is unsafe but passes the checker is "missed".
    let judgements = judgements.into_inner();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut missed = Vec::new();
    for (mutant, (verdict, violation, findings)) in &judgements {
        if std::env::var("SHOW").is_ok_and(|show| format!("{verdict:?}").starts_with(&show)) {
            println!("{}", mutant.description);
            findings
                .iter()
                .for_each(|finding| println!("    {finding}"));
        }

        if let Verdict::Missed(description) = verdict {
            missed.push(description.clone());
            continue;
        }

        *counts.entry(format!("{verdict:?}")).or_default() += 1;
        if *verdict == Verdict::Unsafe {
            if let Some(violation) = violation {
                *counts.entry(format!("  by {violation:?}")).or_default() += 1;
            }
            for finding in findings.iter().take(1) {
                *counts
                    .entry(format!("  refused by {}", finding.rule.name()))
                    .or_default() += 1;
            }
        }
    }

    println!("{} mutants: {counts:#?}", all_mutants.len());
    assert!(
        missed.is_empty(),
        "{} missed:\n{}",
        missed.len(),
        missed.join("\n")
    );

    // The mutations must produce enough unsafe definitions for the test to mean something.
    let count = |verdict: Verdict| counts.get(&format!("{verdict:?}")).copied().unwrap_or(0);
    assert!(count(Verdict::Unsafe) >= 500, "{counts:#?}");
}

#[test]
#[ignore = "slow mutation test of sagas"]
fn unsafe_mutants_with_two_mistakes_are_rejected() {
    let safe = safe_definitions();
    let count = std::env::var("MUTANTS").map_or(300, |count| count.parse().unwrap());
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut missed = Vec::new();

    for seed in 1..=count {
        let mut random = Random::new(seed);
        let mut first = single_mistake_mutants(&safe[random.below(safe.len())]);
        let first = first.swap_remove(random.below(first.len()));

        // A structurally invalid mutant is always rejected, so a second mutation tests nothing.
        if check_errors(&first.machines)
            .iter()
            .any(|finding| finding.rule.is_structural())
        {
            continue;
        }

        let mut second = single_mistake_mutants(&first.machines);
        let second = second.swap_remove(random.below(second.len()));
        match judge_mutant(&second).0 {
            Verdict::Missed(description) => missed.push(format!(
                "seed {seed}: {}, and {description}",
                first.description
            )),
            verdict => *counts.entry(format!("{verdict:?}")).or_default() += 1,
        }
    }

    println!("two mistakes: {counts:?}");
    assert!(
        missed.is_empty(),
        "{} missed:\n{}",
        missed.len(),
        missed.join("\n")
    );
}
