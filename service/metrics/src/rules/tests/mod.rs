//! Tests of the parts that need no node. `bin/diwan/tests/alerts` tests whole clusters.

mod alerts;
mod files;
mod groups;
mod messages;
mod templates;

use proptest::prelude::*;
use proptest::sample::Index;

use super::fuzz;

const INSERTIONS: &str = "[-{}()|$.:=\"`%\\\\ \n&*a1é]{0,3}";

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::with_cases(500)
    })]

    #[test]
    fn edited_files_and_templates_cause_no_panic(
        seed in any::<Index>(),
        edits in prop::collection::vec((any::<Index>(), 0..8_usize, INSERTIONS), 1..4),
    ) {
        let mut text = seed.get(&fuzz::seed_inputs()).clone();
        for (start, length, insertion) in edits {
            let start = start.index(text.len());
            text.splice(start..text.len().min(start + length), insertion.bytes());
        }
        fuzz::fuzz_rules(&text);
    }
}
