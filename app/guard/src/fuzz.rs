//! Entry points of the fuzz targets.

use crate::rule::Rules;
use crate::{RuleFile, Timeline};

/// Parses `data` as rules and as a timeline. Plays the timeline if it is short.
pub fn fuzz_rules(data: &[u8]) {
    diwan_wire_sentinel::fuzz::fuzz_rule_files(data);
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    if let Ok((rules, _)) = Rules::parse_lenient(text) {
        crate::Guard::default().set_rules(rules);
    }
    let _ = RuleFile::parse(text, None).map(|file| file.count());
    if let Ok(timeline) = Timeline::parse(text)
        && timeline.call_count() < 1_000
    {
        let _ = timeline.play();
    }
}

/// Returns the seed corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let timelines = include_str!("../tests/timelines/named.jsonl")
        .lines()
        .map(|line| line.as_bytes().to_vec());
    timelines
        .chain(diwan_wire_sentinel::fuzz::rule_file_seeds())
        .collect()
}
